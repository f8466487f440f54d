//! Renders the differences between replicas.

use tasuki_app::mirrors::Difference;
use tasuki_render::mirror::{amount, bytes};

/// Maximum number of files listed; `--json` has the rest.
const MAX_LISTED_FILES: usize = 100;
/// The same for ranges.
const MAX_LISTED_RANGES: usize = 20;

/// Renders one paragraph per replica.
pub(super) fn render(parts: &[Difference]) -> String {
    if parts.is_empty() {
        return "no known differences between the replicas".to_owned();
    }
    // The ranges are known only for all replicas together.
    let verb = if parts.iter().filter(|part| part.mismatch).count() > 1 { "may differ" } else { "differ" };
    parts.iter().map(|part| render_difference(part, verb)).collect::<Vec<_>>().join("\n")
}

/// Renders offsets and lengths, each on a new line.
pub(super) fn render_ranges(ranges: &[(u64, u64)]) -> String {
    let line = |(offset, length): &(u64, u64)| format!("\n  {} at byte {offset}", bytes(*length));
    let mut text: String = ranges.iter().take(MAX_LISTED_RANGES).map(line).collect();
    if ranges.len() > MAX_LISTED_RANGES {
        text += &format!("\n  and {} more: --json lists them", ranges.len() - MAX_LISTED_RANGES);
    }
    text
}

fn render_difference(part: &Difference, verb: &str) -> String {
    let Some(target) = &part.lacks else { return format!("{}: {}", part.server, part.note) };
    let ranges = if part.places_in_all == 1 { "range" } else { "ranges" };
    let mut text = if part.mismatch {
        let (server, amount) = (&part.server, amount(&part.places));
        format!("the replicas on {server} and {target} {verb}: {amount}{}", render_ranges(&part.places))
    } else {
        format!(
            "{} has {} in {} {ranges} that {target} may lack",
            part.server,
            bytes(part.bytes),
            part.places_in_all,
        )
    };
    if !part.filesystem.is_empty() {
        let count = part.files.len();
        let files = if count == 1 { "file" } else { "files" };
        text += &format!("\n  {count} {files} ({})", part.filesystem);
        for file in part.files.iter().take(MAX_LISTED_FILES) {
            text += &format!("\n    {file}");
        }
        if count > MAX_LISTED_FILES {
            text += &format!("\n    and {} more: --json lists them", count - MAX_LISTED_FILES);
        }
    }
    if !part.note.is_empty() {
        text += &format!("\n  {}", part.note);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_side_lists_its_exclusive_changes() {
        let kiki = Difference {
            server: "kiki".into(),
            lacks: Some("lala".into()),
            bytes: 8192,
            places: vec![(0, 8192)],
            places_in_all: 1,
            filesystem: "ext4".into(),
            files: vec!["/a".into()],
            note: String::new(),
            mismatch: false,
        };
        assert_eq!(
            render(&[Difference { mismatch: true, ..kiki.clone() }]),
            "the replicas on kiki and lala differ: 8.0 KiB in 1 range\n  8.0 KiB at byte 0\n  1 file (ext4)\n    /a"
        );
        let with = |peer: &str| Difference { mismatch: true, lacks: Some(peer.into()), ..kiki.clone() };
        assert!(render(&[with("lala"), with("mimi")]).contains("kiki and mimi may differ"));
        let lala = Difference::unknown("lala".into(), "it is off".into());
        assert_eq!(
            render(&[kiki, lala]),
            "kiki has 8.0 KiB in 1 range that lala may lack\n  1 file (ext4)\n    /a\nlala: it is off"
        );
        assert!(render(&[]).contains("no known differences"));
    }
}
