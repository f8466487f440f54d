//! Reads the services' own logs for runs that have not ended with a clean stop.

use std::time::Duration;

use crate::{actions::SHUTDOWNS, cluster::Cluster, history::Event, layout::RunLog};

const READ_LIMIT: Duration = Duration::from_secs(30);

/// Records a count for each service and server, if the plan shuts a machine down.
pub fn record(cluster: &Cluster) {
    if !cluster.history.read().plan.rounds.iter().flatten().any(|step| SHUTDOWNS.contains(&&*step.action)) {
        return;
    }
    for service in &cluster.layout.services {
        let RunLog { command, started, stopped } = &service.log;
        let script = format!("{{ {command}; }} 2>/dev/null | grep -aoF -e '{started}' -e '{stopped}'");
        for server in cluster.servers() {
            let text = server.sh(&script, READ_LIMIT).text;
            let count =
                text.matches(started).count() - text.matches(&format!("{started}\n{stopped}")).count();
            let (group, server) = (service.group.clone(), server.name().to_owned());
            cluster.history.record(Event::StartsWithoutStop { group, server, count });
        }
    }
}
