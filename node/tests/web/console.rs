//! The picture, the incident cards, the timeline and the order of groups, as served.

use std::{net::IpAddr, time::Duration};

use axum::http::StatusCode;
use tasuki_app::{Role, plan::PlanScenario, wall_now};
use tasuki_core::{
    config::{
        ClusterConfig, FinalAction, MirrorDiskConfig, MonitorConfig, MonitorKind, MonitorTiming,
        RecoveryConfig, RecoveryTarget, ResourceConfig, ResourceKind, ServerConfig,
    },
    ids::{Epoch, Generation, GroupName, Incarnation, Lineage, ServerName},
    reason::Reason,
    registry::{
        Author, Command, Item,
        mirror::Volume,
        state::{
            FailureKind, GroupReport, GroupState, MonitorReport, MonitorState, ResourceReport, ResourceState,
        },
    },
    time::WallTime,
};
use tasuki_identity::create_cluster;

use super::Server;
use crate::support::{self, AT, FakeNode, Registry};

/// Kiki and lala are up, and every group runs on `owner`. A mirrored disk is in sync.
fn running(config: ClusterConfig, owner: &str) -> Registry {
    let mut registry = Registry::default();
    let groups = config.groups.clone();
    let first =
        Command::Initialise { lineage: Lineage::new("l1"), config, founder: "kiki".into(), text: None };
    registry.must(Author::Operator("root".into()), None, first);
    registry.start("kiki", 1);
    registry.join("lala");
    registry.start("lala", 1);
    for (group, config) in &groups {
        registry.own(group.as_str(), owner, Reason::ClusterStarted);
        let disks =
            config.resources.iter().filter(|(_, one)| matches!(one.kind, ResourceKind::MirrorDisk(_)));
        for (disk, _) in disks {
            let value = Volume {
                group: group.clone(),
                size: 1 << 30,
                epoch: Epoch(1),
                owner: Some(owner.into()),
                opened_by: Some(owner.into()),
                good: config.servers.iter().cloned().collect(),
                generation: Generation(1),
                compare: Default::default(),
                forced: None,
                verified: None,
            };
            let created = registry.0.revision;
            registry
                .0
                .volumes
                .insert(disk.as_str().into(), Item { value, created, modified: created, at: AT });
        }
    }
    registry.at_newest_level()
}

/// The group `web` has the mirrored disk `disk` and no other resource.
fn mirrored(disk: &str) -> ClusterConfig {
    let mut config = support::config();
    let kind = ResourceKind::MirrorDisk(MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into()));
    let resources = &mut config.groups.get_mut(&GroupName::new("web")).unwrap().resources;
    *resources = [(disk.into(), ResourceConfig::of(kind))].into();
    config
}

/// Kiki reports a group in `state` at the time `at`, and counts a failure if that is Error.
fn report(registry: &mut Registry, group: &str, state: GroupState, detail: &str, at: WallTime) {
    let (group, server) = (GroupName::new(group), ServerName::new("kiki"));
    let entry = &registry.0.groups[&group];
    let epoch = entry.ownership.value.epoch;
    let resource = entry.config.as_ref().unwrap().value.resources.keys().next().unwrap().clone();
    let has_failed = state == GroupState::Error;
    let reported = ResourceReport {
        state: if has_failed { ResourceState::OnlineFailure } else { ResourceState::Online },
        detail: detail.to_owned(),
        since: at,
    };
    let resources = [(resource.clone(), reported)].into();
    let report = GroupReport { epoch, server: server.clone(), state, resources, failed: None };
    let by = Author::Server(server.clone());
    registry.command(by.clone(), at, None, Command::Report { group: group.clone(), report }).unwrap();
    if has_failed {
        let retry = Command::CountRetry { group, epoch, resource, server, kind: FailureKind::Ended };
        registry.command(by, at, None, retry).unwrap();
    }
}

async fn page(server: &Server, path: &str) -> String {
    let cookie = server.log_in("aoi", Role::Operator, None).await;
    let (status, text) = server.get(path, &cookie).await;
    assert_eq!(status, StatusCode::OK, "{path}: {text}");
    assert!(!text.contains(" style="), "the Content-Security-Policy forbids it: {text}");
    text.split_once("<main>").unwrap().1.to_owned()
}

