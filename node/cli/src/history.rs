//! `tasuki history [NAME]`

use std::io::{self, IsTerminal as _};

use clap::Args;
use serde::{Deserialize as _, Serialize, Serializer, ser::Error as _};
use serde_json::Value;
use tasuki_app::{AppError, registry::HISTORY_SHOWN, wall_now};
use tasuki_core::{
    events::{EventLog, fill},
    registry::{Change, Key, state::HISTORY_LIMIT},
};
use tasuki_render::internal::time_zone::time_text;
pub use tasuki_render::spans::Since;
use tasuki_render::{
    internal::history::{condensed, without_transitions},
    spans::since,
    stored_text,
};
use tasuki_rpc::client::Client;

use super::{
    Context,
    output::{Cell, Style, table},
};

/// `tasuki history …`
#[derive(Clone, Debug, Args)]
pub struct HistoryArgs {
    /// Only changes to this server, group, instance, resource, pool, type or monitor
    name: Option<String>,
    /// Maximum number of changes (default: 50; with --since, all)
    #[arg(long, short = 'n', value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Only changes since WHEN: a duration before now, like 12h, or a time, like "2026-11-22 23:00" (UTC)
    #[arg(long, value_name = "WHEN", value_parser = since)]
    since: Option<Since>,
    /// List each change of a network outage, which a terminal otherwise shows as one summary
    #[arg(long)]
    all: bool,
}

pub(super) async fn perform(context: &Context, arguments: HistoryArgs) -> Result<(), AppError> {
    let HistoryArgs { name, limit, since, all } = arguments;
    let summarises = !all && name.is_none();
    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
    let shown = limit.unwrap_or(if since.is_some() { HISTORY_LIMIT } else { HISTORY_SHOWN });
    // A script that reads the table also gets the transitional states.
    let interactive = !context.out.json && io::stdout().is_terminal();
    // Changes that are hidden on a terminal do not count towards the limit.
    let asked = if interactive || since.is_some() { HISTORY_LIMIT } else { shown };
    let client = context.connect().await?;
    let mut changes = client.registry_history(String::new(), Some(asked), name).await?;
    let events = events_of(context, &client, &changes).await;
    let now = wall_now();
    if let Some(since) = &since {
        if changes.len() >= HISTORY_LIMIT && changes.first().is_some_and(|first| since.covers(first.at, now))
        {
            context.out.say("earlier changes are no longer kept");
        }
        changes.retain(|change| since.covers(change.at, now));
    }
    if interactive {
        changes =
            if summarises { condensed(&changes, &events) } else { without_transitions(&changes, &events) };
    }
    changes.drain(..changes.len().saturating_sub(shown));
    context.out.show(&WithPaths(&changes), |WithPaths(changes)| match changes.is_empty() {
        true => "no changes".to_owned(),
        false if interactive => render_worded(changes, context.out.color),
        false => render_for_scripts(changes, &events, context.out.color),
    })
}

/// The events that word these changes. `--json` prints the stored sentences, and needs none.
pub(super) async fn events_of(
    context: &Context,
    client: &Client,
    changes: impl IntoIterator<Item = &Change>,
) -> EventLog {
    match changes.into_iter().map(|change| change.revision).min() {
        Some(first) if !context.out.json => client.events(Some(first), None).await,
        _ => EventLog::default(),
    }
}

/// Serializes changes with an extra `paths` field, which gives `keys` as `tasuki registry list` names them.
pub(super) struct WithPaths<'a, T>(pub &'a T);

impl<T: Serialize> Serialize for WithPaths<'_, T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let mut value = serde_json::to_value(self.0).map_err(S::Error::custom)?;
        add_paths(&mut value);
        value.serialize(to)
    }
}

fn add_paths(value: &mut Value) {
    match value {
        Value::Array(list) => list.iter_mut().for_each(add_paths),
        Value::Object(entries) => {
            entries.values_mut().for_each(add_paths);
            let keys = entries.get("keys").filter(|_| entries.contains_key("revision"));
            if let Some(keys) = keys.and_then(|keys| Vec::<Key>::deserialize(keys).ok()) {
                entries.insert("paths".to_owned(), keys.iter().map(ToString::to_string).collect());
            }
        }
        _ => {}
    }
}

const HEADING: [&str; 6] = ["REVISION", "TIME", "AUTHOR", "CHANGE", "REASON", "STORED AS"];

/// Renders one row per change, reworded for people from its stored sentence.
#[must_use]
pub fn render(changes: &[Change], color: bool) -> String {
    render_worded(&stored_text::changes(changes), color)
}

fn render_worded(changes: &[Change], color: bool) -> String {
    let rows: Vec<_> = changes.iter().map(|it| row(it, "")).collect();
    table(&HEADING, &rows, color)
}

/// A search finds both what a terminal shows and the stored sentences, which scripts have always got. A change without
/// an event keeps its row as it was.
fn render_for_scripts(changes: &[Change], events: &EventLog, color: bool) -> String {
    let both = |(stored, worded): (&Change, Change)| {
        if events.recorded(stored.revision).is_none() {
            return row(stored, "");
        }
        let what = Some(&stored.what).filter(|what| **what != worded.what);
        let reason = stored.reason.as_ref().filter(|_| stored.reason != worded.reason);
        row(&worded, &what.into_iter().chain(reason).cloned().collect::<Vec<_>>().join(": "))
    };
    let rows: Vec<_> =
        changes.iter().zip(stored_text::changes_in(&fill, changes, events)).map(both).collect();
    table(&HEADING, &rows, color)
}

fn row(change: &Change, stored_as: &str) -> Vec<Cell> {
    vec![
        change.revision.to_string().into(),
        time_text(change.at).into(),
        Cell::new(&change.author, Style::Dim),
        change.what.as_str().into(),
        change.reason.clone().unwrap_or_default().into(),
        stored_as.into(),
    ]
}

#[cfg(test)]
mod tests {
    use tasuki_core::{ids::Revision, registry::Author};

    use tasuki_core::time::WallTime;

    use super::*;

    #[test]
    fn programs_get_the_paths_of_what_changed_beside_its_names() {
        let change = Change {
            revision: Revision(7),
            author: Author::Operator("aoi".into()),
            at: WallTime(1),
            what: "stop web".to_owned(),
            reason: None,
            keys: vec![Key::Target("web".into()), Key::Settings],
        };
        let before = serde_json::to_value(&change).unwrap_or_default();
        let mut now = serde_json::to_value(WithPaths(&vec![change])).unwrap_or_default();
        let paths = now[0].as_object_mut().and_then(|change| change.remove("paths"));
        assert_eq!(paths, Some(serde_json::json!(["groups/web/target", "cluster/settings"])));
        assert_eq!(now[0], before, "all else stays");
    }
}
