//! Cables, switches and firewalls fail.

use super::{ANY_MACHINE, ANY_SERVER, Action, Context, Kind};
use crate::{history::Impact, layout::DiskUse, machine::Machine, receiver::WEBHOOK_ADDRESS};

const BOTH: [&str; 2] = ["public", "interconnect"];

pub const ACTIONS: &[Action] = &[
    Action::new("cut-off", Kind::Failure, cut_off).on(ANY_MACHINE).variants(&["cables", "switch"]),
    Action::new("pull-cable", Kind::Failure, pull_cable).on(ANY_SERVER).variants(&BOTH),
    Action::new("switches-restart", Kind::Failure, switches_restart),
    Action::new("one-way", Kind::Failure, one_way)
        .on(ANY_MACHINE)
        .variants(&["cannot-receive", "cannot-send"]),
    Action::new("block-port", Kind::Failure, block_port).on(ANY_SERVER).variants(&[
        "calls",
        "heartbeats",
        "data",
    ]),
    Action::new("firewall-reload", Kind::Operation, firewall_reload).variants(&["complete", "without-calls"]),
    Action::new("receiver-down", Kind::Failure, receiver_down),
    Action::new("rename-interface", Kind::Operation, rename_interface).variants(&["alone", "and-move"]),
];

/// With `switch`, the links keep their carrier.
fn cut_off(step: &Context<'_>) {
    step.on_machine(Impact::Isolated);
    let (fault, cure) = if step.how == "cables" { ("down", "up") } else { ("nomaster", "") };
    if step.how == "cables" {
        // Its virtual IPs fail with their link, even before the lease expires.
        step.on_machine(Impact::Lost);
    }
    step.cluster.set_ports(step.machine, &BOTH, |_| fault.to_owned());
    step.hold();
    step.cluster.set_ports(step.machine, &BOTH, |switch| format!("master {switch} {cure}"));
}

fn pull_cable(step: &Context<'_>) {
    // A primary may move when it loses the network of its standbys.
    let replicates = matches!(step.cluster.layout.disk, Some(DiskUse::Instance { .. }));
    step.on_machine(if step.how == "public" || replicates { Impact::Lost } else { Impact::Weakened });
    step.cluster.set_ports(step.machine, &[step.how], |_| "down".to_owned());
    step.hold();
    step.cluster.set_ports(step.machine, &[step.how], |_| "up".to_owned());
}

fn switches_restart(step: &Context<'_>) {
    step.impact(Impact::Blackout);
    step.impact(Impact::ReceiverUnreachable);
    // One rule for each switch, so that all ports fail and return at the same moment.
    let table = format!("bridge step{}", step.index);
    let chain = |hook: &str| format!("chain {hook} {{ type filter hook {hook} priority 0; policy drop; }}");
    let chains = ["forward", "input", "output"].map(chain).join("; ");
    step.cluster.on_switch(&format!("nft 'table {table} {{ {chains}; }}'"));
    step.hold();
    step.cluster.on_switch(&format!("nft delete table {table}"));
}

/// Only the traffic between the cluster's machines is lost.
fn one_way(step: &Context<'_>) {
    step.on_machine(Impact::Isolated);
    let others = step.cluster.machines.iter().filter(|other| other.name() != step.machine.name());
    let rules: Vec<(&Machine, String)> = match step.how {
        "cannot-receive" => vec![(step.machine, format!("{} drop", from(others)))],
        _ => others.map(|other| (other, format!("{} drop", from([step.machine].into_iter())))).collect(),
    };
    filter(step, &rules);
}

fn block_port(step: &Context<'_>) {
    let replicates = matches!(step.cluster.layout.disk, Some(DiskUse::Instance { .. }));
    step.on_machine(if step.how == "data" && !replicates { Impact::Weakened } else { Impact::Isolated });
    let others = from(step.cluster.machines.iter().filter(|other| other.name() != step.machine.name()));
    let rules = match step.how {
        "calls" => format!("{others} tcp dport 29001 drop"),
        "heartbeats" => format!("{others} udp dport 29002 drop"),
        // The replication of a mirrored disk, of PostgreSQL and of Redis, whichever side has connected.
        _ => ["dport", "sport"]
            .map(|side| format!("{others} tcp {side} {{ 29051, 5432, 6379 }} drop"))
            .join("; "),
    };
    filter(step, &[(step.machine, rules)]);
}

/// Established connections go on, so a forgotten port shows only at the next failure.
fn firewall_reload(step: &Context<'_>) {
    let mut rules = "ct state established,related accept; ct state invalid drop".to_owned();
    if step.how == "without-calls" {
        step.on_every_server(Impact::Weakened);
        rules += "; tcp dport 29001 tcp flags & (syn | ack) == syn drop";
    }
    filter(step, &step.cluster.servers().map(|server| (server, rules.clone())).collect::<Vec<_>>());
}

fn receiver_down(step: &Context<'_>) {
    step.impact(Impact::ReceiverUnreachable);
    step.cluster.on_switch(&format!("ip address delete {WEBHOOK_ADDRESS}/24 dev public"));
    step.hold();
    step.cluster.on_switch(&format!("ip address add {WEBHOOK_ADDRESS}/24 dev public"));
}

/// The old name remains as an alternative one, for the workload's scripts. Tasuki does not read those.
fn rename_interface(step: &Context<'_>) {
    let rename = |from: &str, to: &str, [before, after]: [&str; 2]| {
        step.here(&format!(
            "[ -e /sys/class/net/{from} ] && echo '{before}
             link set {from} down\nlink set {from} name {to}\nlink set {to} up
             {after}' | ip -force -batch -"
        ))
    };
    // Its virtual IPs lose their link for a moment.
    step.on_machine(Impact::Lost);
    rename("public", "lan0", ["", "link property add dev lan0 altname public"]);
    if step.how == "and-move" {
        step.admin(&format!("tasuki group move {}", step.group));
    }
    step.hold();
    rename("lan0", "public", ["link property del dev lan0 altname public", ""]);
}

/// Applies rules to the input of machines for as long as the step lasts.
fn filter(step: &Context<'_>, rules: &[(&Machine, String)]) {
    let table = format!("inet step{}", step.index);
    for (machine, rules) in rules {
        machine.nft(&format!(
            "table {table} {{ chain input {{ type filter hook input priority 0; {rules}; }}; }}"
        ));
    }
    step.hold();
    rules.iter().for_each(|(machine, _)| machine.nft(&format!("delete table {table}")));
}

/// An nftables expression for packets from these machines.
fn from<'a>(machines: impl Iterator<Item = &'a Machine>) -> String {
    let addresses = machines.flat_map(|machine| machine.host.cables()).map(|(_, address, _)| address);
    format!("ip saddr {{ {} }}", addresses.collect::<Vec<_>>().join(", "))
}