/// The text from the first `from` up to the next `to`.
fn between<'a>(text: &'a str, from: &str, to: &str) -> &'a str {
    let (_, rest) = text.split_once(from).unwrap_or_else(|| panic!("no {from} in {text}"));
    rest.split_once(to).unwrap_or_else(|| panic!("no {to} in {rest}")).0
}

fn part<'a>(page: &'a str, id: &str) -> &'a str {
    between(page, &format!("<section id=\"{id}\""), "</section>")
}

/// A server's box in a picture.
fn member<'a>(picture: &'a str, server: &str) -> &'a str {
    between(picture, &format!("<a href=\"/server/{server}\">"), "</div>")
}

#[tokio::test]
async fn a_failed_group_among_hundreds_comes_first_and_never_looks_healthy() {
    let mut config = support::config();
    let web = config.groups[&GroupName::new("web")].clone();
    for number in 0..200 {
        let mut group = web.clone();
        let app = group.resources.pop_first().unwrap().1;
        group.resources.insert(format!("app{number}").as_str().into(), app);
        config.groups.insert(GroupName::new(format!("g{number}")), group);
    }
    for number in 4..=32 {
        let addresses = [("public".into(), IpAddr::from([127, 0, 2, number]))].into();
        let lala = config.servers[&ServerName::new("lala")].clone();
        let server = ServerConfig { number: number.into(), addresses, ..lala };
        config.servers.insert(ServerName::new(format!("s{number}")), server);
    }
    let mut registry = running(config, "kiki");
    report(&mut registry, "web", GroupState::Error, "exit code 1", wall_now());
    let server = Server::before(registry);

    let overview = page(&server, "/").await;
    assert!(part(&overview, "top").contains("web</a> is down"), "{overview}");
    let row = between(part(&overview, "where"), "<tbody>", "</tr>");
    assert!(row.contains("/group/web") && row.contains("state bad") && !row.contains("good"), "{row}");
    let picture = part(&overview, "cluster");
    let chips = between(member(picture, "kiki"), "<ul class=\"chips\">", "</ul>");
    assert!(chips.starts_with("<li class=\"bad\">") && chips.contains("and 200 more"), "{chips}");
    assert_eq!(picture.matches("class=\"member ").count(), 32);
    assert!(picture.len() < 32 << 10, "{} bytes", picture.len());

    for (query, rows) in
        [("failing=yes", 1), ("name=G19", 11), ("name=app77", 1), ("name=lala", 0), ("name=", 201)]
    {
        let filtered = page(&server, &format!("/?{query}")).await;
        assert_eq!(part(&filtered, "where").matches("scope=\"row\"").count(), rows, "{query}");
    }
}

/// The state of `web` in the table of groups.
async fn state_shown(registry: &Registry) -> String {
    let data = tempfile::tempdir().unwrap();
    let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
    let mut registry = registry.clone();
    registry.0.lineage = Some(identity.lineage().clone());
    let overview = page(&Server::with(data, identity, FakeNode::new(registry, false)), "/").await;
    between(part(&overview, "where"), "data-label=\"State\"", "</td>").to_owned()
}

async fn assert_shown(registry: &Registry, badge: &str, word: &str) {
    let shown = state_shown(registry).await;
    assert!(shown.contains(&format!("state {badge}")) && shown.contains(&format!("{word}<")), "{shown}");
}

#[tokio::test]
async fn a_group_that_the_banner_calls_down_does_not_look_healthy() {
    let mut registry = running(support::config(), "kiki");
    assert_shown(&registry, "good", "Online").await;
    let (group, resource, server) = ("web".into(), "app".into(), ServerName::new("kiki"));
    let what = Some("eth0 has no link".to_owned());
    let lacks = Command::Lacks { group, epoch: Epoch(1), resource, server: server.clone(), what };
    registry.must(Author::Server(server), None, lacks);
    assert_shown(&registry, "caution", "Online, with failures").await;
}

