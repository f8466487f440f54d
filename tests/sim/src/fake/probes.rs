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
    looked: BTreeMap<String, usize>,
}

impl ProbeResults {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Machine {
    /// Sets whether an address answers this machine's pings. All do by default.
    pub fn answers(&self, address: IpAddr, answers: bool) {
        let mut looks = self.looks.inner();
        if answers {
            looks.silent.remove(&address.to_string());
        } else {
            looks.silent.insert(address.to_string());
        }
    }

    /// Sets a program's result on this machine. The default is exit code 0 and no output.
    pub fn program(&self, name: &str, code: i32, first_line: &str) {
        let answer = ProbeOutput { code, first_line: first_line.to_owned() };
        self.looks.inner().programs.insert(name.to_owned(), answer);
    }

    /// How often this machine ran a program or pinged an address.
    #[must_use]
    pub fn looked(&self, what: &str) -> usize {
        self.looks.inner().looked.get(what).copied().unwrap_or(0)
    }
}

/// A probe succeeds unless a test says otherwise. Pings are keyed by address, `exec` probes by program, and
/// all others by kind.
#[async_trait]
impl Prober for Machine {
    async fn look(&self, order: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
        let addresses: Vec<&str> = order.what.names("addresses").collect();
        let program = order.program.as_ref().and_then(|program| program.command.first());
        let word = program.map_or(order.kind(), String::as_str);
        let (answer, silent) = {
            let mut looks = self.looks.inner();
            let asked = if addresses.is_empty() { &[word][..] } else { &addresses };
            for one in asked {
                *looks.looked.entry((*one).to_owned()).or_default() += 1;
            }
            let silent = addresses.iter().filter(|address| looks.silent.contains(**address)).copied();
            (looks.programs.get(word).cloned().unwrap_or_default(), silent.collect::<Vec<_>>())
        };
        let may_be_silent = if order.what.flag("any") { addresses.len().saturating_sub(1) } else { 0 };
        if silent.len() > may_be_silent {
            tokio::time::sleep(order.limit).await; // as long as the real one waits
            let why = format!("{} does not answer an echo within {:?}", silent.join(", "), order.limit);
            return Err(ProbeError::Failed(why));
        }
        Ok(answer)
    }
}
