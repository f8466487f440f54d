//! Collects this machine's logs and the output of standard diagnostic commands, one file each, for a support
//! bundle.

mod custom;
mod journal;
mod named_secrets;

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use futures::{StreamExt as _, future::BoxFuture, stream::BoxStream};
use nix::{
    sys::signal::{Signal, killpg},
    unistd::Pid,
};
use tasuki_app::{
    ports::{Machine, WallClock},
    support_bundle::FileChunk,
};
use tasuki_core::time::WallTime;
use tasuki_system::wall_clock;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    net::unix::pipe,
    process::{Child, Command},
    sync::mpsc,
    time::{Instant, timeout_at},
};
use tokio_stream::wrappers::ReceiverStream;

/// The local machine.
pub struct SystemLogs;

/// Timeout for a log, which may be long. Reports have a shorter one.
const LOG_TIMEOUT: Duration = Duration::from_secs(600);
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
const CHUNK_BYTES: usize = 64 << 10;
/// The system logs of a machine without journald.
const SYSLOG_FILES: [&str; 2] = ["/var/log/syslog", "/var/log/messages"];

/// Time synchronisation daemons, by process name.
const TIME_SYNC_DAEMONS: [&str; 7] =
    ["chronyd", "ntpd", "ntpd-rs", "systemd-timesyn", "openntpd", "phc2sys", "ntp-daemon"];

/// The diagnostic commands. None shows process arguments, which may contain passwords.
const REPORT_COMMANDS: &[(&str, &[&str])] = &[
    ("kernel", &["uname", "-a"]),
    ("uptime", &["uptime"]),
    ("memory", &["free", "-m"]),
    ("disks", &["df", "-hT"]),
    ("block-devices", &["lsblk", "-f"]),
    ("mounts", &["findmnt"]),
    ("addresses", &["ip", "address"]),
    ("routes", &["ip", "route", "show", "table", "all"]),
    ("links", &["ip", "-s", "link"]),
    ("listeners", &["ss", "-tulnp"]),
    ("processes", &["ps", "-eo", "pid,ppid,user,stat,lstart,time,rss,comm"]),
    ("services", &["systemctl", "list-units", "--all", "--no-pager", "--plain"]),
    ("clock", &["timedatectl"]),
    ("kernel-messages", &["dmesg", "-T"]),
];

impl Machine for SystemLogs {
    fn logs(&self, since: WallTime) -> BoxStream<'static, FileChunk> {
        let (to, found) = mpsc::channel(2);
        tokio::spawn(async move {
            tokio::select! {
                // The reader is gone, so stop the commands too.
                () = to.closed() => {}
                _read_or_gone = collect_all(since, &to) => {}
            }
        });
        ReceiverStream::new(found).boxed()
    }

    fn journal<'a>(
        &'a self,
        unit: &'a str,
        most: usize,
        since: WallTime,
    ) -> BoxFuture<'a, Result<Vec<(WallTime, String)>, String>> {
        Box::pin(journal::last_lines(unit, most, since))
    }

    fn clock_keeper(&self) -> Option<String> {
        if ["/run/systemd/container", "/.dockerenv", "/run/.containerenv"]
            .map(Path::new)
            .iter()
            .any(|file| file.exists())
        {
            return Some("its host: this is a container".to_owned());
        }
        let names = fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(|process| {
            process.file_name().to_str()?.parse::<u32>().ok()?;
            fs::read_to_string(process.path().join("comm")).ok()
        });
        let known =
            names.map(|name| name.trim().to_owned()).find(|name| TIME_SYNC_DAEMONS.contains(&name.as_str()));
        // If the kernel does not tell, assume that the clock is synchronised and leave it alone.
        let is_kept = || wall_clock::is_synchronised().unwrap_or(true);
        known.or_else(|| is_kept().then(|| "an unknown service, according to the kernel".to_owned()))
    }
}

/// The local wall clock.
pub struct SystemWallClock;

impl WallClock for SystemWallClock {
    fn lead(&self, by_us: i64) -> io::Result<()> {
        wall_clock::slew_clock(by_us)
    }
}

type Reader = mpsc::Sender<FileChunk>;
type SendResult = Result<(), mpsc::error::SendError<FileChunk>>;

