//! Memory, descriptors, threads, loop devices and logs reach a plateau. Each is measured after every round, so only a
//! run of many rounds can show a leak.

use std::collections::BTreeMap;

use super::{Checker, Exception, Finding};
use crate::history::{Event, History, Measure, Millis, Usage};

pub const CHECKER: Checker = Checker { name: "bounded", check, exceptions: &[JOURNAL] };

const JOURNAL: Exception = Exception {
    page: "operate/daily-tasks.md",
    sentence: "While a server is the leader, it writes each decision and the decision's input to a journal. That \
               journal takes at most 64 MB.",
};
const JOURNAL_KIB: u64 = 64 << 10;
/// The first quarter of the samples is a warm-up, and each of the others needs two.
const FEWEST_SAMPLES: usize = 8;

/// The growth from one quarter to the next that caches and pools explain.
fn tolerance(measure: Measure) -> u64 {
    match measure {
        Measure::MemoryKib => 4 << 10,
        Measure::Descriptors => 4,
        // After a burst of work, a node's blocking pool keeps up to 13 idle threads for ten seconds. A finding needs two
        // steps, which together must exceed that.
        Measure::Threads => 7,
        Measure::LoopDevices => 0,
        Measure::LogKib => 1 << 10,
    }
}

fn check(history: &History) -> Vec<Finding> {
    let mut series: BTreeMap<_, Vec<(Millis, &Usage)>> = BTreeMap::new();
    for entry in &history.entries {
        if let Event::Usage(usage) = &entry.event {
            series.entry((&usage.server, &usage.holder, usage.measure)).or_default().push((entry.at, usage));
        }
    }
    series.values().filter_map(|samples| leak(samples)).collect()
}

fn leak(samples: &[(Millis, &Usage)]) -> Option<Finding> {
    let (at, Usage { server, holder, measure, amount }) =
        *samples.last().filter(|_| samples.len() >= FEWEST_SAMPLES)?;
    // A leak raises even the lowest value of each quarter.
    let quarters = samples.rchunks(samples.len() / 4).take(3);
    let lows: Vec<u64> =
        quarters.filter_map(|quarter| quarter.iter().map(|(_, usage)| usage.amount).min()).collect();
    let text = format!(
        "{measure:?} of {holder} on {server} keeps growing: {} to {} to {}",
        lows[2], lows[1], lows[0]
    );
    let finding = Finding::new("keeps-growing", at, &format!("{measure:?}"), text);
    let leaks = lows.windows(2).all(|pair| pair[0] > pair[1] + tolerance(*measure));
    leaks.then(|| finding.allow(JOURNAL, *measure == Measure::LogKib && *amount <= JOURNAL_KIB))
}

#[cfg(test)]
mod tests {
    use super::{super::example::Example, *};

    fn descriptors(amounts: [u64; 8]) -> Vec<&'static str> {
        findings(Measure::Descriptors, amounts)
    }

    fn findings(measure: Measure, amounts: [u64; 8]) -> Vec<&'static str> {
        let mut example = Example::new();
        for amount in amounts {
            let (server, holder) = ("kiki".to_owned(), "node@1".to_owned());
            example.event(Event::Usage(Usage { server, holder, measure, amount }));
        }
        example.violations(&CHECKER)
    }

    #[test]
    fn steady_growth_is_a_leak_and_a_warm_up_or_a_spike_is_not() {
        assert_eq!(descriptors([40, 43, 46, 49, 52, 55, 58, 61]), ["keeps-growing"]);
        assert_eq!(descriptors([20, 30, 40, 50, 60, 60, 61, 60]), [""; 0]);
        assert_eq!(descriptors([40, 40, 40, 40, 40, 60, 40, 90]), [""; 0]);
    }

    #[test]
    fn a_blocking_pool_that_fills_is_no_leak_of_threads() {
        assert_eq!(findings(Measure::Threads, [38, 28, 29, 38, 34, 38, 39, 41]), [""; 0]);
        assert_eq!(findings(Measure::Threads, [28, 32, 36, 40, 44, 48, 52, 56]), ["keeps-growing"]);
    }
}
