//! The block device that a source of `mount` names.

use std::path::{Path, PathBuf};

/// The tags of `mount` and `/etc/fstab`, each with the directory in which udev links its devices.
const TAGS: [(&str, &str); 5] = [
    ("UUID", "by-uuid"),
    ("LABEL", "by-label"),
    ("PARTUUID", "by-partuuid"),
    ("PARTLABEL", "by-partlabel"),
    ("ID", "by-id"),
];

/// The path of the block device that `source` names; `None` for a network file system, a directory or a pseudo file
/// system. A tag such as `UUID=…`, or an option such as `-L db`, yields its link under `/dev/disk`. Any other option is
/// returned as written, so that it counts as a device that no reservation covers.
#[must_use]
pub fn block_device(source: &str) -> Option<PathBuf> {
    let source = unquote(source);
    if let Some(option) = source.strip_prefix("--") {
        let (name, value) = option.split_once(['=', ' ', '\t']).unwrap_or((option, ""));
        // `mount` accepts abbreviations.
        return match name {
            "source" => block_device(value),
            _ if "uuid".starts_with(name) => link("UUID", value),
            _ if "label".starts_with(name) => link("LABEL", value),
            _ => Some(source.into()),
        };
    }
    match source.split_at_checked(2) {
        Some(("-U", value)) => link("UUID", value),
        Some(("-L", value)) => link("LABEL", value),
        _ if source.starts_with('-') || Path::new(source).starts_with("/dev") => Some(source.into()),
        _ => source.split_once('=').and_then(|(tag, value)| link(tag, value)),
    }
}

fn unquote(text: &str) -> &str {
    let text = text.trim();
    let inside = |quote| text.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(text)
}

/// udev writes the characters that it does not allow in a link as `\xNN`.
fn link(tag: &str, value: &str) -> Option<PathBuf> {
    let (_, directory) = TAGS.iter().find(|(known, _)| known.eq_ignore_ascii_case(tag))?;
    let encode = |c: char| match c.is_ascii_alphanumeric() || !c.is_ascii() || "#+-.:=@_".contains(c) {
        true => c.to_string(),
        false => format!("\\x{:02x}", u32::from(c)),
    };
    let name: String = unquote(value).chars().map(encode).collect();
    Some(format!("/dev/disk/{directory}/{name}").into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_device_yields_its_path() {
        let spellings: [(&str, &[&str]); 8] = [
            ("/dev/sdb1", &["/dev/sdb1", " /dev/sdb1", "\"/dev/sdb1\"", "--source /dev/sdb1"]),
            (
                "/dev/disk/by-uuid/1f-2e",
                &["UUID=1f-2e", "UUID=\"1f-2e\"", "'UUID=1f-2e'", "uuid=1f-2e", "-U 1f-2e", "-U1f-2e"],
            ),
            ("/dev/disk/by-uuid/1f", &["--uuid=1f", "--uuid  1f", "--uu\t1f", "--source=UUID=1f"]),
            ("/dev/disk/by-label/db", &["LABEL=db", "LABEL='db'", "-L db", "-L \"db\"", "--label db"]),
            ("/dev/disk/by-label/\\x2fa\\x20b=é", &["LABEL=\"/a b=é\"", "--label=/a b=é", "-L/a b=é"]),
            ("/dev/disk/by-partuuid/1f-01", &["PARTUUID=1f-01"]),
            ("/dev/disk/by-partlabel/db", &["PARTLABEL=db"]),
            ("/dev/disk/by-id/wwn-0x50", &["ID=wwn-0x50"]),
        ];
        for (path, sources) in spellings {
            for source in sources {
                assert_eq!(block_device(source), Some(path.into()), "{source}");
            }
        }
        assert_eq!(block_device("-o ro /dev/sdb"), Some("-o ro /dev/sdb".into()));
    }

    #[test]
    fn other_sources_are_no_devices() {
        for source in
            ["", "\"", "tmpfs", "nas:/a=b", "//nas/UUID=1", "/srv/data", "/devices", "pool/db", "日本"]
        {
            assert_eq!(block_device(source), None, "{source}");
        }
    }
}
