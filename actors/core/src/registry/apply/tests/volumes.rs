//! R25: which server may change a mirrored volume's state.

use std::collections::BTreeSet;

use super::*;
use crate::{
    config::MirrorDiskConfig,
    ids::{Generation, VolumeName},
    mirror::group::may_open_offline,
    registry::{
        Level,
        mirror::{Volume, VolumeCommand},
    },
};

fn data() -> VolumeName {
    "data".into()
}

fn set(names: &[&str]) -> BTreeSet<ServerName> {
    names.iter().map(|name| ServerName::from(*name)).collect()
}

impl Fixture {
    /// `web` has the volume `data`, open on kiki under epoch 1, good on kiki and lala.
    pub(super) fn data_on_kiki() -> Self {
        let mut fixture = Self::web_on_kiki();
        let disk = MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into());
        let disk = ResourceConfig::of(ResourceKind::MirrorDisk(disk));
        fixture.configure_web(|web| drop(web.resources.insert("data".into(), disk)));
        let (group, server, group_epoch) = (web(), ServerName::from("kiki"), Epoch(1));
        fixture
            .volume(VolumeCommand::Form {
                group,
                server: server.clone(),
                group_epoch,
                size: 4096,
                good: set(&["kiki", "lala"]),
            })
            .unwrap();
        fixture
            .volume(VolumeCommand::Open { server, group_epoch, epoch: Epoch(1), without: set(&[]) })
            .unwrap();
        fixture
    }

    /// Applies a command that cites the volume's current revision.
    pub(super) fn volume(&mut self, command: VolumeCommand) -> Result<(), Refusal> {
        let now = self.revision_of(&Key::Volume(data()));
        self.volume_read_at(now, command)
    }

    fn volume_read_at(&mut self, read: Revision, command: VolumeCommand) -> Result<(), Refusal> {
        let before = self.state.clone();
        let mut request = proposal(&self.state, Command::Volume { volume: data(), command });
        request.read = vec![(Key::Volume(data()), read)];
        match apply(&mut self.state, &request) {
            Reply::Applied { .. } => Ok(()),
            Reply::Refused(why) => {
                assert_eq!(self.state, before, "a refusal changes nothing");
                Err(why)
            }
        }
    }

    fn volume_facts(&self) -> &Volume {
        &self.state.volumes[&data()].value
    }
}

pub(super) fn outdate(copies: &[&str]) -> VolumeCommand {
    VolumeCommand::Outdate { server: "kiki".into(), epoch: Epoch(1), copies: set(copies) }
}

pub(super) fn up_to_date(copy: &str) -> VolumeCommand {
    VolumeCommand::UpToDate { server: "kiki".into(), epoch: Epoch(1), copy: copy.into() }
}

fn verified(different: &[(u64, u64)], complete: bool) -> VolumeCommand {
    VolumeCommand::Verified {
        server: "kiki".into(),
        epoch: Epoch(1),
        different: different.to_vec(),
        complete,
    }
}

#[test]
fn r25_a_command_that_was_decided_on_older_facts_is_refused() {
    let mut fixture = Fixture::data_on_kiki();
    let before = fixture.revision_of(&Key::Volume(data()));
    fixture.volume(outdate(&["lala"])).unwrap();
    let late = fixture.volume_read_at(before, up_to_date("lala"));
    assert!(matches!(late, Err(Refusal::MovedOn { .. })), "{late:?}");
    // A command that cites no revision cannot come from an owner.
    let unread = fixture.refused(Command::Volume { volume: data(), command: up_to_date("lala") });
    assert!(matches!(unread, Refusal::MovedOn { .. }), "{unread:?}");
}

#[test]
fn r26_outdated_moves_the_revision_even_where_it_changes_nothing() {
    let mut fixture = Fixture::data_on_kiki();
    fixture.volume(outdate(&["lala"])).unwrap();
    let before = fixture.revision_of(&Key::Volume(data()));
    fixture.volume(outdate(&["lala"])).unwrap();
    assert!(fixture.revision_of(&Key::Volume(data())) > before);
    assert_eq!(fixture.volume_facts().generation, Generation(2), "no copy went");
}

