//! Makes a failing plan smaller. Each attempt is a run on a fresh cluster, so the largest cuts come first.

use crate::plan::Plan;

/// The smallest plan that was seen to fail within `attempts` calls of `fails`. `round` is the one that failed.
pub fn shrink(plan: &Plan, round: usize, attempts: usize, mut fails: impl FnMut(&Plan) -> bool) -> Plan {
    let mut smallest = plan.clone();
    smallest.rounds.truncate(round);
    let mut tried: Vec<Plan> = Vec::new();
    while tried.len() < attempts {
        let Some(candidate) = cuts(&smallest).into_iter().find(|cut| !tried.contains(cut)) else { break };
        if fails(&candidate) {
            smallest = candidate.clone();
        }
        tried.push(candidate);
    }
    smallest
}

/// Each plan that is one cut smaller: without the earlier rounds, one of them, a step, or a feature.
fn cuts(plan: &Plan) -> Vec<Plan> {
    let mut cuts = Vec::new();
    let mut cut = |change: &dyn Fn(&mut Plan)| {
        let mut smaller = plan.clone();
        change(&mut smaller);
        // A step may need the feature that is gone.
        if Plan::parse(&smaller.to_string()).is_ok() && smaller != *plan {
            cuts.push(smaller);
        }
    };
    let earlier = plan.rounds.len().saturating_sub(1);
    cut(&|plan| drop(plan.rounds.drain(..earlier)));
    (0..earlier).for_each(|round| cut(&|plan| drop(plan.rounds.remove(round))));
    for (round, steps) in plan.rounds.iter().enumerate().filter(|(_, steps)| steps.len() > 1) {
        (0..steps.len()).for_each(|step| cut(&|plan| drop(plan.rounds[round].remove(step))));
    }
    cut(&|plan| plan.features.clear());
    (0..plan.features.len()).for_each(|feature| cut(&|plan| drop(plan.features.remove(feature))));
    cuts
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn plan(features: &str, rounds: &[&[&str]]) -> Plan {
        let step = |action: &&str| format!("{{ action = '{action}', group = 'web' }}");
        let round = |steps: &&[&str]| format!("[{}]", steps.iter().map(step).collect::<Vec<_>>().join(", "));
        let rounds = rounds.iter().map(round).collect::<Vec<_>>().join(", ");
        Plan::parse(&format!("workload = 'generated'\nfeatures = [{features}]\nrounds = [{rounds}]")).unwrap()
    }

    #[test]
    fn only_the_steps_and_features_that_the_failure_needs_are_left() {
        let rounds: [&[&str]; 4] =
            [&["group-stop"], &["standby", "group-move"], &["power-loss", "group-reset"], &["group-stop"]];
        let large = plan("'ocf', 'clone'", &rounds);
        let fails = |plan: &Plan| {
            let has = |action: &str| plan.rounds.iter().flatten().any(|step| step.action == action);
            has("group-move") && has("power-loss") && plan.features.contains(&"ocf".to_owned())
        };
        assert_eq!(shrink(&large, 3, 100, fails), plan("'ocf'", &[&["group-move"], &["power-loss"]]));
        assert_eq!(shrink(&large, 3, 0, fails), plan("'ocf', 'clone'", &rounds[..3]));
    }
}
