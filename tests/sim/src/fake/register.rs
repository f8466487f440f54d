//! A fake tie-break record. Tests can make it unreachable, lose its replies or erase it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::ports::{RegisterError, RegisterLocation, Swap, TieBreakRegister};
use tasuki_core::{ids::ServerName, membership::tie_break::Record};

/// The storage of tie-break records.
#[derive(Default)]
pub struct Register {
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    records: BTreeMap<String, Record>,
    swaps: Vec<(ServerName, Record)>,
    cut: BTreeSet<ServerName>,
    indeterminate: u32,
    cut_after_swap: bool,
}

fn key(location: &RegisterLocation) -> String {
    match location {
        RegisterLocation::Witness(witness) => witness.server.to_string(),
        RegisterLocation::Files(files) => format!("{files:?}"),
    }
}

impl Register {
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The record, if there is only one.
    #[must_use]
    pub fn record(&self) -> Option<Record> {
        self.inner().records.values().next_back().cloned()
    }

    /// Every successful swap, with its server.
    #[must_use]
    pub fn swaps(&self) -> Vec<(ServerName, Record)> {
        self.inner().swaps.clone()
    }

    /// Makes the record unreachable for these servers.
    pub fn cut(&self, servers: &[ServerName]) {
        self.inner().cut.extend(servers.iter().cloned());
    }

    /// Makes it reachable for all.
    pub fn heal(&self) {
        self.inner().cut.clear();
    }

    /// The next `count` swaps succeed, but their replies are lost.
    pub fn lose_answers(&self, count: u32) {
        self.inner().indeterminate = count;
    }

    /// The next server to swap gets no reply and loses access.
    pub fn cut_after_swap(&self) {
        self.inner().cut_after_swap = true;
    }

    /// Erases the record.
    pub fn wipe(&self) {
        self.inner().records.clear();
    }

    /// One server's connection to the record.
    #[must_use]
    pub fn reached_from(self: &Arc<Self>, server: &ServerName) -> Arc<dyn TieBreakRegister> {
        Arc::new(RegisterClient { register: self.clone(), from: server.clone() })
    }
}

struct RegisterClient {
    register: Arc<Register>,
    from: ServerName,
}

impl RegisterClient {
    async fn reach(&self) -> Result<(), RegisterError> {
        if !self.register.inner().cut.contains(&self.from) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(50)).await; // as long as the real one waits
        Err(RegisterError::Unreachable("no way to it".into()))
    }
}

#[async_trait]
impl TieBreakRegister for RegisterClient {
    async fn read(&self, location: &RegisterLocation) -> Result<Option<Record>, RegisterError> {
        self.reach().await?;
        Ok(self.register.inner().records.get(&key(location)).cloned())
    }

    async fn swap(
        &self,
        location: &RegisterLocation,
        from: Option<&Record>,
        to: &Record,
    ) -> Result<Swap, RegisterError> {
        self.reach().await?;
        let mut inner = self.register.inner();
        let known = inner.records.get(&key(location)).cloned();
        if known.as_ref() != from {
            return Ok(Swap::Other(known));
        }
        inner.records.insert(key(location), to.clone());
        inner.swaps.push((self.from.clone(), to.clone()));
        let cut = std::mem::take(&mut inner.cut_after_swap);
        if cut {
            inner.cut.insert(self.from.clone());
        }
        if cut || inner.indeterminate > 0 {
            inner.indeterminate = inner.indeterminate.saturating_sub(1);
            return Err(RegisterError::Unreachable("the answer is lost".into()));
        }
        Ok(Swap::Done)
    }
}
