//! `tasuki faces` (alias `compat`): CLUSTERPRO and Oracle Clusterware compatibility commands, which are
//! symlinks to this program. Each product has a directory, and each command is a thin wrapper around the
//! client.

mod clp;
mod crs;
mod links;
mod parser;
mod service;

use std::{path::PathBuf, process::ExitCode};

use clap::Subcommand;
use serde::Serialize;
use tasuki_app::{AppError, error::Exit, resources::AffectedInstance};

use super::{
    Context,
    output::{Cell, Style, table},
};

/// `tasuki faces …`
#[derive(Debug, Subcommand)]
pub enum CompatVerb {
    /// Create a symlink to this program for each compatibility command
    Install {
        /// Directory for the links; it is created if necessary
        #[arg(value_name = "DIR")]
        folder: PathBuf,
        /// Target of the links (default: this program)
        #[arg(long, value_name = "FILE")]
        program: Option<PathBuf>,
    },
    /// Remove these links from a directory; other files are not touched
    Remove {
        /// Directory with the links
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
    /// List the compatibility commands
    List,
    /// Run a compatibility command without a link
    Run {
        /// The command
        name: String,
        /// Its arguments
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "WORDS")]
        words: Vec<String>,
    },
}

/// The product that a command comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Family {
    Clusterpro,
    Oracle,
}

impl Family {
    /// The manual page that maps its commands to Tasuki's.
    fn doc_page(self) -> &'static str {
        match self {
            Self::Clusterpro => "migrate/from-clusterpro.md",
            Self::Oracle => "migrate/from-oracle.md",
        }
    }
}

/// A compatibility command.
#[derive(Clone, Copy, Debug, Serialize)]
struct CompatCommand {
    name: &'static str,
    family: Family,
    about: &'static str,
}

const fn clp(name: &'static str, about: &'static str) -> CompatCommand {
    CompatCommand { name, family: Family::Clusterpro, about }
}

const fn crs(name: &'static str, about: &'static str) -> CompatCommand {
    CompatCommand { name, family: Family::Oracle, about }
}

const COMPAT_COMMANDS: &[CompatCommand] = &[
    clp("clpstat", "show the status of servers, heartbeats, groups and monitors"),
    clp("clpcl", "start, stop, suspend and resume the cluster"),
    clp("clpgrp", "start, stop and move groups"),
    clp("clprsc", "start and stop resources outside groups; show where one runs"),
    clp("clpdown", "shut this server down, or reboot it"),
    clp("clpstdn", "shut all servers down, or reboot them"),
    clp("clpmonctrl", "suspend and resume monitors"),
    clp("clpmdstat", "show the status of mirrored disks"),
    clp("clpmdctrl", "resync the replicas of a mirrored disk"),
    clp("clpcfctrl", "push a configuration to all servers, or fetch it"),
    clp("clplogcmd", "write a line into the log, from a script"),
    clp("clplogcc", "gather the logs of all servers in one archive"),
    clp("clplcnsc", "report that no licence is needed"),
    clp("clplcnc", "report that no licence is needed"),
    clp("clp_ora10mon", "watch a database in the foreground"),
    crs("crsctl", "manage resources and each server's cluster stack"),
    crs("srvctl", "manage addresses, listeners, databases and services"),
    crs("olsnodes", "list the servers"),
    crs("oifcfg", "list and change the networks"),
    crs("ocrconfig", "back up and restore the registry"),
    crs("ocrcheck", "check the registry's integrity"),
    crs("ocrdump", "dump the registry's contents"),
    crs("crs_stat", "name the command that replaces it"),
];

/// Whether `name` is a compatibility command.
#[must_use]
pub fn knows(name: &str) -> bool {
    COMPAT_COMMANDS.iter().any(|command| command.name == name)
}

pub(super) async fn perform(context: &Context, verb: CompatVerb) -> Result<ExitCode, AppError> {
    match verb {
        CompatVerb::Install { folder, program } => links::install(context, &folder, program)?,
        CompatVerb::Remove { folder } => links::remove(context, &folder)?,
        CompatVerb::List => context.out.show(&COMPAT_COMMANDS, |commands| {
            let row =
                |command: &CompatCommand| vec![Cell::new(command.name, Style::Bold), command.about.into()];
            let rows: Vec<Vec<Cell>> = commands.iter().map(row).collect();
            table(&["COMMAND", "DESCRIPTION"], &rows, context.out.color)
        })?,
        CompatVerb::Run { name, words } => return run(context, &name, &words).await,
    }
    Ok(ExitCode::SUCCESS)
}

async fn run(context: &Context, name: &str, args: &[String]) -> Result<ExitCode, AppError> {
    let Some(command) = COMPAT_COMMANDS.iter().find(|command| command.name == name) else {
        let known: Vec<&str> = COMPAT_COMMANDS.iter().map(|command| command.name).collect();
        return Err(AppError::Invalid(format!("{name} is not one of {}", known.join(", "))));
    };
    if args.first().is_some_and(|arg| arg == "--help" || arg == "-help") {
        let text = format!(
            "{name}: {}\n\nIts options are described in docs/{}",
            command.about,
            command.family.doc_page()
        );
        context.out.text(&text)?;
        return Ok(ExitCode::SUCCESS);
    }
    match command.family {
        Family::Clusterpro => clp::perform(context, name, args).await,
        Family::Oracle => crs::perform(context, name, args).await,
    }
}

/// The error for an unsupported command or option, with its replacement.
fn unsupported(invocation: &str, remedy: &str) -> AppError {
    AppError::Coded {
        code: "TSK-1661".to_owned(),
        message: format!("`{invocation}` is not supported"),
        remedy: remedy.to_owned(),
        exit: Exit::Usage,
    }
}

/// Names the instances whose start waits for a server that is down.
///
/// # Errors
/// When that is true of all, so that nothing starts now.
fn report_postponed(context: &Context, acted: &[AffectedInstance]) -> Result<(), AppError> {
    let line =
        |one: &AffectedInstance| Some(format!("{} starts when {} is up", one.unit, one.waits_for.as_ref()?));
    let lines: Vec<String> = acted.iter().filter_map(line).collect();
    if !lines.is_empty() && lines.len() == acted.len() {
        return Err(AppError::Failed(format!("nothing has started yet: {}", lines.join("; "))));
    }
    lines.iter().for_each(|line| context.out.say(line));
    Ok(())
}

// Former names.
#[doc(hidden)]
pub use self::CompatVerb as FacesVerb;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_name_of_its_own_and_one_line() {
        let mut names: Vec<&str> = COMPAT_COMMANDS.iter().map(|command| command.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), COMPAT_COMMANDS.len());
        assert!(
            COMPAT_COMMANDS.iter().all(|command| !command.about.contains('\n') && command.about.len() < 80)
        );
        assert!(knows("clpstat") && !knows("tasuki") && !knows("ls"));
    }
}
