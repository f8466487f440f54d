//! Detects whether a device or file is in use, or must not be used for a volume. Reads `/proc`, `/sys` and
//! `/etc/fstab`; an unreadable source is ignored, and the exclusive open then decides.

use std::{
    fmt, fs,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::{Path, PathBuf},
};

use tasuki_core::{internal::mount_table, types::block_device};

/// Why a device or file is not free.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Occupant {
    /// It is mounted there.
    Mounted(PathBuf),
    /// Another device is built on it: LVM, RAID or dm-crypt.
    Holder(String),
    /// The system swaps to it.
    Swap,
    /// The file backs this loop device.
    Loop(PathBuf),
    /// `/etc/fstab` mounts it there at boot, before the cluster decides which server may write it.
    Fstab(String),
    /// It is on the disk of the operating system, which is mounted there.
    SystemDisk(PathBuf),
}

impl fmt::Display for Occupant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mounted(at) => write!(f, "it is mounted at {}", at.display()),
            Self::Holder(name) => write!(f, "{name} is built on it"),
            Self::Swap => f.write_str("it is active swap space"),
            Self::Loop(device) => write!(f, "it backs {}", device.display()),
            Self::Fstab(at) => write!(f, "/etc/fstab mounts it at {at}"),
            Self::SystemDisk(at) => {
                write!(f, "it is on the disk of the operating system, mounted at {}", at.display())
            }
        }
    }
}

impl Occupant {
    /// Whether it is in use now, as opposed to being forbidden by a rule.
    #[must_use]
    pub fn uses_it(&self) -> bool {
        !matches!(self, Self::Fstab(_) | Self::SystemDisk(_))
    }
}

/// Every reason why the device or file is not free.
#[must_use]
pub fn occupants(path: &Path) -> Vec<Occupant> {
    let Ok(found) = fs::metadata(path) else { return Vec::new() };
    let mounts = fs::read("/proc/self/mountinfo").unwrap_or_default();
    let (swaps, fstab) = (read_or_empty("/proc/swaps"), read_or_empty("/etc/fstab"));
    if !found.file_type().is_block_device() {
        let file = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
        let file = PathBuf::from(&*file.to_string_lossy()); // as the lists are read
        let mut occupants = Vec::new();
        occupants.extend(loop_device_of(&file).map(Occupant::Loop));
        occupants.extend(in_fstab(&fstab, |device| Path::new(device) == file));
        occupants.extend(in_swaps(&swaps, |device| Path::new(device) == file));
        return occupants;
    }
    let device = Device(found.rdev());
    let mut occupants: Vec<Occupant> =
        mount_points(&mounts, |mounted| mounted == device).map(Occupant::Mounted).collect();
    occupants.extend(device.holders().into_iter().map(Occupant::Holder));
    occupants.extend(in_swaps(&swaps, |name| Device::from_path(Path::new(name)) == Some(device)));
    occupants.extend(in_fstab(&fstab, |name| {
        resolve_fstab_device(name).and_then(|path| Device::from_path(&path)) == Some(device)
    }));
    if occupants.iter().all(|occupant| !matches!(occupant, Occupant::Mounted(_))) {
        let disks = device.disks();
        let system = mount_points(&mounts, |mounted| mounted.disks().iter().any(|disk| disks.contains(disk)))
            .find(|at| ["/", "/boot", "/boot/efi", "/usr"].iter().any(|system| Path::new(system) == at));
        occupants.extend(system.map(Occupant::SystemDisk));
    }
    occupants
}

/// The entry of `/etc/fstab` that mounts a block device without being asked to.
#[must_use]
pub fn automatic_mount(path: &Path) -> Option<Occupant> {
    let device = Device::from_path(path)?;
    in_fstab(&automatic_entries(&read_or_empty("/etc/fstab")), |name| {
        resolve_fstab_device(name).and_then(|path| Device::from_path(&path)) == Some(device)
    })
}

fn automatic_entries(fstab: &str) -> String {
    let is_automatic = |line: &&str| {
        let options = line.split_whitespace().nth(3).unwrap_or_default();
        options.split(',').rfind(|option| matches!(*option, "auto" | "noauto")) != Some("noauto")
            || options.contains("x-systemd.automount")
    };
    fstab.split_inclusive('\n').filter(is_automatic).collect()
}

/// A block device by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Device(u64);

impl Device {
    fn from_path(path: &Path) -> Option<Self> {
        let found = fs::metadata(path).ok()?;
        found.file_type().is_block_device().then(|| Self(found.rdev()))
    }

    /// Its directory in sysfs.
    fn sysfs_directory(self) -> Option<PathBuf> {
        let (major, minor) = (rustix::fs::major(self.0), rustix::fs::minor(self.0));
        fs::canonicalize(format!("/sys/dev/block/{major}:{minor}")).ok()
    }

    fn holders(self) -> Vec<String> {
        let holders = self.sysfs_directory().and_then(|dir| fs::read_dir(dir.join("holders")).ok());
        holders
            .into_iter()
            .flatten()
            .flatten()
            .map(|holder| format!("/dev/{}", holder.file_name().to_string_lossy()))
            .collect()
    }

