//! `tasuki.v1.MirrorAdmin`: status and administration of mirrored disks.

use tasuki_app::{
    AppError, Role,
    config::Push,
    mirrors::{
        CopyHere, CopyStatus, Counters, Difference, ForcedStatus, Order, OrderDone, PeerStatus, ProgressView,
        Verified, VolumeStatus,
    },
};
use tasuki_core::{
    ids::{GroupName, Revision, ServerName, VolumeName},
    mirror::{Colour, DiskState, LinkState, Role as CopyRole, state::PeerMode},
};
use tasuki_proto::v1 as wire;

use super::{
    calls::{Served, not_understood},
    convert::{Malformed, OnWire as _},
};
use crate::client::Client;

calls! {
    /// One volume with its replicas, or all.
    fn mirror_status(volume: Option<VolumeName>) -> Vec<VolumeStatus> = MirrorStatusRequest,
        |app, by| app.mirror_status(&by, volume.as_ref()).await;
    /// The replicas on the answering server.
    fn mirror_here() -> Vec<CopyHere> = MirrorHereRequest, |app, by| app.mirror_here(&by);
    /// The data that replicas have and others lack: on every server, or only the answering one.
    fn mirror_differences(volume: VolumeName, here: bool) -> Vec<Difference> = MirrorDifferencesRequest,
        |app, by| app.mirror_differences(&by, &volume, here).await;
    /// Adds a mirrored disk to a group.
    fn mirror_create(volume: VolumeName, group: GroupName, keys: Vec<(String, String)>, dry_run: bool) -> Push
        = CreateMirrorRequest, |app, by| app.mirror_create(&by, &volume, &group, keys, dry_run).await;
    /// Declares this server's replica up to date, whatever the others contain.
    fn mirror_force(volume: VolumeName, server: ServerName, confirm: String) -> Revision = ForceMirrorRequest,
        |app, by| app.mirror_force(&by, &volume, &server, &confirm).await;
}

/// Serves resync, verify and resize requests.
pub(super) fn serve_orders(served: &mut Served) {
    served.answer("mirror_order", |app, by, request: wire::MirrorOrderRequest| async move {
        // Authorises before parsing, so that a viewer gets no parse errors.
        by.must_be(Role::Operator)?;
        let (volume, here) = (VolumeName::new(request.volume.as_str()), request.here);
        let order = order_in(request).map_err(not_understood)?;
        app.mirror_order(&by, &volume, order, here).await
    });
}

impl Client {
    /// Runs an operation on a volume.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn mirror_order(&self, volume: &VolumeName, order: &Order) -> Result<OrderDone, AppError> {
        self.ask(order_out(volume, order, false)).await
    }
}

messages! {
    VolumeStatus = MirrorVolume { name, group, size, owner, epoch, generation, good, forced, copies }
    ForcedStatus = MirrorForced { server, instead_of; at = at_ms }
    CopyStatus = MirrorCopy { server, data, metadata, here, silent, link, colour, dirty, progress }
    CopyHere = MirrorHere {
        volume, role, disk, size, epoch, generation, device, export, frozen, problem, peers, counters, verified
    }
    Counters = MirrorCounters { reads, writes, flushes, read_bytes, written_bytes, in_flight }
    PeerStatus = MirrorPeer { server, link, mode, dirty, progress }
    ProgressView = MirrorProgress { total, done, sent, rate, remaining_ms }
    Verified = MirrorVerified { server, compared, different, repaired, problem }
    Difference = MirrorDifference { server, lacks, bytes, places, places_in_all, filesystem, files, note }
    OrderDone = MirrorOrderResponse { server, copies, size }
}
wrapped! {
    Vec<VolumeStatus> = MirrorStatusResponse { volumes }
    Vec<CopyHere> = MirrorHereResponse { copies }
    Vec<Difference> = MirrorDifferencesResponse { parts }
    Revision = MirrorChangeResponse { revision }
    (String, String) = MirrorKey { name, value }
    (u64, u64) = MirrorSpan { offset, length }
}
spelled!(Colour, CopyRole, DiskState, LinkState, PeerMode);

pub(super) fn order_out(volume: &VolumeName, order: &Order, here: bool) -> wire::MirrorOrderRequest {
    let plain = |order: &str| wire::MirrorOrderRequest {
        volume: volume.to_string(),
        order: order.to_owned(),
        here,
        ..Default::default()
    };
    match order {
        Order::Rebuild { server, full, discard } => wire::MirrorOrderRequest {
            server: server.clone().into_wire(),
            full: *full,
            discard: *discard,
            ..plain("rebuild")
        },
        Order::Verify { server, repair } => wire::MirrorOrderRequest {
            server: server.clone().into_wire(),
            repair: *repair,
            ..plain("verify")
        },
        Order::Stop => plain("stop"),
        Order::Pause => plain("pause"),
        Order::Resume => plain("resume"),
        Order::Resize => plain("resize"),
        Order::Mend => plain("mend"),
    }
}

