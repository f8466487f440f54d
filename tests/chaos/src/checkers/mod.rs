//! The properties that a history must have. A checker is a pure function, and every exception that it allows quotes
//! the sentence of the manual that states it.

mod bounded;
mod complete;
mod discreet;
mod durable;
#[cfg(test)]
mod example;
mod exclusive;
mod firing;
mod graceful;
mod harmless;
pub(crate) mod paging;
mod quiet;
pub(crate) mod ready;
pub mod recovers;
pub(crate) mod subscribed;
mod truthful;
mod undisturbed;

use std::fmt;

use tasuki_tests::failure;

use crate::history::{History, Millis};

const TWO_OWNERS: &str = "two-owners";
const LOST_WRITES: &str = "lost-writes";
const BYSTANDER_HARMED: &str = "bystander-harmed";

static ALL: [Checker; 15] = [
    exclusive::CHECKER,
    durable::CHECKER,
    subscribed::CHECKER,
    harmless::CHECKER,
    complete::CHECKER,
    undisturbed::CHECKER,
    graceful::CHECKER,
    recovers::CHECKER,
    ready::CHECKER,
    truthful::CHECKER,
    paging::CHECKER,
    firing::CHECKER,
    quiet::CHECKER,
    discreet::CHECKER,
    bounded::CHECKER,
];

struct Checker {
    name: &'static str,
    check: fn(&History) -> Vec<Finding>,
    exceptions: &'static [Exception],
}

/// A sentence of the manual that allows what would otherwise be a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exception {
    /// A file in `docs/`.
    pub page: &'static str,
    pub sentence: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub checker: &'static str,
    /// A fixed name for this way to violate the checker's property.
    pub kind: &'static str,
    pub at: Millis,
    pub round: usize,
    /// The affected service's group; empty if there is none.
    pub group: String,
    pub text: String,
    pub allowed_by: Option<Exception>,
}

impl Finding {
    fn new(kind: &'static str, at: Millis, group: &str, text: String) -> Self {
        Self { checker: "", kind, at, round: 0, group: group.to_owned(), text, allowed_by: None }
    }

    /// Allows it if the condition holds, unless another exception already does.
    fn allow(self, exception: Exception, condition: bool) -> Self {
        Self { allowed_by: self.allowed_by.or(condition.then_some(exception)), ..self }
    }
}

/// The label of a kind of finding that violates safety. No known failure excuses such a finding.
pub(crate) fn safety_label(kind: &str) -> Option<&'static str> {
    match kind {
        TWO_OWNERS => Some(failure::TWO_OWNERS),
        LOST_WRITES => Some(failure::LOST_WRITES),
        BYSTANDER_HARMED => Some("HARM"),
        _ => None,
    }
}

/// Whether a history shows two owners or a lost write that the manual does not allow.
pub(crate) fn violates_safety(history: &History) -> bool {
    let mut findings = [exclusive::CHECKER, durable::CHECKER].into_iter().flat_map(|it| (it.check)(history));
    findings.any(|finding| finding.allowed_by.is_none() && safety_label(finding.kind).is_some())
}

/// The findings of all checkers in the order of time, with the first of each kind for a round and a group. Two
/// owners are reported for each part, and so is each harm.
#[must_use]
pub fn check(history: &History) -> Vec<Finding> {
    let mut findings: Vec<Finding> = Vec::new();
    for checker in &ALL {
        for mut finding in (checker.check)(history) {
            assert!(finding.allowed_by.is_none_or(|used| checker.exceptions.contains(&used)), "{finding}");
            finding.checker = checker.name;
            finding.round = history.round_at(finding.at).map_or(0, |round| round.number);
            let key = |it: &Finding| {
                let subject =
                    if matches!(it.kind, TWO_OWNERS | BYSTANDER_HARMED) { &it.text } else { &it.group };
                (it.kind, it.round, subject.clone(), it.allowed_by)
            };
            if !findings.iter().any(|earlier| key(earlier) == key(&finding)) {
                findings.push(finding);
            }
        }
    }
    findings.sort_by_key(|finding| finding.at);
    findings
}

/// A duration or a time, as seconds with a unit.
#[must_use]
pub fn seconds(millis: Millis) -> String {
    format!("{:.1} s", millis as f64 / 1e3)
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}/{} in round {} at {}: {}",
            self.checker,
            self.kind,
            self.round,
            seconds(self.at),
            self.text
        )
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{fs, path::Path};

    use super::*;

    #[test]
    fn every_exception_quotes_the_manual() {
        let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
        for Exception { page, sentence } in ALL.iter().flat_map(|checker| checker.exceptions) {
            let text = fs::read_to_string(docs.join(page)).unwrap();
            let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
            assert!(text.contains(sentence), "{page} does not say: {sentence}");
        }
    }

    #[test]
    fn a_saved_history_has_the_same_findings() {
        let mut example = example::Example::new();
        example.at(1_000).process_on(&["kiki", "lala"]);
        let history = example.finish();
        let findings = check(&history);
        assert!(!findings.is_empty());
        assert_eq!(check(&History::from_lines(&history.to_lines().unwrap()).unwrap()), findings);
    }
}
