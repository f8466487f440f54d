//! Mounts a file system, and checks a mount.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags},
};
use tasuki_volume::device::isolated::run_isolated;

use super::{
    filesystem,
    table::{self, MountEntry},
};

/// The options that are flags of the system call; the others go to the file system.
const FLAGS: [(&str, MsFlags); 12] = [
    ("ro", MsFlags::MS_RDONLY),
    ("nosuid", MsFlags::MS_NOSUID),
    ("nodev", MsFlags::MS_NODEV),
    ("noexec", MsFlags::MS_NOEXEC),
    ("sync", MsFlags::MS_SYNCHRONOUS),
    ("dirsync", MsFlags::MS_DIRSYNC),
    ("noatime", MsFlags::MS_NOATIME),
    ("nodiratime", MsFlags::MS_NODIRATIME),
    ("relatime", MsFlags::MS_RELATIME),
    ("strictatime", MsFlags::MS_STRICTATIME),
    ("lazytime", MsFlags::MS_LAZYTIME),
    ("mand", MsFlags::MS_MANDLOCK),
];

/// Options that are the default, or that only mount(8) and systemd read.
const IGNORED_OPTIONS: [&str; 21] = [
    "defaults",
    "rw",
    "suid",
    "dev",
    "exec",
    "async",
    "atime",
    "diratime",
    "nomand",
    "norelatime",
    "nostrictatime",
    "nolazytime",
    "noiversion",
    "iversion",
    "silent",
    "loud",
    "auto",
    "noauto",
    "nouser",
    "_netdev",
    "nofail",
];
/// What fstab implies for a file system that users may mount.
const UNTRUSTED: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);
const IGNORED_PREFIXES: [&str; 3] = ["x-", "X-", "comment="];

fn parse_options(options: &[String]) -> (MsFlags, String) {
    let mut flags = MsFlags::empty();
    let mut data = Vec::new();
    for option in options.iter().flat_map(|options| options.split(',')) {
        match FLAGS.iter().find(|(name, _)| *name == option) {
            Some((_, flag)) => flags |= *flag,
            None if IGNORED_OPTIONS.contains(&option) => {}
            None if IGNORED_PREFIXES.iter().any(|prefix| option.starts_with(prefix)) => {}
            None if ["user", "users"].contains(&option) => flags |= UNTRUSTED | MsFlags::MS_NOEXEC,
            None if ["owner", "group"].contains(&option) => flags |= UNTRUSTED,
            None => data.push(option),
        }
    }
    (flags, data.join(","))
}

/// Mounts a device, creating the mount point if necessary.
pub fn mount(device: &Path, at: &Path, filesystem: &str, options: &[String]) -> Result<(), String> {
    let mount_point = at.display();
    fs::create_dir_all(at).map_err(|error| format!("cannot create the directory {mount_point}: {error}"))?;
    match self::at(at) {
        Ok(None) => {}
        Ok(Some(other)) => return Err(format!("{} is mounted at {mount_point} already", other.display())),
        Err(error) => return Err(error.to_string()),
    }
    let (flags, data) = parse_options(options);
    let data = (!data.is_empty()).then_some(data);
    let (what, onto, of) = (device.to_owned(), at.to_owned(), filesystem.to_owned());
    let mounted = run_isolated(&[], move || {
        nix::mount::mount(Some(&what), &onto, Some(of.as_str()), flags, data.as_deref())
    });
    let mounted = mounted.map_err(|error| format!("{} cannot be mounted: {error}", device.display()))?;
    mounted.map_err(|error| {
        let hint = match error {
            Errno::EINVAL => match filesystem::too_fine(device) {
                Some(why) => format!(": {why}"),
                None => format!(": no {filesystem} file system is on it, or an option is wrong"),
            },
            Errno::ENODEV => format!(": this kernel has no {filesystem}"),
            Errno::EUCLEAN => ": the file system is damaged".to_owned(),
            _ => String::new(),
        };
        format!("{} cannot be mounted at {mount_point}: {}{hint}", device.display(), error.desc())
    })
}

/// Lazily unmounts a dead device, even if files on it are open.
pub fn take_off(device: &Path) -> io::Result<()> {
    for entry in table::with_descendants(&table::own()?, |entry| entry.source == device) {
        // Its writers could never be killed, and no path would lead to it afterwards.
        if entry.source == device {
            super::freeze::thaw(&entry.point);
        }
        match nix::mount::umount2(&entry.point, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
            Ok(()) => tracing::info!(mount = %entry.point.display(), "detached the mount of a dead device"),
            Err(Errno::EINVAL | Errno::ENOENT) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

fn topmost(dir: &Path) -> io::Result<Option<MountEntry>> {
    let wanted = fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
    Ok(table::own()?.into_iter().rfind(|entry| entry.point == wanted))
}

/// The source of the topmost mount at a directory.
pub fn at(dir: &Path) -> io::Result<Option<PathBuf>> {
    Ok(topmost(dir)?.map(|entry| entry.source))
}

/// Why a disk that was mounted with these options is unusable, if it is. Reads nothing from the disk.
pub fn problem(device: &Path, dir: &Path, options: &[String]) -> Option<String> {
    let what = |problem: &str| Some(format!("{} {problem}", dir.display()));
    // XFS fails every call after a shutdown, and ext4 lists an option.
    if fs::metadata(dir).is_err_and(|error| error.raw_os_error() == Some(Errno::EIO as i32)) {
        return what("has shut down after an error");
    }
    let Some(entry) = topmost(dir).ok()?.filter(|entry| entry.source == device) else {
        return Some(format!("{} is not mounted at {} any more", device.display(), dir.display()));
    };
    let has = |wanted: &str| entry.options.split(',').any(|option| option == wanted);
    let is_writable = !parse_options(options).0.contains(MsFlags::MS_RDONLY);
    match () {
        () if has("shutdown") => what("has shut down after an error"),
        () if is_writable && (has("ro") || has("emergency_ro")) => what("has become read-only"),
        () => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_flags_or_the_file_systems() {
        let options = ["noatime", "defaults", "errors=remount-ro", "ro", "discard"].map(str::to_owned);
        let (set, data) = parse_options(&options);
        assert_eq!(set, MsFlags::MS_NOATIME | MsFlags::MS_RDONLY);
        assert_eq!(data, "errors=remount-ro,discard");
    }

    #[test]
    fn the_options_of_fstab_do_not_reach_the_kernel() {
        let options = ["_netdev,nofail", "x-systemd.automount", "noauto", "owner"].map(str::to_owned);
        assert_eq!(parse_options(&options), (UNTRUSTED, String::new()));
    }
}
