//! The steps of a run, drawn from a seed or read from a file. A plan fixes what is done and when, but not the
//! cluster's own timing, so a race may need several replays.

use std::fmt;

use rand::{
    RngExt as _, SeedableRng as _,
    rngs::Xoshiro256PlusPlus,
    seq::{IndexedRandom as _, SliceRandom as _},
};
use serde::{Deserialize, Serialize};

use crate::{
    actions::{self, Action, Kind},
    layout::{Layout, Service},
    workloads::{self, Workload},
};

/// Below a lease, above it, above a failover delay, and long enough for checks, incidents and pages.
const DURATIONS_SECONDS: [u32; 7] = [1, 2, 4, 5, 9, 16, 32];
/// Few actions for each seed, so that each meets the others often ("swarm testing").
const FAILURES_PER_SEED: usize = 4;
const OPERATIONS_PER_SEED: usize = 3;
/// Most seeds have these too, because the change of an owner exposes what other steps have left behind.
const COMMON: [&str; 3] = ["power-loss", "cut-off", "group-move"];

#[derive(Clone, Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    pub workload: String,
    #[serde(default)]
    pub seed: u64,
    #[serde(default)]
    pub features: Vec<String>,
    /// The steps of a round overlap. Each undoes its own fault, and the cluster must recover before the next round.
    pub rounds: Vec<Vec<Step>>,
}

#[derive(Clone, Debug, PartialEq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Step {
    /// Seconds since the round began.
    #[serde(default)]
    pub at: f64,
    pub action: String,
    /// One of the action's variants, if it has any.
    #[serde(default)]
    pub how: String,
    pub group: String,
    #[serde(default)]
    pub on: Role,
    /// How long its effect lasts before the step undoes it.
    #[serde(default)]
    pub seconds: u32,
}

/// A machine, by what it does for the step's group when the step begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    #[default]
    Owner,
    /// The first server that is not the owner.
    Standby,
    /// The witness, or else the last server that is not the owner.
    Third,
    Leader,
}

/// Limits the choices of [`Plan::draw`].
#[derive(Clone, Debug, Default)]
pub struct Choices {
    pub rounds: usize,
    /// If not empty, these actions replace the seed's subset.
    pub actions: Vec<String>,
    /// Features that are never enabled.
    pub without: Vec<String>,
    /// The longest step; 0 for no limit.
    pub longest_seconds: u32,
}

impl Plan {
    #[must_use]
    pub fn draw(workload: &Workload, seed: u64, choices: &Choices) -> Self {
        // The same seed gives each workload other steps.
        let salt = workload.name.bytes().fold(0, |salt: u64, byte| salt.rotate_left(7) ^ u64::from(byte));
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed ^ salt);
        let mut features: Vec<String> = workload.all_features().map(str::to_owned).collect();
        features.retain(|feature| rng.random_ratio(1, 3) && !choices.without.contains(feature));
        let layout = workload.layout(&features);
        let enabled = enable(&layout, choices, &mut rng);
        let rounds = (0..choices.rounds).map(|_| draw_round(&enabled, &layout, choices, &mut rng)).collect();
        Self { workload: workload.name.to_owned(), seed, features, rounds }
    }

    /// Reads the format that `Display` writes, and checks every name in it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let plan: Self = toml::from_str(text).map_err(|error| error.to_string())?;
        let workload = workloads::find(&plan.workload)?;
        let known: Vec<&str> = workload.all_features().collect();
        if let Some(feature) = plan.features.iter().find(|feature| !known.contains(&feature.as_str())) {
            return Err(format!("{} has no feature `{feature}`; it has {}", workload.name, known.join(", ")));
        }
        let layout = workload.layout(&plan.features);
        plan.rounds.iter().flatten().try_for_each(|step| step.check(&layout))?;
        Ok(plan)
    }
}

impl Step {
    fn check(&self, layout: &Layout) -> Result<(), String> {
        let action = actions::find(&self.action)?;
        let service = layout.service(&self.group).ok_or_else(|| format!("{self}: there is no such group"))?;
        if !(action.applies)(layout, service) {
            return Err(format!("{self}: this action does not apply to that group"));
        }
        if !(action.variants.contains(&self.how.as_str())
            || action.variants.is_empty() && self.how.is_empty())
        {
            return Err(format!("{self}: `how` must be one of {:?}", action.variants));
        }
        if !(0.0..=3600.0).contains(&self.at) {
            return Err(format!("{self}: `at` must be between 0 and 3600 seconds"));
        }
        Ok(())
    }
}

fn enable(layout: &Layout, choices: &Choices, rng: &mut Xoshiro256PlusPlus) -> Vec<&'static Action> {
    let mut all: Vec<&Action> = actions::all().filter(|action| !targets(action, layout).is_empty()).collect();
    if !choices.actions.is_empty() {
        all.retain(|action| choices.actions.iter().any(|name| name == action.name));
        return all;
    }
    all.shuffle(rng);
    let (mut failures, mut operations) = (0, 0);
    all.retain(|action| {
        let (count, limit) = match action.kind {
            Kind::Operation => (&mut operations, OPERATIONS_PER_SEED),
            Kind::Failure | Kind::LossOfData | Kind::Sabotage => (&mut failures, FAILURES_PER_SEED),
        };
        *count += 1;
        *count <= limit || COMMON.contains(&action.name) && rng.random_ratio(2, 3)
    });
    all
}

