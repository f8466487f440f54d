//! A DBA's work on a replicated PostgreSQL.

use super::{ANY_SERVER, Action, Context, Kind::Operation, configuration::push_through};
use crate::{
    history::Impact,
    layout::{Layout, Protocol, Service},
    plan::Role,
};

pub const ACTIONS: &[Action] = &[
    Action::new("postgresql-restart", Operation, restart)
        .variants(&["60", "100", "150", "hung-archive"])
        .at_once()
        .only(is_replicated),
    Action::new("postgresql-rebuild", Operation, rebuild).on(&[Role::Standby]).at_once().only(is_replicated),
    Action::new("postgresql-by-hand", Operation, alter_system)
        .on(ANY_SERVER)
        .variants(&[
            "max_connections=120",
            "synchronous_commit=local",
            "recovery_target_xid=1000",
            "fsync=off",
        ])
        .at_once()
        .only(is_replicated),
    Action::new("postgresql-maintenance", Operation, restart_by_hand)
        .on(&[Role::Owner])
        .at_once()
        .only(is_replicated),
    Action::new("postgresql-report", Operation, report).on(&[Role::Standby]).only(is_replicated),
    Action::new("postgresql-slot", Operation, forget_slot).on(&[Role::Owner]).at_once().only(is_replicated),
];

fn is_replicated(_: &Layout, service: &Service) -> bool {
    service.protocol == Protocol::Postgres && service.instances.is_some()
}

/// A new `max_connections` or archive in the cluster's file, and the rolling restart that applies it.
fn restart(step: &Context<'_>) {
    let Some(resource) = &step.service.instances else { return };
    step.on_group(Impact::Moves);
    step.on_every_server(Impact::Weakened);
    step.on_group(Impact::Restarts);
    let values = match step.how {
        "hung-archive" => {
            r#"archive_mode = "on", archive_command = "sleep 600", restore_command = "sleep 5; false""#
                .to_owned()
        }
        limit => format!("max_connections = {limit}"),
    };
    let setting = format!("parameters = {{ {values} }}");
    let push = push_through(&format!("sed -e '/^parameters = /d' -e '/^bindir = /a{setting}'"));
    step.admin(&format!("{push} && timeout 60 tasuki postgresql restart {resource}"));
}

fn rebuild(step: &Context<'_>) {
    let Some(resource) = &step.service.instances else { return };
    step.on_machine(Impact::Weakened);
    step.on_group(Impact::Restarts);
    step.here("rm -rf /var/lib/postgresql/*/kept");
    if step.admin(&format!("tasuki postgresql rebuild {resource} --server {}", step.machine.name())) {
        step.here("timeout 30 sh -c 'until ls /var/lib/postgresql/*/kept/*; do sleep 0.5; done'");
    }
}

/// A slot without a consumer, which a former primary has to drop.
fn forget_slot(step: &Context<'_>) {
    let create = "SELECT pg_create_physical_replication_slot(current_user, true)";
    step.here(&format!("timeout 10 su - postgres -c \"psql -c '{create}'\""));
}

/// A setting that would lose commits or pause the standbys, on one server.
fn alter_system(step: &Context<'_>) {
    step.on_group(Impact::Restarts);
    let psql = format!("psql -c 'ALTER SYSTEM SET {}' -c 'SELECT pg_reload_conf()'", step.how);
    step.here(&format!("timeout 10 su - postgres -c \"{psql}\""));
}

/// A restart of the primary with `pg_ctl`, during a maintenance.
fn restart_by_hand(step: &Context<'_>) {
    let (Some(resource), group) = (&step.service.instances, &step.group) else { return };
    step.on_group(Impact::Unmanaged);
    step.on_group(Impact::Restarts);
    if step.admin(&format!("tasuki group maintenance {group} --for 1m")) {
        let bindir = step.service.process().unwrap_or_default().trim_end_matches("/postgres -D ");
        let restart =
            format!("{bindir}/pg_ctl -w -t 20 -D {resource}/data -l {resource}/log/start.log restart");
        step.here(&format!("su - postgres -c '{restart}'"));
        step.admin(&format!("tasuki group maintenance {group} --end"));
    }
}

/// A long query on a standby, whose replay the DBA has paused for it.
fn report(step: &Context<'_>) {
    let psql = |sql: &str| format!("timeout 60 su - postgres -c \"psql -c 'SELECT {sql}'\"");
    step.here(&psql(&format!("pg_wal_replay_pause(), pg_sleep({})", step.step.seconds)));
    step.here(&psql("pg_wal_replay_resume()"));
}
