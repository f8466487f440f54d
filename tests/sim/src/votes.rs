//! Simulated shared devices: the tie-break record, at a witness or in voting files, and fencing devices. They
//! may answer late, never, or lose the reply after acting. A request takes effect even if its caller has
//! stopped waiting.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::ports::{
    DiskBeat, FenceAction, FenceAttempt, Fencer, RegisterError, RegisterLocation, Swap, TieBreakRegister,
    VotingFileError, VotingFiles,
};
use tasuki_core::{ids::Lineage, membership::tie_break::Record};
use tokio::sync::oneshot;

use super::{
    fact::FactKind,
    world::{STEP, State, World},
};

#[derive(Default)]
pub struct VotesState {
    pub record: Option<Record>,
    /// The record's history.
    pub records: Vec<Record>,
    /// Machines that cannot reach it.
    pub unreachable: BTreeMap<usize, bool>,
    /// The maximum latency in milliseconds.
    pub delay: u64,
    /// Swaps per thousand that succeed without a reply.
    pub unclear: u64,
    /// Block reads per thousand that are torn and therefore ignored.
    pub torn: u64,
    /// Fencing devices work.
    pub fences: bool,
    /// Machines that a device has powered off and that are still off.
    pub switched_off: BTreeSet<usize>,
    blocks: BTreeMap<PathBuf, BTreeMap<u32, DiskBeat>>,
    number: u64,
    /// Requests in flight, by arrival time.
    asked: BTreeMap<(u64, u64), DeviceRequest>,
}

/// A machine's request to a shared device.
struct DeviceRequest {
    by: usize,
    what: DeviceOperation,
}

enum DeviceOperation {
    Read(oneshot::Sender<Option<Record>>),
    Swap { from: Option<Record>, to: Record, tell: oneshot::Sender<Swap> },
    Fence { target: usize, off: bool, tell: oneshot::Sender<Result<(), String>> },
}

impl VotesState {
    /// Simulates a misconfiguration: another cluster's record replaces this one's until it is restored.
    pub fn mistake(&mut self) -> Option<Record> {
        let before = self.record.clone();
        if let Some(record) = &mut self.record {
            record.lineage = Lineage::new("other");
        }
        before
    }
}

impl State {
    /// Executes the requests that have reached the witness, files and devices.
    pub fn votes_turn(&mut self) {
        let due: Vec<DeviceRequest> = {
            let later = self.votes.asked.split_off(&(self.now + 1, 0));
            std::mem::replace(&mut self.votes.asked, later).into_values().collect()
        };
        for asked in due {
            // The caller may have stopped waiting.
            match asked.what {
                DeviceOperation::Read(tell) => drop(tell.send(self.votes.record.clone())),
                DeviceOperation::Swap { from, to, tell } => {
                    let swap = self.swap(asked.by, from.as_ref(), &to);
                    drop(tell.send(swap));
                }
                DeviceOperation::Fence { target, off, tell } => {
                    let works = self.votes.fences;
                    if works && off {
                        self.happened(target, FactKind::NodeEnds("fenced".into()));
                        self.lose_power(target, 0);
                        self.votes.switched_off.insert(target);
                    }
                    let outcome = if works { Ok(()) } else { Err("the device does not answer".into()) };
                    drop(tell.send(outcome));
                }
            }
        }
    }

    fn swap(&mut self, by: usize, from: Option<&Record>, to: &Record) -> Swap {
        if self.votes.record.as_ref() != from {
            return Swap::Other(self.votes.record.clone());
        }
        self.votes.record = Some(to.clone());
        self.votes.records.push(to.clone());
        let name = self.machines[by].name.clone();
        self.say(&format!("{name}: the tie-break record is now {to}"));
        Swap::Done
    }

    fn ask_votes(&mut self, by: usize, what: DeviceOperation) {
        let most = self.votes.delay;
        let takes = self.dice.between(1, most.max(2));
        self.votes.number += 1;
        let at = (self.now + takes * 1_000_000 + STEP, self.votes.number);
        self.votes.asked.insert(at, DeviceRequest { by, what });
    }
}

