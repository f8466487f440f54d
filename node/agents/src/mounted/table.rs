//! Reads the kernel's mount tables.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use rustix::fs::makedev;

/// One line of `mountinfo`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct MountEntry {
    id: u32,
    parent: u32,
    /// The file system's device number.
    pub(super) number: u64,
    pub(super) point: PathBuf,
    pub(super) source: PathBuf,
    /// The options of the file system, which all its mounts share.
    pub(super) options: String,
}

/// The mounts that a process sees, oldest first. `process` is its directory in `/proc`.
pub(super) fn read(process: &Path) -> io::Result<Vec<MountEntry>> {
    Ok(String::from_utf8_lossy(&fs::read(process.join("mountinfo"))?)
        .lines()
        .filter_map(parse_line)
        .collect())
}

pub(super) fn own() -> io::Result<Vec<MountEntry>> {
    read(Path::new("/proc/self"))
}

/// The chosen mounts and all mounts on and below them, each before the one that it is mounted on.
pub(super) fn with_descendants(
    table: &[MountEntry],
    is_chosen: impl Fn(&MountEntry) -> bool,
) -> Vec<MountEntry> {
    let parent =
        |entry: &&MountEntry| table.iter().find(|other| other.id == entry.parent && other.id != entry.id);
    let ancestry = |entry| std::iter::successors(Some(entry), parent).take(table.len());
    if !table.iter().any(&is_chosen) {
        return Vec::new();
    }
    let mut found: Vec<&MountEntry> =
        table.iter().rev().filter(|entry| ancestry(*entry).any(&is_chosen)).collect();
    found.sort_by_cached_key(|entry| std::cmp::Reverse(ancestry(*entry).count()));
    found.into_iter().cloned().collect()
}

fn parse_line(line: &str) -> Option<MountEntry> {
    let fields: Vec<&str> = line.split(' ').collect();
    // The number of fields before the dash varies.
    let dash = fields.iter().position(|field| *field == "-")?;
    let (major, minor) = fields.get(2)?.split_once(':')?;
    Some(MountEntry {
        id: fields.first()?.parse().ok()?,
        parent: fields.get(1)?.parse().ok()?,
        number: makedev(major.parse().ok()?, minor.parse().ok()?),
        point: unescape(fields.get(4)?).into(),
        source: unescape(fields.get(dash + 2)?).into(),
        options: (*fields.get(dash + 3)?).to_owned(),
    })
}

/// The kernel writes spaces and the like as `\040`.
fn unescape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        out.push_str(&rest[..at]);
        let code = rest.get(at + 1..at + 4).and_then(|digits| u8::from_str_radix(digits, 8).ok());
        match code {
            Some(code) => out.push(char::from(code)),
            None => out.push_str(rest.get(at..at + 4).unwrap_or(&rest[at..])),
        }
        rest = rest.get(at + 4..).unwrap_or_default();
    }
    out + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_mounts_is_read_with_spaces_and_any_number_of_fields() {
        let line = "41 27 7:3 / /srv/my\\040disk rw,noatime shared:5 master:1 - ext4 /dev/tasuki/md rw";
        let found = parse_line(line).map(|entry| (entry.point, entry.source, entry.number));
        assert_eq!(found, Some(("/srv/my disk".into(), "/dev/tasuki/md".into(), makedev(7, 3))));
        assert_eq!(parse_line("41 27 7:3 / /srv rw - ext4"), None);
    }

    #[test]
    fn nested_and_bind_mounts_come_before_the_disk() {
        let table = [
            "1 1 8:1 / / rw - ext4 /dev/sda1 rw",
            "5 2 0:9 / /srv/db/tmp rw - tmpfs none rw",
            "2 1 7:3 / /srv/db rw - ext4 /dev/md rw",
            "3 1 7:3 /files /export rw - ext4 /dev/md rw",
            "4 1 8:2 / /srv/db2 rw - ext4 /dev/sda2 rw",
        ];
        let table: Vec<_> = table.into_iter().filter_map(parse_line).collect();
        let found = with_descendants(&table, |entry| entry.source == Path::new("/dev/md"));
        assert_eq!(found.iter().map(|entry| entry.id).collect::<Vec<_>>(), [5, 3, 2]);
    }
}
