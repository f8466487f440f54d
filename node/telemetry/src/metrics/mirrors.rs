//! The metrics of this server's replicas.

use tasuki_actors::ohas::mirrors::MirrorView;
use tasuki_app::mirrors::ReplicaIo;
use tasuki_core::mirror::{DiskState, LinkState, Role, events::VolumeCounters};

use crate::exposition::Exposition;

const DISK_STATES: [&str; 6] = ["up_to_date", "consistent", "outdated", "inconsistent", "failed", "diskless"];
const LINK_STATES: [&str; 7] =
    ["connected", "sync_source", "sync_target", "paused", "handshaking", "disconnected", "diverged"];

pub fn collect(out: &mut Exposition, replicas: &[MirrorView]) {
    let states = out.gauge("mirror_state", "The state of this server's replica.");
    for replica in replicas {
        states.add_states(&[("volume", replica.volume.as_str())], &DISK_STATES, disk_state(replica.disk));
    }
    let open =
        || replicas.iter().filter_map(|replica| Some((replica.volume.as_str(), replica.path.as_ref()?)));
    let peers = || {
        let primaries = open().filter(|(_, path)| path.role == Role::Primary);
        primaries.flat_map(|(volume, path)| {
            path.peers.iter().map(move |peer| ([("volume", volume), ("peer", peer.server.as_str())], peer))
        })
    };
    let links = out.gauge("mirror_link_state", "On the primary: the state of the link to each peer.");
    peers().for_each(|(labels, peer)| links.add_states(&labels, &LINK_STATES, link_state(peer.link)));
    let lag = out.gauge("mirror_outofsync_bytes", "On the primary: the data that each peer lacks.");
    peers().for_each(|(labels, peer)| lag.add(&labels, peer.dirty as f64));

    let mut count = |name, help, bytes: fn(&VolumeCounters) -> u64| {
        let counter = out.counter(name, help);
        open().for_each(|(volume, path)| counter.add(&[("volume", volume)], bytes(&path.counters)));
    };
    count("mirror_sent_bytes", "Data sent to peers, after compression.", |it| it.sent_bytes);
    count("mirror_received_bytes", "Data received from the primary, compressed.", |it| it.received_bytes);
    count("mirror_written_bytes", "Data written to the device on this server.", |it| it.written_bytes);
    count("mirror_read_bytes", "Data read from the device on this server.", |it| it.read_bytes);
}

pub fn collect_replica_io(out: &mut Exposition, replicas: &[(&str, ReplicaIo)]) {
    let info = out
        .gauge("mirror_backend_info", "How the replica's disk is accessed, and its device on the primary.");
    for (volume, io) in replicas {
        let device = io.device_backend.as_deref().unwrap_or_default();
        info.add(&[("volume", volume), ("disk", &io.disk_backend), ("device", device)], 1);
    }
    let mut latency = |name, help, micros: fn(&ReplicaIo) -> Option<u64>| {
        let gauge = out.gauge(name, help);
        for (volume, micros) in replicas.iter().filter_map(|(volume, io)| Some((volume, micros(io)?))) {
            gauge.add(&[("volume", volume)], micros as f64 / 1e6);
        }
    };
    latency("mirror_disk_latency_seconds", "The median of the disk's latest requests.", |it| {
        it.disk_latency_us
    });
    latency("mirror_peer_latency_seconds", "On the primary: the same for writes to the peer.", |it| {
        it.peer_latency_us
    });
}

fn disk_state(state: DiskState) -> &'static str {
    match state {
        DiskState::UpToDate => "up_to_date",
        DiskState::Consistent => "consistent",
        DiskState::Outdated => "outdated",
        DiskState::Inconsistent => "inconsistent",
        DiskState::Failed => "failed",
        DiskState::Diskless => "diskless",
    }
}

fn link_state(state: LinkState) -> &'static str {
    match state {
        LinkState::Connected => "connected",
        LinkState::SyncSource => "sync_source",
        LinkState::SyncTarget => "sync_target",
        LinkState::Paused => "paused",
        LinkState::Handshaking => "handshaking",
        LinkState::Disconnected => "disconnected",
        LinkState::Diverged => "diverged",
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::{
        ids::{Epoch, Generation},
        mirror::{
            events::{PeerView, VolumeView},
            state::PeerMode,
        },
    };

    use super::*;

    fn samples(role: Role) -> Vec<String> {
        let (link, mode) = (LinkState::Diverged, PeerMode::Absent);
        let path = VolumeView {
            role,
            disk: DiskState::UpToDate,
            failed: None,
            size: 1 << 20,
            epoch: Epoch(1),
            generation: Generation(1),
            device: None,
            export: None,
            frozen: false,
            peers: vec![PeerView { server: "lala".into(), link, mode, dirty: 4096, progress: None }],
            counters: VolumeCounters {
                sent_bytes: 1,
                received_bytes: 2,
                written_bytes: 3,
                read_bytes: 4,
                ..VolumeCounters::default()
            },
        };
        let replica = MirrorView {
            volume: "data".into(),
            group: None,
            facts: None,
            disk: path.disk,
            path: Some(path),
            problem: None,
            verified: None,
        };
        let mut out = Exposition::default();
        collect(&mut out, &[replica]);
        let text = out.into_text("c", "s").unwrap().replace(r#"cluster="c",server="s",volume="data""#, "…");
        let is_set =
            |line: &&str| line.rsplit(' ').next().unwrap().parse().is_ok_and(|value: f64| value > 0.0);
        text.lines().filter(is_set).map(|line| line.trim_end_matches(".0").to_owned()).collect()
    }

    #[test]
    fn only_the_primary_reports_what_its_peers_lack() {
        let mut expected = vec![
            r#"tasuki_mirror_state{…,state="up_to_date"} 1"#,
            r#"tasuki_mirror_link_state{…,peer="lala",state="diverged"} 1"#,
            r#"tasuki_mirror_outofsync_bytes{…,peer="lala"} 4096"#,
            "tasuki_mirror_sent_bytes_total{…} 1",
            "tasuki_mirror_received_bytes_total{…} 2",
            "tasuki_mirror_written_bytes_total{…} 3",
            "tasuki_mirror_read_bytes_total{…} 4",
        ];
        assert_eq!(samples(Role::Primary), expected);
        expected.retain(|line| !line.contains("peer"));
        assert_eq!(samples(Role::Secondary), expected);
    }
}
