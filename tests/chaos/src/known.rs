//! Faults of Tasuki that are understood and not fixed yet: `known-failures.toml`. They are reported, but fail no run.

use std::sync::LazyLock;

use serde::Deserialize;

use crate::{
    checkers::{Finding, safety_label},
    plan::{Plan, Step},
};

static KNOWN: LazyLock<Vec<KnownFailure>> = LazyLock::new(|| {
    let file = toml::from_str::<File>(include_str!("../known-failures.toml"));
    file.unwrap_or_else(|error| panic!("known-failures.toml: {error}")).failure
});

#[derive(Deserialize)]
struct File {
    #[serde(default)]
    failure: Vec<KnownFailure>,
}

/// A finding matches if it meets every condition. A list needs one of its entries, and an empty list nothing.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KnownFailure {
    pub name: String,
    pub description: String,
    kinds: Vec<String>,
    workloads: Vec<String>,
    features: Vec<String>,
    groups: Vec<String>,
    /// Parts of the finding's text.
    texts: Vec<String>,
    /// `ACTION` or `ACTION/VARIANT`, in the finding's round.
    actions: Vec<String>,
    /// The same, in that round or an earlier one.
    after: Vec<String>,
}

/// The known failure that explains a finding of a run with this plan.
#[must_use]
pub fn explain(finding: &Finding, plan: &Plan) -> Option<&'static KnownFailure> {
    KNOWN.iter().find(|known| known.matches(finding, plan))
}

impl KnownFailure {
    fn matches(&self, finding: &Finding, plan: &Plan) -> bool {
        let any =
            |list: &[String], holds: &dyn Fn(&String) -> bool| list.is_empty() || list.iter().any(holds);
        let is = |step: &Step, name: &String| {
            *name == step.action || *name == format!("{}/{}", step.action, step.how)
        };
        let rounds = &plan.rounds[..finding.round.min(plan.rounds.len())];
        safety_label(finding.kind).is_none()
            && any(&self.kinds, &|kind| kind == finding.kind)
            && any(&self.workloads, &|workload| *workload == plan.workload)
            && any(&self.features, &|feature| plan.features.contains(feature))
            && any(&self.groups, &|group| *group == finding.group)
            && any(&self.texts, &|text| finding.text.contains(text))
            && any(&self.actions, &|name| rounds.last().into_iter().flatten().any(|step| is(step, name)))
            && any(&self.after, &|name| rounds.iter().flatten().any(|step| is(step, name)))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{actions, workloads};

    #[test]
    fn every_entry_is_narrow_and_names_what_exists() {
        for known in KNOWN.iter() {
            assert!(!known.description.is_empty() && !known.kinds.is_empty(), "{}", known.name);
            assert_eq!(known.kinds.iter().find_map(|kind| safety_label(kind)), None, "{}", known.name);
            let conditions = [&known.features, &known.groups, &known.texts, &known.actions, &known.after];
            assert!(conditions.iter().any(|list| !list.is_empty()), "{} would match every run", known.name);
            for name in known.actions.iter().chain(&known.after) {
                let (action, variant) =
                    name.split_once('/').map_or((name.as_str(), None), |(a, b)| (a, Some(b)));
                let variants = actions::find(action).unwrap().variants;
                assert!(variant.is_none_or(|variant| variants.contains(&variant)), "{}: {name}", known.name);
            }
            known.workloads.iter().for_each(|name| _ = workloads::find(name).unwrap());
            let exists =
                |name: &String| workloads::ALL.iter().any(|it| it.all_features().any(|had| had == name));
            assert!(known.features.iter().all(exists), "{}", known.name);
        }
    }

    fn finding(kind: &'static str, round: usize) -> Finding {
        Finding {
            checker: "",
            kind,
            at: 0,
            round,
            group: String::new(),
            text: String::new(),
            allowed_by: None,
        }
    }

    #[test]
    fn no_entry_excuses_two_owners_or_a_lost_write() {
        let excuses = |kind: &'static str| {
            let known = KnownFailure { kinds: vec![kind.to_owned()], ..KnownFailure::default() };
            known.matches(&finding(kind, 0), &Plan::default())
        };
        assert_eq!(["two-owners", "lost-writes", "moved"].map(excuses), [false, false, true]);
    }

    #[test]
    fn an_action_counts_only_from_its_round_on() {
        let step = |action: &str| format!("[{{ action = '{action}', group = 'front' }}]");
        let rounds = ["group-move", "power-loss", "group-move"].map(step).join(", ");
        let plan = Plan::parse(&format!("workload = 'proxy'\nrounds = [{rounds}]")).unwrap();
        let matching_rounds = |known: KnownFailure| -> Vec<usize> {
            (0..=3).filter(|round| known.matches(&finding("", *round), &plan)).collect()
        };
        let power_loss = || vec!["power-loss".to_owned()];
        assert_eq!(matching_rounds(KnownFailure { actions: power_loss(), ..KnownFailure::default() }), [2]);
        assert_eq!(matching_rounds(KnownFailure { after: power_loss(), ..KnownFailure::default() }), [2, 3]);
    }
}
