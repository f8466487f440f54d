//! Examines a service and its directory on this server, and asks the other servers. Nothing here changes anything.

use std::{
    collections::BTreeSet,
    fs, io,
    net::{Ipv4Addr, TcpStream},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use futures::future::try_join_all;
use nix::unistd::User;
use tasuki_app::AppError;
use tasuki_core::{
    ids::ServerName,
    internal::takeover::{
        DirectoryFacts, Found, LocalFacts, Questions, Review, ServerFacts, Stage, Takeover, old_data,
    },
};
use tasuki_rpc::client::Client;
use tasuki_system::internal::tree::walk;

use super::{request::Request, steps::failed};

/// The most owners of files that are compared between the servers.
const MAX_OWNERS: usize = 100;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// What all the group's servers have found.
#[derive(Default)]
pub(super) struct Survey {
    pub review: Review,
    /// This server first.
    pub servers: Vec<(ServerName, ServerFacts)>,
    /// The directory with the old data, and its size.
    pub source: PathBuf,
    pub source_bytes: u64,
    /// An earlier run has renamed that directory.
    pub is_set_aside: bool,
}

impl Survey {
    pub async fn take(client: &Client, request: &Request, stage: Stage) -> Result<Self, AppError> {
        let Request { takeover, recipe, servers, .. } = request;
        let (mut survey, mut local) = (Self::default(), service(takeover));
        if recipe.name == "samba" {
            local.samba_settings = output_of("testparm", &["-s"]);
        }
        let configuration = recipe.configuration.iter().map(PathBuf::from).collect();
        let mut questions = Questions { unit: takeover.unit.clone(), configuration, ..Questions::default() };
        if let Some(disk) = &takeover.disk {
            let found = |path: &Path| found_at(path).map_err(|error| failed(path, &error));
            let source = old_data(disk, stage, found(&disk.directory)?, found(&disk.set_aside())?);
            survey.source = source.map_err(AppError::Failed)?;
            survey.is_set_aside = survey.source != disk.directory;
            let (facts, users) = examine(&survey.source).map_err(|error| failed(&survey.source, &error))?;
            (survey.source_bytes, local.old_data) = (facts.bytes, Some(facts));
            (questions.users, questions.directories) = (users, vec![disk.directory.clone()]);
            if stage == Stage::New {
                questions.areas = vec![disk.data_area.clone(), disk.metadata_area.clone()];
            }
        }
        let ask = |server: &ServerName| {
            // Two servers that probe an address at once would take each other for its holder.
            let probes = *server == takeover.server && stage != Stage::Copied;
            let addresses = Vec::from_iter(probes.then_some(takeover.address));
            client.takeover_inspect(server.clone(), Some(Questions { addresses, ..questions.clone() }))
        };
        survey.servers = servers.iter().cloned().zip(try_join_all(servers.iter().map(ask)).await?).collect();
        survey.review = takeover.review(stage, &local, &survey.servers);
        Ok(survey)
    }
}

fn systemctl(arguments: &[&str]) -> String {
    output_of("systemctl", arguments)
}

/// Empty if the program cannot be run.
fn output_of(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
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
fn service(Takeover { unit, address, port, .. }: &Takeover) -> LocalFacts {
    let process = Path::new("/proc").join(systemctl(&["show", "-P", "MainPID", "--", unit]));
    let descriptors = fs::read_dir(process.join("fd")).into_iter().flatten().flatten();
    // The health check needs the second, which a socket for IPv6 alone does not give.
    let listens_everywhere = listens_everywhere(*port, address.is_ipv6())
        && TcpStream::connect_timeout(&(Ipv4Addr::LOCALHOST, *port).into(), CONNECT_TIMEOUT).is_ok();
    LocalFacts {
        listens_everywhere,
        working_directory: fs::read_link(process.join("cwd")).ok(),
        open_files: descriptors.flat_map(|entry| fs::read_link(entry.path())).collect(),
        ..LocalFacts::default()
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

fn found_at(path: &Path) -> io::Result<Found> {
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
fn examine(directory: &Path) -> io::Result<(DirectoryFacts, Vec<String>)> {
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
