//! Finds all paths from this machine to one disk, through sysfs.

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::{FileTypeExt, MetadataExt},
    path::{Path, PathBuf},
};

/// The devices of all paths to `disk`, which may be a multipath device, one of its paths, or a partition of
/// either. For anything else, `disk` itself.
pub(super) fn of(disk: &Path) -> Vec<PathBuf> {
    let found = fs::metadata(disk).ok().filter(|meta| meta.file_type().is_block_device()).map(|meta| {
        let (major, minor) = (nix::libc::major(meta.rdev()), nix::libc::minor(meta.rdev()));
        names(Path::new("/sys"), &format!("{major}:{minor}"))
    });
    match found {
        Some(names) if !names.is_empty() => names.iter().map(|name| Path::new("/dev").join(name)).collect(),
        _ => vec![disk.to_owned()],
    }
}

/// The names of the SCSI disks with the same WWID as the device `major:minor`.
fn names(sys: &Path, number: &str) -> BTreeSet<String> {
    let Ok(device) = sys.join("dev/block").join(number).canonicalize() else { return BTreeSet::new() };
    let disks = below(&device);
    let identities: BTreeSet<String> = disks.iter().filter_map(|disk| identity(disk)).collect();
    let all = fs::read_dir(sys.join("block")).into_iter().flatten().flatten();
    let same = all.filter(|entry| identity(&entry.path()).is_some_and(|it| identities.contains(&it)));
    same.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// The WWID, which is the same on every path.
fn identity(disk: &Path) -> Option<String> {
    let text = fs::read_to_string(disk.join("device/wwid")).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// The whole disks under a device: itself, or those below a partition or a multipath device.
fn below(device: &Path) -> Vec<PathBuf> {
    if device.join("partition").exists() {
        return device.parent().map(below).unwrap_or_default();
    }
    let kind = fs::read_to_string(device.join("dm/uuid")).unwrap_or_default();
    if !kind.contains("mpath-") {
        return vec![device.to_owned()];
    }
    let parts = fs::read_dir(device.join("slaves")).into_iter().flatten().flatten();
    parts.filter_map(|part| part.path().canonicalize().ok()).flat_map(|part| below(&part)).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::symlink;

    use super::*;

    /// `sda` and `sdb` are one disk, with a multipath device and a partition on it; `sdc` is another.
    fn machine() -> tempfile::TempDir {
        let sys = tempfile::tempdir().unwrap();
        let at = |path: &str| sys.path().join(path);
        for dir in ["dev/block", "block"] {
            fs::create_dir_all(at(dir)).unwrap();
        }
        let device = |name: &str, number: &str| {
            fs::create_dir_all(at(&format!("devices/{name}"))).unwrap();
            symlink(at(&format!("devices/{name}")), at(&format!("dev/block/{number}"))).unwrap();
            if !name.contains('/') {
                symlink(at(&format!("devices/{name}")), at(&format!("block/{name}"))).unwrap();
            }
        };
        for (name, number, wwid) in
            [("sda", "8:0", "naa.1"), ("sdb", "8:16", "naa.1"), ("sdc", "8:32", "naa.2")]
        {
            device(name, number);
            fs::create_dir_all(at(&format!("devices/{name}/device"))).unwrap();
            fs::write(at(&format!("devices/{name}/device/wwid")), format!("{wwid}\n")).unwrap();
        }
        device("sdc/sdc1", "8:33");
        fs::write(at("devices/sdc/sdc1/partition"), "1\n").unwrap();
        for (name, number, uuid, below) in [
            ("dm-0", "253:0", "mpath-1", &["sda", "sdb"][..]),
            ("dm-1", "253:1", "part1-mpath-1", &["dm-0"]),
            ("dm-2", "253:2", "LVM-x", &["sdc"]),
        ] {
            device(name, number);
            for dir in ["dm", "slaves"] {
                fs::create_dir_all(at(&format!("devices/{name}/{dir}"))).unwrap();
            }
            fs::write(at(&format!("devices/{name}/dm/uuid")), uuid).unwrap();
            for one in below {
                symlink(at(&format!("devices/{one}")), at(&format!("devices/{name}/slaves/{one}"))).unwrap();
            }
        }
        sys
    }

    #[test]
    fn every_path_is_found_from_a_multipath_device_its_partition_and_one_of_its_paths() {
        let sys = machine();
        for (number, expected) in [
            ("253:0", &["sda", "sdb"][..]),
            ("253:1", &["sda", "sdb"]),
            ("8:0", &["sda", "sdb"]),
            ("8:16", &["sda", "sdb"]),
            ("8:32", &["sdc"]),
            ("8:33", &["sdc"]),
            ("253:2", &[]),
            ("9:9", &[]),
        ] {
            assert!(
                names(sys.path(), number).iter().eq(expected),
                "{number}: {:?}",
                names(sys.path(), number)
            );
        }
    }

    #[test]
    fn a_path_that_is_no_disk_is_left_unchanged() {
        assert_eq!(of(Path::new("/dev/null")), [Path::new("/dev/null")]);
        assert_eq!(of(Path::new("/nowhere")), [Path::new("/nowhere")]);
    }
}
