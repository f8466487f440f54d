//! Probe results for monitors and health checks on a fake machine, set by tests.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
};

use async_trait::async_trait;
use tasuki_actors::ports::Prober;
use tasuki_core::monitor::{ProbeError, ProbeOutput, ProbeRequest};

use super::Machine;

#[derive(Default)]
pub(super) struct ProbeResults {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    silent: BTreeSet<String>,
    programs: BTreeMap<String, ProbeOutput>,
    probe_counts: BTreeMap<String, usize>,
    is_unplugged: bool,
}

impl ProbeResults {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Machine {
    /// Sets whether an address answers this machine's pings. All do by default.
    pub fn answers(&self, address: IpAddr, answers: bool) {
        let mut probes = self.probes.inner();
        if answers {
            probes.silent.remove(&address.to_string());
        } else {
            probes.silent.insert(address.to_string());
        }
    }

    /// Sets whether this machine's links have a carrier. That drops no packet: the cluster's `isolate` does.
    pub fn set_carrier(&self, has_carrier: bool) {
        self.probes.inner().is_unplugged = !has_carrier;
    }

    /// Sets a program's result on this machine. The default is exit code 0 and no output.
    pub fn program(&self, name: &str, code: i32, first_line: &str) {
        let answer = ProbeOutput { code, first_line: first_line.to_owned() };
        self.probes.inner().programs.insert(name.to_owned(), answer);
    }

    /// How often this machine ran a program or pinged an address.
    #[must_use]
    pub fn looked(&self, what: &str) -> usize {
        self.probes.inner().probe_counts.get(what).copied().unwrap_or(0)
    }
}

/// A probe succeeds unless a test says otherwise. Pings are keyed by address, `exec` probes by program, and
/// all others by kind.
#[async_trait]
impl Prober for Machine {
    async fn look(&self, request: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
        let addresses: Vec<&str> = request.what.names("addresses").collect();
        let program = request.program.as_ref().and_then(|program| program.command.first());
        let name = program.map_or(request.kind(), String::as_str);
        let (answer, silent) = {
            let mut probes = self.probes.inner();
            let asked = if addresses.is_empty() { &[name][..] } else { &addresses };
            for one in asked {
                *probes.probe_counts.entry((*one).to_owned()).or_default() += 1;
            }
            let silent = addresses.iter().filter(|address| probes.silent.contains(**address)).copied();
            (probes.programs.get(name).cloned().unwrap_or_default(), silent.collect::<Vec<_>>())
        };
        let may_be_silent = if request.what.flag("any") { addresses.len().saturating_sub(1) } else { 0 };
        if silent.len() > may_be_silent {
            tokio::time::sleep(request.limit).await; // as long as the real one waits
            let why = format!("{} does not answer an echo within {:?}", silent.join(", "), request.limit);
            return Err(ProbeError::Failed(why));
        }
        Ok(answer)
    }

    fn has_link(&self, _: IpAddr, _: u8) -> bool {
        !self.probes.inner().is_unplugged
    }
}
