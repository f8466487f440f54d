//! Warns if OCF agents may need longer to stop than the guard's budget.

use std::time::Duration;

use tasuki_core::{
    membership::adaptive_detect,
    timing::Timing,
    types::{OcfAgent, Rank},
};

use crate::{
    draft::{Draft, KindDraft, Name, ResourceDraft},
    problem::{Code, Problem},
    source::Reading,
    units::format_duration,
};

/// An agent that stops a daemon or a mount typically polls once a second.
const TYPICAL_STOP_DURATION: Duration = Duration::from_secs(1);

/// If a resource has not stopped within `guard_budget`, the watchdog resets the machine.
pub(super) fn slow_stops(reading: &Reading, draft: &Draft) -> Option<Problem> {
    let cluster = draft.cluster.as_ref()?;
    let budget = match cluster.parts.timing.as_ref()? {
        Timing { automatic: true, .. } => {
            Timing::from_detect(cluster.config.least_detect.unwrap_or(adaptive_detect::LEAST)).guard_budget
        }
        set => set.guard_budget,
    };
    // A server alone never loses its lease to another one.
    if budget >= TYPICAL_STOP_DURATION || draft.servers.len() < 2 {
        return None;
    }
    let waits = |resource: &ResourceDraft| {
        let Some(KindDraft::Typed(typed)) = &resource.parts.kind else { return false };
        let rank = OcfAgent::of(typed.config.name.as_str())
            .and(resource.parts.kind.as_ref())
            .and_then(KindDraft::rank);
        rank.is_some_and(|rank| rank != Rank::Address) && !typed.config.moves_address()
    };
    let slow = draft.resources().filter(|(_, resource)| waits(resource));
    let slow: Vec<(&Name, &Name)> = slow
        .filter_map(|(_, resource)| Some((resource.name.as_ref()?, resource.parts.type_name.as_ref()?)))
        .collect();
    let (_, span) = slow.first()?;
    let names: Vec<&str> = slow.iter().map(|(name, _)| name.get_ref().as_str()).collect();
    let budget = format_duration(budget);
    let message = format!(
        "an isolated server has {budget} to stop {}, but an OCF agent takes longer: the watchdog \
         would reset the machine",
        names.join(", ")
    );
    Some(
        reading
            .problem(Code::SlowAgent, &span.span(), message)
            .found(format!("guard_budget = \"{budget}\""))
            .expected("enough time for the agents' `stop`: a second or more")
            .remedy(
                "set a fixed `detect` and timing = { guard_budget = \"5s\" } in [cluster]; this delays the failover from a lost server by as much",
            ),
    )
}