#[tokio::test]
async fn a_failing_monitor_that_is_no_health_check_is_shown_beside_its_online_group() {
    let ip = MonitorKind::Ip { addresses: vec![IpAddr::from([127, 0, 0, 1])] };
    let kinds = [(MonitorKind::Pid, "app"), (ip, "app"), (MonitorKind::Mirror, "disk")];
    for (kind, target) in kinds {
        let mut config = if target == "disk" { mirrored(target) } else { support::config() };
        let monitor = MonitorConfig {
            comment: String::new(),
            kind,
            interval: Duration::from_secs(5),
            timeout: Duration::from_secs(5),
            retries: 0,
            start_delay: Duration::ZERO,
            timing: MonitorTiming::Always,
            target: Some(target.into()),
            nice: 0,
            servers: Vec::new(),
            recovery: RecoveryConfig {
                target: RecoveryTarget::Cluster,
                restarts: 0,
                failovers: 0,
                last: FinalAction::None,
            },
        };
        config.monitors.insert("watcher".into(), monitor);
        let mut registry = running(config, "kiki");
        for (state, badge) in [(MonitorState::Normal, "state good"), (MonitorState::Error, "state bad")] {
            let (server, report) = (ServerName::new("kiki"), MonitorReport { state, detail: String::new() });
            let reported =
                Command::MonitorReport { monitor: "watcher".into(), server: server.clone(), report };
            registry.must(Author::Server(server), None, reported);
            assert_shown(&registry, "good", "Online").await;
            let server = Server::before(registry.clone());
            let group = page(&server, "/group/web").await;
            assert!(between(&group, "<li>watcher", "</li>").contains(badge), "{group}");
            let overview = page(&server, "/").await;
            let is_named = part(&overview, "top").contains("monitor watcher is Error");
            assert_eq!(is_named, state == MonitorState::Error, "{overview}");
        }
    }
}

#[tokio::test]
async fn a_group_is_shown_as_stopped_only_once_its_owner_has_released_it() {
    let stopping_on = |owner: &str| {
        let mut config = support::config();
        config.groups.get_mut(&"web".into()).unwrap().servers.push("mimi".into());
        let mut registry = Registry::founded();
        for server in ["lala", "mimi"] {
            registry.join(server);
            registry.start(server, 1);
        }
        let root = || Author::Operator("root".into());
        registry.must(root(), None, Command::SetConfig { config });
        registry.own("web", owner, Reason::ClusterStarted);
        registry.must(root(), None, Command::StopGroup { group: "web".into(), force: false });
        registry
    };
    // Mimi does not answer.
    assert_shown(&stopping_on("mimi"), "unknown", "Unknown").await;

    let mut registry = stopping_on("kiki");
    report(&mut registry, "web", GroupState::OfflinePending, "", AT);
    assert_shown(&registry, "going", "Offline Pending").await;
    let mut failed = registry.clone();
    report(&mut failed, "web", GroupState::Error, "exit code 1", AT);
    assert_shown(&failed, "bad", "Error").await;
    let released = Command::Released { group: "web".into(), epoch: Epoch(1), server: "kiki".into() };
    registry.must(Author::Server("kiki".into()), None, released);
    assert_shown(&registry, "off", "Offline").await;
}

