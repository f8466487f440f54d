//! Runs the core's checks of the assembled configuration (unsatisfiable dependencies and server pools) and
//! maps their faults to spans in the file.

use std::collections::{BTreeMap, BTreeSet};

use tasuki_core::config::{
    ClusterConfig,
    dependency_syntax::Side,
    graph::{
        DependencyLocation, GraphFault, GraphProblem, Owner, PoolFault, PoolProblem, pool_problems, problems,
    },
};

use super::{monitors, recovery_keys, typed, witnesses};
use crate::{
    draft::{Draft, Name, WithSpan},
    problem::{Code, Problem},
    source::{Reading, Span},
};

/// The spans of dependencies and pools.
pub(crate) struct ConfigSpans {
    dependencies: BTreeMap<DependencyLocation, Span>,
    /// The spans of each pool's name and `min`.
    pools: BTreeMap<String, (Span, Option<Span>)>,
    typed: typed::ValueSpans,
    /// The span of `monitors` in each `multi` monitor.
    multi_monitors: BTreeMap<String, Span>,
    voting_witness: Option<(String, Span)>,
    recovery_keys: recovery_keys::KeySpans,
}

impl ConfigSpans {
    pub(crate) fn of(draft: &Draft) -> Self {
        let mut dependencies = BTreeMap::new();
        let mut note = |owner: &Owner, side, spans: Vec<Span>| {
            for (index, span) in spans.into_iter().enumerate() {
                dependencies.insert(DependencyLocation { owner: owner.clone(), side, index }, span);
            }
        };
        for group in &draft.groups {
            let Some(name) = &group.name else { continue };
            let owner = Owner::Group(name.get_ref().as_str().into());
            note(&owner, Side::Start, spans(&group.parts.start));
            note(&owner, Side::Stop, spans(&group.parts.stop));
        }
        for definition in &draft.definitions {
            let Some(name) = &definition.name else { continue };
            let owner = Owner::Resource(name.get_ref().as_str().into());
            note(&owner, Side::Start, spans(&definition.parts.start));
            note(&owner, Side::Stop, spans(&definition.parts.stop));
        }
        let pool = |name: &Name, min: Option<Span>| (name.get_ref().clone(), (name.span(), min));
        let pools = draft.pools.iter();
        let pools = pools
            .filter_map(|one| Some(pool(one.name.as_ref()?, one.has("min").then(|| one.value_span("min")))))
            .collect();
        let (typed, counted) = (typed::value_spans(draft), monitors::multi_spans(draft));
        Self {
            dependencies,
            pools,
            typed,
            multi_monitors: counted,
            voting_witness: witnesses::first_voter(draft),
            recovery_keys: recovery_keys::KeySpans::of(draft),
        }
    }
}

fn spans<T>(placed: &[WithSpan<T>]) -> Vec<Span> {
    placed.iter().map(|(_, span)| span.clone()).collect()
}

/// Reports errors and returns warnings.
pub(crate) fn check(
    reading: &Reading,
    spans: &ConfigSpans,
    config: &ClusterConfig,
    stored: Option<&ClusterConfig>,
) -> Vec<Problem> {
    typed::check(reading, &spans.typed, config, stored);
    monitors::check_multi(reading, &spans.multi_monitors, config);
    recovery_keys::check(reading, &spans.recovery_keys, config);
    for problem in pool_problems(config) {
        report_pool(reading, spans, &problem);
    }
    let witness = spans.voting_witness.as_ref();
    let mut warnings: Vec<Problem> = witness
        .and_then(|witness| witnesses::secrets_warning(reading, witness, config))
        .into_iter()
        .collect();
    let mut missing = BTreeSet::new();
    for found in problems(config) {
        // The implicit dependencies of an address on its network share one span, and are reported once.
        let range = spans.dependencies.get(&found.place).map(|span| (span.start, span.end));
        if matches!(found.fault, GraphFault::NoResource { .. }) && range.is_some_and(|at| !missing.insert(at))
        {
            continue;
        }
        let problem = dependency_problem(reading, spans, &found);
        if found.fault.is_warning() {
            warnings.push(problem);
        } else {
            reading.add(problem);
        }
    }
    warnings
}

fn dependency_problem(reading: &Reading, spans: &ConfigSpans, found: &GraphProblem) -> Problem {
    let code = match &found.fault {
        GraphFault::NoResource { .. } | GraphFault::NoType { .. } => Code::UnknownName,
        GraphFault::Circle { .. } => Code::DependencyCycle,
        GraphFault::NeverTogether { .. } | GraphFault::Itself { .. } | GraphFault::Contradiction { .. } => {
            Code::NeverStarts
        }
        GraphFault::Twice { .. } => Code::DuplicateName,
        GraphFault::Disabled { .. } | GraphFault::NoneOfType { .. } => Code::NothingToWaitFor,
        GraphFault::NoReturn { .. } => Code::StaysDown,
    };
    let span = spans.dependencies.get(&found.place).cloned().unwrap_or(0..0);
    let problem = reading.problem(code, &span, found.to_string());
    problem
        .found(quote_entry(source_key(spans, found, &span), reading, &span))
        .expected(found.fault.expected())
        .remedy(found.fault.remedy())
}

/// The key that a dependency comes from: a dependency list, or the key of an address that implies it.
fn source_key(spans: &ConfigSpans, found: &GraphProblem, span: &Span) -> &'static str {
    if let Some(((_, key), _)) = spans.typed.iter().find(|(_, own)| *own == span) {
        return key;
    }
    match found.place.side {
        Side::Start => "start_dependencies",
        Side::Stop => "stop_dependencies",
    }
}

fn quote_entry(list: &str, reading: &Reading, span: &Span) -> String {
    let text = reading.source.slice(span).unwrap_or_default().trim_matches('"');
    format!("`{text}` in `{list}`")
}

fn report_pool(reading: &Reading, spans: &ConfigSpans, found: &PoolProblem) {
    let Some((name, min)) = spans.pools.get(found.pool.as_str()) else { return };
    let span = match &found.fault {
        PoolFault::Reserved(_) => name,
        PoolFault::MinAboveMax { .. } | PoolFault::TooFew { .. } => min.as_ref().unwrap_or(name),
        // Undefined references are reported by `references`.
        PoolFault::NoServer { .. } | PoolFault::Unknown { .. } => return,
    };
    reading
        .report(Code::BadPool, span, found.to_string())
        .found(format!("`{}`", reading.source.slice(span).unwrap_or_default().trim_matches('"')))
        .expected(found.fault.expected())
        .remedy(found.fault.remedy());
}
