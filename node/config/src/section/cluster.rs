//! `[cluster]`: cluster-wide settings.
//!
//! All timeouts derive from `detect`; the keys of `[cluster.timing]` override them one by one. An override of any
//! but `watchdog` needs a fixed `detect`: it is an error together with `detect = "auto"` or `least_detect`, and if
//! `detect` is absent, it fixes `detect` at `1s`. The resulting values must satisfy all of these (TSK-1014):
//!
//! - `beat` ≥ 5 ms and `guard_budget` ≥ 20 ms
//! - 2 × `beat` ≤ `path_late` < `path_lost`
//! - 2 × `beat` ≤ `election_min` < `election_max`
//! - `lease` > 3 × `election_max` + `beat`, so that the surviving servers keep their leases through an election
//! - `clock_margin` ≥ its default, which is computed from `lease`, `guard_budget` and `watchdog`
//!
//! With `detect = "auto"` and no tie-break, the percentages differ: `beat` and `election_min` are 10 %, `path_late`
//! is 20 % and `path_lost` is 40 %.

use std::{sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{ClusterConfig, ClusterSettings, OnHang},
    internal::added_keys::{AddedKeys as _, ClusterKeys},
    membership::adaptive_detect,
    registry::Level,
    timing::{Timing, TimingError},
};
use toml::Spanned;

use super::{
    table::{self, Codec, Key, PATH, PORT, POSITIVE_TIME, TEXT, TIME, choice, key, number},
    user_space::{UserSpace, cluster_or_monitor},
};
use crate::{
    draft::{ClusterDraft, ClusterParts},
    form::Input,
    problem::Code,
    reader::Section,
    source::Span,
    units::format_duration,
    write::{
        text::{quoted, time},
        toml_section::{Item, TomlSection},
    },
};

type Row = Key<ClusterSettings, ClusterParts>;

/// The keys of `[cluster]`, in the order in which they are written. Defaults come from [`ClusterSettings::new`].
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("The cluster's name.").required("name = \"…\""),
    key!(ClusterSettings.comment, TEXT, "Free text.").front(),
    Row::stored("detect", Input::Time, "The failure detection timeout, at most `10m`. `auto` chooses the shortest that the servers can sustain.", fixed_detect, |to, detect| to.parts.detect = Some(detect))
        .default("`auto`").front().always_written().with_writer(detect),
    key!(ClusterSettings.least_detect, TIME, "The lower bound for `detect = \"auto\"`, from `200ms` to `1m`. With a tie-break the bound is at least `1s`.").since(Level::ADAPTIVE_DETECT)
        .default("`500ms`"),
    key!(ClusterSettings.startup_wait, TIME, "How long a group waits for its home server at a cold start before it starts elsewhere."),
    key!(ClusterSettings.probe_interval, TIME, "The interval at which servers probe the resources that they do not own, to find strays; `0s` turns these probes off.").since(Level::MAINTENANCE)
        .default("`1m`"),
    key!(ClusterSettings.on_hang, choice!(ON_HANG), "The action when Tasuki hangs on a server: `stop` kills all its resources, `reset` resets the machine."),
    Row::stored("witness", Input::Text, "Shorthand for a `[[witness]]`: `\"ADDRESS:PORT\"`.", super::witness::read_shorthand, |to, witness| to.parts.witness = Some(witness)),
    Row::validated("voting_file", Codec { read: super::votes::read_shorthand, ..PATH }, "Shorthand for `files` in `[votes]`, with one file."),
    Row::validated("fence", TEXT, "The default fencing device of all servers. With two servers it is also the tie-break."),
    key!(ClusterSettings.port, PORT, "The TCP port for the API and for calls between servers."),
    key!(ClusterSettings.heartbeat_port, PORT, "The UDP port for heartbeats."),
]);

/// The keys that [`ClusterSettings`] has no field for. They follow the others.
#[rustfmt::skip]
pub(crate) static ADDED_KEYS: LazyLock<Vec<Key<ClusterKeys>>> = LazyLock::new(|| vec![
    key!(ClusterKeys.max_concurrent_starts, number::<0, 1000>(), "How many groups and standalone resources [start at once](services/placement.md#priorities-and-concurrent-starts) on each server; `0` means any number.")
        .since(Level::POLICIES),
]);

/// The keys of `[cluster.timing]`.
#[rustfmt::skip]
pub(crate) static TIMING_KEYS: LazyLock<Vec<Key<Timing>>> = LazyLock::new(|| vec![
    key!(Timing.beat, POSITIVE_TIME, "The heartbeat interval to and from the leader; four times as long between other servers.").default("5 % of `detect`"),
    key!(Timing.path_late, POSITIVE_TIME, "The silence after which a heartbeat path is in state Caution.").default("15 % of `detect`"),
    key!(Timing.path_lost, POSITIVE_TIME, "The silence after which a heartbeat path is in state Error.").default("30 % of `detect`"),
    key!(Timing.election_min, POSITIVE_TIME, "The lower bound of the election timeout.").default("12 % of `detect`"),
    key!(Timing.election_max, POSITIVE_TIME, "The upper bound of the election timeout.").default("20 % of `detect`"),
    key!(Timing.lease, POSITIVE_TIME, "The lease duration. A server that cannot renew its lease for this long self-fences.").default("80 % of `detect`"),
    key!(Timing.guard_budget, POSITIVE_TIME, "The guard's time to stop all resources after the lease has expired.").default("10 % of `detect`"),
    key!(Timing.clock_margin, POSITIVE_TIME, "The allowance for clock drift between two servers during a lease.").default("the smallest safe value"),
    key!(Timing.watchdog, POSITIVE_TIME, "The timeout of the servers' watchdogs.").default("no watchdog"),
]);

