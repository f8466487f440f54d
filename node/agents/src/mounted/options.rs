//! Splits the options of fstab into the flags and the data of mount(2).

use nix::mount::MsFlags;

/// Each flag with the option that sets it, and the one that clears it.
const FLAGS: [(MsFlags, &str, &str); 12] = [
    (MsFlags::MS_RDONLY, "ro", "rw"),
    (MsFlags::MS_NOSUID, "nosuid", "suid"),
    (MsFlags::MS_NODEV, "nodev", "dev"),
    (MsFlags::MS_NOEXEC, "noexec", "exec"),
    (MsFlags::MS_SYNCHRONOUS, "sync", "async"),
    (MsFlags::MS_DIRSYNC, "dirsync", "nodirsync"),
    (MsFlags::MS_NOATIME, "noatime", "atime"),
    (MsFlags::MS_NODIRATIME, "nodiratime", "diratime"),
    (MsFlags::MS_RELATIME, "relatime", "norelatime"),
    (MsFlags::MS_STRICTATIME, "strictatime", "nostrictatime"),
    (MsFlags::MS_LAZYTIME, "lazytime", "nolazytime"),
    (MsFlags::MS_MANDLOCK, "mand", "nomand"),
];
/// These exclude each other.
const ATIME_MODES: MsFlags = MsFlags::MS_NOATIME.union(MsFlags::MS_RELATIME).union(MsFlags::MS_STRICTATIME);
/// What fstab implies for a file system that users may mount.
const UNTRUSTED: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);
/// Options that change nothing, or that only mount(8) and systemd read.
const IGNORED: [&str; 10] =
    ["defaults", "noiversion", "iversion", "silent", "loud", "auto", "noauto", "nouser", "_netdev", "nofail"];
const IGNORED_PREFIXES: [&str; 3] = ["x-", "X-", "comment="];

/// A later option overrides an earlier one.
pub(super) fn parse(options: &[String]) -> (MsFlags, String) {
    let (mut flags, mut data) = (MsFlags::empty(), Vec::new());
    for option in options.iter().flat_map(|options| options.split(',')) {
        match FLAGS.into_iter().find(|(_, sets, clears)| [*sets, *clears].contains(&option)) {
            Some((flag, _, clears)) if option == clears => flags -= flag,
            Some((flag, ..)) if ATIME_MODES.contains(flag) => flags = flags.difference(ATIME_MODES) | flag,
            Some((flag, ..)) => flags |= flag,
            None if IGNORED.contains(&option) => {}
            None if IGNORED_PREFIXES.iter().any(|prefix| option.starts_with(prefix)) => {}
            None if ["user", "users"].contains(&option) => flags |= UNTRUSTED | MsFlags::MS_NOEXEC,
            None if ["owner", "group"].contains(&option) => flags |= UNTRUSTED,
            None => data.push(option),
        }
    }
    (flags, data.join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_flags_or_the_file_systems() {
        let options = ["noatime", "defaults", "errors=remount-ro", "ro", "discard"].map(str::to_owned);
        let (set, data) = parse(&options);
        assert_eq!(set, MsFlags::MS_NOATIME | MsFlags::MS_RDONLY);
        assert_eq!(data, "errors=remount-ro,discard");
    }

    #[test]
    fn the_options_of_fstab_do_not_reach_the_kernel() {
        let options = ["_netdev,nofail", "x-systemd.automount", "noauto", "owner"].map(str::to_owned);
        assert_eq!(parse(&options), (UNTRUSTED, String::new()));
    }

    #[test]
    fn a_later_option_overrides_an_earlier_one() {
        for (options, flags) in [
            ("user,exec", UNTRUSTED),
            ("exec,user", UNTRUSTED | MsFlags::MS_NOEXEC),
            ("ro,rw", MsFlags::empty()),
            ("rw,ro,defaults", MsFlags::MS_RDONLY),
            ("noatime,relatime", MsFlags::MS_RELATIME),
        ] {
            assert_eq!(parse(&[options.to_owned()]), (flags, String::new()), "{options}");
        }
    }
}
