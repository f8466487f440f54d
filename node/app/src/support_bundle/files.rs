//! One server's files for a support bundle: its view of the cluster, its resources' output and its system
//! logs.

use std::{path::PathBuf, sync::Arc};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use serde::Serialize;
use tasuki_config::to_toml;
use tasuki_core::{
    ids::{GroupName, ResourceName},
    registry::{Change, State},
    time::WallTime,
};

use super::FileChunk;
use crate::{App, AppError, Caller, registry, replay, secrets, stale_reads::answered};

/// The number of recent decision rounds to include.
const MAX_DECISIONS: usize = 200;
/// The number of recent output lines to include for each resource.
const MAX_OUTPUT_LINES: usize = 100_000;

fn text_file(file: impl Into<String>, text: impl Into<Vec<u8>>) -> FileChunk {
    FileChunk { file: file.into(), data: text.into() }
}

/// The value as JSON, or the error as text.
fn json_file<T: Serialize>(file: &str, value: Result<T, AppError>) -> FileChunk {
    let text = match value {
        Ok(value) => serde_json::to_string_pretty(&value).unwrap_or_else(|error| error.to_string()),
        Err(error) => return text_file(format!("{file}.txt"), format!("{error}\n")),
    };
    text_file(format!("{file}.json"), text + "\n")
}

impl App {
    /// Produces the files lazily, in order.
    pub(super) fn files(&self, by: &Caller, since: WallTime) -> BoxStream<'static, FileChunk> {
        let state = self.applied();
        let known = {
            let (app, by, state) = (self.clone(), by.clone(), state.clone());
            // Without quorum, use this server's copy.
            let known = async move { answered(true, app.cluster_view_files(&by, &state)).await.0 };
            stream::once(known).flat_map(stream::iter)
        };
        let printed = self.resource_output_files(&state, since);
        let machine =
            self.machine.as_ref().map_or_else(|| stream::empty().boxed(), |machine| machine.logs(since));
        known.chain(printed).chain(machine).boxed()
    }

    /// This server's view of the cluster.
    async fn cluster_view_files(&self, by: &Caller, state: &State) -> Vec<FileChunk> {
        let mut files = vec![
            json_file("state/status", self.cluster_status(by).await),
            json_file("state/what-if", self.plan_matrix(by).await),
            json_file("state/plan", self.plan_picture(by).await),
            json_file("state/registry", Ok(registry::dump(state))),
            json_file("state/decisions", self.last_decisions().await),
            text_file("state/parts.txt", self.node.tree().await),
            text_file("history.txt", history_text(state)),
        ];
        if let Some(config) = state.config() {
            files.push(text_file("config/cluster.toml", to_toml(&secrets::without(&config))));
        }
        files.extend(state.versions.iter().map(|version| {
            let about = format!("# Revision {}, {}, {}\n", version.revision, version.at, version.author);
            let text = about + &to_toml(&secrets::without(&version.config));
            text_file(format!("config/revision-{}.toml", version.revision), text)
        }));
        files
    }

    async fn last_decisions(&self) -> Result<Vec<replay::Round>, AppError> {
        let dir: Option<PathBuf> = self.node.journal();
        match dir {
            Some(dir) => replay::read_blocking(dir, move |dir| replay::list(dir, MAX_DECISIONS)).await,
            None => Ok(Vec::new()),
        }
    }

    /// The output of each resource's programs on this server.
    fn resource_output_files(&self, state: &Arc<State>, since: WallTime) -> BoxStream<'static, FileChunk> {
        let Some(resources) = self.resources.clone() else { return stream::empty().boxed() };
        let units = state.groups.iter().filter_map(|(unit, entry)| Some((unit, entry.config.as_ref()?)));
        let all: Vec<_> = units
            .flat_map(|(unit, config)| {
                config
                    .value
                    .resources
                    .keys()
                    .map(move |name| (unit.clone(), state.original_name(unit).clone(), name.clone()))
            })
            .collect();
        let printed = move |(unit, original, name): (GroupName, GroupName, ResourceName)| {
            let resources = resources.clone();
            async move {
                let file = format!("resources/{unit}/{name}.log");
                match resources.printed(&original, &name, MAX_OUTPUT_LINES, since).await {
                    Ok(lines) if lines.is_empty() => None,
                    Ok(lines) => {
                        let text: String = lines.iter().map(|(at, line)| format!("{at}  {line}\n")).collect();
                        Some(text_file(file, text))
                    }
                    Err(why) => Some(text_file(file, format!("cannot be read: {why}\n"))),
                }
            }
        };
        stream::iter(all).then(printed).filter_map(std::future::ready).boxed()
    }
}

/// A line for each change that is kept, oldest first.
fn history_text(state: &State) -> String {
    let line = |change: &Arc<Change>| {
        let because = change.reason.as_ref().map_or_else(String::new, |reason| format!(" ({reason})"));
        format!("{} {}  {}: {}{because}\n", change.revision, change.at, change.author, change.what)
    };
    state.history.iter().map(line).collect()
}
