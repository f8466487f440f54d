//! The floating IP address agent: adds, watches and removes addresses through netlink.

mod owner;

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::{
    context::Context,
    ports::{AgentError, ResourceRequest, RunStatus},
};
use tasuki_core::{
    config::{FloatingIpConfig, ResourceKind},
    ids::{BootId, Epoch, GroupName, ResourceName},
    internal::rehearsal::Part,
};
use tasuki_system::{
    address::{
        self, AddressError, AddressOwner as _, AddressSpec, Defence, HeldAddress, Network, Watch,
        WatchOptions,
    },
    isolation::IsolationLock,
    layout::Layout,
    records::Records,
};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

use self::owner::{NodeLink, Owner};
use super::{
    Agent, Name,
    preflight::address_objection,
    record_error,
    rehearsal::{
        Candidate,
        need::{Fact, Need},
    },
    unsupported_type,
};

/// Retry interval, in case a brief network change goes unnoticed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A watched address. Dropping it ends the watch.
struct Watched {
    _watch: Watch,
    epoch: Epoch,
    defence: Arc<Defence>,
}

pub(super) struct Addresses {
    /// The addresses that the guard removes at lease expiry; written before an address is added.
    records: Records<HeldAddress>,
    watches: Mutex<BTreeMap<Name, Watched>>,
    node: NodeLink,
    network: Network,
    two_leases: Mutex<Duration>,
    isolation: IsolationLock,
}

impl Addresses {
    /// A new owner of an address announces it for `two_leases` (R39).
    pub(super) fn new(layout: &Layout, boot: BootId, network: Network, two_leases: Duration) -> Self {
        Self {
            records: Records::new(layout.address_records(), boot),
            watches: Mutex::default(),
            node: NodeLink::default(),
            network,
            two_leases: Mutex::new(two_leases),
            isolation: IsolationLock::new(layout),
        }
    }

    /// Addresses are defended from now on.
    pub(super) fn connect(&self, node: &Arc<Context>) {
        self.node.get_or_init(|| Arc::downgrade(node));
    }

    pub(super) fn set_two_leases(&self, two_leases: Duration) {
        *self.two_leases.lock().unwrap_or_else(PoisonError::into_inner) = two_leases;
    }

    /// The floating addresses that this server holds.
    pub(super) fn all_held(&self) -> Vec<IpAddr> {
        let all = self.records.all().unwrap_or_default();
        all.into_iter().map(|record| record.content.address).collect()
    }

    /// Removes a group's addresses, so that none is restored after an isolation.
    pub(super) fn release_all(&self, group: &GroupName) -> Result<(), AgentError> {
        let all = self.records.all().map_err(record_error)?;
        all.iter()
            .filter(|record| record.group == *group)
            .try_for_each(|record| self.release(group, &record.resource))
    }

    /// Adds an address, first waiting for the interface, link or own address that it needs.
    async fn add_address(
        &self,
        request: &ResourceRequest,
        config: &FloatingIpConfig,
    ) -> Result<oneshot::Receiver<String>, AgentError> {
        let spec = spec(config);
        if let Some(held) = self.read_record(&request.group, &request.resource)? {
            if matches_spec(&held, &spec) && address::is_present(&held).map_err(failed)? {
                return Ok(self.watch(request, &held, WatchOptions::adopted()));
            }
            // The configuration has changed, or the address was removed externally.
            self.clean(&request.group, &request.resource).await?;
        }
        let mut network = self.network.clone();
        loop {
            match address::plan(&spec) {
                Err(error) if error.may_pass() => {
                    let _looked_at_in_any_case = timeout(RETRY_INTERVAL, network.changed()).await;
                }
                Err(error) => return Err(failed(error)),
                Ok(held) => match self.acquire(request, held).await {
                    // The prerequisite disappeared again before the address was added.
                    Err(AcquireError::Address(error)) if error.may_pass() => {}
                    Err(AcquireError::Address(error)) => return Err(failed(error)),
                    Err(AcquireError::Record(error)) => return Err(record_error(error)),
                    Ok(ended) => return Ok(ended),
                },
            }
        }
    }

    /// Probes for a duplicate, then records, adds and announces the address.
    async fn acquire(
        &self,
        request: &ResourceRequest,
        held: HeldAddress,
    ) -> Result<oneshot::Receiver<String>, AcquireError> {
        // After a server's loss the address is taken regardless, so the probe would only delay clients.
        if !request.after_loss {
            address::probe_duplicate(&held).await?;
        }
        let (group, resource) = (&request.group, &request.resource);
        let _not_isolated = self.isolation.permit().await;
        self.records.write(group, resource, request.epoch, held.clone())?;
        let stamp = Owner::new(self, request, &held).stamp();
        if let Err(error) = address::acquire_stamped(&held, stamp) {
            // Nothing was added, so the record must not make the guard remove a foreign address.
            self.records.remove(group, resource)?;
            return Err(error.into());
        }
        let two_leases = *self.two_leases.lock().unwrap_or_else(PoisonError::into_inner);
        let options = match request.after_loss {
            true => WatchOptions::taken_over(two_leases),
            false => WatchOptions::acquired(two_leases),
        };
        Ok(self.watch(request, &held, options))
    }

