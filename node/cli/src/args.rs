//! The top-level commands and the options that several commands share. Each command's subcommands are defined
//! in its own file.

use std::{path::PathBuf, time::Duration};

use clap::{Arg, ArgAction, Args, Parser, Subcommand, ValueEnum, builder::FalseyValueParser};
use tasuki_render::spans::span;

mod overview;
mod programs;

use self::overview::GroupedHelp as _;
pub use self::programs::{
    DemoHttpArgs, GuardArgs, LabArgs, LabVerb, NodeArgs, WatchDatabaseArgs, WitnessArgs, WitnessVerb,
};
use super::{
    alert::AlertVerb, cluster::ClusterVerb, collect::LogVerb, compat::CompatVerb, config::ConfigVerb,
    crew::CrewVerb, drill::DrillArgs, event::EventVerb, fence::FenceVerb, group::GroupVerb,
    history::HistoryArgs, import::ImportArgs, incident::IncidentVerb, keys::KeysVerb, lock::LockArgs,
    mirror::MirrorVerb, monitor::MonitorVerb, plan::PlanArgs, pool::PoolVerb, profile::ProfileVerb,
    registry::RegistryVerb, resource::ResourceVerb, server::ServerVerb, single::SingleVerb, stack::StackVerb,
    type_::TypeVerb, vote::VoteVerb, web::WebVerb,
};

const AFTER_HELP: &str = "\
To find out what happened:
  incident  after an outage: which fault caused it, and how long it lasted
  alert     to see what needs attention, and to acknowledge it
  history   to see who changed what, when and why
  event     to follow changes as they happen, or to feed them to a program

Exit codes:
  0    success
  1    failure
  2    invalid command line or argument
  3    no such server, group, resource, type, pool or registry key
  4    refused: conflicts with the current state
  5    no quorum, or the node cannot be reached
  6    permission denied
  130  interrupted while waiting; the operation continues

Errors have stable codes (TSK-nnnn); docs/errors has a page for each.";

/// High-availability cluster manager for Linux
#[derive(Debug, Parser)]
#[command(name = "tasuki", version, after_help = AFTER_HELP, max_term_width = 100, disable_help_subcommand = true)]
#[command(subcommands = [crate::postgresql::command()], group_commands = overview::TASKS, arg = local_time_flag())]
pub struct CommandLine {
    /// Global options.
    #[command(flatten)]
    pub options: Options,
    /// The command to run.
    #[command(subcommand)]
    pub word: TopCommand,
}

/// Options that every command accepts.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = OPTIONS_HEADING)]
pub struct Options {
    /// This server's data directory, which holds the node's local socket
    #[arg(
        long,
        global = true,
        env = "TASUKI_DATA",
        hide_env_values = true,
        value_name = "DIR",
        default_value = "/var/lib/tasuki"
    )]
    pub data: PathBuf,
    /// Connect to another server's node instead, at ADDRESS or ADDRESS:PORT
    #[arg(long, global = true, env = "TASUKI_ADDRESS", hide_env_values = true, value_name = "ADDRESS")]
    pub address: Option<String>,
    /// Directory with ca.pem and a client certificate (admin.pem and admin.key, or one other pair)
    #[arg(long, global = true, env = "TASUKI_IDENTITY", hide_env_values = true, value_name = "DIR")]
    pub identity: Option<PathBuf>,
    /// Print JSON instead of tables
    #[arg(long, global = true)]
    pub json: bool,
    /// Succeed if the requested state already holds, and report `changed` in the JSON
    #[arg(long, global = true)]
    pub idempotent: bool,
    /// When to use colours
    #[arg(long, global = true, value_enum, default_value_t = Color::Auto, value_name = "WHEN")]
    pub color: Color,
}

/// The heading of [`Options`] in the help.
const OPTIONS_HEADING: &str = "Options of every command";
pub(crate) const LOCAL_TIME: &str = "local-time";

/// An option of every command, for which [`Options`] has no field.
fn local_time_flag() -> Arg {
    Arg::new(LOCAL_TIME)
        .long(LOCAL_TIME)
        .global(true)
        .env("TASUKI_LOCAL_TIME")
        .hide_env_values(true)
        .action(ArgAction::SetTrue)
        .value_parser(FalseyValueParser::new())
        .help_heading(OPTIONS_HEADING)
        .help("Show the times in tables and logs in this machine's time zone, instead of UTC")
}

