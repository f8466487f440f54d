//! Implements the `Prober` port. Probes run in helper processes of this same binary, except those that the
//! lease waits for, which run in the node.

use std::{io, net::IpAddr};

use async_trait::async_trait;
use tasuki_actors::ports::Prober;
use tasuki_agents::ocf_catalog::AgentDirs;
use tasuki_core::monitor::{ProbeError, ProbeOutput, ProbeRequest};
use tasuki_probes::{BlockingSlots, HELPER_COMMAND, NIC, ProbePool, probe_in_process};
use tasuki_system::{address::Network, layout::Layout};
use tokio::{process::Command, runtime::Handle, sync::watch};

#[derive(Debug)]
pub struct SystemProber {
    helpers: ProbePool,
    in_process_slots: BlockingSlots,
    agent_dirs: AgentDirs,
    network: Option<Network>,
}

impl SystemProber {
    /// Programs without their own working directory run in the data directory.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(layout: &Layout) -> io::Result<Self> {
        let dir = layout.data_dir().to_owned();
        let program = move |_| {
            // The running binary, even while an upgrade replaces the file.
            let mut program = Command::new("/proc/self/exe");
            program.arg0("tasuki").arg(HELPER_COMMAND).current_dir(&dir);
            program
        };
        let (helpers, here) = (ProbePool::start(program)?, BlockingSlots::default());
        Ok(Self { helpers, in_process_slots: here, agent_dirs: AgentDirs::of(layout), network: None })
    }

    /// Uses the existing network watcher for link notifications.
    #[must_use]
    pub fn following(self, network: Network) -> Self {
        Self { network: Some(network), ..self }
    }

    /// The runtime that drives the helpers.
    #[must_use]
    pub fn thread(&self) -> Handle {
        self.helpers.thread()
    }
}

#[async_trait]
impl Prober for SystemProber {
    async fn look(&self, request: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
        if request.for_lease {
            return probe_in_process(request.clone(), self.in_process_slots.clone()).await;
        }
        let Some(program) = &request.program else { return self.helpers.look(request).await };
        let mut program = program.clone();
        self.agent_dirs.add_to_environment(&mut program.environment);
        if let Some(answer) = tasuki_postgresql::answer_in_process(&program) {
            return Ok(answer);
        }
        self.helpers.look(ProbeRequest { program: Some(program), ..request.clone() }).await
    }

    fn told(&self, request: &ProbeRequest) -> Option<watch::Receiver<bool>> {
        let network = self.network.as_ref().filter(|_| request.kind() == NIC)?;
        Some(network.linked(request.what.text("device")))
    }

    fn has_link(&self, address: IpAddr, prefix: u8) -> bool {
        self.network.as_ref().is_none_or(|network| network.has_link(address, prefix))
    }
}
