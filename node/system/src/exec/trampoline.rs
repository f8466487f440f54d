//! The trampoline between the node and a program: a new process of this build enters the resource's cgroup,
//! switches user and executes the program. So the node runs no code between fork and exec.

use std::{
    ffi::{CString, OsString},
    fs::{self, File},
    io::Write,
    os::{fd::OwnedFd, unix::process::CommandExt},
    path::{Path, PathBuf},
    process::Command,
};

use nix::{
    sys::{
        prctl::set_pdeathsig,
        signal::{SigHandler, SigSet, Signal, signal as set_handler},
    },
    unistd::{User, dup2_stdin, geteuid, getppid, initgroups, setgid, setsid, setuid},
};
use rustix::process::{Resource, Rlimit, getrlimit, setpriority_process, setrlimit};
use tasuki_core::config::ENVIRONMENT_FILE;

use super::{
    environment_file,
    no_tcp::{NO_TCP_VARIABLE, forbid_tcp},
    subreaper,
};
use crate::confinement::add_subreaper;

/// The hidden command of the binary that calls [`trampoline`] with the arguments after it.
pub const TRAMPOLINE_COMMAND: &str = "__run";

/// How much memory a program may lock, in bytes: as much as systemd grants its services.
const MAX_LOCKED_BYTES: u64 = 8 << 20;

/// The parsed arguments.
#[derive(Debug, Default)]
struct TrampolineArgs {
    /// The node's pid. If the node has exited, nothing is started.
    parent: i32,
    cgroup: Option<PathBuf>,
    user: Option<String>,
    directory: Option<PathBuf>,
    nice: Option<i32>,
    open_files: Option<u64>,
    /// It belongs to no resource, and must not outlive the node.
    dies_with_node: bool,
    /// The guard runs it, as the leader of a process group.
    for_guard: bool,
    /// It exits by itself, and shares the session of its subreaper.
    leaves_processes: bool,
    /// It runs under a subreaper with this executable.
    subreaper: Option<PathBuf>,
    /// This process is the subreaper of the command with this pid.
    reaps: Option<i32>,
    command: Vec<OsString>,
}

/// Executes the program that `arguments` name. Errors go to the pipe on standard input, which closes on a
/// successful exec.
pub fn trampoline(arguments: impl Iterator<Item = OsString>) -> ! {
    let why = match take_report() {
        Ok(mut report) => {
            let why = match parse(arguments).and_then(|args| exec_program(args, &mut report)) {
                Ok(never) => match never {},
                Err(why) => why,
            };
            let _the_reader_may_be_gone = report.write_all(why.as_bytes());
            std::process::exit(127)
        }
        Err(error) => error.to_string(),
    };
    let _nobody_reads = writeln!(std::io::stderr(), "{why}");
    std::process::exit(127)
}

fn take_report() -> std::io::Result<File> {
    let report: OwnedFd = rustix::io::fcntl_dupfd_cloexec(std::io::stdin(), 3)?;
    dup2_stdin(File::open("/dev/null")?)?;
    Ok(File::from(report))
}

fn parse(mut arguments: impl Iterator<Item = OsString>) -> Result<TrampolineArgs, String> {
    let mut args = TrampolineArgs::default();
    while let Some(name) = arguments.next() {
        if name == "--" {
            args.command = arguments.collect();
            return Ok(args);
        }
        let value = arguments.next().ok_or_else(|| format!("{} has no value", name.display()))?;
        let text = || value.to_str().map(str::to_owned).ok_or("not UTF-8".to_owned());
        match name.to_str() {
            Some("--parent") => args.parent = text()?.parse().map_err(|_| "--parent is not a number")?,
            Some("--cgroup") => args.cgroup = Some(value.into()),
            Some("--user") => args.user = Some(text()?),
            Some("--dir") => args.directory = Some(value.into()),
            Some("--nice") => args.nice = Some(text()?.parse().map_err(|_| "--nice is not a number")?),
            Some("--open-files") => {
                args.open_files = Some(text()?.parse().map_err(|_| "--open-files is not a number")?);
            }
            Some("--end") => args.dies_with_node = text()? == "with-node",
            Some("--for") => args.for_guard = text()? == "guard",
            Some("--left") => args.leaves_processes = text()? == "kept",
            Some("--subreaper") => args.subreaper = Some(value.into()),
            Some(subreaper::REAP_OPTION) => {
                return Ok(TrampolineArgs { reaps: text()?.parse().ok(), ..args });
            }
            _ => return Err(format!("unknown argument {}", name.display())),
        }
    }
    Err("no command".to_owned())
}