/// When to use colours.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Color {
    /// On a terminal, unless NO_COLOR is set
    Auto,
    /// Always
    Always,
    /// Never
    Never,
}

/// The top-level command.
#[derive(Debug, Subcommand)]
pub enum TopCommand {
    /// An administration command.
    #[command(flatten)]
    Noun(AdminCommand),
    /// Run a test cluster on this machine
    Lab(LabArgs),
    /// Run a witness (quorum device) for one or more clusters, on a machine that runs no groups
    Witness(WitnessArgs),
    /// Monitor a database in the foreground, and exit when it stops responding
    WatchDatabase(WatchDatabaseArgs),
    /// Run the guard process, which starts the node and self-fences the server
    #[command(hide = true)]
    Guard(GuardArgs),
    /// Run the node process (started by the guard)
    #[command(hide = true)]
    Node(NodeArgs),
}

/// Administration commands.
#[derive(Debug, Subcommand)]
pub enum AdminCommand {
    /// Show the state of the cluster (short for `tasuki cluster status`)
    Status,
    /// Create, inspect and control the cluster
    #[command(subcommand)]
    Cluster(ClusterVerb),
    /// Add, start, stop and move failover groups
    #[command(subcommand)]
    Group(GroupVerb),
    /// Show, restart and change resources, in groups or standalone, and read their logs
    #[command(subcommand)]
    Resource(ResourceVerb),
    /// Manage resource types
    #[command(subcommand)]
    Type(TypeVerb),
    /// Manage server pools
    #[command(subcommand)]
    Pool(PoolVerb),
    /// Add, remove, drain and shut down servers
    #[command(subcommand)]
    Server(ServerVerb),
    /// Run a single server without a cluster
    #[command(subcommand)]
    Single(SingleVerb),
    /// Inspect Tasuki's own components
    #[command(subcommand)]
    Stack(StackVerb),
    /// Fence servers (STONITH) and test fencing devices
    #[command(subcommand)]
    Fence(FenceVerb),
    /// Manage mirrored disks (replicated volumes)
    #[command(subcommand)]
    Mirror(MirrorVerb),
    /// Inspect, suspend and resume monitors (health checks)
    #[command(subcommand)]
    Monitor(MonitorVerb),
    /// Manage voting files on shared storage
    #[command(subcommand)]
    Vote(VoteVerb),
    /// Validate, push and roll back the cluster configuration
    #[command(subcommand)]
    Config(ConfigVerb),
    /// Convert a keepalived, Pacemaker, DRBD, Patroni or CLUSTERPRO configuration (offline)
    Import(ImportArgs),
    /// Inspect, back up and restore the cluster registry and the local registry
    #[command(subcommand)]
    Registry(RegistryVerb),
    /// Inspect the profile: a server's signed bootstrap configuration
    #[command(subcommand)]
    Profile(ProfileVerb),
    /// List and show incidents: faults, and the outages that they caused
    #[command(subcommand)]
    Incident(IncidentVerb),
    /// List and acknowledge cluster alerts
    #[command(subcommand)]
    Alert(AlertVerb),
    /// Follow cluster events
    #[command(subcommand)]
    Event(EventVerb),
    /// Rotate the cluster's keys and certificate authority
    #[command(subcommand)]
    Keys(KeysVerb),
    /// Run a command while holding a cluster-wide lock
    Lock(LockArgs),
    /// Join and list crews (cluster-wide process groups)
    #[command(subcommand)]
    Crew(CrewVerb),
    /// Collect a support bundle from all servers
    #[command(subcommand)]
    Log(LogVerb),
    /// Log in to the web manager
    #[command(subcommand)]
    Web(WebVerb),
    /// Explain the placement of a group or resource, and why other servers were not chosen
    Explain {
        /// A group, an instance (db#1), or a resource with all its instances
        name: String,
    },
    /// Simulate a failure or a change without applying it
    Plan(PlanArgs),
    /// Inject a fault on purpose, measure the outage and write a report
    Drill(DrillArgs),
    /// Show what changed, when, by whom and why, oldest first
    History(HistoryArgs),
    /// One-line health check for monitoring systems (exit code 0: OK, 1: warning, 2: critical)
    #[command(arg = crate::check::now_flag())]
    Check {
        /// Add performance data, and exit with 3 (unknown) if the node does not answer
        #[arg(long)]
        nagios: bool,
    },
    /// Replay one of this server's decisions from its recorded input; without an ID, list them
    Replay {
        /// Decision ID
        id: Option<u64>,
        /// Maximum number of decisions to list
        #[arg(long, short = 'n', default_value_t = 20, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
        /// Read the data directory (--data) instead of querying the node
        #[arg(long, conflicts_with = "address")]
        offline: bool,
    },
    /// CLUSTERPRO and Oracle compatibility commands
    #[command(subcommand, visible_alias = "compat")]
    Faces(CompatVerb),
    /// Print a shell completion script
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Generate the man pages of all commands
    Manual {
        /// Output directory
        #[arg(long, value_name = "DIR")]
        to: PathBuf,
    },
    /// Print completion candidates (used by the completion scripts)
    #[command(name = "__names", hide = true)]
    Names {
        /// The words after the program's name; the last one is incomplete
        #[arg(last = true)]
        words: Vec<String>,
    },
    /// Run a shim for another cluster manager's command (used by resource agents)
    #[command(name = "__stand-in", hide = true)]
    StandIn {
        /// Name of the command
        name: String,
        /// Its arguments
        #[arg(last = true)]
        words: Vec<String>,
    },
    /// Run a small HTTP service for demonstrations
    #[command(name = "__demo-http", hide = true)]
    DemoHttp(DemoHttpArgs),
}

