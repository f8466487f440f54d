//! Parses the kernel's mount table, `/proc/PID/mountinfo`. Paths may have any encoding, so it takes bytes.

use std::{ffi::OsString, os::unix::ffi::OsStringExt as _, path::PathBuf};

/// One line of the table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MountEntry {
    pub id: u32,
    pub parent: u32,
    /// The device number of the superblock, which all mounts of a file system share. It is encoded like `st_dev`.
    pub number: u64,
    pub point: PathBuf,
    /// The file system's type.
    pub kind: String,
    pub source: PathBuf,
    /// The options of the superblock.
    pub options: String,
}

/// The mounts in the kernel's order, in which a mount usually follows those that it covers. Skips malformed lines.
pub fn parse(table: &[u8]) -> impl DoubleEndedIterator<Item = MountEntry> {
    table.split(|byte| *byte == b'\n').filter_map(parse_line)
}

fn parse_line(line: &[u8]) -> Option<MountEntry> {
    let fields: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
    let text = |index: usize| fields.get(index).map(|field| String::from_utf8_lossy(field).into_owned());
    // The number of fields before the dash varies.
    let dash = fields.iter().position(|field| *field == b"-")?;
    let number = text(2)?;
    let (major, minor) = number.split_once(':')?;
    Some(MountEntry {
        id: text(0)?.parse().ok()?,
        parent: text(1)?.parse().ok()?,
        number: device_number(major.parse().ok()?, minor.parse().ok()?),
        point: unescape(fields.get(4)?),
        kind: text(dash + 1)?,
        source: unescape(fields.get(dash + 2)?),
        options: text(dash + 3)?,
    })
}

/// As `makedev(3)` computes it.
fn device_number(major: u32, minor: u32) -> u64 {
    let (major, minor) = (u64::from(major), u64::from(minor));
    (major & !0xfff) << 32 | (minor & !0xff) << 12 | (major & 0xfff) << 8 | minor & 0xff
}

/// Decodes a path of the mount table, `/proc/swaps` or `/etc/fstab`, which write a space as `\040`. A backslash without
/// three octal digits stands for itself.
#[must_use]
pub fn unescape(mut field: &[u8]) -> PathBuf {
    let mut path = Vec::with_capacity(field.len());
    loop {
        let (byte, rest) = match field {
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', rest @ ..] => {
                ((high & 7) << 6 | (middle & 7) << 3 | low & 7, rest)
            }
            [byte, rest @ ..] => (*byte, rest),
            [] => return OsString::from_vec(path).into(),
        };
        path.push(byte);
        field = rest;
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStrExt as _;

    use super::*;

    #[test]
    fn a_line_may_have_any_bytes_and_any_number_of_optional_fields() {
        let table =
            b"41 27 7:3 / /srv/my\\040\xffdisk rw,noatime shared:5 master:1 - ext4 /dev/tasuki/md rw\n\
                      42 27 7:4 / /srv rw - ext4\n\
                      43 27 259:300 / /without/source rw - tmpfs  rw,size=4k\n";
        let mounts: Vec<MountEntry> = parse(table).collect();
        let found: Vec<_> = mounts
            .iter()
            .map(|it| (it.id, it.number, it.point.as_os_str().as_bytes(), it.source.to_str()))
            .collect();
        assert_eq!(
            found,
            [
                (41, 0x703, &b"/srv/my \xffdisk"[..], Some("/dev/tasuki/md")),
                (43, 0x11_032c, b"/without/source", Some(""))
            ]
        );
    }

    #[test]
    fn only_three_octal_digits_are_an_escape() {
        for (field, path) in
            [(r"/a\011b\012c", "/a\tb\nc"), (r"/a\134040", r"/a\040"), (r"\\host\489\", r"\\host\489\")]
        {
            assert_eq!(unescape(field.as_bytes()).to_str(), Some(path));
        }
    }
}
