//! Converts DRBD's options, and reports the others by name. Only a protocol's value is ever shown.

use super::resource::{Resource, Setting};
use crate::{Model, Section, is_secret};

/// Options whose effect depends on the resource that inherits them.
const CONVERTED: [&str; 5] = ["protocol", "allow-two-primaries", "rate", "c-min-rate", "c-max-rate"];

/// The default of `resync.floor`.
const RESYNC_FLOOR_BYTES: u64 = 10 << 20;

pub(super) fn is_converted(option: &Setting) -> bool {
    CONVERTED.contains(&option.key.as_str())
}

/// Reports an option that is not converted.
pub(super) fn report(option: &Setting, model: &mut Model) {
    let (at, key) = (option.at.clone(), option.key.as_str());
    let instead = match key {
        _ if is_secret(key) => "its value is not copied, and replication uses the cluster's TLS certificates",
        "cram-hmac-alg" | "data-integrity-alg" | "tls" => "replication always uses TLS",
        "verify-alg" | "csums-alg" => "resync and `tasuki mirror verify` always compare SHA-256 checksums",
        "become-primary-on" | "auto-promote" => "the disk is primary where its group runs",
        "fencing" | "fence-peer" | "unfence-peer" | "after-resync-target" | "quorum" | "on-no-quorum" => {
            "the cluster's quorum decides, and an outdated replica is never promoted"
        }
        "on-io-error" if option.value == "detach" => "`on_disk_failure` is \"diskless\" by default",
        _ => {
            let consequence = match key {
                _ if option.block == "handlers" => "no handler runs; see docs/observe/notifications.md",
                _ if key.starts_with("after-sb-") => "only an operator resolves a split brain",
                "on-io-error" => "after a disk error, I/O continues on the peer; see `on_disk_failure`",
                "host" => "replication uses one address of each server",
                "template-file" => "that file's options are not read",
                _ => "the mirrored disk's defaults apply",
            };
            let name = format!("{} {key}", option.block);
            return model.unsupported(at, format!("DRBD's `{}`: {consequence}", name.trim_start()));
        }
    };
    model.note(at, format!("DRBD's `{key}` is not needed: {instead}"));
}

/// Reports how the mirror differs from the resource.
pub(super) fn report_all(resource: &Resource, model: &mut Model) {
    let name = &resource.name;
    for option in resource.options.iter().filter(|option| !is_converted(option)) {
        report(option, model);
    }
    for last in CONVERTED.iter().filter_map(|key| resource.option(key)) {
        for option in resource.options.iter().filter(|one| one.key == last.key && one.value != last.value) {
            let text = format!(
                "this `{}` of DRBD {name}: its last value applies to all hosts and volumes",
                last.key
            );
            model.unsupported(option.at.clone(), text);
        }
    }
    if let Some(option) = resource.option("allow-two-primaries").filter(|option| option.value != "no") {
        let text = format!(
            "DRBD {name} allows two primaries, but a mirrored disk is open on one server at a time. A cluster \
             file system (GFS2, OCFS2) or live migration cannot use it; copy the data to ext4 or XFS"
        );
        model.unsupported(option.at.clone(), text);
    }
    if let Some(option) = resource.option("protocol").filter(|option| !option.value.eq_ignore_ascii_case("C"))
    {
        let text = format!(
            "DRBD {name} uses protocol {}, but a mirrored disk is synchronous (protocol C): every write waits \
             for the peer",
            option.value
        );
        model.unsupported(option.at.clone(), text);
    }
}

/// Sets `resync` from the limits of the resync rate.
pub(super) fn set_resync(resource: &Resource, section: &mut Section, model: &mut Model) {
    let mut rate = |key: &str| {
        let option = resource.option(key)?;
        let bytes = bytes_per_second(&option.value);
        if bytes.is_none() {
            report(option, model);
        }
        bytes.filter(|bytes| *bytes > 0)
    };
    let floor = rate("c-min-rate");
    let ceiling = rate("c-max-rate").or_else(|| rate("rate"));
    if floor.is_none() && ceiling.is_none() {
        return;
    }
    let floor = floor.unwrap_or(RESYNC_FLOOR_BYTES).min(ceiling.unwrap_or(u64::MAX));
    let limits = [("floor", Some(floor)), ("ceiling", ceiling)].into_iter();
    let limits = limits.filter_map(|(key, bytes)| Some((key.to_owned(), size(bytes?).into())));
    section.set("resync", limits.collect::<toml::Table>());
}

/// A rate such as `40M`; without a unit, DRBD counts in KiB.
fn bytes_per_second(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let shift = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" | "k" => 10,
        "m" => 20,
        "g" => 30,
        _ => return None,
    };
    Some(u64::from(digits.parse::<u32>().ok()?) << shift)
}

fn size(bytes: u64) -> String {
    match bytes.is_multiple_of(1 << 20) {
        true => format!("{} MiB", bytes >> 20),
        false => format!("{} KiB", bytes >> 10),
    }
}
