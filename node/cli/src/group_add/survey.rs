//! Looks at a service and its directory on this server. Nothing here changes anything.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{Ipv4Addr, TcpStream},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use nix::unistd::User;
use tasuki_core::internal::takeover::{DirectoryFacts, Found, LocalFacts, Takeover};
use tasuki_system::internal::tree::walk;

/// The most owners of files that are compared between the servers.
const MAX_OWNERS: usize = 100;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

fn systemctl(arguments: &[&str]) -> String {
    let output = Command::new("systemctl").args(arguments).output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default()
}

/// The only active unit that one of these names or patterns matches. If none is active, the first that is installed.
pub(super) fn find_unit(names: &[&str]) -> Option<String> {
    names.first()?;
    let active = systemctl(&[&["list-units", "--plain", "--no-legend", "--state=active"], names].concat());
    match active.lines().filter_map(|line| line.split_whitespace().next()).collect::<Vec<_>>()[..] {
        [only] => Some(only.to_owned()),
        [] => {
            let mut plain = names.iter().filter(|name| !name.contains('*'));
            let installed =
                plain.clone().find(|name| systemctl(&["show", "-P", "LoadState", name]) == "loaded");
            installed.or_else(|| plain.next()).map(ToString::to_string)
        }
        _ => None,
    }
}

/// A unit's own name. An alias would vanish when the unit is disabled.
pub(super) fn canonical_name(unit: String) -> String {
    Some(systemctl(&["show", "-P", "Id", "--", &unit])).filter(|id| !id.is_empty()).unwrap_or(unit)
}

/// The facts about the service's process and port.
pub(super) fn service(Takeover { unit, address, port, .. }: &Takeover) -> LocalFacts {
    let process = Path::new("/proc").join(systemctl(&["show", "-P", "MainPID", "--", unit]));
    let descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    // The health check needs the second, which a socket for IPv6 alone does not give.
    let listens_everywhere = listens_everywhere(*port, address.is_ipv6())
        && TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, *port).into(), CONNECT_TIMEOUT).is_ok();
    LocalFacts {
        listens_everywhere,
        working_directory: fs::read_link(process.join("cwd")).ok(),
        open_files: descriptors.flat_map(|entry| fs::read_link(entry.path())).collect(),
        old_data: None,
    }
}

/// The newest of Debian's directories, or else where other distributions put PostgreSQL's programs.
pub(super) fn postgresql_programs() -> PathBuf {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest =
        versions.max_by_key(|entry| entry.file_name().to_str().and_then(|name| name.parse::<u32>().ok()));
    newest.map_or_else(|| "/usr/bin".into(), |entry| entry.path().join("bin"))
}

/// Whether a TCP socket listens on this port of the unspecified address.
fn listens_everywhere(port: u16, needs_ipv6: bool) -> bool {
    const LISTEN: &str = "0A";
    let port = format!(":{port:04X}");
    let is_it = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        [_, local, _, LISTEN, ..] => local.trim_start_matches('0') == port,
        _ => false,
    };
    ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .skip(needs_ipv6.into())
        .flat_map(fs::read_to_string)
        .any(|table| table.lines().any(is_it))
}

pub(super) fn found_at(path: &Path) -> io::Result<Found> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Found::Nothing),
        Err(error) => Err(error),
        // The kernel names mount points and open files by their real paths.
        Ok(metadata) if !metadata.is_dir() || fs::canonicalize(path)? != path => Ok(Found::Other),
        Ok(_) if fs::read_dir(path)?.next().is_none() => Ok(Found::EmptyDirectory),
        Ok(_) => Ok(Found::Directory),
    }
}

/// Also returns the names of the users that own something in the directory.
pub(super) fn examine(directory: &Path) -> io::Result<(DirectoryFacts, Vec<String>)> {
    let name = |uid: u32| Some(User::from_uid(uid.into()).ok()??.name);
    let mut facts =
        DirectoryFacts { owner: name(fs::metadata(directory)?.uid()), ..DirectoryFacts::default() };
    let mut owners = BTreeSet::new();
    for entry in walk(directory) {
        let (path, metadata) = entry?;
        facts.bytes += metadata.blocks() * 512;
        owners.insert(metadata.uid());
        let leads_outside = |target: PathBuf| target.is_dir() && !target.starts_with(directory);
        if metadata.is_symlink() && fs::canonicalize(&path).is_ok_and(leads_outside) {
            facts.outside_links.push(path);
        }
    }
    let others = owners.into_iter().take(MAX_OWNERS).filter_map(name);
    let users: BTreeSet<String> = others.chain(facts.owner.clone()).collect();
    Ok((facts, users.into_iter().collect()))
}
