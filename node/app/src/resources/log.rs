//! Collects a resource's output from the servers that ran it. The output of a systemd unit is its journal.

use std::time::Duration;

use futures::future::join_all;
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    registry::State,
    time::WallTime,
    types::SYSTEMD,
};
use tasuki_system::exec::Launcher;
use tokio::time::timeout;

use super::{no_such_resource, view};
pub use crate::ports::logs::{OutputLine, OutputRequest, ResourceOutput};
use crate::{
    App, AppError, Caller, Kind, Role,
    joins::addresses_of,
    secrets::{Secrets, environment_file},
    wall_now,
};

/// The default number of lines.
pub const LINES_SHOWN: usize = 100;
/// Keeps a reply within the gRPC message size limit.
const MAX_REPLY_BYTES: usize = 2 << 20;
/// Shorter than the timeout of a call between servers, so that the caller learns the reason.
const JOURNAL_TIMEOUT: Duration = Duration::from_secs(4);

impl App {
    /// The last lines of a resource's output, from every server that may have run it.
    ///
    /// # Errors
    /// Not allowed, no such resource or server, or the server that was named does not answer.
    pub async fn resource_log(&self, by: &Caller, asked: OutputRequest) -> Result<ResourceOutput, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.state_for_display();
        if asked.here {
            return self.local_output(by, &state, &asked).await;
        }
        if view::one(&state, &asked.name, wall_now()).is_none() {
            return Err(no_such_resource(&state, &asked.name).into());
        }
        if let Some(server) = &asked.server {
            if !state.servers.contains_key(server) {
                return Err(AppError::NotFound { kind: Kind::Server, name: server.to_string() });
            }
            return self.output_from(by, &state, server, &asked).await;
        }
        let members = state.servers.iter().filter(|(_, entry)| entry.config.value.role.runs_groups());
        let joined = members.filter_map(|(server, entry)| Some((server, entry.presence.as_ref()?.value.up)));
        let (up, down): (Vec<_>, Vec<_>) = joined.partition(|(_, up)| *up);
        let (known, wanted) = (&state, &asked);
        let ask = |(server, _)| async move { (server, self.output_from(by, known, server, wanted).await) };
        let replies = join_all(up.into_iter().map(ask)).await;
        let mut all = ResourceOutput::default();
        for (server, printed) in replies {
            match printed {
                Ok(printed) => {
                    all.lines.extend(printed.lines);
                    all.notes.extend(printed.notes);
                }
                Err(error) => all.notes.push(format!("any output on {server} is missing: {error}")),
            }
        }
        let missing = down.iter().map(|(server, _)| format!("any output on {server} is missing: it is down"));
        all.notes.extend(missing);
        // The stable sort keeps each server's lines in order.
        all.lines.sort_by_key(|line| line.at);
        Ok(all.truncated(asked.line_limit()))
    }

    async fn output_from(
        &self,
        by: &Caller,
        state: &State,
        server: &ServerName,
        asked: &OutputRequest,
    ) -> Result<ResourceOutput, AppError> {
        if *server == self.node.status().server {
            return self.local_output(by, state, asked).await;
        }
        let port = state.settings.as_ref().map_or(0, |settings| settings.value.port);
        let asked = OutputRequest { here: true, server: None, ..asked.clone() };
        self.fleet.printed_there(server, &addresses_of(state, server), port, by, asked).await
    }

    async fn local_output(
        &self,
        by: &Caller,
        state: &State,
        asked: &OutputRequest,
    ) -> Result<ResourceOutput, AppError> {
        let Some(resources) = &self.resources else { return Ok(ResourceOutput::default()) };
        let mut instances =
            view::one(state, &asked.name, wall_now()).map_or_else(Vec::new, |view| view.instances);
        let (server, secrets) = (self.node.status().server, Secrets::of(state));
        let mut all = ResourceOutput::default();
        let service = instances.first().and_then(|it| systemd_unit(state, &it.unit, &asked.name, &server));
        if service.is_some() {
            // A journal may have secrets that the configuration does not know. A support bundle needs the same role.
            if by.role < Role::Operator {
                all.notes.push(format!("only operators and administrators see the journal on {server}"));
                return Ok(all);
            }
            // All instances on one server would share the journal.
            instances.sort_by_key(|instance| instance.server.as_ref() != Some(&server));
            instances.truncate(1);
        }
        for unit in instances.into_iter().map(|instance| instance.unit) {
            let printed = match &service {
                Some(service) => self.journal_of(service, asked).await,
                None => {
                    resources
                        .printed(state.original_name(&unit), &asked.name, asked.line_limit(), asked.since)
                        .await
                }
            };
            let printed = printed.map_err(|why| {
                AppError::File(format!("{server} cannot read the output of {}: {why}", asked.name))
            })?;
            let in_file = match environment_file(state, &unit, &asked.name) {
                Some(file) if by.role < Role::Admin && !printed.is_empty() => {
                    Launcher::secrets_in_file(file).await
                }
                _ => Ok(Vec::new()),
            };
            let secrets = match in_file {
                Ok(more) => secrets.with(more),
                Err(why) => {
                    all.notes.push(format!("only administrators see the output on {server}: {why}"));
                    continue;
                }
            };
            all.lines.extend(printed.into_iter().map(|(at, text)| OutputLine {
                at,
                server: server.clone(),
                unit: unit.clone(),
                text: secrets.shown_to(by, text),
            }));
        }
        all.lines.sort_by_key(|line| line.at);
        Ok(all.truncated(asked.line_limit()))
    }

    async fn journal_of(
        &self,
        service: &str,
        asked: &OutputRequest,
    ) -> Result<Vec<(WallTime, String)>, String> {
        let Some(machine) = &self.machine else { return Ok(Vec::new()) };
        let read = timeout(JOURNAL_TIMEOUT, machine.journal(service, asked.line_limit(), asked.since)).await;
        read.unwrap_or_else(|_| {
            Err(format!("the journal is slow to read; run `journalctl -u {service}` there"))
        })
    }
}