#[tokio::test]
async fn an_incident_has_a_card_while_it_is_open_and_a_measured_outage_afterwards() {
    let mut registry = running(support::config(), "kiki");
    let failed = WallTime(wall_now().0 - 60_000);
    report(&mut registry, "web", GroupState::Error, "exit code 1", failed);
    let server = Server::before(registry.clone());
    for path in ["/", "/incidents", "/group/web"] {
        let text = page(&server, path).await;
        let cards = part(&text, "open");
        assert_eq!(cards.matches("<article").count(), 1, "{path}: {cards}");
        for must in ["href=\"/incidents/1\"", "Reset fail counts web", "Restart web", "Move web"] {
            assert!(cards.contains(must), "{path} lacks {must}: {cards}");
        }
    }
    let viewer = server.log_in("mei", Role::Viewer, None).await;
    assert!(!server.get("/incidents/1", &viewer).await.1.contains("/plan?"));
    for (path, status) in [("/incidents/9", 404), ("/incidents/x", 400), ("/incidents?period=1y", 400)] {
        assert_eq!(server.get(path, &viewer).await.0.as_u16(), status, "{path}");
    }

    report(&mut registry, "web", GroupState::OnlinePending, "", WallTime(failed.0 + 1000));
    let retrying = page(&Server::before(registry.clone()), "/").await;
    assert!(part(&retrying, "top").contains("web</a> is down"), "{retrying}");

    report(&mut registry, "web", GroupState::Online, "", WallTime(failed.0 + 3900));
    let server = Server::before(registry);
    for path in ["/", "/incidents", "/incidents/1", "/group/web"] {
        let text = page(&server, path).await;
        let lane = between(part(&text, "timeline"), "<li>", "</li>");
        assert!(lane.contains("class=\"outage\"") && lane.contains("1 outage, 3.9 s"), "{path}: {lane}");
        assert_eq!(text.contains("<article"), path == "/incidents/1", "{path}");
    }
}

#[tokio::test]
async fn the_card_of_a_lost_server_offers_no_reset_and_shows_its_command_as_code() {
    let card_after = async |command| {
        let mut registry = running(support::config(), "lala");
        registry.must(Author::Leader("kiki".into()), None, command);
        let text = page(&Server::before(registry), "/incidents/1").await;
        between(&text, "<article", "</article>").to_owned()
    };
    let (server, incarnation) = (ServerName::from("lala"), Incarnation(1));
    let waits = Command::RevokeGroups { server: server.clone(), incarnation, groups: [].into() };
    let card = card_after(waits).await;
    assert!(card.contains("Move web") && !card.contains("Reset fail counts"), "{card}");
    let card = card_after(Command::ServerGone { server, incarnation }).await;
    assert!(card.contains("<code>tasuki server remove lala</code>") && !card.contains('`'), "{card}");
}

#[tokio::test]
async fn a_plan_shows_the_cluster_before_and_after() {
    let server = Server::before(running(support::config(), "kiki"));
    for (path, web_after, state_after) in [
        ("/plan?do=move&group=web", Some("lala"), "moved from kiki"),
        ("/plan?do=standby&server=kiki", Some("lala"), "up, standby"),
        ("/plan?do=group-restart&group=web", Some("kiki"), "restarted"),
        ("/plan?do=stop&group=web", None, "stopped"),
        // Mimi has not joined, so the quorum goes with lala.
        ("/whatif?off.lala=on", None, "No quorum"),
        ("/plan?do=shutdown&server=kiki", None, "No quorum"),
    ] {
        let text = page(&server, path).await;
        let [before, after] =
            ["Before", "After"].map(|when| between(&text, &format!("<figcaption>{when}"), "</figure>"));
        for name in ["kiki", "lala"] {
            assert_eq!(member(before, name).contains("/group/web"), name == "kiki", "{path}: {before}");
            assert_eq!(
                member(after, name).contains("/group/web"),
                Some(name) == web_after,
                "{path}: {after}"
            );
        }
        assert!(after.contains(state_after) && !before.contains(state_after), "{path}: {after}");
    }
}

#[tokio::test]
async fn a_plan_says_when_a_mirror_loses_its_only_partner() {
    let server = Server::before(running(mirrored("md"), "kiki"));
    assert!(page(&server, "/").await.contains("Disk md, from kiki to lala: in sync"));
    let stranded = "redundancy is lost: no other server could take web";
    assert!(page(&server, "/plan?do=standby&server=lala").await.contains(stranded));
    assert!(!page(&server, "/plan?do=move&group=web").await.contains("redundancy"));
    let moved = page(&server, "/plan?do=standby&server=kiki").await;
    assert!(moved.contains(stranded) && moved.contains("Disk md, from lala to kiki: in sync"), "{moved}");
    let lost = page(&server, "/whatif?off.lala=on").await;
    assert!(
        lost.contains("the only up-to-date replica of md is on kiki") && lost.contains("not mirrored"),
        "{lost}"
    );

    let by = tasuki_app::Caller { name: "root".into(), role: Role::Admin };
    let scenario = PlanScenario { standby: vec!["lala".into()], ..PlanScenario::default() };
    let printed = tasuki_cli::plan::steps(&server.app.plan_forecast(&by, &scenario).await.unwrap(), false);
    assert!(printed.contains(stranded), "{printed}");
}

