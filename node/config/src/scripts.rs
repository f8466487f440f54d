//! Checks that the programs in a configuration exist and are executable on this machine, and makes their
//! paths absolute. The check is separate from parsing, because other servers may have other files.

use std::{
    collections::BTreeSet,
    env,
    ffi::OsStr,
    fmt,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use tasuki_core::{
    config::{ClusterConfig, ExecConfig, FenceKind, MonitorKind, ResourceKind},
    ids::ResourceName,
    internal::added_keys::{AddedKeys as _, ResourceKeys},
    types::{SCRIPT, init_script},
};

use crate::{
    Loaded,
    interpreter::{self, ProgramError},
    problem::{Code, ConfigErrors, Problem},
};

/// The search path if `PATH` is not set.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The owner of a command.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    /// A group, and a resource of it.
    Member(String, String),
    /// A standalone resource.
    Resource(String),
    /// A monitor.
    Monitor(String),
    /// A fencing device.
    Fence(String),
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(group, resource) => write!(f, "resource {resource} (group {group})"),
            Self::Resource(resource) => write!(f, "resource {resource}"),
            Self::Monitor(monitor) => write!(f, "monitor {monitor}"),
            Self::Fence(fence) => write!(f, "fencing device {fence}"),
        }
    }
}

/// Checks every script and program on this machine. Relative paths are resolved against `base`.
///
/// # Errors
/// Each script that is missing, is no file, or is not executable.
pub fn check_scripts(config: &ClusterConfig, base: &Path) -> Result<(), ConfigErrors> {
    check(config, base, |_, _, message| Problem::without_location(Code::Script, "", message))
}

impl Loaded {
    /// As [`check_scripts`], with the place in the file of each command.
    ///
    /// # Errors
    /// Each script that is missing, is no file, or is not executable.
    pub fn check_scripts(&self, base: &Path) -> Result<(), ConfigErrors> {
        check(&self.config, base, |owner, key, message| match self.spans.get(&(owner.clone(), key)) {
            Some(span) => self.source.problem(Code::Script, span, message),
            None => Problem::without_location(Code::Script, self.source.file(), message),
        })
    }
}

