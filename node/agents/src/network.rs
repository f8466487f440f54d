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

use super::{Agent, Name, not_mine};

/// Watches for the subnet's missing interface or link.
type Missing = watch::Receiver<Option<String>>;

pub(super) struct Networks(Network);

impl Networks {
    pub(super) fn new(network: Network) -> Self {
        Self(network)
    }

    fn follow(&self, order: &ResourceRequest) -> Result<(Missing, Duration), AgentError> {
        let typed = order.kind.typed(NETWORK).ok_or_else(|| not_mine(order))?;
        let spec = subnet(typed).ok_or_else(|| {
            let (subnet, name) = (typed.text("subnet"), &order.resource);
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
        order: &ResourceRequest,
        _: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let (mut missing, patience) = self.follow(order)?;
        back(&mut missing).await;
        Ok(Some(until_lost(missing, patience)))
    }

    async fn stop(&self, _: &ResourceRequest, _: &mut Vec<String>) -> Result<(), AgentError> {
        Ok(())
    }

    async fn probe(&self, order: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let (missing, patience) = self.follow(order)?;
        let there = missing.borrow().is_none();
        Ok(if there { RunStatus::Running(Some(until_lost(missing, patience))) } else { RunStatus::Stopped })
    }

    fn missing(&self, order: &ResourceRequest) -> Option<Missing> {
        self.follow(order).ok().map(|(missing, _)| missing)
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
async fn back(missing: &mut Missing) {
    while missing.borrow_and_update().is_some() {
        if missing.changed().await.is_err() {
            std::future::pending::<()>().await; // the runtime ends
        }
    }
}

/// Resolves when the subnet has been unavailable for longer than `patience`.
fn until_lost(mut missing: Missing, patience: Duration) -> oneshot::Receiver<String> {
    let (mut tell, lost) = oneshot::channel();
    tokio::spawn(async move {
        let found = async {
            loop {
                let what = missing.borrow_and_update().clone();
                if let Some(what) = what
                    && timeout(patience, back(&mut missing)).await.is_err()
                {
                    return what;
                }
                if missing.changed().await.is_err() {
                    std::future::pending::<()>().await; // the runtime ends
                }
            }
        };
        tokio::select! {
            what = found => drop(tell.send(what)),
            () = tell.closed() => {} // the receiver is gone
        }
    });
    lost
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_link_that_is_back_in_time_was_not_lost() {
        let (say, missing) = watch::channel(None);
        let mut lost = until_lost(missing, Duration::from_secs(1));
        let wait = |millis| tokio::time::sleep(Duration::from_millis(millis));
        say.send_replace(Some("no carrier".to_owned()));
        wait(900).await;
        say.send_replace(None);
        wait(5000).await;
        assert!(lost.try_recv().is_err(), "it was away for less than a second");
        say.send_replace(Some("no interface".to_owned()));
        wait(900).await;
        assert!(lost.try_recv().is_err(), "it may still be back");
        wait(200).await;
        assert_eq!(lost.try_recv().ok().as_deref(), Some("no interface"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_watcher_that_stopped_is_not_notified() {
        let (say, missing) = watch::channel(None);
        drop(until_lost(missing, Duration::ZERO));
        tokio::time::timeout(Duration::from_secs(1), say.closed()).await.expect("nobody looks any more");
    }
}
