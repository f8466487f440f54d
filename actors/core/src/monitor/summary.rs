//! Summarises a monitor's state over all servers.

use crate::registry::{
    State,
    state::{MonitorEntry, MonitorState},
};

/// A monitor's state over the servers that are up. The last report of a server that is down is stale.
#[must_use]
pub fn summary(state: &State, monitor: &MonitorEntry) -> MonitorState {
    let up = |server| state.presence(server).is_some_and(|presence| presence.up);
    let reports = monitor.reports.iter().filter(|(server, _)| up(server));
    summarise(reports.map(|(_, report)| report.value.state))
}

/// Combines the states of several servers.
///
/// | servers on which it is used | summary |
/// |---|---|
/// | no reports | Unknown |
/// | none | Unused |
/// | all Error | Error |
/// | some Error or Caution | Caution |
/// | otherwise, some Normal | Normal |
/// | all Unknown | Unknown |
#[must_use]
pub fn summarise(states: impl IntoIterator<Item = MonitorState>) -> MonitorState {
    let states: Vec<MonitorState> = states.into_iter().collect();
    let is = |wanted: MonitorState| states.iter().filter(|state| **state == wanted).count();
    let used = states.len() - is(MonitorState::Unused);
    let (errors, cautions) = (is(MonitorState::Error), is(MonitorState::Caution));
    match () {
        () if states.is_empty() => MonitorState::Unknown,
        () if used == 0 => MonitorState::Unused,
        () if errors == used => MonitorState::Error,
        () if errors + cautions > 0 => MonitorState::Caution,
        () if is(MonitorState::Normal) > 0 => MonitorState::Normal,
        () => MonitorState::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use MonitorState::*;

    use super::*;

    #[test]
    fn one_word_for_many_servers() {
        let table: &[(&[MonitorState], MonitorState)] = &[
            (&[], Unknown),
            (&[Unused, Unused], Unused),
            (&[Unknown, Unused], Unknown),
            (&[Normal], Normal),
            (&[Normal, Unused], Normal),
            (&[Normal, Unknown], Normal),
            (&[Error, Normal], Caution),
            (&[Error, Unknown], Caution),
            (&[Error, Error], Error),
            (&[Error, Unused], Error),
        ];
        for (states, together) in table {
            assert_eq!(summarise(states.iter().copied()), *together, "{states:?}");
        }
    }
}
