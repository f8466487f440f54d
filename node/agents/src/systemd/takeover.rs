//! Examines, disables and stops a unit that runs outside the cluster, before it becomes a resource.

use tasuki_core::{
    internal::takeover::UnitFacts,
    types::{OWN_UNIT, unit::Activity},
};
use tokio::process::Command;

use super::Services;
use crate::tool::output_of;

impl Services {
    pub(super) async fn facts_of(&self, unit: &str) -> Result<UnitFacts, String> {
        if let Err(problem) = self.check_usable() {
            return Ok(UnitFacts { id: unit.to_owned(), problem, ..UnitFacts::default() });
        }
        let seen = self.bus.read_state(unit).await.map_err(|error| error.to_string())?.unit;
        let is_ours = self.drop_ins.written_at(&seen.id).is_some() || seen.id == OWN_UNIT;
        let ours = is_ours.then(|| format!("{} belongs to the cluster already", seen.id));
        let dependent = self.bus.running_dependent(&seen.id).await.map_err(|error| error.to_string())?;
        let dependent = dependent.map(|other| {
            format!("{other} would stop together with {}; stop it first, or remove that dependency", seen.id)
        });
        Ok(UnitFacts {
            problem: ours
                .or_else(|| seen.unfit())
                .or_else(|| seen.umbrella())
                .or(dependent)
                .unwrap_or_default(),
            is_running: seen.activity() != Activity::Stopped,
            starters: self.bus.started_at_boot_by(&seen.id).await.map_err(|error| error.to_string())?,
            start_timeout: seen.start_timeout,
            stop_timeout: seen.stop_timeout,
            id: seen.id,
        })
    }

    /// Does not wait for the stop.
    pub(super) async fn disable_and_stop(&self, unit: &str) -> Result<(), String> {
        let facts = self.facts_of(unit).await?;
        if !facts.problem.is_empty() {
            return Err(facts.problem);
        }
        for starter in facts.starters.iter().filter(|starter| facts.is_own(starter)) {
            // systemctl also disables an init script of the same name, which the D-Bus method does not.
            let done = output_of(Command::new("systemctl").args(["disable", "--", starter])).await;
            let done = done.map_err(|error| format!("systemctl cannot be run: {error}"))?;
            if !done.status.success() {
                return Err(format!(
                    "{starter} cannot be disabled: {}",
                    String::from_utf8_lossy(&done.stderr).trim()
                ));
            }
        }
        // A generator or a package may enable it in a way that `disable` does not undo.
        if let [starter, ..] = &self.facts_of(&facts.id).await?.starters[..] {
            return Err(format!(
                "{starter} is still enabled after `systemctl disable`; remove its [Install] section or its link"
            ));
        }
        // Its socket or timer would start it again.
        let triggers = self.bus.read_state(&facts.id).await.map_err(|error| error.to_string())?.triggers;
        for unit in triggers.iter().filter(|trigger| facts.is_own(trigger)).chain([&facts.id]) {
            self.bus.queue_stop(unit).await.map_err(|error| error.to_string())?;
        }
        Ok(())
    }
}