#[test]
fn r25_outdated_only_removes_and_never_the_last() {
    let mut fixture = Fixture::data_on_kiki();
    assert_eq!(fixture.volume(outdate(&["kiki", "lala"])), Err(Refusal::LastGood(data())));
    fixture.volume(outdate(&["lala", "momo"])).unwrap();
    assert_eq!(
        (fixture.volume_facts().good.clone(), fixture.volume_facts().generation),
        (set(&["kiki"]), Generation(2))
    );
    assert_eq!(fixture.volume(outdate(&["kiki"])), Err(Refusal::LastGood(data())));
}

#[test]
fn r25_only_the_owner_of_the_epoch_speaks() {
    let mut fixture = Fixture::data_on_kiki();
    let by_lala = VolumeCommand::Outdate { server: "lala".into(), epoch: Epoch(1), copies: set(&["kiki"]) };
    assert!(matches!(fixture.volume(by_lala), Err(Refusal::OtherVolumeEpoch { .. })));
    let (server, group_epoch) = (ServerName::from("kiki"), Epoch(1));
    let again = VolumeCommand::Open { server, group_epoch, epoch: Epoch(2), without: set(&[]) };
    fixture.volume(again).unwrap();
    assert!(matches!(fixture.volume(outdate(&["lala"])), Err(Refusal::OtherVolumeEpoch { .. })));
    let open = VolumeCommand::Open {
        server: "lala".into(),
        group_epoch: Epoch(1),
        epoch: Epoch(3),
        without: set(&[]),
    };
    assert!(matches!(fixture.volume(open), Err(Refusal::NotOwner { .. })), "lala does not own the group");
}

#[test]
fn r25_up_to_date_adds_only_what_a_good_copy_was_copied_to() {
    let mut fixture = Fixture::data_on_kiki();
    assert!(
        matches!(fixture.volume(up_to_date("momo")), Err(Refusal::NotAllowed { .. })),
        "momo keeps no copy"
    );
    fixture.volume(outdate(&["kiki"])).unwrap(); // its disk has failed
    assert!(matches!(fixture.volume(up_to_date("lala")), Err(Refusal::NotGood { .. })));
    fixture.volume(up_to_date("kiki")).unwrap();
    assert_eq!(fixture.volume_facts().good, set(&["kiki", "lala"]));
}

#[test]
fn only_a_good_replica_is_opened_or_given_the_group() {
    let mut fixture = Fixture::data_on_kiki();
    fixture.volume(outdate(&["lala"])).unwrap();
    fixture.ok(gone("kiki", 1));
    let refused = fixture.refused(assign("web", "lala", 2));
    assert_eq!(refused, Refusal::NotGood { volume: data(), server: "lala".into() });
}

#[test]
fn force_needs_a_volume_that_no_server_can_have_open() {
    let mut fixture = Fixture::data_on_kiki();
    fixture.volume(outdate(&["lala"])).unwrap();
    let force = Command::Volume { volume: data(), command: VolumeCommand::Force { server: "lala".into() } };
    assert!(matches!(fixture.refused(force.clone()), Refusal::VolumeOpen { .. }));
    fixture.ok(gone("kiki", 1)); // it never closed it
    fixture.ok(force);
    let forced = fixture.volume_facts().forced.clone().unwrap();
    assert_eq!((forced.server.as_str(), forced.instead_of), ("lala", set(&["kiki"])));
    assert_eq!(
        (fixture.volume_facts().good.clone(), fixture.volume_facts().generation),
        (set(&["lala"]), Generation(3))
    );
    fixture.assign("web", "lala", 2);
}

