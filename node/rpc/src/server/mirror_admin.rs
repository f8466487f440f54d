//! `tasuki.v1.MirrorAdmin`: status and administration of mirrored disks.

use tasuki_app::{
    AppError, Role,
    config::Push,
    mirrors::{
        CopyStatus, Counters, Difference, ForcedStatus, LocalReplica, MirrorRequest, MirrorRequestResult,
        PeerStatus, ProgressView, VerifyResult, VolumeStatus,
    },
};
use tasuki_core::{
    ids::{GroupName, Revision, ServerName, VolumeName},
    mirror::{Colour, DiskState, LinkState, Role as CopyRole, state::PeerMode},
};
use tasuki_proto::v1 as wire;

use super::{
    calls::{HandlerTable, asked, malformed_request, must_be_local},
    convert::{Malformed, OnWire as _},
};
use crate::client::Client;

calls! {
    /// One volume with its replicas, or all.
    fn mirror_status(volume: Option<VolumeName>) -> Vec<VolumeStatus> = MirrorStatusRequest,
        |app, by| app.mirror_status(&by, volume.as_ref()).await;
    /// The replicas on the answering server.
    fn mirror_here() -> Vec<LocalReplica> = MirrorHereRequest, |app, by| app.mirror_here(&by);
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

/// Serves resync, verify, repair and resize requests.
pub(super) fn serve_requests(served: &mut HandlerTable) {
    served.answer("mirror_order", |app, by, request: wire::MirrorOrderRequest| async move {
        // Authorises before parsing, so that a viewer gets no parse errors.
        by.must_be(Role::Operator)?;
        let server: Option<ServerName> = asked(request.server.clone())?;
        let (volume, mirror_request, here) = request_from_wire(request)?;
        if mirror_request == MirrorRequest::Mend {
            must_be_local(&app, &by, &server)?;
        }
        app.mirror_order(&by, &volume, mirror_request, here).await
    });
}

impl Client {
    /// Runs an operation on a volume.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn mirror_order(
        &self,
        volume: &VolumeName,
        request: &MirrorRequest,
    ) -> Result<MirrorRequestResult, AppError> {
        self.ask(request_to_wire(volume, request, false)).await
    }
}

messages! {
    VolumeStatus = MirrorVolume {
        name, group, size, owner, epoch, generation, good, forced, copies, different; verified_at = verified_at_ms
    }
    ForcedStatus = MirrorForced { server, instead_of; at = at_ms }
    CopyStatus = MirrorCopy { server, data, metadata, here, silent, link, colour, dirty, progress }
    LocalReplica = MirrorHere {
        volume, role, disk, size, epoch, generation, device, export, frozen, problem, peers, counters, verified
    }
    Counters = MirrorCounters { reads, writes, flushes, read_bytes, written_bytes, in_flight }
    PeerStatus = MirrorPeer { server, link, mode, dirty, progress }
    ProgressView = MirrorProgress { total, done, sent, rate, remaining_ms }
    VerifyResult = MirrorVerified { server, compared, different, repaired, saved, problem }
    Difference = MirrorDifference {
        server, lacks, bytes, places, places_in_all, filesystem, files, note, mismatch
    }
    MirrorRequestResult = MirrorOrderResponse { server, copies, size }
}
wrapped! {
    Vec<VolumeStatus> = MirrorStatusResponse { volumes }
    Vec<LocalReplica> = MirrorHereResponse { copies }
    Vec<Difference> = MirrorDifferencesResponse { parts }
    Revision = MirrorChangeResponse { revision }
    (String, String) = MirrorKey { name, value }
    (u64, u64) = MirrorSpan { offset, length }
}
spelled!(Colour, CopyRole, DiskState, LinkState, PeerMode);

pub(super) fn request_to_wire(
    volume: &VolumeName,
    request: &MirrorRequest,
    here: bool,
) -> wire::MirrorOrderRequest {
    let plain = |request: &str| wire::MirrorOrderRequest {
        volume: volume.to_string(),
        order: request.to_owned(),
        here,
        ..Default::default()
    };
    match request {
        MirrorRequest::Rebuild { server, full, discard } => wire::MirrorOrderRequest {
            server: server.clone().into_wire(),
            full: *full,
            discard: *discard,
            ..plain("rebuild")
        },
        MirrorRequest::Verify { server, repair } => wire::MirrorOrderRequest {
            server: server.clone().into_wire(),
            repair: *repair,
            ..plain("verify")
        },
        MirrorRequest::Repair { server, from } => wire::MirrorOrderRequest {
            server: server.clone().into_wire(),
            source: from.to_string(),
            ..plain("repair")
        },
        MirrorRequest::Stop => plain("stop"),
        MirrorRequest::Pause => plain("pause"),
        MirrorRequest::Resume => plain("resume"),
        MirrorRequest::Resize => plain("resize"),
        MirrorRequest::Mend => plain("mend"),
    }
}

