//! Injects the fault of a drill on the group's owner. Each fault ends by this server's own clock.

use std::{fs, io, path::Path, sync::Arc, time::Duration};

use tasuki_actors::NodeHandle;
use tasuki_core::{
    drill::record::{Drill, DrillFault, DrillStep},
    ids::{GroupName, ResourceName, Revision, ServerName},
    reason::Reason,
    registry::{Author, Command, Key, State, state::GroupState},
    time::Timestamp,
};
use tasuki_net::peer::Cuts;
use tasuki_system::{
    clock,
    confinement::{Cell, Confinement, HeldUnit, Part, UnitGroup},
    guard::GuardClient,
    layout::Layout,
    records::Records,
};
use tokio::{
    task::spawn_blocking,
    time::{sleep, timeout},
};

/// The file in the run directory with the boot id and the end of a drill's silence, on the boot clock.
const SILENCE_FILE: &str = "drill-silence";
/// Bounds a silence whatever the record or the file says. The longest failover delay is 10 minutes.
const MAX_SILENCE: Duration = Duration::from_secs(1800);
/// A resource counts as a service if it has processes before and after this pause; those of an agent's call are
/// gone by then. The reply to the command that began the drill leaves meanwhile.
const LEAD_TIME: Duration = Duration::from_millis(200);
/// How long ordinary recovery may still act after an abort. Also the pause between attempts to restart.
const RESTART_PAUSE: Duration = Duration::from_secs(1);
const RESTART_ATTEMPTS: u32 = 60;

/// Waits for the end of a `kill` or `cut` that an earlier node of this boot began.
pub(crate) async fn stay_silent(run: &Path) {
    let left = silence_left(run);
    if !left.is_zero() {
        tracing::warn!(?left, "a drill keeps this server out of the cluster");
        sleep(left).await;
    }
}

fn silence_left(run: &Path) -> Duration {
    let read = || {
        let text = fs::read_to_string(run.join(SILENCE_FILE)).ok()?;
        let (boot, end) = text.split_once(' ')?;
        (clock::boot_id().ok()?.as_str() == boot).then_some(Timestamp(end.parse().ok()?))
    };
    read().map_or(Duration::ZERO, |end| end.since(clock::now()).min(MAX_SILENCE))
}

/// Returns the end of the silence.
fn begin_silence(run: &Path, lasts: Duration) -> io::Result<Timestamp> {
    let end = clock::now() + lasts.min(MAX_SILENCE);
    fs::write(run.join(SILENCE_FILE), format!("{} {}", clock::boot_id()?, end.0))?;
    Ok(end)
}

/// The processes of one resource.
enum Processes {
    Own(Cell),
    Systemd(UnitGroup),
}

/// Follows the registry, and injects the faults that are meant for this server.
pub(crate) struct Injector {
    pub(crate) node: NodeHandle,
    pub(crate) server: ServerName,
    pub(crate) layout: Layout,
    pub(crate) guard: GuardClient,
    pub(crate) cuts: Arc<Cuts>,
}

impl Injector {
    pub(crate) async fn run(self) {
        let (mut registry, mut handled) = (self.node.watch(), Revision(0));
        loop {
            let is_due = |drill: &Drill| {
                drill.id != handled && drill.server == self.server && drill.awaits_injection(clock::wall())
            };
            let due = registry.wait_for(|state| state.drill.as_ref().is_some_and(is_due));
            let Some(drill) = due.await.ok().and_then(|state| state.drill.clone()) else { return };
            handled = drill.id;
            if let Err(error) = self.inject(&drill).await {
                tracing::warn!(group = %drill.group, %error, "the drill's fault was not injected");
            }
        }
    }

    async fn inject(&self, drill: &Drill) -> io::Result<()> {
        let before = self.running(drill).await?;
        sleep(LEAD_TIME).await;
        let mut services = self.running(drill).await?;
        services.retain(|(name, _)| before.iter().any(|(earlier, _)| earlier == name));
        let step = DrillStep::Inject {
            id: drill.id,
            killed: services.iter().map(|(name, _)| name.clone()).collect(),
        };
        let command = Command::Drill { group: drill.group.clone(), step };
        let accepted =
            self.node.propose(self.author(), command, None, Vec::new()).await.map_err(io::Error::other)?;
        let (lasts, fault) = (Duration::from_millis(drill.lasts_ms), drill.fault);
        tracing::warn!(group = %drill.group, %fault, by = %drill.by, ?lasts, "injecting a drill's fault");
        match fault {
            DrillFault::Move => {}
            DrillFault::Kill => {
                begin_silence(self.layout.run_dir(), lasts)?;
                self.guard.stand_down(&format!("a drill by {}", drill.by));
            }
            DrillFault::Cut => self.cuts.cut_all_until(begin_silence(self.layout.run_dir(), lasts)?),
            DrillFault::Service => {
                for (resource, processes) in services {
                    let killed = spawn_blocking(move || match processes {
                        Processes::Own(cell) => cell.kill(),
                        Processes::Systemd(unit) => unit.kill(),
                    });
                    if let Err(error) = killed.await.map_err(io::Error::other).and_then(|killed| killed) {
                        tracing::warn!(%resource, %error, "the drill could not kill a resource");
                    }
                }
                self.restart_if_unnoticed(drill, accepted.revision, lasts).await;
            }
        }
        Ok(())
    }

