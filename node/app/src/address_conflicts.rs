//! Shows address conflicts in the status, and so in `tasuki check`: the group is online, but clients may miss it.

use tasuki_core::registry::State;

/// One warning for each active `address-conflict` alert of a server that is up.
pub(crate) fn warnings(state: &State) -> impl Iterator<Item = String> {
    let is_up = |server| state.presence(server).is_some_and(|presence| presence.up);
    let active = state.alerts.lasting.iter().filter(move |condition| {
        condition.kind == "address-conflict" && condition.found_by.as_ref().is_some_and(is_up)
    });
    active.map(|condition| {
        let raised = state.alerts.kept.iter().rev().find(|alert| alert.lasting().as_ref() == Some(condition));
        match raised {
            Some(alert) => format!("TSK-1540: {}", alert.text),
            // The alert log is bounded.
            None => format!("TSK-1540: another host claims the address {}", condition.object),
        }
    })
}
