//! The command line: `tasuki NOUN VERB`, one file per noun. Data goes to stdout, messages to stderr.
//!
//! It has no cluster logic of its own: it queries a node through [`Client`] and prints the result, using
//! `tasuki-render`. Offline commands call the same functions as the node.
//!
//! The crate also has the CLUSTERPRO and Oracle Clusterware commands ([`compat`]) and the local trial cluster
//! ([`lab`]). The binary itself is in the `tasuki` crate.

mod alert;
pub mod args;
mod backup;
mod certificate;
pub mod check;
mod cluster;
mod collect;
pub mod compat;
mod completion;
mod config;
mod crew;
mod demo_http;
mod drill;
mod event;
mod explain;
pub mod fence;
mod group;
mod group_add;
pub mod guard;
pub mod history;
mod idempotent;
mod import;
mod incident;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
mod keys;
pub mod lab;
mod local;
mod lock;
mod manual;
mod member_wait;
pub mod mirror;
mod monitor;
mod names;
pub mod output;
mod password_prompt;
pub mod plan;
pub mod pool;
mod postgresql;
mod profile;
mod recover;
mod registry;
pub mod replay;
mod resource;
mod server;
mod shim_command;
mod shutdown;
mod single;
mod stack;
mod standby;
pub mod type_;
mod versions;
mod vote;
mod wait;
pub mod watch_database;
mod web;
pub mod witness;

use std::{
    io::{BufRead as _, IsTerminal as _, Read as _},
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, atomic::Ordering},
};

use clap::{ArgMatches, FromArgMatches as _};
use futures::future::LocalBoxFuture;
use serde::Serialize;
use tasuki_app::{AppError, error::Exit};
use tasuki_rpc::client::{Client, NodeEndpoint, ResponseFlags};

use self::{
    args::{AdminCommand, Options},
    internal::Admin,
    output::Output,
};

/// Runs `tasuki config build`. The program supplies it, because the command line does not depend on the web manager.
pub type ConfigBuilder = fn(Output, PathBuf, u16) -> LocalBoxFuture<'static, Result<(), AppError>>;

/// The longest line that a terminal delivers.
const MAX_ANSWER_BYTES: u64 = 4096;

/// State that all commands share.
struct Context {
    builder: ConfigBuilder,
    options: Options,
    out: Output,
    /// Flags that responses have set in their metadata.
    response_flags: Arc<ResponseFlags>,
}

impl Context {
    /// The node to connect to.
    fn target_node(&self) -> NodeEndpoint {
        let Options { data, address, identity, .. } = self.options.clone();
        NodeEndpoint { data, address, identity }
    }

    /// The client's requests are checked for hazards, unless a command opts out.
    async fn connect(&self) -> Result<Client, AppError> {
        let client = self.target_node().connect().await?.checked_unless(false);
        Ok(client.taking_old(self.response_flags.clone()).idempotent(self.options.idempotent).worded())
    }

    /// Whether the last request for a change made one. True if the node does not say.
    fn changed(&self) -> bool {
        !self.response_flags.unchanged.load(Ordering::Relaxed)
    }

    /// Prints the result of the last request for a change.
    fn show_outcome<T: Serialize>(
        &self,
        value: &T,
        human: impl FnOnce(&T) -> String,
    ) -> Result<(), AppError> {
        self.out.outcome(self.changed(), value, human)
    }

    /// Says that the answers so far came from a server without a quorum, if they did.
    fn warn_if_stale(&self) {
        if self.response_flags.may_be_old.load(Ordering::Relaxed) {
            self.out.say(tasuki_render::STALE_WARNING);
        }
    }

    /// Whether prompts are possible.
    fn is_interactive(&self) -> bool {
        !self.out.json && std::io::stdin().is_terminal()
    }

    /// Prompts for a line; `None` if the session is not interactive.
    fn prompt(&self, question: &str) -> Result<Option<String>, AppError> {
        if !self.is_interactive() {
            return Ok(None);
        }
        self.out.say(question);
        let mut line = String::new();
        let read = std::io::stdin().lock().take(MAX_ANSWER_BYTES).read_line(&mut line);
        read.map_err(|error| AppError::Failed(format!("the answer cannot be read: {error}")))?;
        Ok(Some(line))
    }

    /// Prompts for confirmation; `false` if the session is not interactive.
    fn confirm(&self, question: &str) -> Result<bool, AppError> {
        let line = self.prompt(&format!("{question} [y/N]"))?;
        Ok(line.is_some_and(|line| ["y", "yes"].contains(&line.trim().to_lowercase().as_str())))
    }
}

/// Runs a command and returns the exit code.
pub fn run(options: Options, noun: AdminCommand, builder: ConfigBuilder) -> ExitCode {
    run_parsed(options, noun, &ArgMatches::default(), builder)
}

