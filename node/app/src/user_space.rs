//! `userw`: shows the guards' hang detection as a monitor. It is built in, needs no configuration, and the
//! guards run it themselves.

use tasuki_core::{
    config::OnHang,
    ids::{MonitorName, ServerName},
    registry::{State, state::MonitorState},
};

use super::{
    AppError,
    monitors::{MonitorOnServer, MonitorStatus, aggregate_state},
};

const MONITOR_NAME: &str = "userw";

/// Its status on every server; `None` if a configured monitor has the same name.
pub(super) fn status(state: &State) -> Option<MonitorStatus> {
    let name = MonitorName::new(MONITOR_NAME);
    let on_hang = state.settings.as_ref()?.value.on_hang;
    if state.monitors.contains_key(&name) {
        return None;
    }
    let runners = state.servers.iter().filter(|(_, entry)| entry.config.value.role.runs_groups());
    let mut servers: Vec<(u32, &ServerName)> =
        runners.map(|(server, entry)| (entry.config.value.number, server)).collect();
    servers.sort_unstable();
    let servers: Vec<MonitorOnServer> =
        servers.into_iter().map(|(_, server)| status_on(state, server, on_hang)).collect();
    Some(MonitorStatus {
        name,
        kind: "user_space".to_owned(),
        watches: None,
        mends: "cluster".to_owned(),
        state: aggregate_state(servers.iter().map(|on| on.state)),
        servers,
        suspended: false,
        suspended_until: None,
    })
}

fn status_on(state: &State, server: &ServerName, on_hang: OnHang) -> MonitorOnServer {
    let does = match on_hang {
        OnHang::Stop => "stops all its resources",
        OnHang::Reset => "resets the machine",
    };
    let presence = state.presence(server).filter(|presence| presence.up);
    let (found, detail) = match presence.map(|presence| presence.watchdog) {
        None => (MonitorState::Unknown, String::new()),
        Some(Some(watchdog)) => {
            let watchdog = watchdog.as_secs_f64();
            let detail =
                format!("a hang of Tasuki {does}; a watchdog of {watchdog} s resets a machine that hangs");
            (MonitorState::Normal, detail)
        }
        Some(None) => (
            MonitorState::Caution,
            format!("a hang of Tasuki {does}; no watchdog resets a machine that hangs"),
        ),
    };
    MonitorOnServer { server: server.clone(), state: found, detail, restarts: 0, failovers: 0 }
}

/// Refuses operations on the built-in monitor, which cannot be controlled.
pub(super) fn refuse_built_in(state: &State, monitor: &MonitorName) -> Result<(), AppError> {
    match monitor.as_str() == MONITOR_NAME && !state.monitors.contains_key(monitor) {
        true => Err(AppError::Invalid(format!(
            "{MONITOR_NAME} is built into each server's guard: it cannot be suspended or tested. `on_hang` in [cluster] sets the action after a hang"
        ))),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_has_no_settings_yet_shows_no_guards() {
        assert_eq!(status(&State::default()), None);
    }
}
