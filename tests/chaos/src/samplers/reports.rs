//! Records what Tasuki tells its administrators and viewers.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    process::Command,
    time::Duration,
};

use tasuki_proto::v1 as wire;
use tasuki_tests::hosts::{calls::Calls, program};

use crate::{
    clients,
    cluster::Cluster,
    history::{Alert, Event, GroupReport, Incident, Report, alerts},
    machine::Machine,
    run::Stop,
};

const INTERVAL: Duration = Duration::from_secs(2);
const VIEWER_LIMIT: Duration = Duration::from_secs(10);
const METRICS_PORT: u16 = 29005;
/// What a viewer can read besides the status and the incidents.
const VIEWS: [&str; 3] = ["config show", "history --limit 50", "alert list"];

/// Records a server's status, incidents and `tasuki check` until the run stops, whenever its node answers.
pub fn run(cluster: &Cluster, server: &Machine, stop: &Stop) -> io::Result<()> {
    let calls = Calls::new()?;
    while !stop.wait(INTERVAL) {
        if let Some(report) = server.is_running().then(|| ask(cluster, server, &calls)).flatten() {
            cluster.history.record(Event::Report(report));
        }
    }
    Ok(())
}

fn ask(cluster: &Cluster, server: &Machine, calls: &Calls) -> Option<Report> {
    let (began, data) = (cluster.history.now(), server.path("/var/lib/tasuki"));
    let (status, incidents) = (calls.status(&data).ok()?, calls.incidents(&data).ok()?);
    // From the host, which saves four programs for each sample.
    let check = Command::new(program().ok()?).arg("--data").arg(&data).arg("check").output().ok()?;
    let group = |group: wire::GroupStatus| GroupReport {
        online: group.state() == wire::RunState::Online,
        name: group.name,
        server: group.server,
        reason: group.reason,
    };
    let incident = |incident: wire::IncidentRecord| Incident {
        id: incident.id,
        status: incident.status,
        groups: incident.groups,
        since: incident.since_ms,
        outage: incident.outage_ms,
        reopened: incident.reopened,
        text: format!("{}: {}", incident.headline, incident.cause),
    };
    Some(Report {
        server: server.name().to_owned(),
        began,
        check: (check.status.code()?, String::from_utf8_lossy(&check.stdout).trim().to_owned()),
        confirmed: status.confirmed,
        can_lose_server: status.survival.is_some_and(|it| it.survives && it.stranded.is_empty()),
        leader: status.leader,
        groups: status.groups.into_iter().map(group).collect(),
        incidents: incidents.into_iter().map(incident).collect(),
    })
}

/// Records the alerts that the history does not have yet. Panics if a cluster that has recovered cannot list them.
pub fn record_alerts(cluster: &Cluster, has_recovered: bool) {
    let list = |server: &Machine| {
        let listed = server.sh("tasuki --json alert list --limit 1000", VIEWER_LIMIT);
        serde_json::from_str::<Vec<Alert>>(&listed.text).ok()
    };
    let log = cluster.servers().filter(|server| server.is_running()).find_map(list);
    assert!(log.is_some() || !has_recovered, "no server lists the alerts");
    for alert in log.into_iter().flatten() {
        let is_new = !alerts(&cluster.history.read().entries).any(|known| *known == alert);
        if is_new {
            cluster.history.record(Event::Alert(alert));
        }
    }
}

/// Records the metrics, and what a user with the role `viewer` can read. The calling thread must be in the client's
/// network.
pub fn record_views(cluster: &Cluster) {
    let Some(server) = cluster.servers().find(|server| server.is_running()) else { return };
    let address = Ipv4Addr::new(10, 1, 0, server.host.public);
    let metrics = clients::get(SocketAddr::from((address, METRICS_PORT)), "/metrics");
    let (machine, source, succeeded) = (server.name().to_owned(), "metrics".to_owned(), metrics.is_ok());
    let text = metrics.unwrap_or_else(|error| error.to_string());
    cluster.history.record(Event::Output { machine, source, succeeded, text });
    // A rotation of the keys may have ended the last certificate.
    let viewer = format!("tasuki --address {address} --identity /run/viewer");
    let issue =
        "rm -rf /run/viewer; tasuki cluster certificate viewer --role viewer --expires 1d --out /run/viewer";
    let _the_views_show_a_failure =
        server.sh(&format!("{viewer} server list || {{ {issue}; }}"), VIEWER_LIMIT);
    for view in VIEWS {
        cluster.sh(server, &format!("{viewer} {view}"));
    }
}
