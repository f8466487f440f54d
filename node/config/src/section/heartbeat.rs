//! `[[heartbeat]]`: a heartbeat path between all servers. The first path has the highest priority.

use std::{
    path::{Path, PathBuf},
    sync::LazyLock,
};

use tasuki_core::config::HeartbeatPath::{self, Com, Disk, Lan};
use toml::Spanned;

use super::table::{self, Key, path, text};
use crate::{
    draft::{HeartbeatDraft, HeartbeatKind},
    form::{Input, SectionKind, choices::one_of},
    problem::Code,
    reader::Section,
};

pub(crate) const KINDS: [(&str, HeartbeatKind); 3] =
    [("lan", HeartbeatKind::Lan), ("com", HeartbeatKind::Com), ("disk", HeartbeatKind::Disk)];

/// The first serial line.
pub(crate) const DEFAULT_SERIAL_DEVICE: &str = "/dev/ttyS0";

type Row = Key<HeartbeatPath>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("kind", one_of(&KINDS), "`lan`: UDP datagrams on a network; `com`: a null-modem cable between two servers; `disk`: an area of a shared disk.")
        .required("kind = \"lan\", \"com\" or \"disk\"")
        .with_writer(|heartbeat| text(match heartbeat { Lan { .. } => "lan", Com { .. } => "com", Disk { .. } => "disk" })),
    Row::special("network", Input::Word(Vec::new()), "For `lan`: the network's name.")
        .default("required for `lan`").only_for(&["lan"]).offers(&[SectionKind::Network]).front()
        .with_writer(|heartbeat| match heartbeat { Lan { network } => text(network), _ => None }),
    Row::special("device", Input::Text, "For `com`: the serial device. For `disk`: the partition or file.")
        .default("`/dev/ttyS0`; required for `disk`").only_for(&["com", "disk"]).front()
        .with_writer(|heartbeat| match heartbeat { Com { device } | Disk { device } => path(device), Lan { .. } => None }),
]);

pub(crate) fn read(section: Section<'_>) -> HeartbeatDraft {
    let span = section.span.clone();
    table::declare(&section, &KEYS);
    let kind = section.choice("kind", &KINDS).map(Spanned::into_inner);
    let mut draft = HeartbeatDraft { kind, network: None, device: None, span };
    match kind {
        Some(HeartbeatKind::Lan) => {
            section.require("network", "network = \"…\": the name of a [[network]]");
            draft.network = section.string("network");
            refuse(&section, "device", "network = \"…\"");
        }
        Some(HeartbeatKind::Com) => {
            draft.device = device(&section);
            if !section.has_key("device") {
                draft.device = Some(Spanned::new(draft.span.clone(), PathBuf::from(DEFAULT_SERIAL_DEVICE)));
            }
            refuse(&section, "network", "device = \"/dev/ttyS0\"");
        }
        Some(HeartbeatKind::Disk) => {
            section.require("device", "device = \"/dev/…\": a partition, or a file, that all servers share");
            draft.device = device(&section);
            refuse(&section, "network", "device = \"/dev/sdb1\"");
        }
        None => {
            // One error is enough: the other keys depend on the kind.
            draft.network = section.string("network");
            let _ = section.get("device");
        }
    }
    section.finish();
    draft
}

/// Rejects a key of another kind of path.
fn refuse(section: &Section<'_>, key: &str, instead: &str) {
    let message = format!("`{key}` does not apply to this kind of heartbeat path");
    section.refuse(key, message, instead, &format!("remove `{key}`"));
}

fn device(section: &Section<'_>) -> Option<Spanned<PathBuf>> {
    let text = section.string("device")?;
    if Path::new(text.get_ref()).is_absolute() {
        return Some(Spanned::new(text.span(), PathBuf::from(text.into_inner())));
    }
    section
        .report_value(Code::BadValue, "device", "is not an absolute path")
        .found(format!("`{}`", text.get_ref()))
        .expected("an absolute path, such as \"/dev/ttyS0\"")
        .remedy("use an absolute path, beginning with /");
    None
}
