//! The procedures of `docs/operate/recovery.md`, `docs/install/fencing.md` and `docs/install/two-nodes.md` for machines that are lost.

use tasuki_tests::tutorial::HEALTHY;

use super::{ANY_SERVER, Action, Context, Kind, resolve, servers::rejoin};
use crate::{history::Impact, plan::Role};

pub const ACTIONS: &[Action] = &[
    Action::new("fence-confirm", Kind::Failure, confirm).on(ANY_SERVER),
    Action::new("witness-replace", Kind::LossOfData, replace_witness)
        .on(&[Role::Third])
        .at_once()
        .only(|layout, _| layout.witness.is_some()),
    Action::new("witness-reinstall", Kind::LossOfData, reinstall_witness)
        .on(&[Role::Third])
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

/// The witness loses its data without having left. Only a failover shows that the new one works, so the owner then loses
/// power, and returns only after a takeover.
fn reinstall_witness(step: &Context<'_>) {
    step.on_machine(Impact::Weakened);
    step.here("systemctl disable --now tasuki-witness; find /var/lib/tasuki-witness/ -mindepth 1 -delete");
    step.hold();
    rejoin(step, &format!("tasuki cluster token --server {}", step.machine.name()));
    step.here("systemctl enable --now tasuki-witness");
    step.insist(HEALTHY);
    let owner = step.cluster.machine(&resolve(Role::Owner, step.service, &step.cluster.history.read()));
    step.impact(Impact::Lost(owner.name().to_owned()));
    step.cluster.power_off(owner);
    if step.admin(&format!("until ip address | grep -qw {}; do sleep 0.5; done", step.service.address)) {
        step.cluster.power_on(owner);
    }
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