#[test]
fn facts_are_forgotten_when_the_volume_is_configured_no_more_and_is_closed() {
    let mut fixture = Fixture::data_on_kiki();
    fixture.configure_web(|web| drop(web.resources.remove(&"data".into())));
    assert!(fixture.state.volumes.contains_key(&data()), "it is open");
    fixture.volume(VolumeCommand::Close { server: "kiki".into(), epoch: Epoch(1) }).unwrap();
    assert!(!fixture.state.volumes.contains_key(&data()));
    assert!(fixture.state.retired_epoch >= Epoch(1), "its epochs are not used again");
}

#[test]
fn a_configuration_does_not_remove_the_only_good_replica() {
    let mut fixture = Fixture::data_on_kiki();
    fixture.volume(outdate(&["lala"])).unwrap();
    let mut config = fixture.state.config().unwrap();
    config.groups.get_mut(&web()).unwrap().servers = vec!["lala".into()];
    assert_eq!(fixture.refused(Command::SetConfig { config }), Refusal::LastGood(data()));
    fixture.volume(up_to_date("lala")).unwrap();
    fixture.volume(VolumeCommand::Close { server: "kiki".into(), epoch: Epoch(1) }).unwrap();
    fixture.configure_web(|web| web.servers = vec!["lala".into()]);
    assert_eq!(fixture.volume_facts().good, set(&["lala"]));
    assert_eq!(fixture.volume_facts().compare, set(&["kiki"]), "nobody records what it lacks from here on");
}

#[test]
fn a_verification_needs_level_13_and_the_owner_of_the_epoch() {
    let mut fixture = Fixture::data_on_kiki();
    let early = fixture.volume(verified(&[], true));
    assert!(matches!(early, Err(Refusal::NotYet { needs: Level::INTEGRITY, .. })), "{early:?}");
    fixture.raise_to_newest_level();
    let by_lala = VolumeCommand::Verified {
        server: "lala".into(),
        epoch: Epoch(1),
        different: Vec::new(),
        complete: true,
    };
    assert!(matches!(fixture.volume(by_lala), Err(Refusal::OtherVolumeEpoch { .. })));
}

#[test]
fn only_a_complete_verification_removes_differences_and_counts_for_the_schedule() {
    let mut fixture = Fixture::data_on_kiki();
    fixture.raise_to_newest_level();
    fixture.volume(verified(&[(512, 512)], false)).unwrap();
    fixture.volume(verified(&[(0, 512)], false)).unwrap();
    assert_eq!(fixture.volume_facts().differences(), [(0, 1024)]);
    assert_eq!(fixture.volume_facts().verified_at(), None);
    fixture.volume(verified(&[(2048, 512)], true)).unwrap();
    let at = fixture.state.volumes[&data()].at;
    fixture.volume(verified(&[], false)).unwrap();
    assert_eq!(fixture.volume_facts().differences(), [(2048, 512)]);
    assert_eq!(fixture.volume_facts().verified_at(), Some(at));
    let many: Vec<(u64, u64)> = (0..2000).map(|number| (number * 2, 1)).collect();
    fixture.volume(verified(&many, true)).unwrap();
    assert_eq!(fixture.volume_facts().differences().len(), 1000);
}

#[test]
fn a_known_difference_is_an_alert_until_it_is_cleared() {
    let mut fixture = Fixture::data_on_kiki();
    fixture.raise_to_newest_level();
    let resolved = |fixture: &Fixture| -> Vec<bool> {
        let alerts = fixture.state.alerts.kept.iter();
        alerts.filter(|alert| alert.kind == "replicas-differ").map(|alert| alert.over).collect()
    };
    fixture.volume(verified(&[], true)).unwrap();
    fixture.volume(verified(&[(0, 512)], true)).unwrap();
    fixture.volume(outdate(&["lala"])).unwrap();
    fixture.volume(up_to_date("lala")).unwrap();
    assert_eq!(resolved(&fixture), [false], "a resync copies only what was written meanwhile");
    fixture.volume(verified(&[], true)).unwrap();
    assert_eq!(resolved(&fixture), [false, true]);
}

