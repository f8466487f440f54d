//! The agent for routes whose source is a floating address. They disappear with the address, so they need no
//! record.

use std::time::Duration;

use async_trait::async_trait;
use tasuki_actors::ports::{AgentError, ResourceRequest, RunStatus};
use tasuki_core::{
    ids::{GroupName, ResourceName},
    types::{ROUTE, RouteConfig},
};
use tasuki_system::{
    address::{Network, Route},
    isolation::IsolationLock,
    layout::Layout,
};
use tokio::{sync::oneshot, time::timeout};

use super::{Agent, Name, floating_ip::failed, unsupported_type};

/// Polling interval, because route changes alone trigger no notification.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct Routes {
    network: Network,
    isolation: IsolationLock,
}

impl Routes {
    pub(super) fn new(layout: &Layout, network: Network) -> Self {
        Self { network, isolation: IsolationLock::new(layout) }
    }

    /// Returns `false` while its source address is missing.
    async fn add(&self, route: &Route) -> Result<bool, AgentError> {
        let _not_isolated = self.isolation.permit().await;
        Ok(route.is_present().map_err(failed)? || route.add().map_err(failed)?)
    }

    /// Resolves when the route disappears.
    fn watch(&self, route: Route) -> oneshot::Receiver<String> {
        let (mut tx, lost) = oneshot::channel();
        let mut network = self.network.clone();
        tokio::spawn(async move {
            let gone = async {
                loop {
                    let _looked_at_in_any_case = timeout(POLL_INTERVAL, network.changed()).await;
                    if matches!(route.is_present(), Ok(false)) {
                        return "the route was removed".to_owned();
                    }
                }
            };
            tokio::select! {
                what = gone => drop(tx.send(what)),
                () = tx.closed() => {} // the receiver is gone
            }
        });
        lost
    }
}

#[async_trait]
impl Agent for Routes {
    /// Waits for the source address, which starts concurrently.
    async fn start(
        &self,
        request: &ResourceRequest,
        _: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let route = route(request)?;
        let mut network = self.network.clone();
        while !self.add(&route).await? {
            let _looked_at_in_any_case = timeout(POLL_INTERVAL, network.changed()).await;
        }
        Ok(Some(self.watch(route)))
    }

    async fn stop(&self, request: &ResourceRequest, _: &mut Vec<String>) -> Result<(), AgentError> {
        route(request)?.remove().map_err(failed)
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let route = route(request)?;
        Ok(match route.is_present().map_err(failed)? {
            true => RunStatus::Running(Some(self.watch(route))),
            false => RunStatus::Stopped,
        })
    }

    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        Ok(Vec::new())
    }

    async fn clean(&self, _: &GroupName, _: &ResourceName) -> Result<(), AgentError> {
        Ok(())
    }
}

fn route(request: &ResourceRequest) -> Result<Route, AgentError> {
    let typed = request.kind.typed(ROUTE).ok_or_else(|| unsupported_type(request))?;
    let RouteConfig { to, source, via, metric } =
        RouteConfig::of(typed).map_err(|(attribute, expected)| {
            let (name, found) = (&request.resource, typed.text(attribute));
            AgentError::Unfit(format!(
                "TSK-1307: `{attribute}` of {name} is `{found}`, and should be {expected}"
            ))
        })?;
    Ok(Route { to, source, via, metric })
}
