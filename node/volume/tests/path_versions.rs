//! Two servers with different protocol versions. With one in common, the volume keeps both replicas
//! throughout a rolling upgrade. Without one, the primary continues alone, reports the versions, and takes
//! the peer back after its upgrade.

use bytes::Bytes;
use tasuki_core::{
    ids::{Epoch, Lineage, VolumeName},
    mirror::{
        geometry::Geometry,
        handshake::{HandshakeRefusal, Hello},
        wire::{VersionMismatch, WireVersions},
    },
};
use tasuki_volume::path::{
    Dialer, VolumeEvent,
    frame::{Body, Frame, FrameEncoding, decode, encode},
};

use crate::path_common::{self, EXTENT, Pair, Wire, block, flush, name, read, run, until, write};

const OLD: WireVersions = WireVersions::only(1);
const BOTH: WireVersions = WireVersions { oldest: 1, newest: 2 };
const NEW: WireVersions = WireVersions::only(2);

/// Gives the server other protocol versions from its next start.
async fn install(pair: &mut Pair, number: usize, wires: WireVersions) {
    pair.kill(number).await;
    pair.wires[number] = wires;
    pair.boot(number);
}

/// The version that this primary's peer chose in each handshake.
fn chosen(pair: &Pair, number: usize) -> Vec<u32> {
    let events = pair.up(number).said.borrow();
    let met = |event: &VolumeEvent| match event {
        VolumeEvent::PeerMet { welcome, .. } => Some(welcome.wire),
        _ => None,
    };
    events.iter().filter_map(met).collect()
}

fn refusals(pair: &Pair, number: usize) -> Vec<HandshakeRefusal> {
    let events = pair.up(number).said.borrow();
    let refused = |event: &VolumeEvent| match event {
        VolumeEvent::PeerRefused { why, .. } => Some(why.clone()),
        _ => None,
    };
    events.iter().filter_map(refused).collect()
}

#[test]
fn a_rolling_upgrade_keeps_both_replicas() {
    run(async {
        let mut pair = Pair::new(None);
        // Each step: the versions of both servers, and the negotiated one.
        for (step, (kiki, lala, common)) in
            [(OLD, OLD, 1), (OLD, BOTH, 1), (BOTH, OLD, 1), (BOTH, BOTH, 2), (BOTH, NEW, 2)]
                .into_iter()
                .enumerate()
        {
            install(&mut pair, 0, kiki).await;
            install(&mut pair, 1, lala).await;
            let handle = pair.promote(0).await;
            pair.both_good().await;
            let value = u8::try_from(step + 1).unwrap();
            write(&handle, value.into(), block(value)).await.unwrap();
            flush(&handle).await.unwrap();
            assert!(pair.equal(), "{kiki} with {lala}");
            assert_eq!(chosen(&pair, 0).last(), Some(&common), "{kiki} with {lala}");
            drop(handle);
            pair.demote(0).await;
        }
    });
}

#[test]
fn without_a_common_version_the_primary_goes_on_alone_and_has_the_peer_back_after_its_upgrade() {
    run(async {
        let mut pair = Pair::new(None);
        install(&mut pair, 0, NEW).await;
        install(&mut pair, 1, OLD).await;
        let handle = pair.promote(0).await;
        assert_eq!(pair.facts.lock().unwrap().good.len(), 1, "it is put out before the first read (R28)");
        write(&handle, 5 * EXTENT, block(3)).await.unwrap();
        flush(&handle).await.unwrap();
        assert_eq!(read(&handle, 5 * EXTENT, 4096).await.unwrap(), block(3));
        let apart = HandshakeRefusal::OtherWire(VersionMismatch { own: OLD, theirs: NEW });
        assert!(refusals(&pair, 0).contains(&apart), "{:?}", refusals(&pair, 0));
        assert!(!pair.equal());
        install(&mut pair, 1, BOTH).await;
        pair.both_good().await;
        flush(&handle).await.unwrap();
        assert!(pair.equal());
        assert_eq!(chosen(&pair, 0), [2]);
    });
}

/// A server's reply to a greeting that the test builds.
async fn greet(pair: &Pair, number: usize, wire: WireVersions) -> (Body, u64) {
    let hello = Hello {
        lineage: Lineage::from("line"),
        volume: VolumeName::from("data"),
        primary: name(1 - number),
        epoch: Epoch(1),
        geometry: Geometry::of(path_common::SIZE),
        history: pair.up(number).volume.copy().history,
        wire,
    };
    let greeting = Frame { epoch: Epoch(1), number: 1, body: Body::Hello(hello), data: Bytes::new() };
    let wire = Wire(pair.cable.clone());
    let mut duplex = wire.dial(&VolumeName::from("data"), &name(number), &[]).await.unwrap();
    duplex.sink.send(&mut vec![encode(greeting, FrameEncoding::GREETING)]).await.unwrap();
    let answer = decode(duplex.source.next().await.unwrap()).unwrap();
    (answer.body, pair.up(number).volume.copy().epoch.0)
}

#[test]
fn r31_a_primary_without_a_common_version_changes_nothing_at_the_peer() {
    run(async {
        let pair = Pair::new(None);
        let theirs = WireVersions { oldest: 7, newest: 9 };
        let (answer, epoch) = greet(&pair, 1, theirs).await;
        let apart = VersionMismatch { own: WireVersions::OURS, theirs };
        assert_eq!(answer, Body::Unwelcome(HandshakeRefusal::OtherWire(apart)));
        assert_eq!(epoch, 0, "its epoch was not taken");
        let (answer, epoch) = greet(&pair, 1, WireVersions::OURS).await;
        assert!(matches!(answer, Body::Welcome(welcome) if welcome.wire == WireVersions::OURS.newest));
        assert_eq!(epoch, 1);
        until(|| pair.up(1).said.borrow().iter().any(|it| matches!(it, VolumeEvent::Primary { .. }))).await;
    });
}
