//! Implements the `Prober` port. Probes run in helper processes of this same binary, except those that the
//! lease waits for, which run in the node.

use std::io;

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
    here: BlockingSlots,
    notes: AgentDirs,
    network: Option<Network>,
}

impl SystemProber {
    /// Programs without their own working directory run in the data directory.
    ///
    /// # Errors
    /// When the thread cannot be started.
    pub fn start(layout: &Layout) -> io::Result<Self> {
        let folder = layout.data_dir().to_owned();
        let program = move |_| {
            // The running binary, even while an upgrade replaces the file.
            let mut program = Command::new("/proc/self/exe");
            program.arg0("tasuki").arg(HELPER_COMMAND).current_dir(&folder);
            program
        };
        let (helpers, here) = (ProbePool::start(program)?, BlockingSlots::default());
        Ok(Self { helpers, here, notes: AgentDirs::of(layout), network: None })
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
    async fn look(&self, order: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
        if order.for_lease {
            return probe_in_process(order.clone(), self.here.clone()).await;
        }
        let Some(program) = &order.program else { return self.helpers.look(order).await };
        let mut program = program.clone();
        self.notes.add_to_environment(&mut program.environment);
        self.helpers.look(ProbeRequest { program: Some(program), ..order.clone() }).await
    }

    fn told(&self, order: &ProbeRequest) -> Option<watch::Receiver<bool>> {
        let network = self.network.as_ref().filter(|_| order.kind() == NIC)?;
        Some(network.linked(order.what.text("device")))
    }
}
