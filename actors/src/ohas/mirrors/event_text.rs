//! The texts of volume events.

use tasuki_core::mirror::{handshake::HandshakeRefusal, state::Note};

/// The stable event kind, and the message.
pub(super) fn kind_and_message(note: &Note) -> (&'static str, String) {
    match note {
        Note::Frozen(peer) => {
            ("mirror-frozen", format!("writes are blocked: the replica on {peer} is not responding"))
        }
        Note::Alone(peer) => {
            ("mirror-alone", format!("continuing without the replica on {peer}, which is now outdated"))
        }
        Note::InStep(peer) => ("mirror-in-step", format!("the replica on {peer} is up to date")),
        Note::Resync { peer, full: false } => {
            ("mirror-resync", format!("resyncing the changed blocks to {peer}"))
        }
        Note::Resync { peer, full: true } => ("mirror-resync", format!("starting a full resync to {peer}")),
        Note::Diverged(peer) => (
            "mirror-diverged",
            format!(
                "TSK-1805: split brain: the replicas here and on {peer} have diverged; `tasuki mirror rebuild NAME --discard {peer}` overwrites the changes on {peer}"
            ),
        ),
        Note::Refused(peer, HandshakeRefusal::OtherWire(apart)) => {
            let older = if apart.is_secondary_older() { peer.as_str() } else { "this server" };
            let message = format!(
                "TSK-1830: mirror protocol mismatch: this server supports {}, {peer} {}: upgrade {older}",
                apart.theirs, apart.own
            );
            ("mirror-refused", message)
        }
        Note::Refused(peer, why) => ("mirror-refused", format!("TSK-1806: {peer} refuses: {why}")),
        Note::DiskFailed(why) => {
            ("mirror-disk-failed", format!("TSK-1807: the local disk has failed: {why}"))
        }
        Note::PeerDiskFailed(peer, why) => {
            ("mirror-disk-failed", format!("TSK-1807: the disk on {peer} has failed: {why}"))
        }
        Note::TooSlow(peer) => {
            ("mirror-too-slow", format!("the replica on {peer} was excluded: it was too slow"))
        }
    }
}
