//! The agent for health ports.
//!
//! On the owner a small process answers, as the resource's program: it outlives the node, and the guard kills it at
//! lease expiry. On the other servers the node answers 503, which needs no lease, or Patroni's paths.

mod closed;
mod http;
mod owner;
mod standby;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
    sync::Arc,
    time::Duration,
};

use async_trait::async_trait;
use tasuki_actors::{
    context::Context,
    ports::{AgentError, ResourceRequest, RunStatus},
};
use tasuki_core::{
    config::{AtLeaseEnd, ExecConfig},
    ids::{BootId, GroupName, ResourceName},
    types::{HEALTH_PORT, HealthPortConfig},
};
use tasuki_system::{
    exec::{Launcher, Program, ProgramStatus},
    guard::LeaseReader,
    layout::Layout,
};
use tokio::{
    net::TcpSocket,
    runtime::Handle,
    sync::oneshot,
    time::{Instant, sleep},
};

pub use self::owner::{HEALTH_PORT_COMMAND, serve_health_port};
use self::standby::Standby;
use super::{
    Agent, Name,
    exec::{self, failed, to_run_status},
    unsupported_type,
};

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A closed listener stays open in a child of the node until that executes its program.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct HealthPorts {
    launcher: Launcher,
    lease_file: PathBuf,
    boot: BootId,
    standby: Standby,
    /// That of the agents: probes must not compete with lease renewal.
    runtime: Handle,
}

impl HealthPorts {
    /// Must be called within a tokio runtime.
    pub(super) fn new(layout: &Layout, boot: BootId, launcher: Launcher) -> Self {
        Self {
            launcher,
            lease_file: layout.lease(),
            boot,
            standby: Standby::default(),
            runtime: Handle::current(),
        }
    }

    fn configs(&self, request: &ResourceRequest) -> Result<(HealthPortConfig, ExecConfig), AgentError> {
        let port = request.kind.typed(HEALTH_PORT).and_then(HealthPortConfig::of);
        let port = port.ok_or_else(|| unsupported_type(request))?;
        let (start_timeout, stop_timeout) = request.kind.limits();
        let command = owner::command(&self.lease_file, &self.boot, port);
        Ok((port, ExecConfig { wait: false, start_timeout, stop_timeout, ..ExecConfig::of(command) }))
    }
}

#[async_trait]
impl Agent for HealthPorts {
    /// Returns when the port is open.
    async fn start(
        &self,
        request: &ResourceRequest,
        _: &mut Vec<String>,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        let (port, config) = self.configs(request)?;
        let program = program(request, &config);
        let not_opened = |why: String| {
            AgentError::Failed(format!("TSK-1970: cannot open health port {}: {why}", port.port))
        };
        let _reserved = self.standby.reserve(port);
        if matches!(self.launcher.probe(program).map_err(failed)?, ProgramStatus::Stopped) {
            await_free(port).await.map_err(|error| not_opened(error.to_string()))?;
        }
        let deadline = Instant::now() + config.start_timeout;
        let mut ended = self.launcher.start(program).await.map_err(failed)?.ended;
        let why = loop {
            if let Some(how) = ended.as_mut().and_then(|ended| ended.try_recv().ok()) {
                break how;
            }
            if bind(port).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
                return Ok(ended);
            }
            if Instant::now() >= deadline {
                break "its start_timeout has expired".to_owned();
            }
            sleep(POLL_INTERVAL).await;
        };
        self.launcher.clean(&request.group, &request.resource).await.map_err(failed)?;
        Err(not_opened(why))
    }

    async fn stop(&self, request: &ResourceRequest, _: &mut Vec<String>) -> Result<(), AgentError> {
        let (_, config) = self.configs(request)?;
        self.launcher.stop(program(request, &config)).await.map(drop).map_err(failed)
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        let (_, config) = self.configs(request)?;
        self.launcher.probe(program(request, &config)).map(to_run_status).map_err(failed)
    }

    fn connect(&self, node: &Arc<Context>) {
        self.runtime.spawn(closed::follow(
            node.registry.subscribe(),
            node.me().clone(),
            self.lease_file.clone(),
        ));
        let lease = LeaseReader::at(self.lease_file.clone(), self.boot.clone());
        self.runtime.spawn(self.standby.clone().follow(node.registry.subscribe(), node.me().clone(), lease));
    }

    /// Health ports are in the launcher's records, which the `exec` agent lists.
    async fn running(&self) -> Result<Vec<Name>, AgentError> {
        Ok(Vec::new())
    }

    async fn clean(&self, _: &GroupName, _: &ResourceName) -> Result<(), AgentError> {
        Ok(())
    }
}

/// Answers HTTP probes on all addresses, with 200 while `is_healthy`. Waits for a port that is in use.
pub async fn answer_probes(port: u16, is_healthy: impl Fn() -> bool + Clone + Send + 'static) -> ! {
    loop {
        if let Ok(listener) = http::listen(HealthPortConfig::new(port, None, true)) {
            http::serve(listener, move |_| http::Answer::plain(is_healthy())).await
        }
        sleep(CLOSE_TIMEOUT).await;
    }
}

/// Never frozen: the kernel would go on accepting connections for it.
fn program<'a>(request: &'a ResourceRequest, config: &'a ExecConfig) -> Program<'a> {
    Program { at_lease_end: AtLeaseEnd::Stop, ..exec::program(request, config) }
}

async fn await_free(port: HealthPortConfig) -> io::Result<()> {
    let deadline = Instant::now() + CLOSE_TIMEOUT;
    loop {
        match bind(port).map(drop) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && Instant::now() < deadline => {}
            result => return result,
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Fails while another socket listens on the port. Until it listens itself, the result is in nobody's way.
fn bind(port: HealthPortConfig) -> io::Result<TcpSocket> {
    let (socket, address): (TcpSocket, IpAddr) = match port.listen {
        Some(address @ IpAddr::V4(_)) => (TcpSocket::new_v4()?, address),
        Some(address) => (TcpSocket::new_v6()?, address),
        None => match TcpSocket::new_v6() {
            Ok(socket) => {
                rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
                (socket, Ipv6Addr::UNSPECIFIED.into())
            }
            Err(_without_ipv6) => (TcpSocket::new_v4()?, Ipv4Addr::UNSPECIFIED.into()),
        },
    };
    socket.set_reuseaddr(true)?;
    socket.bind(SocketAddr::new(address, port.port))?;
    Ok(socket)
}
