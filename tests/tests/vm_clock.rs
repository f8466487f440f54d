//! Clock slewing through the real system call, in a virtual machine. The guest skips idle time, because
//! slewing starts only after minutes.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use tasuki_app::clocks::ServerClock;
use tasuki_core::wall_clock::RATE;
use tasuki_tests::{
    hosts::program,
    vm::{Kit, Machine, VmExit, VmRecording},
};

/// Allows for the commands that run between two marks.
const SLACK_US: i64 = 2_500;

/// Compiles a program or a preload library from `tests/vm`.
fn compiled(dir: &Path, source: &str, to: &str, more: &[&str]) -> Result<PathBuf, String> {
    let program = dir.join(to);
    let mut cc = Command::new("cc");
    cc.args(["-O1", "-o"]).arg(&program).args(more);
    cc.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("vm").join(source));
    let done = cc.output().map_err(|error| format!("there is no cc: {error}"))?;
    assert!(done.status.success(), "{source}: {}", String::from_utf8_lossy(&done.stderr));
    Ok(program)
}

fn run(dir: &Path) -> Result<VmRecording, String> {
    let kit = Kit::new(Path::new(env!("CARGO_TARGET_TMPDIR")))?;
    let programs = vec![
        program().map_err(|error| error.to_string())?,
        compiled(dir, "clock.c", "clock", &[])?,
        compiled(dir, "other_clock.c", "other_clock.so", &["-shared", "-fPIC"])?,
    ];
    let scenario = "led".to_owned();
    let machine = Machine { scenario, programs, files: Vec::new(), disks: Vec::new(), cut: None };
    Ok(kit.run_ahead(&machine).unwrap_or_else(|error| panic!("{error}")))
}

#[test]
fn a_clock_is_led_by_the_kernel_and_left_alone_when_something_else_keeps_it() {
    let dir = tempfile::tempdir().unwrap();
    let seen = match run(dir.path()) {
        Ok(seen) => seen,
        Err(why) => return println!("skipped, because {why}"),
    };
    let mark_text = |mark: &str| match seen.mark(mark) {
        Some((_, mark_text)) => mark_text.to_owned(),
        None => panic!("no {mark}:\n{}", seen.console()),
    };
    // The minimum and maximum rate in any quarter of a second, in ppm; and the guest's own time in seconds.
    let pace = |mark: &str| -> [f64; 2] {
        let mark_text = mark_text(mark);
        let numbers: Vec<f64> = mark_text.split(' ').map(|number| number.parse().unwrap()).collect();
        [numbers[0], numbers[1]]
    };
    let lala = |mark: &str| -> ServerClock {
        let mark_text = mark_text(mark);
        let (clocks, _) = mark_text.rsplit_once(' ').unwrap();
        serde_json::from_str::<Vec<ServerClock>>(clocks).unwrap().remove(1)
    };
    assert_eq!(seen.ended, VmExit::InOrder, "{}", seen.console());
    let (waits, led, kept) = (pace("MARK waits"), pace("MARK led"), pace("MARK kept"));
    let (before, after) = (lala("MARK before"), lala("MARK after"));
    println!(
        "{waits:?} ppm, then {led:?}, then {kept:?}; {} µs ahead, then {}",
        before.ahead_us, after.ahead_us
    );

    // Slewing backwards never makes the clock step or run backwards.
    let rate = f64::from(u32::try_from(RATE).unwrap());
    assert!(waits.iter().chain(&kept).all(|pace| pace.abs() < 5.0), "{waits:?} {kept:?}");
    assert!(led.iter().all(|pace| (pace + rate).abs() < 5.0), "{led:?}");
    let shrunk = before.ahead_us - after.ahead_us;
    assert!((shrunk - 30 * RATE.cast_signed()).abs() < SLACK_US, "{before:?} {after:?}");
    for clock in [&before, &after] {
        assert_eq!((clock.follows.as_str(), clock.kept_by.as_str()), ("kiki", "Tasuki"));
        // As of the last measurement, at most 16 s earlier.
        let left = clock.ahead_us.unsigned_abs() / RATE;
        assert!(clock.right_in_s.abs_diff(left) <= 16 + 8, "{clock:?}");
    }
    let kept_by = |mark: &str| lala(mark).kept_by;
    assert_eq!(kept_by("MARK observed"), "an unknown service, according to the kernel");
    assert_eq!(kept_by("MARK contained"), "its host: this is a container");
}