pub(crate) const ON_HANG: [(&str, OnHang); 2] = [("stop", OnHang::Stop), ("reset", OnHang::Reset)];

/// The value of `detect` that lets the cluster choose it.
const AUTOMATIC: &str = "auto";
/// The initial value of an automatic `detect`, and the value for overrides without `detect`.
const DEFAULT_DETECT: Duration = Duration::from_secs(1);
const MAX_DETECT: Duration = Duration::from_secs(600);

fn detect(settings: &ClusterSettings) -> Option<Item> {
    let Timing { automatic, detect, .. } = settings.timing;
    Some(Item::Value(if automatic { quoted(AUTOMATIC) } else { time(detect) }))
}

pub(crate) fn read(mut section: Section<'_>, user_space: UserSpace) -> ClusterDraft {
    section.what = "[cluster]".to_owned();
    let mut draft = table::read(&section, KEYS.iter(), ClusterSettings::new(""));
    draft.parts.added = table::read(&section, ADDED_KEYS.iter(), ClusterKeys::default()).config;
    let timing = read_timing(&section, draft.parts.detect, user_space.watchdog);
    let own = draft.has("on_hang").then_some(draft.config.on_hang);
    let settings = &mut draft.config;
    settings.least_detect =
        settings.least_detect.filter(|least| check_least_detect(&section, *least, timing.as_ref()));
    settings.on_hang =
        cluster_or_monitor(&section, own, "on_hang", user_space.action).unwrap_or(settings.on_hang);
    draft.parts.timing = timing;
    section.finish();
    draft
}

/// `[cluster]`, and `[cluster.timing]` if any time differs from what `detect` gives.
pub(crate) fn write(config: &ClusterConfig) -> Vec<TomlSection> {
    let settings = &config.settings;
    let mut cluster = TomlSection::named("[cluster]", &settings.name);
    table::write(&mut cluster, KEYS.iter(), settings, Some(&ClusterSettings::new("")));
    let added = ClusterKeys::of(config, ClusterKeys::NAME);
    table::write(&mut cluster, ADDED_KEYS.iter(), &added, Some(&ClusterKeys::default()));
    let timing = &settings.timing;
    let derived = Timing { clock_margin: timing.least_clock_margin(), ..Timing::from_detect(timing.detect) };
    let mut overrides = TomlSection::new("[cluster.timing]");
    table::write(&mut overrides, TIMING_KEYS.iter(), timing, Some(&derived));
    [cluster, overrides].into_iter().filter(|section| !section.lines.is_empty()).collect()
}

fn fixed_detect(section: &Section<'_>, key: &str) -> Option<Duration> {
    if section.get(key)?.get_ref().as_str() == Some(AUTOMATIC) {
        None
    } else {
        (POSITIVE_TIME.read)(section, key)
    }
}

fn read_timing(
    section: &Section<'_>,
    detect: Option<Duration>,
    watchdog: Option<Spanned<Duration>>,
) -> Option<Timing> {
    let written = section.get("detect");
    let automatic = written.is_some_and(|value| value.get_ref().as_str() == Some(AUTOMATIC));

    let mut timing = Timing::from_detect(detect.unwrap_or(DEFAULT_DETECT));
    let mut overrides = Vec::new();
    let table = section.table("timing", "a table [cluster.timing]");
    let has_overrides = table.is_some() || watchdog.is_some();
    if let Some(table) = table {
        let own = table::read_all(table, &TIMING_KEYS, timing);
        let given = TIMING_KEYS.iter().filter(|key| own.has(key.name));
        overrides.extend(given.map(|key| (key.name, own.value_span(key.name))));
        timing = own.config;
    }
    let overridden = |name: &str| overrides.iter().any(|(key, _)| *key == name);
    let own = overridden("watchdog").then_some(timing.watchdog);
    timing.watchdog =
        cluster_or_monitor(section, own, "timing.watchdog", watchdog).unwrap_or(timing.watchdog);
    // The margin follows the lease, the guard's budget and the watchdog, so that overriding one of them keeps R9.
    if !overridden("clock_margin") {
        timing.clock_margin = timing.least_clock_margin();
    }
    match overrides.iter().find(|(key, _)| *key != "watchdog") {
        Some((key, span)) if automatic => {
            let message = format!("`{key}` cannot be overridden when detect = \"{AUTOMATIC}\"");
            section
                .report(Code::ImpossibleTimes, span, message)
                .remedy(format!("remove `{key}`, or set `detect` to a duration such as \"1s\""));
            return None;
        }
        None if automatic || written.is_none() => return Some(Timing { automatic: true, ..timing }),
        _ => {}
    }
    let span = section.value_span("detect");
    let works = (detect.is_some() || written.is_none()) && check_detect(section, timing.detect, &span);
    if works {
        report_relations(section, &timing, &overrides, &span);
    }
    (works || has_overrides).then_some(timing)
}

