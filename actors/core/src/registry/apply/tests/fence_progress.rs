//! The operations of a fencing, its withdrawal, and the power-on after it: R59.

use super::{
    fencing::{fenced, request, with_device},
    *,
};
use crate::{
    config::FenceKind,
    internal::{
        added_keys::{AddedKeys as _, FenceKeys, PowerAction},
        fencing::{
            FenceJob, FenceNotice, FenceOperation, FenceProgress, FenceStep, POWER_ON_ROUNDS, Power,
            is_pending, levels_to_try, power_offs, step_command,
        },
        survivor::waits_out_pause,
    },
    membership::fencing::is_withheld,
    wording::{Worded as _, Wording},
};

fn kiki() -> ServerName {
    "kiki".into()
}

/// kiki has one level: `ipmi` and `outlet`, which reboot, and the reservation `disks`.
fn with_devices() -> Fixture {
    let mut fixture = with_device();
    fixture.raise_to_newest_level();
    fixture.configure(|config| {
        let mut device = config.settings.fences[&"ipmi".into()].clone();
        config.settings.fences.insert("outlet".into(), device.clone());
        device.kind = FenceKind::Reservation { devices: vec!["/dev/a".into()] };
        config.settings.fences.insert("disks".into(), device);
        for name in ["ipmi", "outlet"] {
            FenceKeys { action: PowerAction::Reboot }.store(&mut config.types, name);
        }
        config.servers.get_mut(&kiki()).unwrap().fencing =
            vec![vec!["ipmi".into(), "outlet".into(), "disks".into()]];
    });
    fixture
}

/// The leader has requested the fencing of kiki.
fn requested() -> Fixture {
    let mut fixture = with_devices();
    assert!(fixture.as_leader(request(1)));
    fixture
}

impl Fixture {
    fn is_accepted_from(&mut self, author: Author, command: Command) -> bool {
        let proposal = Proposal { author, ..proposal(&self.state, command) };
        matches!(apply(&mut self.state, &proposal), Reply::Applied { .. })
    }

    fn as_leader(&mut self, command: Command) -> bool {
        self.is_accepted_from(Author::Leader("lala".into()), command)
    }

    fn fence_progress(&self) -> FenceProgress {
        FenceProgress::of(&self.state, &kiki())
    }

    fn fence_step(&mut self, step: impl FnOnce(Revision) -> FenceStep) -> bool {
        self.as_leader(step_command(&kiki(), step(self.fence_progress().request)))
    }

    /// lala leads. Returns the operation, if it was opened.
    fn begin_operation(&mut self, by: &str, device: &str, power: Power) -> Option<Revision> {
        let author = if by == "lala" { Author::Leader(by.into()) } else { Author::Server(by.into()) };
        let operation =
            FenceOperation { by: by.into(), device: device.into(), power, timeout: Duration::ZERO };
        let step = FenceStep::Begin { request: self.fence_progress().request, operation };
        self.is_accepted_from(author, step_command(&kiki(), step)).then_some(self.state.revision)
    }

    fn end_operation(&mut self, operation: Revision, succeeded: bool) {
        assert!(self.fence_step(|_| FenceStep::End { operation, succeeded }));
    }

    fn fence_notice(&self) -> String {
        FenceNotice::of(&self.state, &kiki())
            .map(|notice| notice.worded(Wording::English))
            .unwrap_or_default()
    }
}

#[test]
fn r59_only_the_leader_and_its_delegate_begin_an_operation_and_only_for_the_present_request() {
    let mut fixture = requested();
    assert!(fixture.fence_notice().contains("is pending"));
    assert_eq!(fixture.begin_operation("momo", "ipmi", Power::Off), None);
    assert_eq!(fixture.begin_operation("lala", "ipmi", Power::On), None);
    assert!(fixture.fence_step(|request| FenceStep::Delegate { request, to: "momo".into() }));
    let id = fixture.begin_operation("momo", "ipmi", Power::Off).unwrap();
    let operation = fixture.fence_progress().operations[&id].clone();
    assert!(!fixture.fence_step(|request| FenceStep::Begin { request: request.next(), operation }));
    assert!(fixture.begin_operation("lala", "ipmi", Power::Off).is_some());
    assert_eq!(fixture.begin_operation("momo", "ipmi", Power::Off), None, "the leader has taken over");
}

#[test]
fn r59_a_server_that_has_rebooted_gets_nothing_while_a_power_off_is_open() {
    let mut fixture = requested();
    let late = fixture.begin_operation("lala", "ipmi", Power::Off).unwrap();
    let job = FenceJob::of(&fixture.state, &kiki()).unwrap();
    fixture.start("kiki", 2, "boot-2");
    assert!(job.is_obsolete(&fixture.state, &kiki()) && is_withheld(&fixture.state, &kiki()));
    assert!(fixture.fence_notice().contains("earlier attempt"));
    assert!(!fixture.as_leader(fenced(1, &["ipmi"])));
    fixture.end_operation(late, false);
    assert!(!is_withheld(&fixture.state, &kiki()));
    assert_eq!(fixture.fence_notice(), "");
}

#[test]
fn r59_a_withdrawal_waits_for_the_open_power_off_and_admits_no_other() {
    let mut fixture = requested();
    let open = fixture.begin_operation("lala", "ipmi", Power::Off).unwrap();
    assert!(!fixture.fence_step(|request| FenceStep::Withdraw { request }));
    assert!(fixture.fence_step(|request| FenceStep::Returned { request }));
    assert!(!fixture.fence_step(|request| FenceStep::Withdraw { request }));
    assert_eq!(fixture.begin_operation("lala", "ipmi", Power::Off), None);

    let mut too_late = fixture.clone();
    too_late.end_operation(open, true);
    assert!(!too_late.fence_step(|request| FenceStep::Withdraw { request }));
    assert!(too_late.begin_operation("lala", "outlet", Power::Off).is_some());

    fixture.end_operation(open, false);
    assert!(fixture.fence_step(|request| FenceStep::Withdraw { request }));
    assert!(!is_pending(&fixture.state, &kiki()) && !is_withheld(&fixture.state, &kiki()));
}