fn targets<'a>(action: &Action, layout: &'a Layout) -> Vec<&'a Service> {
    layout.services.iter().filter(|service| (action.applies)(layout, service)).collect()
}

fn draw_round(
    enabled: &[&Action],
    layout: &Layout,
    choices: &Choices,
    rng: &mut Xoshiro256PlusPlus,
) -> Vec<Step> {
    let count = *[1, 1, 2, 2, 2, 3, 4].choose(rng).unwrap_or(&1);
    let mut drawn: Vec<&Action> = enabled.sample(rng, count).copied().collect();
    if let Some(alone) =
        drawn.iter().copied().find(|action| matches!(action.kind, Kind::LossOfData | Kind::Sabotage))
    {
        drawn = vec![alone];
    }
    let focus = layout.services.choose(rng);
    let mut steps: Vec<Step> = Vec::new();
    for action in drawn {
        // Most steps of a round meet on one service.
        let focused = focus.filter(|service| (action.applies)(layout, service) && rng.random_ratio(3, 4));
        let Some(service) = focused.or_else(|| targets(action, layout).choose(rng).copied()) else {
            continue;
        };
        // A step begins while the one before it lasts.
        let at = steps.last().map_or(0.0, |last| {
            last.at + f64::from(rng.random_range(0..=2 * last.seconds.clamp(1, 8))) / 2.0
        });
        let mut seconds = *DURATIONS_SECONDS.choose(rng).unwrap_or(&1);
        if choices.longest_seconds > 0 {
            seconds = seconds.min(choices.longest_seconds);
        }
        steps.push(Step {
            at,
            action: action.name.to_owned(),
            how: action.variants.choose(rng).copied().unwrap_or_default().to_owned(),
            group: service.group.clone(),
            on: action.roles.choose(rng).copied().unwrap_or_default(),
            seconds: if action.lasts { seconds } else { 0 },
        });
    }
    steps
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "workload = {:?}\nseed = {}\nfeatures = {:?}", self.workload, self.seed, self.features)?;
        writeln!(f, "rounds = [")?;
        for round in &self.rounds {
            writeln!(f, "    [")?;
            round.iter().try_for_each(|step| writeln!(f, "        {step},"))?;
            writeln!(f, "    ],")?;
        }
        writeln!(f, "]")
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{ at = {:.1}, action = {:?}", self.at, self.action)?;
        if !self.how.is_empty() {
            write!(f, ", how = {:?}", self.how)?;
        }
        write!(f, ", group = {:?}, on = {:?}", self.group, format!("{:?}", self.on).to_lowercase())?;
        if self.seconds > 0 {
            write!(f, ", seconds = {}", self.seconds)?;
        }
        write!(f, " }}")
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::collections::BTreeSet;

    use super::*;

    fn plans() -> impl Iterator<Item = Plan> {
        let draw = |workload, seed| Plan::draw(workload, seed, &Choices { rounds: 6, ..Choices::default() });
        workloads::ALL.iter().flat_map(move |workload| (0..150).map(move |seed| draw(workload, seed)))
    }

    #[test]
    fn a_printed_plan_reads_back_unchanged() {
        for plan in plans() {
            assert_eq!(Plan::parse(&plan.to_string()).unwrap(), plan);
        }
    }

    #[test]
    fn a_seed_fixes_its_plan_and_seeds_differ() {
        assert!(plans().eq(plans()));
        assert_eq!(
            plans().map(|plan| format!("{:?}", plan.rounds)).collect::<BTreeSet<_>>().len(),
            plans().count()
        );
    }

    #[test]
    fn every_variant_of_every_action_is_drawn() {
        let steps = plans().flat_map(|plan| plan.rounds).flatten();
        let drawn: BTreeSet<(String, String)> = steps.map(|step| (step.action, step.how)).collect();
        for action in actions::all() {
            for how in action.variants.iter().chain(action.variants.is_empty().then_some(&"")) {
                assert!(
                    drawn.contains(&(action.name.to_owned(), (*how).to_owned())),
                    "{} {how}",
                    action.name
                );
            }
        }
    }

    #[test]
    fn a_wrong_name_is_refused_with_the_choices() {
        let error =
            |step: &str| Plan::parse(&format!("workload = 'proxy'\nrounds = [[{{ {step} }}]]")).unwrap_err();
        assert!(error("action = 'powerloss', group = 'front'").contains("power-loss"));
        assert!(error("action = 'power-loss', group = 'back'").contains("no such group"));
        assert!(error("action = 'kill', group = 'front'").contains("\"node\""));
        assert!(error("action = 'mirror-verify', group = 'front'").contains("does not apply"));
        assert!(error("action = 'power-loss', group = 'front', at = -1").contains("`at`"));
    }
}
