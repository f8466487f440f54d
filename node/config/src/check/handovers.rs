//! Rejects `start` commands that go through another service manager, because Tasuki could not stop their
//! programs.

use crate::{
    draft::{Draft, KindDraft},
    handover::hands_over,
    problem::{Code, Problem},
    source::Reading,
};

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    for (_, resource) in draft.resources() {
        let Some(KindDraft::Exec(exec)) = &resource.parts.kind else { continue };
        if exec.config.only_configures {
            continue;
        }
        let Some(handover) = hands_over(&exec.config.start) else { continue };
        let message = format!(
            "`start` of resource {} runs its program through {}, so Tasuki could not stop it: it \
             would keep running on an isolated server while another server starts it",
            resource.label(),
            handover.to
        );
        let by_systemd = match handover.to {
            "systemd" | "the init system" => {
                "use a resource with `type = \"systemd\"` and `unit = \"NAME.service\"`; or "
            }
            _ => "",
        };
        let problem = reading
            .problem(Code::HandsOver, &exec.key_span("start").unwrap_or_default(), message)
            .found(format!("`{}`", handover.command))
            .expected("the program's own command, in the foreground, with `wait = false`")
            .remedy(format!(
                "{by_systemd}use the command that the service manager runs (ExecStart in `systemctl \
                 cat NAME`); or, if `start` leaves nothing running, set `only_configures = true`"
            ));
        reading.add(Problem { is_tolerated: reading.is_already_configured(&exec.config.start), ..problem });
    }
}