/// The inverse of [`request_to_wire`]. An order refuses a field unless it uses it, or does what it asks for anyway.
/// `stop`, `pause` and `resume` act on every resync of the disk, whichever `server` they name.
fn request_from_wire(
    request: wire::MirrorOrderRequest,
) -> Result<(VolumeName, MirrorRequest, bool), AppError> {
    let wire::MirrorOrderRequest { volume, order, server, full, discard, repair, here, source } = request;
    let given = [("full", full), ("discard", discard), ("repair", repair), ("source", !source.is_empty())];
    let server = asked(server)?;
    let (request, accepted): (_, &[&str]) = match order.as_str() {
        "rebuild" => (MirrorRequest::Rebuild { server, full, discard }, &["full", "discard"]),
        "verify" => (MirrorRequest::Verify { server, repair }, &["full", "repair"]),
        "repair" if source.is_empty() => return Err(malformed_request(Malformed("source"))),
        "repair" => (
            MirrorRequest::Repair { server, from: ServerName::new(source) },
            &["full", "discard", "repair", "source"],
        ),
        "stop" => (MirrorRequest::Stop, &[]),
        "pause" => (MirrorRequest::Pause, &[]),
        "resume" => (MirrorRequest::Resume, &[]),
        "resize" => (MirrorRequest::Resize, &[]),
        "mend" => (MirrorRequest::Mend, &[]),
        _ => return Err(malformed_request(Malformed("order"))),
    };
    match given.iter().find(|(field, is_given)| *is_given && !accepted.contains(field)) {
        Some((field, _)) => Err(AppError::Invalid(format!("the order `{order}` does not take `{field}`"))),
        None => Ok((VolumeName::new(volume), request, here)),
    }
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
        let verified = VerifyResult {
            server: Some("lala".into()),
            compared: 7,
            different: vec![(4096, 8192)],
            repaired: true,
            saved: Some("/var/lib/tasuki/saved/md.img".into()),
            problem: "cut".into(),
        };
        let here = LocalReplica {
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
        let copy = |here: Option<LocalReplica>, link, colour| CopyStatus {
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
            verified_at: Some(WallTime(8)),
            different: vec![(0, 4096)],
        };
        let message: wire::MirrorVolume = volume.clone().into_wire();
        assert_eq!(VolumeStatus::from_wire(message), Ok(volume));
        let message: wire::MirrorHere = here.clone().into_wire();
        assert_eq!(LocalReplica::from_wire(message), Ok(here));
        let wrong = wire::MirrorHere { role: "boss".into(), ..Default::default() };
        assert_eq!(LocalReplica::from_wire(wrong), Err(Malformed("CopyRole")));
    }

    #[test]
    fn orders_come_back_as_they_went() {
        let (volume, server) = (VolumeName::new("md"), Some(ServerName::new("lala")));
        for request in [
            MirrorRequest::Rebuild { server: server.clone(), full: true, discard: false },
            MirrorRequest::Rebuild { server: None, full: false, discard: true },
            MirrorRequest::Verify { server, repair: true },
            MirrorRequest::Repair { server: None, from: "kiki".into() },
            MirrorRequest::Stop,
            MirrorRequest::Pause,
            MirrorRequest::Resume,
            MirrorRequest::Resize,
            MirrorRequest::Mend,
        ] {
            assert_eq!(
                request_from_wire(request_to_wire(&volume, &request, true)),
                Ok((volume.clone(), request, true))
            );
        }
        let unknown = wire::MirrorOrderRequest { order: "explode".into(), ..Default::default() };
        assert_eq!(request_from_wire(unknown), Err(malformed_request(Malformed("order"))));
        let no_source = wire::MirrorOrderRequest { order: "repair".into(), ..Default::default() };
        assert_eq!(request_from_wire(no_source), Err(malformed_request(Malformed("source"))));
    }
    #[test]
    fn an_order_result_round_trips() {
        let done = MirrorRequestResult { server: "kiki".into(), copies: vec!["lala".into()], size: 7 };
        let message: wire::MirrorOrderResponse = done.clone().into_wire();
        assert_eq!(MirrorRequestResult::from_wire(message), Ok(done));
    }
}
