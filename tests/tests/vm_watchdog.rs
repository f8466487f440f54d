//! Real kernel resets, by the watchdog (R10) and by SysRq. QEMU reports each reset.

use std::{path::Path, sync::OnceLock, time::Duration};

use tasuki_core::timing::Timing;
use tasuki_tests::{
    hosts::programs,
    vm::{Kit, Machine, VmExit, VmRecording},
};

/// As configured in the scenarios.
const DETECT: Duration = Duration::from_secs(10);
/// The allowance for console output and QEMU's exit on a busy host.
const SLACK: Duration = Duration::from_millis(1500);

/// The timing of the machines' cluster.
fn timing() -> Timing {
    let mut timing = Timing::from_detect(DETECT);
    timing.watchdog = Duration::from_secs(5);
    timing
}

/// Boots one machine at a time with a scenario. `None` after reporting a skip.
fn run(scenario: &str) -> Option<VmRecording> {
    static KIT: OnceLock<Result<Kit, String>> = OnceLock::new();
    match KIT.get_or_init(|| Kit::new(Path::new(env!("CARGO_TARGET_TMPDIR")))) {
        Ok(kit) => Some(kit.run(scenario).unwrap_or_else(|error| panic!("{scenario}: {error}"))),
        Err(why) => {
            eprintln!("{scenario}: skipped, because {why}");
            None
        }
    }
}

/// The guest's clock in seconds, from the end of a mark.
fn inside(rest: &str) -> f64 {
    rest.split_whitespace().last().and_then(|field| field.parse().ok()).unwrap_or(f64::NAN)
}

/// Asserts that the machine was reset within the time that the other servers wait.
fn reset_in_time(seen: &VmRecording, by: &str) {
    assert_eq!(seen.ended, VmExit::Reset, "{}", seen.console());
    let Some((now, _)) = seen.mark("MARK now") else { panic!("nothing was done:\n{}", seen.console()) };
    let took = seen.at - now;
    let wait = timing().takeover_wait();
    eprintln!("reset {} ms after {by}; a takeover waits {} ms", took.as_millis(), wait.as_millis());
    assert!(took <= wait + SLACK, "{took:?} after {by}:\n{}", seen.console());
}

fn by_the_watchdog(seen: &VmRecording) {
    let logged = seen.lines.iter().any(|(_, line)| line.contains("softdog: Initiating system reboot"));
    assert!(logged, "{}", seen.console());
}

#[test]
fn r10_a_machine_whose_guard_was_killed_is_reset_by_its_watchdog() {
    let Some(seen) = run("guard_killed") else { return };
    reset_in_time(&seen, "the guard was killed");
    by_the_watchdog(&seen);
    // Only the reset stopped the service.
    let alive: Vec<f64> =
        seen.lines.iter().filter(|(_, l)| l.starts_with("MARK alive")).map(|(_, l)| inside(l)).collect();
    assert!(alive.len() > 1, "{}", seen.console());
}

#[test]
fn r10_a_machine_whose_guard_and_node_are_frozen_is_reset_by_its_watchdog() {
    let Some(seen) = run("all_frozen") else { return };
    reset_in_time(&seen, "everything of Tasuki was frozen");
    by_the_watchdog(&seen);
}

#[test]
fn a_final_action_resets_the_machine_through_the_kernels_key() {
    let Some(seen) = run("final_reset") else { return };
    reset_in_time(&seen, "the start failed");
    let logged = seen.lines.iter().any(|(_, line)| line.contains("sysrq: Resetting"));
    assert!(logged, "{}", seen.console());
}

#[test]
fn a_machine_whose_guard_lives_or_ends_in_order_is_not_reset() {
    let Some(seen) = run("no_reset") else { return };
    assert_eq!(seen.ended, VmExit::InOrder, "{}", seen.console());
    // Fencing by watchdog needs the timeout that the driver accepted.
    let reported = seen.mark("MARK told").is_some_and(|(_, reported)| reported.contains("\"secs\":5}"));
    assert!(reported, "{}", seen.console());
    let Some((_, ended)) = seen.mark("MARK guard ended with") else { panic!("{}", seen.console()) };
    assert!(ended.starts_with("0 "), "{}", seen.console());
}

/// Runs `shared_disk.sh` on Linux 6.12, whose ext4 does not show a failure in its mount options.
fn with_shared_disk(fence: &str, fault: &str) -> Option<VmRecording> {
    let kit = Kit::with_ublk(Path::new(env!("CARGO_TARGET_TMPDIR")));
    let kit = kit.inspect_err(|why| eprintln!("{fault}: skipped, because {why}")).ok()?;
    let disk = tempfile::NamedTempFile::new().unwrap();
    disk.as_file().set_len(16 << 20).unwrap();
    let machine = Machine {
        scenario: "shared_disk".into(),
        programs: programs().unwrap(),
        files: vec![("fence".into(), fence.into()), ("fault".into(), fault.into())],
        disks: vec![disk.path().into()],
        cut: None,
    };
    Some(kit.run_machine(&machine).unwrap_or_else(|error| panic!("{fault}: {error}")))
}

#[test]
fn r37_an_isolated_owner_of_a_shared_disk_is_reset_only_if_its_watchdog_is_its_fence() {
    let Some(seen) = with_shared_disk("dog", "quorum-loss") else { return };
    reset_in_time(&seen, "the quorum was lost");
    by_the_watchdog(&seen);
    let Some(seen) = with_shared_disk("outlet", "quorum-loss") else { return };
    assert!(seen.mark("MARK survived").is_some(), "{}", seen.console());
}

#[test]
fn r37_a_server_that_stops_with_a_held_disk_is_reset_by_its_watchdog() {
    let Some(seen) = with_shared_disk("dog", "held-at-exit") else { return };
    assert!(seen.mark("MARK now").is_some(), "{}", seen.console());
    by_the_watchdog(&seen);
}

#[test]
fn a_failed_ext4_is_mounted_again_and_a_released_disk_causes_no_reset() {
    let Some(seen) = with_shared_disk("dog", "file-system-error") else { return };
    let was_broken = seen.mark("MARK broken").is_some_and(|(_, error)| error.contains("touch:"));
    assert!(was_broken && seen.mark("MARK survived").is_some(), "{}", seen.console());
}
