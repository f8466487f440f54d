//! A power switch with which the servers fence each other. A fenced server boots again by itself.

use std::{fs, thread, time::Duration};

use crate::{cluster::Cluster, machine::Machine, run::Stop};

/// The fencing script, which talks to the switch through files.
pub(crate) const SCRIPT: &str = r#"#!/bin/sh
! ls /run/no-outlet-* >/dev/null 2>&1 || { echo "no answer from the outlet" >&2; exit 1; }
case $1 in
off) rm -f "/run/off-$2"; touch "/run/fence-$2"; until [ -e "/run/off-$2" ]; do sleep 0.1; done ;;
status) ! rm "/run/off-$2" 2>/dev/null || exit 2 ;;
esac"#;
/// The switch and the script poll, because a watch on a file would end with its machine.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const OFF_PERIOD: Duration = Duration::from_secs(3);

/// Sets whether a step keeps a server from reaching the switch. A server that is off stays as it is.
pub(crate) fn cut_off(server: &Machine, step: usize, is_cut_off: bool) {
    let file = server.path(&format!("/run/no-outlet-{step}"));
    let _it_may_be_off = if is_cut_off { fs::write(file, "") } else { fs::remove_file(file) };
}

pub(crate) fn run(cluster: &Cluster, stop: &Stop) {
    while cluster.layout.has_outlet && !stop.wait(POLL_INTERVAL) {
        for (caller, target) in
            cluster.servers().flat_map(|caller| cluster.servers().map(move |it| (caller, it)))
        {
            let file = |name: &str| caller.path(&format!("/run/{name}-{}", target.name()));
            if caller.is_running() && fs::remove_file(file("fence")).is_ok() {
                let was_on = cluster.power_off(target);
                let _the_caller_may_be_off = fs::write(file("off"), "");
                if was_on {
                    // Part of the fault: a real server is away for its self-test, and returns whether or not the
                    // takeover is complete.
                    thread::sleep(OFF_PERIOD);
                    cluster.power_on(target);
                }
            }
        }
    }
}
