//! Arguments of the long-running commands: lab, witness, guard, node and watch-database.

use std::{net::SocketAddr, path::PathBuf};

use clap::{Args, Subcommand};

/// `tasuki lab …`
#[derive(Debug, Args)]
pub struct LabArgs {
    /// The lab's directory (default: a per-user one in the runtime or temporary directory)
    #[arg(long, global = true, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Keep the directory, with its logs and registries, when the lab ends
    #[arg(long)]
    pub keep: bool,
    /// The subcommand; `up` by default.
    #[command(subcommand)]
    pub verb: Option<LabVerb>,
}

/// `tasuki lab …` subcommands.
#[derive(Debug, Subcommand)]
pub enum LabVerb {
    /// Start the lab and show its service until Ctrl-C
    Up,
    /// Kill all processes of a lab server, as a power loss would
    Kill {
        /// The server
        server: String,
    },
    /// Restart a server that was killed
    Start {
        /// The server
        server: String,
    },
    /// Cut a server's network links
    Cut {
        /// The server
        server: String,
        /// Only on this network
        network: Option<String>,
    },
    /// Restore a server's network links
    Heal {
        /// The server (default: all)
        server: Option<String>,
    },
    /// Show the status of the lab's cluster
    Status,
    /// Shut the lab down
    Down,
}

/// `tasuki witness …`
#[derive(Debug, Args)]
pub struct WitnessArgs {
    /// The subcommand; without one, serves every cluster in the data directory (--data).
    #[command(subcommand)]
    pub verb: Option<WitnessVerb>,
}

/// `tasuki witness …` subcommands.
#[derive(Debug, Subcommand)]
pub enum WitnessVerb {
    /// Become a witness of a cluster, with a token from `tasuki cluster token`
    Join {
        /// A member, as ADDRESS or ADDRESS:PORT
        #[arg(value_name = "ADDRESS")]
        member: String,
        /// Further members, tried in order
        #[arg(value_name = "ADDRESS")]
        others: Vec<String>,
        /// The join token
        #[arg(long, env = "TASUKI_TOKEN", hide_env_values = true)]
        token: String,
        /// The name of this [[witness]] in the configuration
        #[arg(long, value_name = "NAME", default_value = "witness")]
        name: String,
    },
    /// List the clusters that this witness serves, with their tie-break records
    List,
    /// Stop serving a cluster, and delete its data
    Leave {
        /// The cluster
        cluster: String,
        /// Confirm the deletion
        #[arg(long)]
        yes: bool,
    },
}

/// `tasuki guard`
#[derive(Debug, Args)]
pub struct GuardArgs {
    /// Runtime directory (default: /run/tasuki, or `run` in a non-default data directory)
    #[arg(long, env = "TASUKI_RUN", value_name = "DIR")]
    pub run: Option<PathBuf>,
    /// The watchdog device
    #[arg(long, value_name = "DEVICE")]
    pub watchdog: Option<PathBuf>,
    /// Never reboot or power off the machine; only log what would be done
    #[arg(long)]
    pub no_power: bool,
    /// Track processes by a mark in their environment instead of by cgroups
    #[arg(long)]
    pub marked: bool,
}

/// `tasuki node`
#[derive(Debug, Args)]
pub struct NodeArgs {
    /// Runtime directory (default: /run/tasuki, or `run` in a non-default data directory)
    #[arg(long, env = "TASUKI_RUN", value_name = "DIR")]
    pub run: Option<PathBuf>,
}

/// `tasuki watch-database`
#[derive(Clone, Debug, Args)]
pub struct WatchDatabaseArgs {
    /// A name for this watcher
    pub id: String,
    /// The database: postgresql://ADDRESS[:PORT][/DATABASE], mysql://ADDRESS, KIND:///PATH/OF/ITS/SOCKET, or an Oracle connect identifier
    #[arg(short = 'd', long, value_name = "CONNECT", required_unless_present = "stop")]
    pub connect: Option<String>,
    /// Database user [default: postgres, root or sys]
    #[arg(short = 'u', long, value_name = "USER")]
    pub user: Option<String>,
    /// Password; prefer the environment variable, because other local users can read a command line
    #[arg(
        short = 'p',
        long,
        env = "TASUKI_DATABASE_PASSWORD",
        hide_env_values = true,
        value_name = "PASSWORD"
    )]
    pub password: Option<String>,
    /// The table to write and read; it is created if necessary
    #[arg(short = 't', long, value_name = "TABLE", default_value = "tasuki_watch")]
    pub table: String,
    /// Seconds between probes
    #[arg(short = 'i', long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub interval: u32,
    /// Retries after a failed probe before the watcher exits
    #[arg(short = 'c', long, value_name = "COUNT", default_value_t = 2, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub retries: u32,
    /// Timeout of a query, in seconds
    #[arg(short = 'r', long, value_name = "SECONDS", default_value_t = 120, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub reply: u32,
    /// Stop the watcher of that name instead, and wait up to WAIT seconds for it to exit
    #[arg(long, value_name = "WAIT", num_args = 0..=1, default_missing_value = "0")]
    pub stop: Option<u32>,
}

/// `tasuki __demo-http`
#[derive(Debug, Args)]
pub struct DemoHttpArgs {
    /// Address to listen on
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub listen: SocketAddr,
}
