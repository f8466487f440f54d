//! The `multi` monitor, which fails when enough of its member monitors fail on the same server. It runs no
//! probe, and reads their reports from the registry.

use super::{
    concerns::{concerned, concerns},
    cross_check::{CrossCheck, elsewhere},
    probe::{ProbeError, ProbeOutput},
};
use crate::{
    config::{MonitorConfig, MonitorKind, TypedConfig},
    ids::{MonitorName, Revision, ServerName},
    registry::{
        State,
        state::{MonitorEntry, MonitorState},
    },
};

/// Its name in the table of probe kinds.
pub const MULTI: &str = "multi";

/// The member monitors; empty for other kinds.
pub fn counted(kind: &MonitorKind) -> impl Iterator<Item = MonitorName> {
    settings(kind).into_iter().flat_map(|what| what.names("monitors").map(MonitorName::new))
}

fn settings(kind: &MonitorKind) -> Option<&TypedConfig> {
    match kind {
        MonitorKind::Look(what) if what.name.as_str() == MULTI => Some(what),
        _ => None,
    }
}

/// The revision of the members' latest report.
#[must_use]
pub fn last_member_report(state: &State, config: &MonitorConfig) -> Option<Revision> {
    let entries = counted(&config.kind).filter_map(|name| state.monitors.get(&name));
    entries.flat_map(|entry| entry.reports.values()).map(|report| report.modified).max()
}

/// The combined result of the members on `server`; `None` for other kinds.
#[must_use]
pub fn together(
    state: &State,
    config: &MonitorConfig,
    server: &ServerName,
) -> Option<Result<ProbeOutput, ProbeError>> {
    let what = settings(&config.kind)?;
    let (mut bad, mut open, mut all) = (Vec::new(), Vec::new(), 0);
    for name in counted(&config.kind) {
        all += 1;
        match state
            .monitors
            .get(&name)
            .map_or(MemberResult::Open, |entry| found(state, config, &name, entry, server))
        {
            MemberResult::Nothing => {}
            MemberResult::Bad(why) => bad.push(format!("{name}: {why}")),
            MemberResult::Open => open.push(name.to_string()),
        }
    }
    let least = what.number("least").and_then(|least| usize::try_from(least).ok()).unwrap_or(all);
    Some(match () {
        () if bad.len() >= least => {
            Err(ProbeError::Failed(format!("{} of {all} have failed: {}", bad.len(), bad.join("; "))))
        }
        () if bad.len() + open.len() >= least => {
            Err(ProbeError::Late(format!("no result yet from {}", open.join(", "))))
        }
        () => Ok(ProbeOutput::default()),
    })
}

enum MemberResult {
    Nothing,
    Bad(String),
    Open,
}

