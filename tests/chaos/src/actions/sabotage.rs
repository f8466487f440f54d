//! Idle servers and devices silently lose what a failover would need. Each step lasts until Tasuki has noticed, or its
//! time for that is over.

use std::{thread, time::Duration};

use super::{Action, Context, Kind::Sabotage};
use crate::{
    checkers::ready::{NOTICE_LIMIT, is_noticed},
    history::Event,
    layout::Protocol,
    workloads::MIXED_VERSIONS,
};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POSTGRESQL_CONF: &str = "/var/lib/postgresql/pg/data/postgresql.conf";

pub const ACTIONS: &[Action] = &[
    Action::new("sabotage-unit", Sabotage, unit)
        .at_once()
        .variants(&["masked", "enabled", "program", "no-user", "other-uid", "read-only"])
        .only(|_, service| service.protocol == Protocol::MariaDb),
    Action::new("sabotage-mirror", Sabotage, mirror)
        .at_once()
        .variants(&["mount-point", "fsck", "device"])
        .only(|layout, _| layout.mirror().is_some()),
    Action::new("sabotage-database", Sabotage, database)
        .at_once()
        .variants(&["typo", "password", "revoke-connect"])
        .only(|_, service| service.protocol == Protocol::Postgres && service.instances.is_some()),
    Action::new("sabotage-fence", Sabotage, fence)
        .at_once()
        .only(|layout, _| layout.shared_mount().is_some()),
];

/// A script, and the script that undoes it.
type Scripts = (String, String);

fn unit(step: &Context<'_>) {
    let systemctl =
        |verb: &str, undo: &str| (format!("systemctl {verb} mariadb"), format!("systemctl {undo} mariadb"));
    let scripts = match step.how {
        "masked" => systemctl("mask", "unmask"),
        "enabled" => systemctl("enable", "disable"),
        "program" => hide("/usr/sbin/mariadbd"),
        "no-user" => edit("/etc/passwd", "/^mysql:/d"),
        "other-uid" => edit("/etc/passwd", "s/^mysql:x:[0-9]*/mysql:x:4711/"),
        _ => (
            "mount --bind -o ro /run/systemd/system /run/systemd/system".to_owned(),
            "umount /run/systemd/system".to_owned(),
        ),
    };
    on_idle_servers(step, &scripts);
}

fn mirror(step: &Context<'_>) {
    let mount = step.cluster.layout.data_mount().unwrap_or_default();
    let scripts = match step.how {
        "mount-point" => (
            format!("mkdir -p {mount} && mv {mount} {mount}.kept && touch {mount}"),
            format!("rm -f {mount}; mv {mount}.kept {mount}"),
        ),
        "fsck" => hide("/usr/sbin/e2fsck"),
        _ => hide("/dev/sdb2"),
    };
    on_idle_servers(step, &scripts);
}

fn database(step: &Context<'_>) {
    let sql = |sql: &str| format!("cd /; runuser -u postgres -- psql -c '{sql}'");
    match step.how {
        "typo" => on_idle_servers(step, &edit(POSTGRESQL_CONF, "$a log_min_duration_statment = 500")),
        "password" => on_idle_servers(step, &edit("/etc/tasuki/replication.password", "s/^/other/")),
        _ => {
            let has_acted =
                step.here(&sql("REVOKE CONNECT ON DATABASE postgres FROM PUBLIC, tasuki_replication"));
            await_notice(step, has_acted);
            step.here(&sql("GRANT CONNECT ON DATABASE postgres TO PUBLIC, tasuki_replication"));
        }
    }
}

fn fence(step: &Context<'_>) {
    on_idle_servers(step, &edit("/etc/tasuki/outlet", "1a exit 1"));
}

fn hide(file: &str) -> Scripts {
    (format!("mount --bind /dev/null {file}"), format!("umount {file}"))
}

/// Keeps the file's inode and owner.
fn edit(file: &str, sed: &str) -> Scripts {
    (
        format!("cp {file} /run/sabotaged && sed '{sed}' /run/sabotaged >{file}"),
        format!("cat /run/sabotaged >{file}"),
    )
}

/// All of them, so that no server is left that could take the group.
fn on_idle_servers(step: &Context<'_>, (script, undo): &Scripts) {
    let idle = step.service.servers.iter().filter(|server| *server != step.machine.name());
    let idle: Vec<_> = idle.map(|server| step.cluster.machine(server)).collect();
    let acted = idle.iter().filter(|server| step.cluster.sh(server, script).succeeded());
    await_notice(step, acted.count() == idle.len());
    for server in idle {
        step.cluster.sh(server, undo);
    }
}

fn await_notice(step: &Context<'_>, has_acted: bool) {
    let history = &step.cluster.history;
    // The older version does not rehearse.
    if history.read().plan.features.iter().any(|feature| feature == MIXED_VERSIONS) {
        return;
    }
    assert!(has_acted, "{} has not worked", step.step);
    let began = history.now();
    history.record(Event::Sabotaged { step: step.index });
    while !is_noticed(&history.read(), began) && history.now() <= began + NOTICE_LIMIT {
        // The history signals no change, so this polls it.
        thread::sleep(POLL_INTERVAL);
    }
}
