//! `tasuki history [NAME]`

use std::{
    io::{self, IsTerminal as _},
    time::Duration,
};

use clap::Args;
use serde::{Deserialize as _, Serialize, Serializer, ser::Error as _};
use serde_json::Value;
use tasuki_core::{
    registry::{Change, Key, state::HISTORY_LIMIT},
    time::WallTime,
};

use super::{
    Context,
    args::span,
    output::{Cell, Style, table},
    render::words,
};
use crate::app::{AppError, registry::HISTORY_SHOWN, wall_now};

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
}

/// The value of `--since`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Since {
    /// A duration before now.
    Ago(Duration),
    /// A prefix of a timestamp in its printed form.
    At(String),
}

impl Since {
    /// The time that this stands for; `now` if it lies in the future.
    pub(crate) fn begins(&self, now: WallTime) -> WallTime {
        match self {
            Self::Ago(span) => {
                WallTime(now.0.saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
            }
            Self::At(time) => {
                // Binary search: printed timestamps sort chronologically.
                let (mut before, mut from) = (0, now.0);
                while before < from {
                    let middle = before.midpoint(from);
                    match WallTime(middle).to_string() >= *time {
                        true => from = middle,
                        false => before = middle + 1,
                    }
                }
                WallTime(from)
            }
        }
    }

    fn covers(&self, at: WallTime, now: WallTime) -> bool {
        match self {
            Self::Ago(span) => u128::from(now.0.saturating_sub(at.0)) <= span.as_millis(),
            Self::At(time) => at.to_string() >= *time,
        }
    }
}

/// The printed form of a timestamp.
const FORM: &str = "0000-00-00T00:00:00.000Z";
/// Length of the prefix that the web manager shows.
const SHOWN: usize = "0000-00-00T00:00:00".len();

/// Whether `text` matches `form`, in which `0` stands for any digit.
fn is_like(text: &str, form: &str) -> bool {
    let fits = |(found, wanted): (char, char)| found == wanted || (wanted == '0' && found.is_ascii_digit());
    text.len() == form.len() && text.chars().zip(form.chars()).all(fits)
}

/// Converts a time with a UTC offset, as the web manager shows it, to UTC. Other text is returned unchanged.
fn in_utc(text: String) -> String {
    let moved = || {
        let (time, distance) =
            text.split_at_checked(SHOWN).filter(|(time, _)| is_like(time, &FORM[..SHOWN]))?;
        let distance = distance.trim_start();
        if distance == "Z" {
            return Some(time.to_owned());
        }
        let is_ahead = is_like(distance, "+00:00");
        if !is_ahead && !is_like(distance, "-00:00") {
            return None;
        }
        let number = |part: &str| part.parse::<u64>().ok();
        let minutes = |hours: &str, minutes: &str| Some(number(hours)? * 60 + number(minutes)?);
        let day = WallTime::of_date(number(&time[..4])?, number(&time[5..7])?, number(&time[8..10])?);
        let at = day.0 + minutes(&time[11..13], &time[14..16])? * 60_000 + number(&time[17..])? * 1000;
        let distance = minutes(&distance[1..3], &distance[4..])? * 60_000;
        let at = if is_ahead { at.saturating_sub(distance) } else { at + distance };
        Some(WallTime(at).to_string()[..SHOWN].to_owned())
    };
    moved().unwrap_or(text)
}

/// Parses a duration, or a timestamp prefix that includes at least the date.
pub(crate) fn since(text: &str) -> Result<Since, String> {
    if let Ok(span) = span(text) {
        return Ok(Since::Ago(span));
    }
    let time = in_utc(text.trim().replacen(' ', "T", 1));
    if ["0000-00-00".len(), "0000-00-00T00:00".len(), SHOWN, FORM.len()]
        .into_iter()
        .any(|some| is_like(&time, &FORM[..some]))
    {
        return Ok(Since::At(time));
    }
    Err(format!("{text:?} is neither a duration, like 12h, nor a time, like \"2026-11-22 23:00\""))
}

pub(super) async fn perform(context: &Context, arguments: HistoryArgs) -> Result<(), AppError> {
    let HistoryArgs { name, limit, since } = arguments;
    let limit = limit.and_then(|limit| usize::try_from(limit).ok());
    let shown = limit.unwrap_or(if since.is_some() { HISTORY_LIMIT } else { HISTORY_SHOWN });
    // Scripts that read the table get every change in its stored wording.
    let people = !context.out.json && io::stdout().is_terminal();
    // Changes that are hidden on a terminal do not count towards the limit.
    let asked = if people || since.is_some() { HISTORY_LIMIT } else { shown };
    let mut changes = context.connect().await?.registry_history(String::new(), Some(asked), name).await?;
    let now = wall_now();
    if let Some(since) = &since {
        if changes.len() >= HISTORY_LIMIT && changes.first().is_some_and(|first| since.covers(first.at, now))
        {
            context.out.say("earlier changes are no longer kept");
        }
        changes.retain(|change| since.covers(change.at, now));
    }
    if people {
        changes.retain(|change| !words::is_passing(change));
    }
    changes.drain(..changes.len().saturating_sub(shown));
    context.out.show(&WithPaths(&changes), |WithPaths(changes)| match changes.is_empty() {
        true => "no changes".to_owned(),
        false if people => render(changes, context.out.color),
        false => kept(changes, context.out.color),
    })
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

/// Renders one row per change, reworded for people.
#[must_use]
pub fn render(changes: &[Change], color: bool) -> String {
    kept(&words::changes(changes), color)
}

fn kept(changes: &[Change], color: bool) -> String {
    let rows: Vec<Vec<Cell>> = changes
        .iter()
        .map(|change| {
            vec![
                change.revision.to_string().into(),
                change.at.to_string().into(),
                Cell::new(&change.author, Style::Dim),
                change.what.as_str().into(),
                change.reason.clone().unwrap_or_default().into(),
            ]
        })
        .collect();
    table(&["REVISION", "TIME", "AUTHOR", "CHANGE", "REASON"], &rows, color)
}

#[cfg(test)]
mod tests {
    use tasuki_core::{ids::Revision, registry::Author};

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

    #[test]
    fn a_time_may_be_written_as_far_as_one_cares() {
        assert_eq!(since("12h"), Ok(Since::Ago(Duration::from_secs(12 * 3600))));
        for right in ["2026-11-22", "2026-11-22 23:00", "2026-11-22T23:00:01", "2026-11-22T23:00:01.004Z"] {
            assert!(since(right).is_ok(), "{right}");
        }
        for wrong in ["", "12", "yesterday", "23:00", "2026-11", "2026-11-22 23", "22.11.2026"] {
            assert!(since(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_time_may_be_copied_from_a_page_whatever_zone_that_shows_it_in() {
        for shown in ["2026-12-31 20:30:01Z", "2027-01-01 05:30:01 +09:00", "2026-12-31 17:00:01 -03:30"] {
            assert_eq!(since(shown), Ok(Since::At("2026-12-31T20:30:01".to_owned())), "{shown}");
        }
        for wrong in [
            "2026-12-31 20:30:01 +9",
            "2026-12-31 20:30 +09:00",
            "2026-12-31 20:30:01 JST",
            "2026-12-31 20:30:0é+09:00",
        ] {
            assert!(since(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn what_is_older_is_left_out() {
        let (now, hour) = (WallTime(1_795_309_323_004), 3_600_000);
        assert!(Since::Ago(Duration::from_secs(3600)).covers(WallTime(now.0 - hour), now));
        assert!(!Since::Ago(Duration::from_secs(3599)).covers(WallTime(now.0 - hour), now));
        let noon = Since::At("2026-11-22T01:00".to_owned());
        assert_eq!(noon.begins(now).to_string(), "2026-11-22T01:00:00.000Z");
        assert_eq!(Since::At("2027".to_owned()).begins(now), now);
        assert_eq!(Since::Ago(Duration::from_secs(3600)).begins(now), WallTime(now.0 - hour));
        assert!(noon.covers(now, now) && !noon.covers(WallTime(now.0 - hour), now), "{now}");
    }
}