/// How long to wait for the outcome.
#[derive(Clone, Copy, Debug, Args)]
pub struct WaitOptions {
    /// Do not wait for the outcome
    #[arg(long)]
    pub no_wait: bool,
    /// Wait for the outcome (the default)
    #[arg(long, hide = true, conflicts_with = "no_wait")]
    pub wait: bool,
    /// Maximum time to wait, like 30s or 2m (default: no limit)
    #[arg(long, value_name = "SPAN", value_parser = span, conflicts_with = "no_wait")]
    pub timeout: Option<Duration>,
}

/// Optional `--attr` flags.
#[derive(Clone, Debug, Args)]
pub struct Attributes {
    /// Set an attribute, like load=3; `tasuki type show TYPE` lists them
    #[arg(long = "attr", value_name = "KEY=VALUE", value_parser = parse_attribute)]
    pub attributes: Vec<(String, String)>,
}

/// At least one `--attr` flag.
#[derive(Clone, Debug, Args)]
pub struct RequiredAttributes {
    /// Set an attribute, like load=3; an empty value restores the type's default
    #[arg(long = "attr", value_name = "KEY=VALUE", value_parser = parse_attribute, required = true)]
    pub attributes: Vec<(String, String)>,
}

/// Options of commands that edit the configuration.
#[derive(Clone, Copy, Debug, Args)]
pub struct EditOptions {
    /// Validate on every server, but change nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// Parses `KEY=VALUE`.
pub(super) fn parse_attribute(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => Ok((key.trim().to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not KEY=VALUE, like load=3")),
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    AdminCommand as Noun, EditOptions as Editing, RequiredAttributes as SomeAttributes, TopCommand as Word,
    WaitOptions as Waiting,
};

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        CommandLine::command().debug_assert();
    }

    #[test]
    fn no_command_gives_an_option_of_every_command_another_meaning() {
        fn assert_no_shadowing(command: &clap::Command, of_all: &[&clap::Arg], path: &str) {
            for own in command.get_arguments().filter(|own| !own.is_global_set()) {
                let same = |other: &&&clap::Arg| {
                    own.get_id() == other.get_id()
                        || own.get_long().is_some_and(|it| other.get_long() == Some(it))
                };
                let taken = of_all.iter().find(same).map(|other| other.get_id());
                assert_eq!(taken, None, "{path} would not see its own {}", own.get_id());
            }
            for one in command.get_subcommands() {
                assert_no_shadowing(one, of_all, &format!("{path} {}", one.get_name()));
            }
        }
        let command = CommandLine::command();
        let of_all: Vec<&clap::Arg> = command.get_arguments().filter(|it| it.is_global_set()).collect();
        assert!(of_all.len() >= 5, "{of_all:?}");
        assert_no_shadowing(&command, &of_all, "tasuki");
    }

    #[test]
    fn attributes_are_keys_with_values() {
        assert_eq!(parse_attribute("check_interval=10s"), Ok(("check_interval".into(), "10s".into())));
        assert_eq!(parse_attribute("start=/bin/a b=c"), Ok(("start".into(), "/bin/a b=c".into())));
        assert_eq!(parse_attribute("comment="), Ok(("comment".into(), String::new())));
        assert!(parse_attribute("check_interval").is_err() && parse_attribute("=10s").is_err());
    }
}