/// Like [`run`], with the flags in `matches` that `noun` has no field for.
pub fn run_parsed(
    options: Options,
    noun: AdminCommand,
    matches: &ArgMatches,
    builder: ConfigBuilder,
) -> ExitCode {
    Admin::listed(noun, matches).run(options, builder)
}

/// Runs a command that [`AdminCommand`] has no variant for. `None` if `matches` has another.
#[must_use]
pub fn run_unlisted(matches: &ArgMatches, builder: ConfigBuilder) -> Option<ExitCode> {
    Some(Admin::added(matches).ok()??.run(Options::from_arg_matches(matches).ok()?, builder))
}

fn run_command(
    options: Options,
    builder: ConfigBuilder,
    shows_staleness: bool,
    command: impl AsyncFnOnce(&Context) -> Result<ExitCode, AppError>,
) -> ExitCode {
    let out = Output::of(&options);
    let context = Context { builder, options, out, response_flags: Arc::default() };
    // One thread is enough: a command waits for one thing at a time.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => return context.out.fail(&AppError::Failed(format!("cannot start: {error}"))),
    };
    let done = runtime.block_on(async {
        let done = command(&context).await;
        certificate::renew_if_due(&context).await;
        done
    });
    // A hung name lookup or reader must not keep the process alive.
    runtime.shutdown_background();
    match done {
        Ok(code)
            if code == ExitCode::SUCCESS && context.response_flags.may_be_old.load(Ordering::Relaxed) =>
        {
            if !shows_staleness {
                context.warn_if_stale();
            }
            ExitCode::from(Exit::Unreachable as u8)
        }
        Ok(code) => code,
        Err(error) => context.out.fail(&error),
    }
}

async fn perform(context: &Context, noun: AdminCommand, force: bool) -> Result<ExitCode, AppError> {
    match noun {
        AdminCommand::Cluster(verb) => return cluster::perform(context, verb).await,
        AdminCommand::Status => return cluster::perform(context, cluster::ClusterVerb::Status).await,
        AdminCommand::Group(verb) => return group::perform(context, verb).await,
        AdminCommand::Resource(verb) => return resource::perform(context, verb).await,
        AdminCommand::Type(verb) => type_::perform(context, verb).await?,
        AdminCommand::Pool(verb) => pool::perform(context, verb, force).await?,
        AdminCommand::Fence(verb) => fence::perform(context, verb, false).await?,
        AdminCommand::Mirror(verb) if context.options.idempotent => {
            return idempotent::mirror(context, verb).await;
        }
        AdminCommand::Mirror(verb) => return mirror::perform(context, verb).await,
        AdminCommand::Monitor(verb) => monitor::perform(context, verb).await?,
        AdminCommand::Vote(verb) => vote::perform(context, verb).await?,
        AdminCommand::Single(verb) => single::perform(context, verb).await?,
        AdminCommand::Stack(verb) => stack::perform(context, verb).await?,
        AdminCommand::Server(verb) => return server::perform(context, verb).await,
        AdminCommand::Config(verb) => config::perform(context, verb).await?,
        AdminCommand::Import(arguments) => import::perform(context, &arguments)?,
        AdminCommand::Registry(verb) => registry::perform(context, verb).await?,
        AdminCommand::Profile(verb) => profile::perform(context, verb).await?,
        AdminCommand::Alert(verb) => return alert::perform(context, verb).await,
        AdminCommand::Incident(verb) => incident::perform(context, verb).await?,
        AdminCommand::Event(verb) => event::perform(context, verb).await?,
        AdminCommand::Keys(verb) => keys::perform(context, verb).await?,
        AdminCommand::Lock(arguments) => return lock::perform(context, arguments).await,
        AdminCommand::Crew(verb) => return crew::perform(context, verb).await,
        AdminCommand::Log(verb) => collect::perform(context, verb).await?,
        AdminCommand::Web(verb) => web::perform(context, verb).await?,
        AdminCommand::Explain { name } => explain::perform(context, name).await?,
        AdminCommand::Plan(arguments) => plan::perform(context, arguments).await?,
        AdminCommand::Drill(arguments) => return drill::perform(context, arguments).await,
        AdminCommand::History(arguments) => history::perform(context, arguments).await?,
        AdminCommand::Check { nagios } => return check::perform(context, nagios).await,
        AdminCommand::Replay { id, limit, offline } => replay::perform(context, id, limit, offline).await?,
        AdminCommand::Faces(verb) => return compat::perform(context, verb).await,
        AdminCommand::Completion { shell } => completion::perform(shell)?,
        AdminCommand::Manual { to } => manual::perform(&to)?,
        AdminCommand::StandIn { name, words } => return shim_command::perform(context, &name, &words).await,
        AdminCommand::Names { words } => names::perform(context, &words).await,
        AdminCommand::DemoHttp(arguments) => demo_http::serve(&arguments)?,
    }
    Ok(ExitCode::SUCCESS)
}