#[test]
fn an_open_volume_stays_open_when_its_group_is_renamed() {
    let mut fixture = Fixture::data_on_kiki();
    fixture.raise_to_newest_level();
    fixture.ok(report(1, "kiki", GroupState::Online));
    let mut expected = fixture.state.volumes[&data()].clone();
    expected.value.group = "site".into();
    fixture.ok(rename(&fixture.state, "web", "site"));
    assert_eq!(fixture.state.volumes[&data()], expected);
    assert!(fixture.state.is_open(&expected.value));
}

#[test]
fn r52_a_replaced_replica_stays_until_its_successor_is_up_to_date() {
    let names = |names: &[&str]| names.iter().map(|name| ServerName::from(*name)).collect::<Vec<_>>();
    let servers =
        |fixture: &Fixture| fixture.state.groups[&web()].config.as_ref().unwrap().value.servers.clone();
    let replace_lala = |level: Level| {
        let mut fixture = Fixture::data_on_kiki().at_level(level);
        fixture.configure_web(|web| web.servers = names(&["kiki", "mimi"]));
        fixture
    };
    assert_eq!(
        replace_lala(Level::RECIPES).volume_facts().good,
        set(&["kiki"]),
        "older members would drop it"
    );

    let mut fixture = replace_lala(Level::REPLICAS);
    fixture.configure_web(|web| web.comment = "another push during the move".to_owned());
    assert_eq!(servers(&fixture), names(&["kiki", "mimi", "lala"]));
    assert_eq!(fixture.state.config().unwrap().groups[&web()].servers, names(&["kiki", "mimi"]));
    assert_eq!(fixture.volume_facts().good, set(&["kiki", "lala"]));
    assert!(fixture.volume_facts().compare.contains(&ServerName::from("mimi")));
    let newcomers = |volume: &str| {
        ["kiki", "lala", "mimi"]
            .map(|server| fixture.state.is_newcomer(&web(), &volume.into(), &server.into()))
    };
    assert_eq!((newcomers("data"), newcomers("added")), ([false, false, true], [false, true, false]));
    fixture.volume(up_to_date("mimi")).unwrap();
    assert_eq!(
        (servers(&fixture), &fixture.volume_facts().good),
        (names(&["kiki", "mimi"]), &set(&["kiki", "mimi"]))
    );

    let mut undone = replace_lala(Level::REPLICAS);
    undone.configure_web(|web| web.servers = names(&["kiki", "lala"]));
    assert_eq!(
        (servers(&undone), &undone.volume_facts().good),
        (names(&["kiki", "lala"]), &set(&["kiki", "lala"]))
    );

    // The dirty map of an outdated replica has left with the last primary.
    undone.volume(outdate(&["lala"])).unwrap();
    undone.volume(VolumeCommand::Close { server: "kiki".into(), epoch: Epoch(1) }).unwrap();
    undone.state.volumes.get_mut(&data()).unwrap().value.opened_by = Some("mimi".into());
    let (server, without) = ("kiki".into(), set(&[]));
    undone.volume(VolumeCommand::Open { server, group_epoch: Epoch(1), epoch: Epoch(2), without }).unwrap();
    assert!(undone.volume_facts().compare.contains(&ServerName::from("lala")));
}

impl Fixture {
    fn at_level(mut self, level: Level) -> Self {
        let (created, at) = (self.state.revision, crate::time::WallTime(0));
        self.state.level = Some(crate::registry::Item { value: level, created, modified: created, at });
        self
    }

    fn request_replicas(&mut self, servers: &[&str]) {
        self.configure(|config| {
            for name in servers {
                let number = u32::try_from(config.servers.len()).unwrap() + 1;
                let new = ServerConfig { number, ..config.servers[&"kiki".into()].clone() };
                config.servers.entry((*name).into()).or_insert(new);
            }
            config.groups.get_mut(&web()).unwrap().servers =
                servers.iter().map(|name| (*name).into()).collect();
        });
    }

