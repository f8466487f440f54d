//! The `tasuki` binary. Its first argument selects the guard, the node, the mirror process, a helper or the command line.

use std::{
    ffi::{OsStr, OsString},
    io::IsTerminal as _,
    path::Path,
    process::ExitCode,
    sync::LazyLock,
};

use clap::{CommandFactory as _, FromArgMatches as _};
use tasuki::{config_builder, exit_log, mirror_process, wiring, witness};
use tasuki_agents::{HEALTH_PORT_COMMAND, serve_health_port};
use tasuki_app::shim;
use tasuki_cli::{
    args::{CommandLine, Options},
    internal::Invocation,
    lab,
};
use tasuki_core::{registry::level::KNOWN, types::POSTGRESQL_AGENT};
use tasuki_postgresql::POSTGRESQL_COMMAND;
use tasuki_probes::HELPER_COMMAND;
use tasuki_system::{
    exec::{TRAMPOLINE_COMMAND, trampoline},
    guard::MIRROR_COMMAND,
    job::{SUPERVISOR_COMMAND, supervise},
    log,
    tethered::{HELD_COMMAND, exec_tethered},
};
use tracing_appender::non_blocking::{NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::fmt::writer::MakeWriterExt as _;

/// Capacity of the log queue, in lines, allocated at start. Further lines are dropped.
const LOG_QUEUE_LINES: usize = 8192;

/// Scripts take the second word of `tasuki --version`, so the details follow the number.
static VERSION: LazyLock<String> = LazyLock::new(|| {
    let commit = match include_str!(env!("TASUKI_COMMIT_FILE")).trim() {
        "" => String::new(),
        id => format!("commit {id:.12}, "),
    };
    format!("{} ({commit}feature level {KNOWN})", env!("CARGO_PKG_VERSION"))
});

fn main() -> ExitCode {
    // Checked first: these run between fork and exec of every program that a resource starts, and in probe
    // helpers.
    let mut arguments = std::env::args_os();
    if arguments.next().is_some_and(|name| Path::new(&name).ends_with(POSTGRESQL_AGENT)) {
        return tasuki_postgresql::run(arguments);
    }
    match arguments.next().as_deref().and_then(OsStr::to_str) {
        Some(POSTGRESQL_COMMAND) => return tasuki_postgresql::run(arguments),
        Some(TRAMPOLINE_COMMAND) => trampoline(arguments),
        Some(HELD_COMMAND) => return exec_tethered(arguments),
        Some(SUPERVISOR_COMMAND) => return supervise(arguments),
        Some(HELPER_COMMAND) => return tasuki_probes::run_helper(arguments),
        Some(HEALTH_PORT_COMMAND) => return serve_health_port(arguments),
        Some(MIRROR_COMMAND) => return mirror_process::run(arguments, log_to_stderr),
        _ => {}
    }
    let matches = CommandLine::command().version(VERSION.as_str()).get_matches_from(cli_args());
    let parsed =
        Options::from_arg_matches(&matches).and_then(|options| Ok((options, Invocation::parse(&matches)?)));
    let (options, invocation) =
        parsed.unwrap_or_else(|error| error.format(&mut CommandLine::command()).exit());
    match invocation {
        Invocation::Admin(command) => command.run(options, config_builder::run),
        Invocation::Guard(arguments) => tasuki_cli::guard::run(&options, &arguments),
        Invocation::Node(arguments) => {
            let _until_all_is_written = log_to_stderr();
            wiring::run(
                &options.data,
                &tasuki_cli::guard::runtime_dir(&options.data, arguments.run.as_deref()),
            )
        }
        Invocation::WatchDatabase(arguments) => tasuki_cli::watch_database::run(&options, arguments),
        Invocation::Lab(_) if !cfg!(feature = "lab") => {
            eprintln!("this program was built without the feature `lab`; build it with the default features");
            ExitCode::FAILURE
        }
        Invocation::Lab(arguments) => lab::run(&options, arguments),
        Invocation::Witness(arguments) => {
            let _until_all_is_written = arguments.verb.is_none().then(log_to_stderr);
            tasuki_cli::witness::run(&options, arguments, witness::run)
        }
    }
}

/// The command-line arguments. If the program is invoked under the name of another cluster manager's command,
/// the matching subcommand is inserted.
fn cli_args() -> Vec<OsString> {
    let mut args: Vec<OsString> = std::env::args_os().collect();
    let name = args.first().map(Path::new).and_then(Path::file_name);
    if name == Some(OsStr::new("clp_ora10mon")) {
        args.insert(1, "watch-database".into());
    } else if let Some(name) = name.and_then(OsStr::to_str).filter(|name| shim::NAMES.contains(name)) {
        let shim_args = ["__stand-in", name, "--"].map(OsString::from);
        args.splice(1..1, shim_args);
    } else if let Some(name) = name.and_then(OsStr::to_str).filter(|name| tasuki_cli::compat::knows(name)) {
        let compat_args = ["faces", "run", name, "--"].map(OsString::from);
        args.splice(1..1, compat_args);
    }
    args
}

/// Logs one line per event to stderr, filtered by `TASUKI_LOG`. A separate thread writes, so logging never
/// blocks; it runs until the returned guard is dropped.
fn log_to_stderr() -> WorkerGuard {
    let lines = NonBlockingBuilder::default().buffered_lines_limit(LOG_QUEUE_LINES);
    let (writer, writing) = lines.finish(std::io::stderr());
    tracing_subscriber::fmt()
        .with_env_filter(log::filter())
        .with_writer(log::JournalPriority::new(writer).with_filter(exit_log::is_logged))
        .with_ansi(std::io::stderr().is_terminal())
        .with_target(false)
        .init();
    writing
}