async fn collect_all(since_then: WallTime, to: &Reader) -> SendResult {
    let since = format!("--since=@{}", since_then.0 / 1000);
    let journal = ["journalctl", "--no-pager", "--output=short-iso-precise", &since];
    let own = [&journal[..], &["--unit=tasuki", "--unit=tasuki-witness"]].concat();
    match own_log() {
        Some(file) => send_file("log/tasuki.log", &file, to).await?,
        None => run("log/tasuki.log", &own, LOG_TIMEOUT, to).await?,
    }
    if is_installed("journalctl") {
        run("log/system.log", &journal, LOG_TIMEOUT, to).await?;
    } else {
        for file in SYSLOG_FILES.map(Path::new).into_iter().filter(|file| file.is_file()) {
            send_file(&format!("log/{}", file.file_name().unwrap_or_default().display()), file, to).await?;
        }
    }
    for (name, argv) in REPORT_COMMANDS {
        run(&format!("machine/{name}.txt"), argv, REPORT_TIMEOUT, to).await?;
    }
    custom::collect_all(Path::new(custom::CONFIG_PATH), since_then, to).await
}

/// This process's log file, if its stderr is redirected to one.
fn own_log() -> Option<PathBuf> {
    let target = std::fs::read_link("/proc/self/fd/2").ok()?;
    target.is_file().then_some(target)
}

fn is_installed(program: &str) -> bool {
    env::split_paths(&search_path()).any(|dir| dir.join(program).is_file())
}

fn search_path() -> String {
    format!("{}:/usr/bin:/bin:/usr/sbin:/sbin", env::var("PATH").unwrap_or_default())
}

/// Copies a file, possibly including data appended meanwhile.
async fn send_file(name: &str, file: &Path, to: &Reader) -> SendResult {
    match tokio::fs::File::open(file).await {
        Ok(open) => send_stream(name, open, Instant::now() + LOG_TIMEOUT, to).await,
        Err(error) => send_line(name, &format!("{} cannot be read: {error}", file.display()), to).await,
    }
}

/// A process group, killed on drop.
struct Group {
    child: Child,
    running: bool,
}

impl Group {
    async fn wait(&mut self) -> io::Result<ExitStatus> {
        let ended = self.child.wait().await;
        self.running = false;
        ended
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        // The pid cannot be reused until the child has been reaped.
        if let (true, Some(leader)) = (self.running, self.child.id().and_then(|id| i32::try_from(id).ok())) {
            let _nothing_runs = killpg(Pid::from_raw(leader), Signal::SIGKILL);
        }
    }
}

/// Starts a program, with its stdout and stderr on the returned pipe.
fn start(argv: &[&str]) -> io::Result<(Group, pipe::Receiver)> {
    let [program, arguments @ ..] = argv else { return Err(io::ErrorKind::InvalidInput.into()) };
    let (printed, print) = io::pipe()?;
    let child = Command::new(program)
        .args(arguments)
        .env("PATH", search_path())
        .env("LC_ALL", "C.UTF-8")
        .stdin(Stdio::null())
        .stdout(print.try_clone()?)
        .stderr(print)
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    if let Some(pid) = child.id() {
        tasuki_system::scheduling::expose_to_oom_killer(Some(pid));
    }
    Ok((Group { child, running: true }, pipe::Receiver::from_owned_fd(printed.into())?))
}

/// Sends a program's stdout and stderr as the file `name`.
async fn run(name: &str, argv: &[&str], within: Duration, to: &Reader) -> SendResult {
    let program = argv.first().copied().unwrap_or_default();
    match start(argv) {
        Ok((mut group, printed)) => {
            let until = Instant::now() + within;
            send_stream(name, printed, until, to).await?;
            match timeout_at(until, group.wait()).await {
                Ok(Ok(status)) if !status.success() => {
                    send_line(name, &format!("{program}: {status}"), to).await
                }
                _ => Ok(()),
            }
        }
        Err(error) => send_line(name, &format!("{program} cannot be run: {error}"), to).await,
    }
}

async fn send_stream(
    name: &str,
    mut from: impl AsyncRead + Unpin,
    until: Instant,
    to: &Reader,
) -> SendResult {
    loop {
        let mut data = Vec::with_capacity(CHUNK_BYTES);
        match timeout_at(until, from.read_buf(&mut data)).await {
            // Send the final empty chunk too, so that an empty file is created.
            Ok(Ok(0)) => return to.send(FileChunk { file: name.to_owned(), data }).await,
            Ok(Ok(_)) => to.send(FileChunk { file: name.to_owned(), data }).await?,
            Ok(Err(error)) => return send_line(name, &format!("the rest cannot be read: {error}"), to).await,
            Err(_) => return send_line(name, "the rest is missing: it took too long", to).await,
        }
    }
}

async fn send_line(name: &str, what: &str, to: &Reader) -> SendResult {
    to.send(FileChunk { file: name.to_owned(), data: format!("{what}\n").into_bytes() }).await
}
