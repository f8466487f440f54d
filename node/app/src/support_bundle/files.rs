//! One server's files for a support bundle: its view of the cluster, its resources' output and its system
//! logs.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    sync::Arc,
};

use futures::{
    StreamExt as _,
    future::join_all,
    stream::{self, BoxStream},
};
use serde::Serialize;
use tasuki_config::to_toml;
use tasuki_core::{
    ids::{GroupName, ResourceName},
    registry::{Change, State},
    time::WallTime,
};
use tasuki_storage::json::Json;
use tasuki_system::exec::Launcher;

use super::{
    FileChunk,
    masking::{Masking, mask_own_file},
};
use crate::{
    App, AppError, Caller, registry, replay,
    secrets::{self, Secrets, environment_file},
    stale_reads::answered,
    wording::{self, Wording},
};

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

/// The secrets of each `environment_file`, or why they are unknown.
type FileSecrets = BTreeMap<PathBuf, Result<Vec<String>, String>>;

async fn read_environment_files(state: &State) -> FileSecrets {
    let mut files = BTreeSet::new();
    for (unit, entry) in &state.groups {
        let names = entry.config.iter().flat_map(|config| config.value.resources.keys());
        files.extend(names.filter_map(|name| environment_file(state, unit, name)));
    }
    let read = join_all(files.clone().into_iter().map(Launcher::secrets_in_file)).await;
    files.into_iter().zip(read).collect()
}

impl App {
    /// Produces the files lazily, in order, with their secrets masked.
    pub(super) async fn files(&self, by: &Caller, since: WallTime) -> BoxStream<'static, FileChunk> {
        let state = self.redacted();
        let in_files = read_environment_files(&state).await;
        let secrets = Secrets::of(&state).with(in_files.values().flatten().flatten().cloned());
        let known = {
            let secrets = secrets.0.clone().sparing_names(&state);
            let (app, by, state) = (self.clone(), by.clone(), state.clone());
            // Without quorum, use this server's copy.
            let known = async move { answered(true, app.cluster_view_files(&by, &state)).await.0 };
            stream::once(wording::scope(Wording::Stable, known))
                .flat_map(stream::iter)
                .map(move |file| mask_own_file(&secrets, file))
        };
        let printed = self.resource_output_files(&state, in_files, since);
        let machine =
            self.machine.as_ref().map_or_else(|| stream::empty().boxed(), |machine| machine.logs(since));
        let (logs, mut masking) =
            (printed.chain(machine).map(Some).chain(stream::iter([None])), Masking::new(secrets));
        known.chain(logs.flat_map(move |chunk| stream::iter(masking.feed(chunk)))).boxed()
    }

    /// This server's view of the cluster.
    async fn cluster_view_files(&self, by: &Caller, state: &State) -> Vec<FileChunk> {
        let mut files = vec![
            json_file("state/status", self.cluster_report(by).await),
            json_file("state/what-if", self.plan_matrix(by).await),
            json_file(
                "state/plan",
                self.plan_picture(by).await.and_then(|snapshot| {
                    snapshot.to_json_value().map_err(|error| AppError::Failed(error.to_string()))
                }),
            ),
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
    fn resource_output_files(
        &self,
        state: &Arc<State>,
        in_files: FileSecrets,
        since: WallTime,
    ) -> BoxStream<'static, FileChunk> {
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
        let state = state.clone();
        let printed = move |(unit, original, name): (GroupName, GroupName, ResourceName)| {
            let resources = resources.clone();
            let unread =
                environment_file(&state, &unit, &name).and_then(|file| in_files.get(&file)?.clone().err());
            async move {
                let file = format!("resources/{unit}/{name}.log");
                match resources.printed(&original, &name, MAX_OUTPUT_LINES, since).await {
                    Ok(lines) if lines.is_empty() => None,
                    Ok(_) if unread.is_some() => {
                        unread.map(|why| text_file(file, format!("cannot be masked: {why}\n")))
                    }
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
        let text = state.events().of_change(change).english();
        format!("{} {}  {}: {text}\n", change.revision, change.at, change.author)
    };
    state.history.iter().map(line).collect()
}