    fn watch(
        &self,
        request: &ResourceRequest,
        held: &HeldAddress,
        options: WatchOptions,
    ) -> oneshot::Receiver<String> {
        let (name, epoch) = ((request.group.clone(), request.resource.clone()), request.epoch);
        let mut watches = self.watches();
        let defence = match watches.get(&name).filter(|before| before.epoch == epoch) {
            Some(before) => before.defence.clone(),
            None => Arc::new(Defence::new(Owner::new(self, request, held))),
        };
        let isolation = Some(self.isolation.clone());
        let (watch, lost) =
            address::watch_defended(Some(defence.clone()), isolation, &self.network, held, options);
        watches.insert(name, Watched { _watch: watch, epoch, defence });
        let (tx, ended) = oneshot::channel();
        tokio::spawn(async move {
            // An error means that the watch was dropped: the address is being stopped.
            if let Ok(loss) = lost.await {
                let _nobody_may_care = tx.send(loss.to_string());
            }
        });
        ended
    }

    /// Removes exactly the recorded address; without a record there is nothing to remove.
    fn release(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.watches().remove(&(group.clone(), resource.clone()));
        if let Some(held) = self.read_record(group, resource)? {
            address::release(&held).map_err(failed)?;
        }
        self.records.remove(group, resource).map_err(record_error)
    }

    fn read_record(
        &self,
        group: &GroupName,
        resource: &ResourceName,
    ) -> Result<Option<HeldAddress>, AgentError> {
        let record = self.records.read(group, resource).map_err(record_error)?;
        Ok(record.map(|record| record.content))
    }

    fn watches(&self) -> MutexGuard<'_, BTreeMap<Name, Watched>> {
        self.watches.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl Agent for Addresses {
    async fn start(
        &self,
        request: &ResourceRequest,
        _: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        self.add_address(request, address_config(request)?).await.map(Some)
    }

    async fn stop(&self, request: &ResourceRequest, _: &mut Vec<String>) -> Result<(), AgentError> {
        self.clean(&request.group, &request.resource).await
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        match self.read_record(&request.group, &request.resource)? {
            Some(held) if address::is_present(&held).map_err(failed)? => {
                Ok(RunStatus::Running(Some(self.watch(request, &held, WatchOptions::adopted()))))
            }
            _ => Ok(RunStatus::Stopped),
        }
    }

    fn missing(&self, request: &ResourceRequest) -> Option<watch::Receiver<Option<String>>> {
        // If a `network` resource watches the subnet, that resource decides.
        let address = address_config(request).ok().filter(|address| address.extras.network.is_none())?;
        Some(self.network.missing(&spec(address)))
    }

    fn needs(&self, candidate: &Candidate<'_>) -> Vec<Need> {
        let ResourceKind::FloatingIp(config) = &candidate.kind else { return Vec::new() };
        // An address that is held here has its watch.
        if !matches!(self.read_record(candidate.group, candidate.name), Ok(None)) {
            return Vec::new();
        }
        let (spec, records) = (spec(config), self.records.clone());
        let name = format!("the interface for {}", spec.address);
        let need = Need::new(Part::Server, name, move |_| {
            let is_ours =
                || records.all().map_or(true, |all| all.iter().any(|it| it.content.address == spec.address));
            // A start or a stop may run meanwhile. The record exists before the address is added, and until it is gone.
            let planned = match address::plan(&spec) {
                Err(AddressError::AlreadyConfigured { .. }) if is_ours() => return Ok(Fact::Nothing),
                Err(AddressError::AlreadyConfigured { .. }) => address::plan(&spec),
                planned => planned,
            };
            planned.map(|_| Fact::Nothing).map_err(|error| address_objection(&error))
        });
        vec![need.providable()]
    }

    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        let mut held = self.records.all().map_err(record_error)?;
        // An unknown state counts as running.
        held.retain(|record| address::is_present(&record.content).unwrap_or(true));
        Ok(held.into_iter().map(|record| (record.group, record.resource)).collect())
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        if self.read_record(group, resource)?.is_none() {
            return self.release(group, resource);
        }
        // The guard must not restore it between the removals of the address and of its record.
        let _not_isolated = self.isolation.share().await;
        self.release(group, resource)
    }
}

fn address_config(request: &ResourceRequest) -> Result<&FloatingIpConfig, AgentError> {
    match &request.kind {
        ResourceKind::FloatingIp(config) => Ok(config),
        _ => Err(unsupported_type(request)),
    }
}

fn matches_spec(held: &HeldAddress, spec: &AddressSpec) -> bool {
    held.address == spec.address
        && held.prefix == spec.prefix
        && spec.device.as_ref().is_none_or(|device| *device == held.device)
        && spec.label.as_deref() == held.label.as_deref().and_then(|label| Some(label.split_once(':')?.1))
}

/// Why an address was not taken. Nothing was changed.
#[derive(Debug, thiserror::Error)]
enum AcquireError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Record(#[from] io::Error),
}

pub(super) fn spec(config: &FloatingIpConfig) -> AddressSpec {
    let (device, label) = match config.device.as_ref().map(|device| device.split_once(':')) {
        Some(Some((device, label))) => (Some(device.to_owned()), Some(label.to_owned())),
        _ => (config.device.clone(), None),
    };
    AddressSpec { address: config.address, prefix: config.prefix, device, label }
}

pub(super) fn failed(error: AddressError) -> AgentError {
    AgentError::Failed(error.with_remedy())
}
