//! `tasuki.v1.Monitor`: status and control of monitors.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_app::monitors::{MonitorOnServer, MonitorStatus};
use tasuki_core::{
    ids::{MonitorName, ServerName},
    registry::state::MonitorState,
};

calls! {
    /// All monitors, or one.
    fn monitor_status(monitor: Option<MonitorName>) -> Vec<MonitorStatus> = ListMonitorsRequest,
        |app, by| app.monitor_status(&by, monitor.as_ref());
    /// Suspends a monitor, for a time or until it is resumed.
    fn monitor_suspend(monitor: MonitorName, seconds: Option<Duration>, because: String) -> Accepted
        = MonitorSuspendRequest, |app, by| app.monitor_suspend(&by, monitor, seconds, because).await;
    /// Resumes a suspended monitor.
    fn monitor_resume(monitor: MonitorName, because: String) -> Accepted = MonitorResumeRequest,
        |app, by| app.monitor_resume(&by, monitor, because).await;
    /// Injects a failure into a monitor.
    fn monitor_fail(monitor: MonitorName, server: Option<ServerName>, because: String, acknowledged: bool) -> Accepted
        = MonitorFailRequest, |app, by| app.monitor_fail(&by, monitor, server, because, acknowledged).await;
}

messages! {
    MonitorStatus = MonitorStatus {
        name, watches, mends, state, servers, suspended; kind = r#type, suspended_until = suspended_until_ms
    }
    MonitorOnServer = MonitorOn { server, state, detail, restarts, failovers }
}
wrapped! { Vec<MonitorStatus> = ListMonitorsResponse { monitors } }
words! {
    MonitorState = MonitorState { Normal, Caution, Error, Unused, Unknown }
}
