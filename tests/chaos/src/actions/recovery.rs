//! The procedures of `docs/recovery.md`, `docs/fencing.md` and `docs/two-nodes.md` for machines that are lost.

use super::{ANY_SERVER, Action, Context, Kind, servers::rejoin};
use crate::{history::Impact, plan::Role};

pub const ACTIONS: &[Action] = &[
    Action::new("fence-confirm", Kind::Failure, confirm).on(ANY_SERVER),
    Action::new("witness-replace", Kind::LossOfData, replace_witness)
        .on(&[Role::Third])
        .at_once()
        .only(|layout, _| layout.witness.is_some()),
    // With data on the lost servers, a forced recovery may lose acknowledged writes, and says so.
    Action::new("cluster-recover", Kind::LossOfData, recover)
        .on(ANY_SERVER)
        .only(|layout, service| layout.witness.is_none() && !service.protocol.stores()),
];

/// An operator confirms that a server without power is off.
fn confirm(step: &Context<'_>) {
    let name = step.machine.name();
    step.on_machine(Impact::Lost);
    if step.cluster.power_off(step.machine) {
        step.hold();
        step.admin(&format!("tasuki fence confirm {name} --yes"));
        step.cluster.power_on(step.machine);
    }
}

fn replace_witness(step: &Context<'_>) {
    step.on_machine(Impact::Weakened);
    step.here("tasuki witness leave $(ls /var/lib/tasuki-witness | grep -v '[.]') --yes");
    rejoin(step, &format!("tasuki cluster token --server {}", step.machine.name()));
}

/// The step's machine is the only survivor, and the others return as new servers.
fn recover(step: &Context<'_>) {
    let lost: Vec<_> = step.cluster.servers().filter(|server| server.name() != step.machine.name()).collect();
    step.on_every_server(Impact::Lost);
    step.on_every_group(Impact::Unmanaged);
    for server in &lost {
        step.cluster.sh(server, "systemctl disable tasuki && sync");
        step.cluster.power_off(server);
    }
    step.hold();
    let names = lost.iter().map(|server| server.name()).collect::<Vec<_>>().join(",");
    step.here(&format!(
        "systemctl stop tasuki; tasuki cluster recover --lost-are-off {names}; systemctl start tasuki"
    ));
    for machine in lost {
        step.cluster.power_on(machine);
        let step = Context { machine, ..*step };
        step.here("find /var/lib/tasuki -mindepth 1 -delete");
        rejoin(&step, &format!("tasuki cluster token --server {}", machine.name()));
        step.here("systemctl enable --now tasuki");
    }
}