    /// Like `data_on_kiki`, with a third good replica on momo.
    fn with_three_replicas() -> Self {
        let mut fixture = Self::data_on_kiki().at_level(Level::THREE_REPLICAS);
        fixture.request_replicas(&["kiki", "lala", "momo"]);
        assert_eq!(fixture.volume_facts().compare, set(&["momo"]));
        fixture.volume(up_to_date("momo")).unwrap();
        fixture
    }

    /// Kiki opens the volume as if `last` had crashed as its primary.
    fn open_after_crash_of(&mut self, last: &str) -> &Volume {
        let facts = &mut self.state.volumes.get_mut(&data()).unwrap().value;
        (facts.owner, facts.opened_by) = (Some(last.into()), Some(last.into()));
        let (server, without) = ("kiki".into(), set(&[last]));
        self.volume(VolumeCommand::Open { server, group_epoch: Epoch(1), epoch: Epoch(2), without }).unwrap();
        self.volume_facts()
    }
}

#[test]
fn only_a_requested_third_replica_needs_level_37() {
    let level = |fixture: &Fixture| crate::registry::level::of_config(&fixture.state.config().unwrap());
    assert_eq!(level(&Fixture::with_three_replicas()), Level::THREE_REPLICAS);
    let mut moving = Fixture::data_on_kiki().at_level(Level::REPLICAS);
    moving.request_replicas(&["kiki", "momo"]);
    assert!(level(&moving) < Level::REPLICAS);
}

#[test]
fn r62_a_new_primary_relies_on_the_maps_of_the_secondaries_from_level_37_on() {
    let facts = Fixture::with_three_replicas().open_after_crash_of("lala").clone();
    assert_eq!((facts.good, facts.compare), (set(&["kiki", "momo"]), set(&[])));
    let facts =
        Fixture::with_three_replicas().at_level(Level::ADDRESS_HANDOVER).open_after_crash_of("lala").clone();
    assert_eq!((facts.good, facts.compare), (set(&["kiki"]), set(&["momo"])));
}

#[test]
fn r62_a_set_that_has_become_a_pair_does_not_rely_on_the_maps_of_a_former_secondary() {
    let mut fixture = Fixture::with_three_replicas();
    fixture.request_replicas(&["kiki", "momo"]);
    assert_eq!(fixture.volume_facts().good, set(&["kiki", "momo"]));
    assert_eq!(fixture.open_after_crash_of("lala").good, set(&["kiki"]));

    let mut fixture = Fixture::with_three_replicas();
    fixture.volume(outdate(&["momo"])).unwrap();
    fixture.volume(outdate(&["lala"])).unwrap();
    fixture.request_replicas(&["kiki", "momo"]);
    assert!(fixture.volume_facts().compare.contains(&ServerName::from("momo")));
}

#[test]
fn an_incomplete_verification_never_clears_a_replica() {
    use crate::internal::replica_sets::{outvoted_replicas, record_outvoted};
    let outvoted_after = |results: [(&[&str], bool); 2]| {
        let mut fixture = Fixture::with_three_replicas();
        for (outvoted, complete) in results {
            if let Some(command) = record_outvoted(&fixture.state, &data(), set(outvoted), complete) {
                fixture.ok(command);
            }
            let (server, epoch, different) = ("kiki".into(), Epoch(1), vec![(0, 4096)]);
            fixture.volume(VolumeCommand::Verified { server, epoch, different, complete }).unwrap();
        }
        outvoted_replicas(&fixture.state, &data())
    };
    assert_eq!(outvoted_after([(&["lala"], true), (&["momo"], true)]), set(&["momo"]));
    assert_eq!(outvoted_after([(&["lala"], true), (&["momo"], false)]), set(&["lala", "momo"]));
    assert_eq!(outvoted_after([(&[], true), (&["momo"], false)]), set(&[]), "a block had no majority");
}

