//! The agent for `network` resources, which are online while an interface in the subnet has a link. It
//! changes nothing.

use std::time::Duration;

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, ResourceRequest, RunStatus};
use tasuki_core::{
    config::TypedConfig,
    ids::{GroupName, ResourceName},
    types::NETWORK,
};
use tasuki_system::address::{AddressSpec, Network};
use tokio::{
    sync::{oneshot, watch},
    time::timeout,
};

use super::{Agent, Name, unsupported_type};

/// Watches for the subnet's missing interface or link.
type Missing = watch::Receiver<Option<String>>;

pub(super) struct Networks(Network);

impl Networks {
    pub(super) fn new(network: Network) -> Self {
        Self(network)
    }

    fn watch_subnet(&self, request: &ResourceRequest) -> Result<(Missing, Duration), AgentError> {
        let typed = request.kind.typed(NETWORK).ok_or_else(|| unsupported_type(request))?;
        let spec = subnet(typed).ok_or_else(|| {
            let (subnet, name) = (typed.text("subnet"), &request.resource);
            AgentError::Unfit(format!("TSK-1307: `{subnet}`, the subnet of {name}, is not a valid subnet"))
        })?;
        Ok((self.0.missing(&spec), typed.time("patience")))
    }
}

#[async_trait]
impl Agent for Networks {
    /// Waits for the link.
    async fn start(
        &self,
        request: &ResourceRequest,
        _: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let (mut missing, grace_period) = self.watch_subnet(request)?;
        wait_until_available(&mut missing).await;
        Ok(Some(until_lost(missing, grace_period)))
    }

    async fn stop(&self, _: &ResourceRequest, _: &mut Vec<String>) -> Result<(), AgentError> {
        Ok(())
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let (missing, grace_period) = self.watch_subnet(request)?;
        let there = missing.borrow().is_none();
        Ok(if there {
            RunStatus::Running(Some(until_lost(missing, grace_period)))
        } else {
            RunStatus::Stopped
        })
    }

    fn missing(&self, request: &ResourceRequest) -> Option<Missing> {
        self.watch_subnet(request).ok().map(|(missing, _)| missing)
    }

    /// There is never anything to stop.
    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        Ok(Vec::new())
    }

    async fn clean(&self, _: &GroupName, _: &ResourceName) -> Result<(), AgentError> {
        Ok(())
    }
}

/// The subnet, represented by its first address.
fn subnet(typed: &TypedConfig) -> Option<AddressSpec> {
    let (address, prefix) = typed.text("subnet").split_once('/')?;
    Some(AddressSpec {
        address: address.parse().ok()?,
        prefix: prefix.parse().ok()?,
        device: None,
        label: None,
    })
}

/// Resolves when nothing is missing.
async fn wait_until_available(missing: &mut Missing) {
    while missing.borrow_and_update().is_some() {
        if missing.changed().await.is_err() {
            std::future::pending::<()>().await; // the runtime ends
        }
    }
}

/// Resolves when the subnet has been unavailable for longer than `grace_period`.
fn until_lost(mut missing: Missing, grace_period: Duration) -> oneshot::Receiver<String> {
    let (mut tx, lost) = oneshot::channel();
    tokio::spawn(async move {
        let found = async {
            loop {
                let what = missing.borrow_and_update().clone();
                if let Some(what) = what
                    && timeout(grace_period, wait_until_available(&mut missing)).await.is_err()
                {
                    return what;
                }
                if missing.changed().await.is_err() {
                    std::future::pending::<()>().await; // the runtime ends
                }
            }
        };
        tokio::select! {
            what = found => drop(tx.send(what)),
            () = tx.closed() => {} // the receiver is gone
        }
    });
    lost
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_link_that_is_back_in_time_was_not_lost() {
        let (tx, missing) = watch::channel(None);
        let mut lost = until_lost(missing, Duration::from_secs(1));
        let wait = |millis| tokio::time::sleep(Duration::from_millis(millis));
        tx.send_replace(Some("no carrier".to_owned()));
        wait(900).await;
        tx.send_replace(None);
        wait(5000).await;
        assert!(lost.try_recv().is_err(), "it was away for less than a second");
        tx.send_replace(Some("no interface".to_owned()));
        wait(900).await;
        assert!(lost.try_recv().is_err(), "it may still be back");
        wait(200).await;
        assert_eq!(lost.try_recv().ok().as_deref(), Some("no interface"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_watcher_that_stopped_is_not_notified() {
        let (tx, missing) = watch::channel(None);
        drop(until_lost(missing, Duration::ZERO));
        tokio::time::timeout(Duration::from_secs(1), tx.closed()).await.expect("nobody looks any more");
    }
}