fn check(
    config: &ClusterConfig,
    base: &Path,
    problem: impl Fn(&Owner, &'static str, String) -> Problem,
) -> Result<(), ConfigErrors> {
    let mut problems = Vec::new();
    let own_path = exec_resources(config).filter(|(_, exec)| exec.environment.contains_key("PATH"));
    let own_path: BTreeSet<Owner> = own_path.map(|(owner, _)| owner).collect();
    let commands = all_commands(config);
    let commands = commands.iter().map(|(owner, key, command)| (owner.clone(), *key, &command[..]));
    let ready = ready_commands(config);
    let commands =
        commands.chain(ready.iter().map(|(owner, command)| (owner.clone(), "ready", &command[..])));
    let single: Vec<_> = fence_programs(config).into_iter().chain(action_scripts(config)).collect();
    let single =
        single.iter().map(|(owner, key, program)| (owner.clone(), *key, std::slice::from_ref(program)));
    for (owner, key, command) in commands.chain(single) {
        let Some(program) = command.first() else { continue };
        // An owner with its own `PATH` may find other programs.
        let finds = |name: &str| own_path.contains(&owner) || find_program(name, base).is_ok();
        // A node also looks for a fence agent in the system's directories, which a user's `PATH` may lack.
        let is_agent_name = matches!(owner, Owner::Fence(_)) && !program.contains('/');
        let found = find_program(program, base)
            .or_else(|error| search_path(DEFAULT_PATH, program).filter(|_| is_agent_name).ok_or(error));
        let runs = found.and_then(|path| interpreter::check(&path, finds));
        if let Err(mut wrong) = runs {
            if let Some(path) = existing_split_path(command, base) {
                wrong.remedy = format!("quote the path, which has a space: '{path}'");
            } else if let Some(path) = guess_split_path(command) {
                wrong.remedy.push_str(&format!("; if it is a path with a space, quote it: '{path}'"));
            }
            let message = format!("`{key}` of {owner} cannot be run");
            problems.push(
                problem(&owner, key, message)
                    .found(wrong.found)
                    .expected("an executable file")
                    .remedy(wrong.remedy),
            );
        }
    }
    problems.sort_by_key(|problem| (problem.line, problem.column));
    ConfigErrors::from_problems(problems).map_or(Ok(()), Err)
}

/// Every resource, in a group or standalone.
fn resource_kinds(config: &ClusterConfig) -> impl Iterator<Item = (Owner, &ResourceKind)> {
    let members = config.groups.iter().flat_map(|(group, value)| {
        let owner = move |resource: &ResourceName| Owner::Member(group.to_string(), resource.to_string());
        value.resources.iter().map(move |(name, value)| (owner(name), &value.kind))
    });
    let alone = config.resources.iter();
    let alone = alone.map(|(name, value)| (Owner::Resource(name.to_string()), &value.resource.kind));
    members.chain(alone)
}

/// Every exec resource, in a group or standalone.
pub(crate) fn exec_resources(config: &ClusterConfig) -> impl Iterator<Item = (Owner, &ExecConfig)> {
    resource_kinds(config).filter_map(|(owner, kind)| match kind {
        ResourceKind::Exec(exec) => Some((owner, exec)),
        _ => None,
    })
}

fn action_scripts(config: &ClusterConfig) -> impl Iterator<Item = (Owner, &'static str, String)> {
    resource_kinds(config).filter_map(|(owner, kind)| match kind {
        ResourceKind::Typed(typed) if typed.name.as_str() == SCRIPT => {
            Some((owner, "action_script", typed.text("action_script").to_owned()))
        }
        _ => init_script(kind.type_name()).map(|script| (owner, "type", script)),
    })
}

fn all_commands(config: &ClusterConfig) -> Vec<(Owner, &'static str, &Vec<String>)> {
    let mut found = Vec::new();
    for (owner, exec) in exec_resources(config) {
        found.extend(commands(exec).map(|(key, command)| (owner.clone(), key, command)));
    }
    for (monitor, value) in &config.monitors {
        if let MonitorKind::Exec { command, .. } = &value.kind {
            found.push((Owner::Monitor(monitor.to_string()), "command", command));
        }
    }
    found
}

fn ready_commands(config: &ClusterConfig) -> Vec<(Owner, Vec<String>)> {
    let command = |(owner, _)| {
        let (Owner::Member(_, name) | Owner::Resource(name)) = &owner else { return None };
        ResourceKeys::of(config, name).ready.map(|command| (owner, command))
    };
    resource_kinds(config).filter_map(command).collect()
}

/// The programs of fencing devices: on every server, because any of them may have to fence.
fn fence_programs(config: &ClusterConfig) -> Vec<(Owner, &'static str, String)> {
    let fences = config.settings.fences.iter().filter_map(|(name, fence)| match &fence.kind {
        FenceKind::Agent { program, .. } | FenceKind::Script { program } => {
            Some((Owner::Fence(name.to_string()), "program", program.to_str()?.to_owned()))
        }
        FenceKind::Reservation { .. } | FenceKind::Watchdog => None,
    });
    fences.collect()
}

fn commands(exec: &ExecConfig) -> impl Iterator<Item = (&'static str, &Vec<String>)> {
    let check = exec.check.as_ref().map(|check| &check.command);
    let recover = exec.recover.as_ref();
    [("start", Some(&exec.start)), ("stop", exec.stop.as_ref()), ("check", check), ("recover", recover)]
        .into_iter()
        .filter_map(|(key, command)| Some((key, command?)))
}

/// Resolves a program to an executable file. A name with a slash is a path; any other is searched in `PATH`.
fn find_program(program: &str, base: &Path) -> Result<PathBuf, ProgramError> {
    if program.contains('/') {
        let path = base.join(program);
        return check_executable(&path).map(|()| path);
    }
    let search = env::var_os("PATH").filter(|path| !path.is_empty()).unwrap_or_else(|| DEFAULT_PATH.into());
    search_path(search, program).ok_or_else(|| {
        let remedy = if base.join(program).exists() {
            format!("write \"./{program}\" for the file next to the configuration")
        } else {
            "install it, or give its path".to_owned()
        };
        ProgramError { found: format!("no program `{program}` in PATH"), remedy }
    })
}

fn search_path(directories: impl AsRef<OsStr>, program: &str) -> Option<PathBuf> {
    env::split_paths(&directories).map(|dir| dir.join(program)).find(|path| check_executable(path).is_ok())
}

/// The path of an existing file that the command line split at its spaces.
fn existing_split_path(command: &[String], base: &Path) -> Option<String> {
    let paths = (2..=command.len()).map(|count| command[..count].join(" "));
    let mut paths = paths.filter(|path| path.contains('/'));
    paths.find(|path| base.join(path).is_file())
}

/// Guesses a path that was split at a space, when no such file exists.
fn guess_split_path(command: &[String]) -> Option<String> {
    let [program, next, ..] = command else { return None };
    let continues_path = next.contains('/') && !next.starts_with(['/', '-', '.']) && !next.contains("://");
    (continues_path && !program.contains('/')).then(|| format!("{program} {next}"))
}

fn check_executable(path: &Path) -> Result<(), ProgramError> {
    let shown = path.display();
    let meta = path.metadata().map_err(|error| ProgramError {
        found: format!("{shown}: {error}"),
        remedy: "create the script, or correct the path; a relative path starts at the configuration \
             file's directory"
            .to_owned(),
    })?;
    if !meta.is_file() {
        let remedy = "give the path of the script itself".to_owned();
        return Err(ProgramError { found: format!("{shown} is not a file"), remedy });
    }
    if meta.permissions().mode() & 0o111 == 0 {
        let found = format!("{shown} is not executable (mode {:04o})", meta.permissions().mode() & 0o7777);
        return Err(ProgramError { found, remedy: format!("chmod +x {shown}") });
    }
    Ok(())
}

/// Makes the paths of scripts and working directories absolute, so that they mean the same on every server.
pub(crate) fn make_absolute(config: &mut ClusterConfig, base: &Path) {
    let members = config.groups.values_mut().flat_map(|group| group.resources.values_mut());
    let alone = config.resources.values_mut().map(|definition| &mut definition.resource);
    for resource in members.chain(alone) {
        let ResourceKind::Exec(exec) = &mut resource.kind else { continue };
        absolute_directory(exec.directory.as_mut(), base);
        absolute_program(Some(&mut exec.start), base);
        absolute_program(exec.stop.as_mut(), base);
        absolute_program(exec.check.as_mut().map(|check| &mut check.command), base);
        absolute_program(exec.recover.as_mut(), base);
    }
    for (name, mut keys) in ResourceKeys::all(config) {
        absolute_program(keys.ready.as_mut(), base);
        keys.store(&mut config.types, name.as_str());
    }
    for fence in config.settings.fences.values_mut() {
        let (FenceKind::Agent { program, .. } | FenceKind::Script { program }) = &mut fence.kind else {
            continue;
        };
        if program.components().count() > 1 {
            *program = base.join(program.strip_prefix(".").unwrap_or(program));
        }
    }
    for monitor in config.monitors.values_mut() {
        let MonitorKind::Exec { command, directory, .. } = &mut monitor.kind else { continue };
        absolute_directory(directory.as_mut(), base);
        absolute_program(Some(command), base);
    }
}

fn absolute_directory(directory: Option<&mut PathBuf>, base: &Path) {
    if let Some(directory) = directory {
        *directory = base.join(&*directory);
    }
}

fn absolute_program(command: Option<&mut Vec<String>>, base: &Path) {
    let program = command.and_then(|command| command.first_mut());
    let Some(program) = program.filter(|program| program.contains('/')) else { return };
    let path = base.join(program.trim_start_matches("./"));
    // If the directory's name is not UTF-8, the path stays relative; `check_scripts` reports it.
    if let Some(path) = path.to_str() {
        *program = path.to_owned();
    }
}