fn order_in(request: wire::MirrorOrderRequest) -> Result<Order, Malformed> {
    let server = Option::from_wire(request.server)?;
    Ok(match request.order.as_str() {
        "rebuild" => Order::Rebuild { server, full: request.full, discard: request.discard },
        "verify" => Order::Verify { server, repair: request.repair },
        "stop" => Order::Stop,
        "pause" => Order::Pause,
        "resume" => Order::Resume,
        "resize" => Order::Resize,
        "mend" => Order::Mend,
        _ => return Err(Malformed("order")),
    })
}

#[cfg(test)]
mod tests {
    use tasuki_core::{
        ids::{Epoch, Generation},
        time::WallTime,
    };

    use super::*;

    #[test]
    fn mirrored_disks_survive_the_wire() {
        let progress = ProgressView { total: 9, done: 5, sent: 2, rate: 1, remaining_ms: Some(4000) };
        let peer = PeerStatus {
            server: "lala".into(),
            link: LinkState::SyncSource,
            mode: PeerMode::Syncing,
            dirty: 4096,
            progress: Some(progress),
        };
        let verified = Verified {
            server: Some("lala".into()),
            compared: 7,
            different: vec![(4096, 8192)],
            repaired: true,
            problem: "cut".into(),
        };
        let here = CopyHere {
            volume: "md".into(),
            role: CopyRole::Primary,
            disk: DiskState::UpToDate,
            size: 1 << 30,
            epoch: Epoch(3),
            generation: Generation(2),
            device: Some("/dev/tasuki/md".into()),
            export: None,
            frozen: true,
            problem: "none".into(),
            peers: vec![peer],
            counters: Counters {
                reads: 1,
                writes: 2,
                flushes: 3,
                read_bytes: 4,
                written_bytes: 5,
                in_flight: 6,
            },
            verified: Some(verified),
        };
        let copy = |here: Option<CopyHere>, link, colour| CopyStatus {
            server: "kiki".into(),
            data: "/dev/sdb2".into(),
            metadata: "/dev/sdb1".into(),
            silent: if here.is_some() { String::new() } else { "down".to_owned() },
            here,
            link,
            colour,
            dirty: Some(0),
            progress: None,
        };
        let volume = VolumeStatus {
            name: "md".into(),
            group: "db".into(),
            size: 1 << 30,
            owner: Some("kiki".into()),
            epoch: Epoch(3),
            generation: Generation(2),
            good: vec!["kiki".into()],
            forced: Some(ForcedStatus {
                server: "kiki".into(),
                instead_of: vec!["lala".into()],
                at: WallTime(7),
            }),
            copies: vec![
                copy(Some(here.clone()), LinkState::SyncSource, Colour::Green),
                copy(None, LinkState::Disconnected, Colour::Grey),
            ],
        };
        let message: wire::MirrorVolume = volume.clone().into_wire();
        assert_eq!(VolumeStatus::from_wire(message), Ok(volume));
        let message: wire::MirrorHere = here.clone().into_wire();
        assert_eq!(CopyHere::from_wire(message), Ok(here));
        let wrong = wire::MirrorHere { role: "boss".into(), ..Default::default() };
        assert_eq!(CopyHere::from_wire(wrong), Err(Malformed("CopyRole")));
    }

    #[test]
    fn orders_come_back_as_they_went() {
        let (volume, server) = (VolumeName::new("md"), Some(ServerName::new("lala")));
        for order in [
            Order::Rebuild { server: server.clone(), full: true, discard: false },
            Order::Rebuild { server: None, full: false, discard: true },
            Order::Verify { server, repair: true },
            Order::Stop,
            Order::Pause,
            Order::Resume,
            Order::Resize,
            Order::Mend,
        ] {
            assert_eq!(order_in(order_out(&volume, &order, true)), Ok(order));
        }
        let unknown = wire::MirrorOrderRequest { order: "explode".into(), ..Default::default() };
        assert_eq!(order_in(unknown), Err(Malformed("order")));
    }
    #[test]
    fn what_was_done_comes_back_as_it_went() {
        let done = OrderDone { server: "kiki".into(), copies: vec!["lala".into()], size: 7 };
        let message: wire::MirrorOrderResponse = done.clone().into_wire();
        assert_eq!(OrderDone::from_wire(message), Ok(done));
    }
}