/// The systemd unit that a resource of `group` runs on `server`; `None` for another type.
fn systemd_unit(
    state: &State,
    group: &GroupName,
    resource: &ResourceName,
    server: &ServerName,
) -> Option<String> {
    let kind = &state.groups.get(group)?.config.as_ref()?.value.resources.get(resource)?.kind;
    Some(kind.typed(SYSTEMD)?.on(server).text("unit").to_owned())
}

impl OutputRequest {
    fn line_limit(&self) -> usize {
        self.lines.unwrap_or(LINES_SHOWN)
    }
}

impl ResourceOutput {
    /// Keeps the last `most` lines, or fewer if the reply would be too large.
    fn truncated(mut self, most: usize) -> Self {
        self.lines.drain(..self.lines.len().saturating_sub(most));
        let mut bytes = 0;
        let fitting = self.lines.iter().rev().take_while(|line| {
            bytes += line.text.len() + line.server.as_str().len() + line.unit.as_str().len() + 32;
            bytes <= MAX_REPLY_BYTES
        });
        let cut = self.lines.len() - fitting.count();
        if cut > 0 {
            self.lines.drain(..cut);
            self.notes.push(format!("{cut} older lines do not fit into one answer"));
        }
        self
    }
}

// Former names.
#[doc(hidden)]
pub use self::{OutputLine as PrintedLine, OutputRequest as Asked, ResourceOutput as Printed};

#[cfg(test)]
mod tests {
    use super::*;

    fn line(at: u64, text: &str) -> OutputLine {
        OutputLine { at: WallTime(at), server: "kiki".into(), unit: "web".into(), text: text.to_owned() }
    }

    #[test]
    fn an_answer_has_the_last_lines_and_reports_truncation() {
        let all = ResourceOutput { lines: (0..10).map(|at| line(at, "x")).collect(), notes: Vec::new() };
        let last = all.clone().truncated(3);
        assert_eq!((last.lines[0].at, last.lines.len(), last.notes.len()), (WallTime(7), 3, 0));
        let long = "x".repeat(MAX_REPLY_BYTES / 2);
        let all = ResourceOutput { lines: (0..5).map(|at| line(at, &long)).collect(), notes: Vec::new() };
        let last = all.truncated(5);
        assert_eq!((last.lines[0].at, last.lines.len()), (WallTime(4), 1));
        assert_eq!(last.notes, ["4 older lines do not fit into one answer"]);
    }
}