#[test]
fn r59_no_withdrawal_after_an_attempt_to_cut_the_disks_or_against_an_operator() {
    let mut fixture = requested();
    let operation = fixture.begin_operation("lala", "disks", Power::Off).unwrap();
    fixture.end_operation(operation, false);
    assert!(!fixture.fence_step(|request| FenceStep::Returned { request }));
    let mut fixture = with_devices();
    fixture.ok(request(1));
    assert!(!fixture.fence_step(|request| FenceStep::Returned { request }));
}

#[test]
fn r59_a_power_on_and_a_power_off_are_never_open_together() {
    let mut fixture = requested();
    let duplicate = fixture.begin_operation("lala", "ipmi", Power::Off).unwrap();
    assert!(fixture.as_leader(fenced(1, &["ipmi", "outlet", "disks"])));
    assert_eq!(fixture.fence_progress().to_power_on, ["ipmi".into(), "outlet".into()]);
    assert_eq!(fixture.begin_operation("lala", "ipmi", Power::On), None);
    fixture.end_operation(duplicate, false);
    assert_eq!(fixture.begin_operation("lala", "outlet", Power::On), None, "in the order of the level");
    let late = fixture.begin_operation("lala", "ipmi", Power::On).unwrap();
    fixture.start("kiki", 2, "boot-2");
    assert!(fixture.as_leader(request(2)));
    assert_eq!(fixture.begin_operation("lala", "ipmi", Power::Off), None);
    fixture.end_operation(late, false);
    assert!(fixture.begin_operation("lala", "ipmi", Power::Off).is_some());
    assert_eq!(
        levels_to_try(&fixture.state, &kiki(), true),
        [["ipmi", "outlet", "disks", "ipmi"].map(Into::into)]
    );
}

#[test]
fn a_power_on_ends_with_an_operators_confirmation_or_after_its_last_round() {
    let mut fixture = requested();
    assert!(fixture.as_leader(fenced(1, &["ipmi"])));
    let mut confirmed = fixture.clone();
    confirmed.ok(fenced(1, &[]));
    assert_eq!(FenceJob::of(&confirmed.state, &kiki()), None);
    for _ in 0..POWER_ON_ROUNDS {
        assert!(fixture.fence_notice().contains("not powered on again yet"));
        assert!(fixture.fence_step(|request| FenceStep::PowerOnFailed { request }));
    }
    assert_eq!(FenceJob::of(&fixture.state, &kiki()), None);
    assert!(fixture.fence_notice().contains("no server could power it on"));
}

#[test]
fn the_third_fencing_within_an_hour_leaves_a_server_off() {
    const MINUTE: u64 = 60_000;
    let mut fixture = with_devices();
    let fencings =
        [(0, true, false), (1, false, false), (2, true, false), (3, true, true), (70, true, false)];
    for (incarnation, (minute, is_automatic, stays_off)) in (1..).zip(fencings) {
        let author =
            if is_automatic { Author::Leader("lala".into()) } else { Author::Operator("test".into()) };
        assert!(fixture.is_accepted_from(author, request(incarnation)));
        // A repeated confirmation counts once.
        for _ in 0..2 {
            let confirmation = proposal(&fixture.state, fenced(incarnation, &["ipmi"]));
            apply(&mut fixture.state, &Proposal { at: WallTime(minute * MINUTE), ..confirmation });
        }
        assert_eq!(FenceJob::of(&fixture.state, &kiki()).is_none(), stays_off, "{minute}");
        assert_eq!(fixture.fence_notice().contains("three times"), stays_off, "{minute}");
        fixture.start("kiki", incarnation + 1, &format!("boot-{}", incarnation + 1));
    }
}

#[test]
fn an_outlet_of_a_level_that_has_failed_is_powered_on_too() {
    let mut fixture = requested();
    let operation = fixture.begin_operation("lala", "outlet", Power::Off).unwrap();
    fixture.end_operation(operation, true);
    assert!(fixture.as_leader(fenced(1, &["ipmi"])));
    assert_eq!(fixture.fence_progress().to_power_on, ["ipmi".into(), "outlet".into()]);
}

#[test]
fn r59_a_tie_break_repeats_the_first_outlet_while_a_power_on_is_open() {
    let (mut fixture, level) = (requested(), ["ipmi".into(), "outlet".into()]);
    assert!(fixture.as_leader(fenced(1, &["ipmi", "outlet"])));
    assert_eq!(power_offs(&fixture.state, &kiki(), &level), level);
    fixture.begin_operation("lala", "ipmi", Power::On).unwrap();
    assert_eq!(power_offs(&fixture.state, &kiki(), &level), ["ipmi".into(), "outlet".into(), "ipmi".into()]);
}

#[test]
fn a_tie_break_waits_out_a_pause_unless_the_waiting_server_runs_a_group() {
    let mut fixture = with_devices();
    let waits =
        |fixture: &Fixture, now| waits_out_pause(&fixture.state, &"lala".into(), &kiki(), WallTime(now));
    assert!(!waits(&fixture, 200));
    fixture.ok(Command::ServerPause { server: kiki(), until: Some(WallTime(30_000)) });
    assert!(waits(&fixture, 200) && !waits(&fixture, 30_000));
    fixture.assign("mail", "lala", 1);
    assert!(!waits(&fixture, 200));
}
