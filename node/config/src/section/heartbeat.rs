//! `[[heartbeat]]`: a heartbeat path between all servers. The first path has the highest priority.

use std::{
    path::{Path, PathBuf},
    sync::LazyLock,
};

use tasuki_core::config::HeartbeatPath::{self, Com, Disk, Lan};
use toml::Spanned;

use super::table::{self, Key, choice, path, text};
use crate::{
    draft::{HeartbeatDraft, HeartbeatKind, HeartbeatParts},
    form::{Input, SectionKind, choices::one_of},
    problem::Code,
    reader::Section,
};

pub(crate) const KINDS: [(&str, HeartbeatKind); 3] =
    [("lan", HeartbeatKind::Lan), ("com", HeartbeatKind::Com), ("disk", HeartbeatKind::Disk)];

/// The first serial line.
pub(crate) const DEFAULT_SERIAL_DEVICE: &str = "/dev/ttyS0";

type Row = Key<HeartbeatPath, HeartbeatParts>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::stored("kind", one_of(&KINDS), "`lan`: UDP datagrams on a network; `com`: a null-modem cable between two servers; `disk`: an area of a shared disk.", choice!(KINDS).read, |to, kind| to.parts.kind = Some(kind))
        .required("kind = \"lan\", \"com\" or \"disk\"")
        .with_writer(|heartbeat| text(match heartbeat { Lan { .. } => "lan", Com { .. } => "com", Disk { .. } => "disk" })),
    Row::new("network", Input::Word(Vec::new()), "For `lan`: the network's name.", network)
        .default("required for `lan`").only_for(&["lan"]).offers(&[SectionKind::Network]).front()
        .with_writer(|heartbeat| match heartbeat { Lan { network } => text(network), _ => None }),
    Row::new("device", Input::Text, "For `com`: the serial device. For `disk`: the partition or file.", device)
        .default("`/dev/ttyS0`; required for `disk`").only_for(&["com", "disk"]).front()
        .with_writer(|heartbeat| match heartbeat { Com { device } | Disk { device } => path(device), Lan { .. } => None }),
]);

pub(crate) fn read(section: Section<'_>) -> HeartbeatDraft {
    table::read_all(section, &KEYS, Lan { network: "".into() })
}

fn network(section: &Section<'_>, key: &str, to: &mut HeartbeatDraft) -> Option<()> {
    match to.parts.kind {
        Some(HeartbeatKind::Lan) => section.require(key, "network = \"…\": the name of a [[network]]"),
        Some(HeartbeatKind::Com) => return refuse(section, key, "device = \"/dev/ttyS0\""),
        Some(HeartbeatKind::Disk) => return refuse(section, key, "device = \"/dev/sdb1\""),
        None => {}
    }
    to.config = Lan { network: section.string(key)?.get_ref().as_str().into() };
    Some(())
}

fn device(section: &Section<'_>, key: &str, to: &mut HeartbeatDraft) -> Option<()> {
    let Some(kind) = to.parts.kind else {
        section.get(key); // one error is enough: the key depends on the kind
        return None;
    };
    match kind {
        HeartbeatKind::Lan => return refuse(section, key, "network = \"…\""),
        HeartbeatKind::Com => {}
        HeartbeatKind::Disk => {
            section.require(key, "device = \"/dev/…\": a partition, or a file, that all servers share")
        }
    }
    let device = match section.get(key) {
        None if kind == HeartbeatKind::Com => PathBuf::from(DEFAULT_SERIAL_DEVICE),
        _ => absolute_path(section, key)?,
    };
    to.parts.device = Some(Spanned::new(section.value_span(key), device.clone()));
    to.config = if kind == HeartbeatKind::Com { Com { device } } else { Disk { device } };
    Some(())
}

/// Rejects a key of another kind of path.
fn refuse(section: &Section<'_>, key: &str, instead: &str) -> Option<()> {
    let message = format!("`{key}` does not apply to this kind of heartbeat path");
    section.refuse(key, message, instead, &format!("remove `{key}`"));
    None
}

fn absolute_path(section: &Section<'_>, key: &str) -> Option<PathBuf> {
    let text = section.string(key)?;
    if Path::new(text.get_ref()).is_absolute() {
        return Some(text.into_inner().into());
    }
    section
        .report_value(Code::BadValue, key, "is not an absolute path")
        .found(format!("`{}`", text.get_ref()))
        .expected("an absolute path, such as \"/dev/ttyS0\"")
        .remedy("use an absolute path, beginning with /");
    None
}