const MAX_LEAST_DETECT: Duration = Duration::from_secs(60);

/// Whether `least_detect` is one of the steps of an automatic `detect`, or lies between the highest step and
/// [`MAX_LEAST_DETECT`]; reports it if not.
fn check_least_detect(section: &Section<'_>, least: Duration, timing: Option<&Timing>) -> bool {
    let span = section.value_span("least_detect");
    let problem = |message: &str| section.reading.problem(Code::ImpossibleTimes, &span, message);
    let problem = if timing.is_some_and(|timing| !timing.automatic) {
        problem("`least_detect` applies only when `detect` is automatic").remedy(format!(
            "remove it, or set detect = \"{AUTOMATIC}\" and override nothing but `watchdog` in `timing`"
        ))
    } else if least > MAX_LEAST_DETECT {
        let longest = format_duration(MAX_LEAST_DETECT);
        problem("`least_detect` is too long")
            .found(format!("`{}`", format_duration(least)))
            .expected(format!("at most {longest}"))
            .remedy(format!("use \"{longest}\", or remove it and set a fixed `detect`"))
    } else if let Some(next) = adaptive_detect::above(least)
        && adaptive_detect::values().all(|value| value != least)
    {
        let steps = adaptive_detect::values().map(format_duration).collect::<Vec<_>>().join(", ");
        problem("`least_detect` is not one of the steps of an automatic `detect`")
            .found(format!("`{}`", format_duration(least)))
            .expected(format!("{steps}, or a longer time up to {}", format_duration(MAX_LEAST_DETECT)))
            .remedy(format!("use \"{}\"", format_duration(next)))
    } else {
        return true;
    };
    section.reading.add(problem);
    false
}

/// Whether `detect` alone gives valid timeouts; reports one error if not.
fn check_detect(section: &Section<'_>, detect: Duration, span: &Span) -> bool {
    let relation = Timing::from_detect(detect).check().err().and_then(|broken| broken.into_iter().next());
    let (message, why) = match relation {
        _ if detect > MAX_DETECT => ("`detect` is too long", String::new()),
        None => return true,
        Some(error) => ("`detect` is too short", format!(" ({error})")),
    };
    let shortest = format_duration(shortest_detect());
    section
        .report(
            Code::ImpossibleTimes,
            span,
            format!("{message}: no valid timeouts can be derived from it{why}"),
        )
        .found(format!("`{}`", format_duration(detect)))
        .expected(format!("{shortest} to {}", format_duration(MAX_DETECT)))
        .remedy(format!("use at least {shortest}; \"1s\" suits most networks"));
    false
}

fn shortest_detect() -> Duration {
    (1..=MAX_DETECT.as_secs() * 100)
        .map(|step| Duration::from_millis(step * 10))
        .find(|detect| Timing::from_detect(*detect).check().is_ok())
        .unwrap_or(DEFAULT_DETECT)
}

/// Reports each violated relation at the override that caused it.
fn report_relations(
    section: &Section<'_>,
    timing: &Timing,
    overrides: &[(&'static str, Span)],
    detect: &Span,
) {
    let derived = Timing::from_detect(timing.detect);
    let mut shown = Vec::new();
    for error in timing.check().err().unwrap_or_default() {
        let (keys, value): (&[&str], Duration) = match &error {
            TimingError::BeatTooShort(_) => (&["beat"], derived.beat),
            TimingError::ElectionWithinBeats { .. } => (&["election_min", "beat"], derived.election_min),
            TimingError::ElectionRange { .. } => (&["election_max", "election_min"], derived.election_max),
            TimingError::LeaseTooShort { .. } => (&["lease", "election_max", "beat"], derived.lease),
            TimingError::ClockMargin { .. } => (&["clock_margin"], timing.least_clock_margin()),
            TimingError::GuardBudget(_) => (&["guard_budget"], derived.guard_budget),
            TimingError::PathPatience { .. } => (&["path_late", "path_lost", "beat"], derived.path_late),
        };
        let culprit = keys.iter().find_map(|key| overrides.iter().find(|(name, _)| name == key));
        let span = culprit.map_or(detect, |(_, span)| span);
        // One value can violate several relations; report only the first.
        if shown.contains(span) {
            continue;
        }
        shown.push(span.clone());
        let first = keys.first().copied().unwrap_or("detect");
        section.report(Code::ImpossibleTimes, span, format!("inconsistent timing settings: {error}")).remedy(
            format!(
                "remove the overrides from [cluster.timing] and set `detect` instead; with detect = \
                 \"{}\", `{first}` would be {}",
                format_duration(timing.detect),
                format_duration(value)
            ),
        );
    }
}
