//! The mount and unmount system calls, and the mount table.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use nix::{
    errno::Errno,
    mount::{MntFlags, MsFlags},
};
use tasuki_volume::device::isolated::run_isolated;

use super::filesystem;

/// The result of an unmount.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UnmountResult {
    /// Not mounted, or no longer.
    No,
    InUse,
    Failed(String),
}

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

/// Options that are the default.
const DEFAULT_OPTIONS: [&str; 9] =
    ["defaults", "rw", "suid", "dev", "exec", "async", "atime", "diratime", "nomand"];

fn parse_options(options: &[String]) -> (MsFlags, String) {
    let mut flags = MsFlags::empty();
    let mut data = Vec::new();
    for option in options {
        match FLAGS.iter().find(|(name, _)| name == option) {
            Some((_, flag)) => flags |= *flag,
            None if DEFAULT_OPTIONS.contains(&option.as_str()) => {}
            None => data.push(option.as_str()),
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

/// Unmounts the topmost mount at `at`, if it is of this device.
pub fn unmount(device: &Path, at: &Path) -> UnmountResult {
    match self::at(at) {
        Ok(Some(found)) if found == device => {}
        Ok(_) => return UnmountResult::No,
        Err(error) => return UnmountResult::Failed(error.to_string()),
    }
    let from = at.to_owned();
    match run_isolated(&[], move || nix::mount::umount2(&from, MntFlags::UMOUNT_NOFOLLOW)) {
        Ok(Ok(()) | Err(Errno::EINVAL)) => UnmountResult::No,
        Ok(Err(Errno::EBUSY)) => UnmountResult::InUse,
        Err(error) => UnmountResult::Failed(format!("{} cannot be unmounted: {error}", at.display())),
        Ok(Err(error)) => {
            UnmountResult::Failed(format!("{} cannot be unmounted: {}", at.display(), error.desc()))
        }
    }
}

/// Lazily unmounts a dead device, even if files on it are open.
pub fn take_off(device: &Path, at: &Path) -> io::Result<()> {
    while self::at(at)?.as_deref() == Some(device) {
        nix::mount::umount2(at, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW)?;
        tracing::info!(mount = %at.display(), "detached the mount of a dead device");
    }
    Ok(())
}

/// The source of the topmost mount at a directory.
pub fn at(dir: &Path) -> io::Result<Option<PathBuf>> {
    let wanted = fs::canonicalize(dir).unwrap_or_else(|_| dir.to_owned());
    let table = fs::read_to_string("/proc/self/mountinfo")?;
    Ok(table
        .lines()
        .rev()
        .filter_map(parse_line)
        .find(|(mount_point, _)| *mount_point == wanted)
        .map(|(_, source)| source))
}

/// The mount point and source of one line of mountinfo.
fn parse_line(parse_line: &str) -> Option<(PathBuf, PathBuf)> {
    let fields: Vec<&str> = parse_line.split(' ').collect();
    // The number of fields before the dash varies.
    let dash = fields.iter().position(|field| *field == "-")?;
    Some((unescape(fields.get(4)?).into(), unescape(fields.get(dash + 2)?).into()))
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
    fn options_are_flags_or_the_file_systems() {
        let options = ["noatime", "defaults", "errors=remount-ro", "ro", "discard"].map(str::to_owned);
        let (set, data) = parse_options(&options);
        assert_eq!(set, MsFlags::MS_NOATIME | MsFlags::MS_RDONLY);
        assert_eq!(data, "errors=remount-ro,discard");
    }

    #[test]
    fn the_table_of_mounts_is_read_with_spaces_and_any_number_of_fields() {
        let table = "41 27 7:3 / /srv/my\\040disk rw,noatime shared:5 master:1 - ext4 /dev/tasuki/md rw\n";
        let (mount_point, source) = table.lines().find_map(parse_line).unwrap_or_default();
        assert_eq!((mount_point, source), ("/srv/my disk".into(), "/dev/tasuki/md".into()));
        assert_eq!(parse_line("41 27 7:3 / /srv rw - ext4"), None);
    }
}
