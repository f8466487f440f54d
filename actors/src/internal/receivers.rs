//! The receivers' part of a [rehearsal](tasuki_core::internal::rehearsal). It takes the requests of a real delivery, and
//! replaces each with one that stops before anything is sent or run.

use std::{collections::BTreeSet, time::Duration};

use futures::future::join_all;
use tasuki_core::{
    alerts::notification::Notification,
    config::Value,
    internal::rehearsal::{Finding, Part, Subject},
    monitor::{ProbeError, ProbeRequest, Program},
    registry::State,
    time::WallTime,
};
use tokio::time::timeout;

use crate::{ohas::events::notice_actor::PING, ports::Prober};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The code of a program that failed before `execve`, as it does for an unknown user.
const NOT_EXECUTED: &str = "TSK-1303";
const IS_EXECUTABLE: [&str; 3] = ["/bin/sh", "-c", r#"test -f "$0" && test -x "$0""#];

/// What this server lacks to notify each receiver, and to request the ping. It contacts none of them.
pub async fn rehearse_receivers(state: &State, prober: &dyn Prober) -> Vec<Finding> {
    let Some(settings) = &state.settings else { return Vec::new() };
    let (notify, trial) = (&settings.value.notify, Notification::trial("", &"".into(), WallTime(0)));
    let mut deliveries = Vec::new();
    for name in notify.names() {
        let requests = notify.receiver(name).map(|receiver| receiver.requests(&trial, ""));
        deliveries.extend(requests.into_iter().flatten().map(|request| (name, request)));
    }
    deliveries.extend(notify.ping.as_ref().map(|ping| (PING, ping.request())));
    let found =
        join_all(deliveries.into_iter().map(|(name, delivery)| rehearse(prober, name, delivery))).await;
    // A program has one request for each recipient.
    found.into_iter().flatten().collect::<BTreeSet<_>>().into_iter().collect()
}

async fn rehearse(prober: &dyn Prober, name: &str, delivery: ProbeRequest) -> Option<Finding> {
    let subject = Subject::Receiver(name.to_owned());
    let text = match (timeout(TIMEOUT, prober.look(&harmless(&delivery))).await, &delivery.program) {
        (Ok(Ok(output)), _) if output.code == 0 => return None,
        (Ok(Ok(_)), Some(Program { command, user, .. })) => {
            let (program, user) = (command.join(" "), user.as_deref().unwrap_or("Tasuki"));
            format!("{program} is missing, or {user} may not run it; install it, and make it executable")
        }
        (Ok(Err(ProbeError::NotRun(why))), Some(Program { user: Some(user), .. }))
            if why.starts_with(NOT_EXECUTED) =>
        {
            format!("no program can be run as {user}; create that user, or correct `user`")
        }
        // This message has its own remedy.
        (Ok(Err(ProbeError::NotRun(why))), None) if why.contains("; ") => why,
        (Ok(Err(ProbeError::NotRun(why))), None) => format!("{why}; provide a usable file on every server"),
        _ => {
            let text = "its files could not be checked; try it with `tasuki alert test`";
            return Some(Finding::unknown(subject, Part::Receiver, text));
        }
    };
    Some(Finding::failed(subject, Part::Receiver, text))
}

/// The request that reads the same files with the same rights.
fn harmless(delivery: &ProbeRequest) -> ProbeRequest {
    let mut request = ProbeRequest { limit: TIMEOUT, ..delivery.clone() };
    if let Some(program) = &mut request.program {
        program.command.splice(..0, IS_EXECUTABLE.map(str::to_owned));
    } else {
        request.what.name = "receiver".into();
        request.what.values.insert("delivery".to_owned(), Value::String(delivery.kind().to_owned()));
    }
    request
}