#[test]
fn r52_only_a_push_that_replaces_two_of_three_replicas_loses_redundancy() {
    let before = Fixture::with_three_replicas();
    let dropped = |before: &Fixture, servers: &[&str]| {
        let mut after = before.clone();
        after.request_replicas(servers);
        crate::internal::replica_sets::lost_redundancy(&before.state, &after.state).map(|lost| lost.dropped)
    };
    assert_eq!(dropped(&before, &["kiki", "nana", "popo"]), Some(vec!["momo".into()]));
    for servers in
        [&["kiki", "lala", "nana"][..], &["kiki", "lala"], &["kiki", "nana"], &["momo", "lala", "kiki"]]
    {
        assert_eq!(dropped(&before, servers), None, "{servers:?}");
    }
    let mut one_is_dead = before.clone();
    one_is_dead.volume(outdate(&["momo"])).unwrap();
    assert_eq!(dropped(&one_is_dead, &["kiki", "nana", "popo"]), None, "lala stays meanwhile");
}

#[test]
fn r52_of_two_replaced_servers_the_primary_stays() {
    let mut fixture = Fixture::with_three_replicas();
    fixture.request_replicas(&["momo", "lala", "kiki"]);
    fixture.request_replicas(&["lala", "nana"]);
    assert_eq!(fixture.state.retiring_replica(&web()), Some(&"kiki".into()));
}

#[test]
fn a_known_difference_outlasts_a_verification_without_the_third_replica() {
    let may_hide =
        |fixture: &Fixture| crate::internal::replica_sets::may_hide_differences(&fixture.state, &data());
    let mut fixture = Fixture::with_three_replicas();
    fixture.volume(verified(&[(0, 4096)], true)).unwrap();
    assert!(!may_hide(&fixture));
    fixture.volume(outdate(&["momo"])).unwrap();
    assert!(may_hide(&fixture));
    fixture.volume(verified(&[], true)).unwrap();
    assert!(!may_hide(&fixture), "two of three replicas are still verified on schedule");
}

/// Like `data_on_kiki`, with a second volume, `log`, that runs diskless.
fn with_diskless_log() -> Fixture {
    let mut fixture = Fixture::data_on_kiki();
    let disk = MirrorDiskConfig::of("/dev/sdc2".into(), "/dev/sdc1".into());
    let disk = ResourceConfig::of(ResourceKind::MirrorDisk(disk));
    fixture.configure_web(|web| drop(web.resources.insert("log".into(), disk)));
    let mut log = fixture.state.volumes[&data()].clone();
    log.value.good = set(&["lala"]);
    fixture.state.volumes.insert("log".into(), log);
    fixture
}

fn open(server: &str, without: &[&str]) -> VolumeCommand {
    VolumeCommand::Open {
        server: server.into(),
        group_epoch: Epoch(1),
        epoch: Epoch(2),
        without: set(without),
    }
}

#[test]
fn r51_the_last_complete_server_is_outdated_only_by_a_command_that_has_read_all_volumes() {
    for command in [outdate(&["lala"]), open("kiki", &["lala"])] {
        assert_eq!(with_diskless_log().volume(command.clone()), Ok(()), "older members accept it");
        let mut fixture = with_diskless_log();
        fixture.raise_to_newest_level();
        assert!(matches!(fixture.volume(command.clone()), Err(Refusal::MovedOn { .. })));
        let mut request = proposal(&fixture.state, Command::Volume { volume: data(), command });
        let keys = [data(), "log".into()].map(Key::Volume);
        request.read = keys.map(|key| (key.clone(), fixture.revision_of(&key))).into();
        assert!(matches!(apply(&mut fixture.state, &request), Reply::Applied { .. }));
    }
    let mut fixture = with_diskless_log();
    fixture.raise_to_newest_level();
    assert_eq!(fixture.volume(outdate(&["kiki"])), Ok(()));
}