/// Implements one machine's tie-break and fencing ports.
pub struct Ports {
    world: World,
    at: usize,
}

impl Ports {
    #[must_use]
    pub fn new(world: World, at: usize) -> Self {
        Self { world, at }
    }

    fn is_cut_off(&self) -> bool {
        self.world.state().votes.unreachable.get(&self.at).copied().unwrap_or(false)
    }

    /// A drill's cut reaches a witness, but not voting files.
    fn check_not_silenced(&self, place: &RegisterLocation) -> Result<(), RegisterError> {
        let is_witness = matches!(place, RegisterLocation::Witness(_));
        if is_witness && self.world.state().machines[self.at].is_silenced() {
            return Err(RegisterError::Unreachable("cut off by a drill".into()));
        }
        Ok(())
    }

    /// One direction of the round trip.
    async fn reach(&self) -> Result<(), RegisterError> {
        let takes = {
            let mut state = self.world.state();
            let most = state.votes.delay;
            state.dice.between(1, most.max(2))
        };
        tokio::time::sleep(Duration::from_millis(takes)).await;
        if self.is_cut_off() { Err(RegisterError::Unreachable("cut off".into())) } else { Ok(()) }
    }

    /// Sends a request and waits for the reply.
    async fn ask<T>(
        &self,
        what: impl FnOnce(oneshot::Sender<T>) -> DeviceOperation,
    ) -> Result<T, RegisterError> {
        if self.is_cut_off() {
            return Err(RegisterError::Unreachable("cut off".into()));
        }
        let (reply_tx, answer) = oneshot::channel();
        self.world.state().ask_votes(self.at, what(reply_tx));
        let answer = answer.await.map_err(|_| RegisterError::Unreachable("no answer".into()))?;
        self.reach().await?;
        Ok(answer)
    }
}

#[async_trait]
impl TieBreakRegister for Ports {
    async fn read(&self, place: &RegisterLocation) -> Result<Option<Record>, RegisterError> {
        self.check_not_silenced(place)?;
        self.ask(DeviceOperation::Read).await
    }

    async fn swap(
        &self,
        place: &RegisterLocation,
        from: Option<&Record>,
        to: &Record,
    ) -> Result<Swap, RegisterError> {
        self.check_not_silenced(place)?;
        let (from, to) = (from.cloned(), to.clone());
        let swap = self.ask(|tell| DeviceOperation::Swap { from, to, tell }).await?;
        let indeterminate = {
            let mut state = self.world.state();
            let indeterminate = state.votes.unclear;
            state.dice.permille(indeterminate)
        };
        if indeterminate { Err(RegisterError::Unreachable("no answer".into())) } else { Ok(swap) }
    }
}

#[async_trait]
impl VotingFiles for Ports {
    async fn exchange(&self, file: &Path, own: &DiskBeat) -> Result<Vec<DiskBeat>, VotingFileError> {
        self.reach().await.map_err(|error| VotingFileError::Failed(error.to_string()))?;
        let mut state = self.world.state();
        let torn = state.votes.torn;
        let blocks = state.votes.blocks.entry(file.to_owned()).or_default();
        blocks.insert(own.number, own.clone());
        let others: Vec<DiskBeat> =
            blocks.values().filter(|beat| beat.number != own.number).cloned().collect();
        Ok(others.into_iter().filter(|_| !state.dice.permille(torn)).collect())
    }
}

#[async_trait]
impl Fencer for Ports {
    async fn act(&self, attempt: &FenceAttempt) -> Result<(), String> {
        let target = self.world.state().number(&attempt.target).ok_or("no such server")?;
        let off = attempt.action == FenceAction::Off;
        let outcome = self.ask(|tell| DeviceOperation::Fence { target, off, tell }).await;
        outcome.map_err(|error| error.to_string())?
    }
}