    /// The whole disks that it lies on.
    fn disks(self) -> Vec<PathBuf> {
        self.sysfs_directory().map(|dir| disks_below(&dir, 8)).unwrap_or_default()
    }
}

fn disks_below(dir: &Path, depth: u8) -> Vec<PathBuf> {
    if dir.join("partition").exists() {
        return dir.parent().map(|disk| disks_below(disk, depth)).unwrap_or_default();
    }
    let slaves: Vec<PathBuf> = fs::read_dir(dir.join("slaves"))
        .into_iter()
        .flatten()
        .flatten()
        .filter_map(|slave| fs::canonicalize(slave.path()).ok())
        .collect();
    if slaves.is_empty() || depth == 0 {
        return vec![dir.to_owned()];
    }
    slaves.iter().flat_map(|slave| disks_below(slave, depth - 1)).collect()
}

/// The mount points of matching devices. btrfs and others use their own device numbers, so the source path is
/// checked too.
fn mount_points(table: &[u8], which: impl Fn(Device) -> bool) -> impl Iterator<Item = PathBuf> {
    let matching = mount_table::parse(table).filter(move |mount| {
        which(Device(mount.number)) || Device::from_path(&mount.source).is_some_and(&which)
    });
    matching.map(|mount| mount.point)
}

fn in_swaps(swaps: &str, which: impl Fn(&str) -> bool) -> Option<Occupant> {
    let mut names = swaps.lines().skip(1).filter_map(|line| line.split_whitespace().next());
    names.any(|name| which(&unescaped(name))).then_some(Occupant::Swap)
}

fn in_fstab(fstab: &str, which: impl Fn(&str) -> bool) -> Option<Occupant> {
    fstab.lines().map(str::trim).filter(|line| !line.starts_with('#')).find_map(|line| {
        let mut fields = line.split_whitespace();
        let (device, at) = (fields.next()?, fields.next()?);
        which(&unescaped(device)).then(|| Occupant::Fstab(unescaped(at)))
    })
}

/// The device that a name in `/etc/fstab` means.
fn resolve_fstab_device(name: &str) -> Option<PathBuf> {
    block_device(name).or_else(|| name.starts_with('/').then(|| name.into()))
}

fn loop_device_of(file: &Path) -> Option<PathBuf> {
    fs::read_dir("/sys/block").ok()?.flatten().find_map(|device| {
        let backing = read_or_empty(device.path().join("loop/backing_file"));
        (Path::new(backing.trim_end()) == file).then(|| Path::new("/dev").join(device.file_name()))
    })
}

fn unescaped(text: &str) -> String {
    mount_table::unescape(text.as_bytes()).to_string_lossy().into_owned()
}

/// A path that is not UTF-8 must not hide the other lines.
fn read_or_empty(path: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_mount_is_found_by_its_number_and_names_with_spaces_are_read() {
        let mounts = "36 35 98:3 /mnt1 /mnt\\0402 rw,noatime master:1 - ext3 /dev/root rw\n\
                      37 35 0:31 / / rw - tmpfs tmpfs rw\n";
        let wanted = Device(rustix::fs::makedev(98, 3));
        assert_eq!(
            mount_points(mounts.as_bytes(), |device| device == wanted).collect::<Vec<_>>(),
            [Path::new("/mnt 2")]
        );
    }

    #[test]
    fn only_noauto_keeps_an_entry_of_fstab_from_being_mounted() {
        for (options, is_mounted) in [
            ("", true),
            ("nofail", true),
            ("ro,noauto", false),
            ("noauto,auto", true),
            ("noauto,x-systemd.automount", true),
        ] {
            let entries = automatic_entries(&format!("/dev/sdb /srv ext4 {options}\n"));
            assert_eq!(in_fstab(&entries, |_| true).is_some(), is_mounted, "{options}");
        }
    }

    #[test]
    fn fstab_is_read_past_comments_and_by_all_its_names() {
        let fstab = "# /dev/sdb2 /old ext4\n\n/dev/sdb2\t/oracle ext4 defaults 0 0\n";
        assert_eq!(in_fstab(fstab, |device| device == "/dev/sdb2"), Some(Occupant::Fstab("/oracle".into())));
        assert_eq!(in_fstab(fstab, |device| device == "/dev/sdb1"), None);
        assert_eq!(resolve_fstab_device("UUID=ab-cd").unwrap(), Path::new("/dev/disk/by-uuid/ab-cd"));
        assert_eq!(resolve_fstab_device("/dev/sdb2").unwrap(), Path::new("/dev/sdb2"));
        assert_eq!(resolve_fstab_device("NFS=x"), None);
    }

    #[test]
    fn swap_is_found_by_name() {
        let swaps = "Filename Type Size Used Priority\n/dev/sdc1 partition 8 0 -2\n";
        assert_eq!(in_swaps(swaps, |name| name == "/dev/sdc1"), Some(Occupant::Swap));
        assert_eq!(in_swaps(swaps, |name| name == "/dev/sdc2"), None);
    }
}