#[tokio::test]
async fn a_group_is_restarted_and_put_in_maintenance_by_its_buttons() {
    let server = Server::before(running(support::config(), "kiki"));
    let cookie = server.log_in("aoi", Role::Operator, None).await;
    let web = GroupName::new("web");
    let epoch = || server.app.applied().groups[&web].ownership.value.epoch;
    let text = page(&server, "/group/web").await;
    assert!(text.contains("Restart web") && text.contains("Maintenance web"), "{text}");
    let before = epoch();
    server.agree(&cookie, "do=group-restart&group=web", "tasuki group restart web").await;
    assert_eq!(epoch(), before.next());

    server
        .agree(&cookie, "do=group-maintenance&group=web&for=2h", "tasuki group maintenance web --for 2h")
        .await;
    assert!(server.app.applied().maintenance_of(&web).unwrap().until.is_some());
    let text = page(&server, "/group/web").await;
    assert!(text.contains("End maintenance web") && !text.contains("Restart web"), "{text}");
    assert_eq!(server.get("/plan?do=group-restart&group=web", &cookie).await.0, StatusCode::CONFLICT);
    server.agree(&cookie, "do=group-maintenance-end&group=web", "tasuki group maintenance web --end").await;
    assert!(!server.app.applied().in_maintenance(&web));
}

#[tokio::test]
async fn without_quorum_every_page_says_so_first() {
    let data = tempfile::tempdir().unwrap();
    let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
    let mut registry = running(support::config(), "lala");
    registry.0.lineage = Some(identity.lineage().clone());
    let server = Server::with(data, identity, FakeNode::without_quorum(registry));
    for path in ["/", "/incidents", "/server/lala", "/group/web", "/monitors", "/alerts", "/events"] {
        let text = page(&server, path).await;
        let first = between(&text, "<p", "</p>");
        assert!(first.contains("No quorum: kiki cannot reach lala, mimi"), "{path}: {first}");
    }
    assert!(!page(&server, "/whatif").await.contains("state good"), "a forecast from stale data");
    let overview = page(&server, "/").await;
    let lala = member(part(&overview, "cluster"), "lala");
    assert!(lala.contains("unreachable") && lala.contains("/group/web") && !lala.contains("good"), "{lala}");
    assert!(!part(&overview, "where").contains("good"), "{overview}");
}

#[tokio::test]
async fn names_and_program_output_stay_text_in_pictures_cards_and_lanes() {
    let (name, output) = ("</text><x y=\"", "</dd><x y=\"output");
    let mut config = mirrored(name);
    let group = config.groups.remove(&GroupName::new("web")).unwrap();
    config.groups.insert(name.into(), group);
    config.settings.heartbeats.push(tasuki_core::config::HeartbeatPath::Com { device: name.into() });
    let mimi = config.servers.remove(&ServerName::new("mimi")).unwrap();
    config.servers.insert(name.into(), mimi);
    let mut registry = running(config, "kiki");
    report(&mut registry, name, GroupState::Error, output, wall_now());
    let server = Server::before(registry);
    let typed = "%3C%2Ftext%3E%3Cx%20y%3D%22";
    for path in [
        format!("/?name={typed}"),
        format!("/group/{typed}"),
        format!("/server/{typed}"),
        format!("/plan?do=stop&group={typed}"),
        "/whatif?off.lala=on".to_owned(),
        "/incidents".to_owned(),
        "/incidents/1".to_owned(),
    ] {
        let text = page(&server, &path).await;
        assert!(text.contains("&lt;/text&gt;&lt;x y=&quot;") && !text.contains("<x"), "{path}: {text}");
        assert!(text.contains("&lt;/dd&gt;&lt;x y=&quot;output"), "{path}: {text}");
    }
}