fn found(
    state: &State,
    config: &MonitorConfig,
    name: &MonitorName,
    entry: &MonitorEntry,
    server: &ServerName,
) -> MemberResult {
    let Some(report) = entry.reports.get(server) else { return MemberResult::Open };
    match report.value.state {
        MonitorState::Normal | MonitorState::Caution | MonitorState::Unused => return MemberResult::Nothing,
        MonitorState::Unknown => return MemberResult::Open,
        MonitorState::Error => {}
    }
    let bad = MemberResult::Bad(report.value.detail.clone());
    if !entry.config.value.kind.is_outside() {
        return bad;
    }
    // A router that no server reaches does not count here either.
    let units = concerned(state, config, server).into_iter().map(|(unit, _)| unit);
    let known = concerns(state, &entry.config.value, server);
    let units: Vec<CrossCheck> = units
        .map(|unit| {
            // Other servers cross-check only for units that the member monitor itself recovers.
            let no_cross_check = known.iter().all(|(other, _)| *other != unit);
            elsewhere(state, name, &unit, server, no_cross_check)
        })
        .collect();
    match () {
        () if units.is_empty() || units.contains(&CrossCheck::Better) => bad,
        () if units.contains(&CrossCheck::Open) => MemberResult::Open,
        () => MemberResult::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use MonitorState::{Error, Normal, Unknown, Unused};

    use super::*;
    use crate::{
        config::{
            ExecConfig, FinalAction, MonitorTiming, RecoveryConfig, RecoveryTarget, ResourceConfig,
            ResourceKind, Value,
        },
        leaving::tests::{Story, config},
        registry::{Command, state::MonitorReport},
    };

    fn multi(least: Option<i64>) -> MonitorConfig {
        let mut values =
            BTreeMap::from([("monitors".to_owned(), Value::String("disk link gateway".to_owned()))]);
        values.extend(least.map(|least| ("least".to_owned(), Value::Integer(least))));
        monitor(MonitorKind::Look(TypedConfig { name: MULTI.into(), values, per_server: BTreeMap::new() }))
    }

    fn monitor(kind: MonitorKind) -> MonitorConfig {
        let target = RecoveryTarget::Group("web".into());
        MonitorConfig {
            comment: String::new(),
            kind,
            interval: Duration::from_secs(5),
            timeout: Duration::from_secs(2),
            retries: 0,
            start_delay: Duration::ZERO,
            timing: MonitorTiming::Always,
            target: None,
            nice: 0,
            servers: Vec::new(),
            recovery: RecoveryConfig { target, restarts: 0, failovers: 0, last: FinalAction::None },
        }
    }

    /// kiki runs `web`; two monitors check local things, and one an external target.
    fn begin() -> Story {
        let mut story = Story::begin();
        let mut config = config();
        let program = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(vec!["/bin/true".into()])));
        for group in config.groups.values_mut() {
            group.resources.insert("app".into(), program.clone());
        }
        let exec = MonitorKind::Exec { command: vec!["/bin/true".into()], user: None, directory: None };
        let gateway = MonitorKind::Ip { addresses: vec![[10, 1, 0, 1].into()] };
        for (name, kind) in [("disk", exec.clone()), ("link", exec), ("gateway", gateway)] {
            config.monitors.insert(name.into(), monitor(kind));
        }
        story.operator(Command::SetConfig { config });
        story
    }

    fn report(story: &mut Story, monitor: &str, server: &str, state: MonitorState) {
        let report = MonitorReport { state, detail: format!("{monitor} is {state:?}") };
        let (monitor, name) = (monitor.into(), server.into());
        story.server(server, Command::MonitorReport { monitor, server: name, report });
    }

    fn found(story: &Story, least: Option<i64>) -> String {
        match together(&story.0, &multi(least), &"kiki".into()) {
            Some(Ok(_)) => "well".to_owned(),
            Some(Err(error)) => error.to_string(),
            None => "another kind".to_owned(),
        }
    }

    #[test]
    fn it_is_bad_when_enough_of_them_are_on_the_same_server() {
        let mut story = begin();
        for monitor in ["disk", "link", "gateway"] {
            report(&mut story, monitor, "kiki", Normal);
            report(&mut story, monitor, "lala", Error);
        }
        assert_eq!(found(&story, None), "well");
        report(&mut story, "disk", "kiki", Error);
        assert_eq!(found(&story, Some(2)), "well");
        assert_eq!(found(&story, Some(1)), "1 of 3 have failed: disk: disk is Error");
        report(&mut story, "link", "kiki", Error);
        assert_eq!(found(&story, Some(2)), "2 of 3 have failed: disk: disk is Error; link: link is Error");
        assert_eq!(found(&story, None), "well", "all of them");
    }

    #[test]
    fn unknown_results_count_only_where_they_could_matter() {
        let mut story = begin();
        report(&mut story, "disk", "kiki", Error);
        report(&mut story, "link", "kiki", Unknown);
        assert_eq!(found(&story, Some(2)), "the probe could not run: no result yet from link, gateway");
        report(&mut story, "link", "kiki", Unused);
        report(&mut story, "gateway", "kiki", Normal);
        assert_eq!(found(&story, Some(2)), "well");
    }

    #[test]
    fn a_router_that_no_server_reaches_does_not_count() {
        let mut story = begin();
        for monitor in ["disk", "link"] {
            report(&mut story, monitor, "kiki", Normal);
        }
        report(&mut story, "gateway", "lala", Normal);
        report(&mut story, "gateway", "kiki", Error);
        assert!(
            found(&story, Some(1)).starts_with("the probe could not run"),
            "the others have not looked again"
        );
        for server in ["lala", "momo"] {
            report(&mut story, "gateway", server, Error);
        }
        assert_eq!(found(&story, Some(1)), "well");
        report(&mut story, "gateway", "lala", Normal);
        assert_eq!(found(&story, Some(1)), "1 of 3 have failed: gateway: gateway is Error");
    }

    #[test]
    fn it_reevaluates_when_a_member_reports() {
        let mut story = begin();
        let before = last_member_report(&story.0, &multi(None));
        report(&mut story, "disk", "lala", Error);
        assert!(last_member_report(&story.0, &multi(None)) > before);
        let other = monitor(MonitorKind::Pid);
        assert_eq!(
            (last_member_report(&story.0, &other), together(&story.0, &other, &"kiki".into())),
            (None, None)
        );
    }
}