    /// Ends a `service` fault that no monitor has noticed, after `lasts` or when the drill is aborted.
    async fn restart_if_unnoticed(&self, drill: &Drill, injected: Revision, lasts: Duration) {
        let mut registry = self.node.watch();
        let applied = registry.wait_for(|state| state.revision >= injected);
        let Some(state) = applied.await.ok().map(|state| Arc::clone(&state)) else { return };
        let is_over =
            |state: &Arc<State>| state.drill.as_ref().is_none_or(|now| now.id != drill.id || now.aborted);
        // If the record is gone already, only the processes tell.
        let record = state.drill.clone().filter(|now| now.id == drill.id);
        let is_recovered =
            |state: &State| record.as_ref().is_some_and(|it| it.not_restarted(state).is_empty());
        drop(timeout(lasts, registry.wait_for(|state| is_over(state) || is_recovered(state))).await);
        for _ in 0..RESTART_ATTEMPTS {
            if is_recovered(&self.node.state()) {
                return;
            }
            sleep(RESTART_PAUSE).await;
            let (state, running) = (self.node.state(), self.running(drill).await.unwrap_or_default());
            let is_dead = |name: &ResourceName| running.iter().all(|(alive, _)| alive != name);
            let has_dead =
                record.as_ref().map_or(running.is_empty(), |it| it.not_restarted(&state).iter().any(is_dead));
            if !has_dead || !seems_online(&state, drill) {
                return;
            }
            let command = Command::Restart { group: drill.group.clone(), member: None, force: true };
            let reason =
                Reason::said("a drill killed its processes, and nothing has restarted them".to_owned());
            let key = Key::Ownership(drill.group.clone());
            let read = vec![(key.clone(), state.revision_of(&key))];
            match self.node.propose(self.author(), command, reason, read).await {
                Ok(_) => return,
                Err(error) => tracing::warn!(group = %drill.group, %error, "cannot restart after the drill"),
            }
        }
    }

    /// For a `service` fault, the group's resources that have processes.
    async fn running(&self, drill: &Drill) -> io::Result<Vec<(ResourceName, Processes)>> {
        if drill.fault != DrillFault::Service {
            return Ok(Vec::new());
        }
        let (layout, group) = (self.layout.clone(), drill.group.clone());
        // Resources keep the group's first name across a rename.
        let group = self.node.state().original_name(&group).clone();
        spawn_blocking(move || processes_of(&layout, &group)).await.map_err(io::Error::other)?
    }

    fn author(&self) -> Author {
        Author::Server(self.server.clone())
    }
}

/// Whether the group is still reported as online in the drill's epoch, so that no recovery is under way.
fn seems_online(state: &State, drill: &Drill) -> bool {
    let (Some(entry), Some(before)) = (state.groups.get(&drill.group), drill.groups.get(&drill.group)) else {
        return false;
    };
    let ownership = &entry.ownership.value;
    let is_online = entry.report.as_ref().is_some_and(|report| report.value.state == GroupState::Online);
    is_online && ownership.owner.is_some() && ownership.epoch == before.epoch && ownership.release.is_none()
}

fn processes_of(layout: &Layout, group: &GroupName) -> io::Result<Vec<(ResourceName, Processes)>> {
    let mut found = Vec::new();
    for cell in Confinement::inherited(layout).cells()? {
        if cell.group == *group && cell.part == Part::Main && !cell.members()?.is_empty() {
            found.push((cell.resource.clone(), Processes::Own(cell)));
        }
    }
    for record in Records::<HeldUnit>::new(layout.unit_records(), clock::boot_id()?).all()? {
        if record.group == *group && !record.content.group.members()?.is_empty() {
            found.push((record.resource, Processes::Systemd(record.content.group)));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn a_silence_is_bounded_and_ends_with_the_boot() {
        let run = tempfile::tempdir().unwrap();
        let (left, file) = (|| silence_left(run.path()), run.path().join(SILENCE_FILE));
        assert_eq!(left(), Duration::ZERO);
        begin_silence(run.path(), Duration::MAX).unwrap();
        assert!(left() > MAX_SILENCE / 2 && left() <= MAX_SILENCE);
        fs::write(&file, format!("{} {}", clock::boot_id().unwrap(), u64::MAX)).unwrap();
        assert_eq!(left(), MAX_SILENCE);
        for void in [format!("another-boot {}", u64::MAX), "damaged".to_owned()] {
            fs::write(&file, void).unwrap();
            assert_eq!(left(), Duration::ZERO);
        }
    }
}
