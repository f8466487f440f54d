//! The programs and OCF agents that a test needs. If one is missing, the test skips instead of failing in a wait.

use std::{env, fs, os::unix::fs::PermissionsExt as _, path::Path};

const AGENTS: &str = "/usr/lib/ocf/resource.d/heartbeat";
/// Every agent appends these directories to its `PATH`.
const AGENT_PATH: &str = "/sbin:/bin:/usr/sbin:/usr/bin";

/// The programs that each agent runs with the tests' parameters, besides the shell and its basic tools. An agent's
/// `check_binary` lines name most of them. `.ci/tools.sh` must install them all.
const AGENT_PROGRAMS: [(&str, &[&str]); 13] = [
    ("Filesystem", &["modprobe", "fuser", "fsck", "mount", "umount", "ps"]),
    ("IPaddr2", &["ip"]),
    ("IPsrcaddr", &["ip", "gawk"]),
    ("Stateful", &[]),
    ("anything", &["su", "getent"]),
    ("ethmonitor", &["ip", "arping", "bc"]),
    // MariaDB's state transfer runs the last three.
    ("galera", &["mysqld_safe", "mariadbd", "mysql", "su", "getent", "ps", "rsync", "lsof", "ss"]),
    ("mysql", &["mysqld_safe", "mariadbd", "mysql", "mysql_install_db", "su", "getent", "ps"]),
    ("nginx", &["nginx", "perl", "pgrep", "curl"]),
    ("pgsql", &["perl", "su", "getent", "ps"]),
    ("pgsqlms", &["perl"]),
    ("redis", &["redis-server", "redis-cli", "redis-check-rdb", "pidof", "su", "getent"]),
    ("symlink", &[]),
];

/// The reason to skip, if one of these programs is missing. A name is looked up in `PATH`. An absolute path only has
/// to exist, so it may name a library too.
#[must_use]
pub fn missing_program(programs: &[&str]) -> Option<String> {
    let path = env::var("PATH").unwrap_or_default();
    programs
        .iter()
        .find(|program| !is_installed(program, &path))
        .map(|program| format!("{program} is not installed"))
}

/// The reason to skip, if one of these agents of the provider `heartbeat` is missing, or a program that it runs.
/// Panics if the agent's programs are not listed here.
#[must_use]
pub fn missing_for_agents(agents: &[&str]) -> Option<String> {
    let path = format!("{}:{AGENT_PATH}", env::var("PATH").unwrap_or_default());
    agents.iter().find_map(|agent| missing_for_agent(agent, Path::new(AGENTS), &path))
}

/// Prints the reason to skip, if there is one. The test must then return.
#[must_use]
pub fn skips(reason: Option<String>) -> bool {
    reason.inspect(|reason| println!("skipped, because {reason}")).is_some()
}

fn missing_for_agent(agent: &str, directory: &Path, path: &str) -> Option<String> {
    let Some((_, programs)) = AGENT_PROGRAMS.iter().find(|(name, _)| *name == agent) else {
        panic!("list the programs that the agent {agent} runs in {}", file!());
    };
    let file = directory.join(agent);
    if !file.exists() {
        return Some(format!("{} is not installed", file.display()));
    }
    let missing = programs.iter().find(|program| !is_installed(program, path))?;
    Some(format!("{missing} is not installed, which the agent {agent} needs"))
}

fn is_installed(program: &str, path: &str) -> bool {
    if program.starts_with('/') {
        return Path::new(program).exists();
    }
    let mut files = env::split_paths(path).filter_map(|directory| fs::metadata(directory.join(program)).ok());
    files.any(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agent_is_missing_until_all_its_programs_can_be_run() -> std::io::Result<()> {
        let directory = tempfile::tempdir()?;
        let missing =
            || missing_for_agent("Filesystem", directory.path(), &directory.path().to_string_lossy());
        let install = |name: &str, mode| {
            let file = directory.path().join(name);
            fs::write(&file, "").and_then(|()| fs::set_permissions(&file, fs::Permissions::from_mode(mode)))
        };
        assert!(missing().is_some_and(|reason| reason.ends_with("/Filesystem is not installed")));
        for name in ["Filesystem", "fuser", "fsck", "mount", "umount", "ps"] {
            install(name, 0o755)?;
        }
        install("modprobe", 0o644)?;
        assert_eq!(missing().as_deref(), Some("modprobe is not installed, which the agent Filesystem needs"));
        install("modprobe", 0o755)?;
        assert_eq!(missing(), None);
        Ok(())
    }
}