fn exec_program(args: TrampolineArgs, report: &mut File) -> Result<!, String> {
    let failed = |step: &str, error: &dyn std::fmt::Display| format!("{step}: {error}");
    if let Some(command) = args.reaps {
        subreaper::reap(command, report);
    }
    // The guard cannot find this process until it is in its cgroup, so it must not outlive the node. The parent
    // may have died before the signal was set, hence the check.
    let die_with = |parent: i32| {
        set_pdeathsig(Signal::SIGKILL).map_err(|error| failed("parent death signal", &error))?;
        if getppid().as_raw() == parent { Ok(()) } else { Err("the node has ended".to_owned()) }
    };
    die_with(args.parent)?;
    let forked = args.subreaper.as_ref().map(|program| subreaper::fork_under_subreaper(program, report));
    let subreaper = forked.transpose().map_err(|error| failed("cannot fork the command", &error))?;
    subreaper.map_or(Ok(()), |subreaper| die_with(subreaper.pid))?;
    if let Some(cgroup) = &args.cgroup {
        fs::write(cgroup.join("cgroup.procs"), "0")
            .map_err(|error| failed(&format!("entering {}", cgroup.display()), &error))?;
        // Only now, or this process would look like one that has escaped.
        if let Some(Err(error)) = subreaper.map(|subreaper| add_subreaper(cgroup, subreaper)) {
            eprintln!("tasuki: an orphan that leaves {} will not be found: {error}", cgroup.display());
        }
    }
    let shares_session = args.for_guard || args.leaves_processes && subreaper.is_some();
    if !shares_session {
        setsid().map_err(|error| failed("new session", &error))?;
    }
    SigSet::empty().thread_set_mask().map_err(|error| failed("signal mask", &error))?;

    crate::scheduling::expose_to_oom_killer(None);
    // The guard needs real-time priority, and resources must not outrank it.
    let never = Rlimit { current: Some(0), maximum: Some(0) };
    setrlimit(Resource::Rtprio, never).map_err(|error| failed("real-time priority", &error))?;
    // Do not inherit the guard's limit on locked memory. A program can still raise its own.
    let locked = getrlimit(Resource::Memlock);
    let usual = locked.current.map_or(MAX_LOCKED_BYTES, |now| now.min(MAX_LOCKED_BYTES));
    let usual = Rlimit { current: Some(usual), ..locked };
    setrlimit(Resource::Memlock, usual).map_err(|error| failed("locked memory", &error))?;

    if let Some(nice) = args.nice {
        match setpriority_process(None, nice) {
            // An unprivileged node under `nice` cannot return to ordinary priority.
            Err(rustix::io::Errno::ACCESS) if nice >= 0 => {}
            result => result.map_err(|error| failed(&format!("nice value {nice}"), &error))?,
        }
    }

    if let Some(files) = args.open_files {
        let limit = Rlimit { current: Some(files), maximum: Some(files) };
        setrlimit(Resource::Nofile, limit).map_err(|error| failed(&format!("{files} open files"), &error))?;
    }

    let (program, arguments) = args.command.split_first().ok_or("no command")?;
    let mut command = Command::new(program);
    command.args(arguments);
    // The program's user need not be able to read it.
    if let Some(file) = std::env::var_os(ENVIRONMENT_FILE) {
        command.env_remove(ENVIRONMENT_FILE).envs(environment_file::read(Path::new(&file))?);
    }
    if std::env::var_os(NO_TCP_VARIABLE).is_some() {
        command.env_remove(NO_TCP_VARIABLE);
        forbid_tcp().map_err(|error| failed("forbidding TCP", &error))?;
    }
    if let Some(name) = &args.user {
        let user = become_user(name)?;
        command.env("HOME", user.dir).env("SHELL", user.shell).env("USER", name).env("LOGNAME", name);
    }
    if let Some(directory) = &args.directory {
        std::env::set_current_dir(directory)
            .map_err(|error| failed(&format!("directory {}", directory.display()), &error))?;
    }
    // From here on it belongs to its resource and outlives the node. Or it dies with the node, and the signal
    // must be set again after a change of user.
    let at_the_nodes_end = args.dies_with_node.then_some(Signal::SIGKILL);
    set_pdeathsig(at_the_nodes_end).map_err(|error| failed("parent death signal", &error))?;
    if args.dies_with_node && getppid().as_raw() != args.parent {
        return Err("the node has ended".to_owned());
    }
    reset_signals();
    Err(command.exec().to_string())
}

/// Resets all signals to their defaults. The node may have inherited ignored ones, as from a shell's
/// background job, and the program would too.
#[allow(unsafe_code)] // changing a signal's disposition is unsafe
fn reset_signals() {
    for signal in Signal::iterator() {
        // SAFETY: no handler is installed, only taken out; what is ignored or handled so far is not needed
        // any more.
        let _two_of_them_cannot_be_changed = unsafe { set_handler(signal, SigHandler::SigDfl) };
    }
}

fn become_user(name: &str) -> Result<User, String> {
    let failed = |error: nix::Error| format!("becoming user {name}: {error}");
    let user = User::from_name(name).map_err(failed)?.ok_or(format!("there is no user {name}"))?;
    if user.uid != geteuid() {
        let c_name = CString::new(name).map_err(|_| format!("there is no user {name}"))?;
        initgroups(&c_name, user.gid).map_err(failed)?;
        setgid(user.gid).map_err(failed)?;
        setuid(user.uid).map_err(failed)?;
    }
    Ok(user)
}
