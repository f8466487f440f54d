//! `tasuki.v1.MirrorSnapshots` and `tasuki.v1.MirrorIo`.

use tasuki_app::mirrors::{ReplicaIo, SnapshotPart, SnapshotRequest};
use tasuki_core::ids::{GroupName, ServerName, VolumeName};

calls! {
    /// Takes one moment of a group's mirrored disks, by default on the secondary.
    fn snapshot_create(group: GroupName, name: Option<String>, server: Option<ServerName>) -> Vec<SnapshotPart>
        = CreateMirrorSnapshotRequest, |app, by| app.mirror_snapshot(&by, SnapshotRequest::Create(group, name), server).await;
    /// The snapshots of one group or all.
    fn snapshot_list(group: Option<GroupName>, server: Option<ServerName>) -> Vec<SnapshotPart>
        = ListMirrorSnapshotsRequest, |app, by| app.mirror_snapshot(&by, SnapshotRequest::List(group), server).await;
    /// Creates a read-only device for each disk of a snapshot.
    fn snapshot_export(group: GroupName, name: String, server: Option<ServerName>) -> Vec<SnapshotPart>
        = ExportMirrorSnapshotRequest, |app, by| app.mirror_snapshot(&by, SnapshotRequest::Export(group, name), server).await;
    /// Deletes a snapshot with its devices.
    fn snapshot_delete(group: GroupName, name: String, server: Option<ServerName>) -> Vec<SnapshotPart>
        = DeleteMirrorSnapshotRequest, |app, by| app.mirror_snapshot(&by, SnapshotRequest::Delete(group, name), server).await;
    /// Returns half-copied replicas to their snapshot `before-resync`.
    fn snapshot_revert(group: GroupName, server: Option<ServerName>) -> Vec<SnapshotPart>
        = RevertMirrorSnapshotRequest, |app, by| app.mirror_snapshot(&by, SnapshotRequest::Revert(group), server).await;
    /// The latency and the backends of a disk's replicas: on every server, or only the answering one.
    fn mirror_io(volume: VolumeName, here: bool) -> Vec<ReplicaIo> = MirrorIoRequest,
        |app, by| app.mirror_io(&by, &volume, here).await;
}

open_messages! {
    SnapshotPart = MirrorSnapshot {
        group, name, server, volume, paused_ms, used, limit, location, ended; taken_at = taken_at_ms
    }
    ReplicaIo = MirrorReplicaIo {
        server, disk_backend, device_backend, disk_latency_us, peer_latency_us, repaired_blocks
    }
    ReplicaIo = PublicMirrorReplicaIo { server, disk_backend, device_backend, disk_latency_us, peer_latency_us }
}
wrapped! {
    Vec<SnapshotPart> = MirrorSnapshotsResponse { snapshots }
    Vec<ReplicaIo> = MirrorIoResponse { replicas }
    Vec<ReplicaIo> = PublicMirrorIoResponse { replicas }
}