#[test]
fn r51_only_a_split_group_is_opened_without_an_owner_and_its_target_is_forced_only_without_its_source() {
    let release =
        |fixture: &mut Fixture| fixture.state.groups.get_mut(&web()).unwrap().ownership.value.owner = None;
    let mut whole = with_diskless_log();
    whole.raise_to_newest_level();
    release(&mut whole);
    assert!(whole.volume(open("kiki", &[])).is_err());

    let mut split = with_diskless_log();
    split.volume(outdate(&["lala"])).unwrap();
    release(&mut split);
    assert!(split.volume(open("kiki", &[])).is_err(), "older members refuse it");
    split.raise_to_newest_level();
    assert!(split.volume(open("lala", &[])).is_err());
    split.volume(open("kiki", &[])).unwrap();
    assert!(split.state.is_open(split.volume_facts()));
    let force = VolumeCommand::Force { server: "lala".into() };
    assert!(matches!(split.volume(force.clone()), Err(Refusal::VolumeOpen { .. })));
    split.state.servers.get_mut(&"kiki".into()).unwrap().presence.as_mut().unwrap().value.up = false;
    assert!(!may_open_offline(&split.state, split.volume_facts(), WallTime(0)));
    split.volume(force).unwrap();
    let forced = split.volume_facts().forced.as_ref().unwrap().at;
    let may_open =
        |after: u64| may_open_offline(&split.state, split.volume_facts(), WallTime(forced.0 + after));
    assert_eq!([1000, 60_000].map(may_open), [false, true]);
}

#[test]
fn r51_only_the_last_complete_server_of_a_stopped_group_gives_up_a_replica() {
    let gives_up = |fixture: &Fixture, volume: &str, server: &str, copy: &str| {
        let command = VolumeCommand::Outdate { server: server.into(), epoch: Epoch(1), copies: set(&[copy]) };
        let mut request = proposal(&fixture.state, Command::Volume { volume: volume.into(), command });
        let keys = [data(), "log".into()].map(Key::Volume);
        request.read = keys.map(|key| (key.clone(), fixture.revision_of(&key))).into();
        matches!(apply(&mut fixture.state.clone(), &request), Reply::Applied { .. })
    };
    let mut fixture = with_diskless_log();
    fixture.volume(VolumeCommand::Close { server: "kiki".into(), epoch: Epoch(1) }).unwrap();
    let owner = fixture.state.groups.get_mut(&web()).unwrap().ownership.value.owner.take();
    assert!(!gives_up(&fixture, "data", "lala", "lala"), "older members refuse it");
    fixture.raise_to_newest_level();
    assert!(gives_up(&fixture, "data", "lala", "lala"));
    assert!(!gives_up(&fixture, "log", "lala", "lala"), "it is the last replica");
    assert!(!gives_up(&fixture, "data", "lala", "kiki"));
    assert!(!gives_up(&fixture, "data", "kiki", "kiki"));
    fixture.state.groups.get_mut(&web()).unwrap().ownership.value.owner = owner;
    assert!(!gives_up(&fixture, "data", "lala", "lala"), "the group is starting");
}

#[test]
fn r27_a_push_replaces_any_area_but_that_through_which_a_diskless_primary_serves() {
    let accepts = |fixture: &Fixture, volume: &str, server: &str| {
        let mut config = fixture.state.config().unwrap();
        let resource = config.groups.get_mut(&web()).unwrap().resources.get_mut(&volume.into()).unwrap();
        let ResourceKind::MirrorDisk(disk) = &mut resource.kind else { unreachable!() };
        let mut areas = disk.areas(&server.into());
        areas.data = "/dev/sdd2".into();
        disk.per_server.insert(server.into(), areas);
        let request = proposal(&fixture.state, Command::SetConfig { config });
        matches!(apply(&mut fixture.state.clone(), &request), Reply::Applied { .. })
    };
    let mut fixture = with_diskless_log();
    assert!(accepts(&fixture, "log", "lala"), "older members accept it");
    fixture.raise_to_newest_level();
    assert!(!accepts(&fixture, "log", "lala"));
    assert!(accepts(&fixture, "log", "kiki") && accepts(&fixture, "data", "lala"));
    fixture.state.groups.get_mut(&web()).unwrap().ownership.value.owner = None;
    assert!(accepts(&fixture, "log", "lala"), "the group has stopped");
}
