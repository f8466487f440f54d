//! The lab's main process: forms the cluster, shows the service, serves the subcommands' requests, and shuts
//! everything down when it is asked to exit.

use std::{
    io,
    path::Path,
    time::{Duration, Instant},
};

use serde::Serialize;
use serde_json::json;
use tasuki_app::wall_now;
use tasuki_core::time::WallTime;
use tasuki_system::process::ProcessId;
use tokio::{
    net::{UnixListener, UnixStream},
    signal::unix::{Signal, SignalKind, signal},
    sync::{mpsc, watch},
};

use super::{
    addresses::{self, Reservation},
    control::{self, Request, Response},
    directory::{self, Lock},
    error::LabError,
    form::{self, GuardEnded, report_step},
    power,
    screen::{self, Screen},
    service::{self, Service},
    state::{Lab, LabState, SERVERS, ServerPower},
};
use crate::output::Style;

/// Refresh interval of the status line.
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
/// How long the demo service may take to respond once the cluster has formed.
const SERVICE_READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs a lab until it is stopped.
pub(super) fn run(dir: &Path, keep: bool, screen: &mut Screen, hints: &Hints) -> Result<(), LabError> {
    let began = Instant::now();
    let (_lock, _reservation, mut lab) = open(dir, keep)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(LabError::io("starting the runtime"))?;
    let ended = runtime.block_on(form_and_serve(&mut lab, screen, hints, began));
    runtime.shutdown_background();
    screen.clear_status_line();
    // Before the lock is released, so that a waiting subcommand finds nothing of this lab.
    let down = tear_down(&mut lab, keep);
    let why = ended?;
    down?;
    let path = dir.display();
    let rest = if keep { format!("{path} is kept") } else { format!("{path} is removed") };
    screen.event(&json!({ "event": "down", "because": why }), &format!("{why}: everything is down, {rest}"));
    Ok(())
}

/// The parts of the suggested commands.
#[derive(Debug)]
pub(super) struct Hints {
    /// The name by which this program was invoked.
    pub(super) program: String,
    /// `lab`, with `--dir` if one was given.
    pub(super) lab: String,
}

/// Prepares the directory for a new lab.
fn open(dir: &Path, keep: bool) -> Result<(Lock, Reservation, Lab), LabError> {
    directory::prepare(dir)?;
    let taken = |what| LabError::Taken { what, place: dir.to_owned() };
    let lock = Lock::create(dir)?.ok_or_else(|| taken("a lab is already running"))?;
    if let Some(before) = Lab::load(dir)? {
        if before.state.kept {
            return Err(taken("a lab was kept"));
        }
        if SERVERS.iter().any(|server| before.is_on(server)) {
            return Err(taken("servers of a lab whose main process was killed are still running"));
        }
        // Left over from before a reboot: nothing runs, and it was not meant to be kept.
        for server in SERVERS {
            power::off(&before, server)?;
        }
        directory::remove(dir)?;
        return open(dir, keep);
    }
    let process = i32::try_from(std::process::id()).ok().and_then(ProcessId::of);
    let process =
        process.ok_or_else(|| LabError::io("reading /proc")(io::Error::from(io::ErrorKind::NotFound)))?;
    let prepared = addresses::reserve().and_then(|reservation| {
        let lab_addresses = reservation.addresses;
        let servers = Default::default();
        let state = LabState { process, began: wall_now(), place: lab_addresses, keep, kept: false, servers };
        let lab = Lab { dir: dir.to_owned(), state };
        lab.save()?;
        let config = addresses::configuration(lab_addresses, &power::executable()?);
        std::fs::write(dir.join("cluster.toml"), config)
            .map_err(LabError::io("writing the configuration"))?;
        Ok((reservation, lab))
    });
    match prepared {
        Ok((reservation, lab)) => Ok((lock, reservation, lab)),
        Err(error) => {
            directory::remove(dir)?;
            Err(error)
        }
    }
}

/// Powers all servers off in parallel, then removes or keeps the directory.
pub(super) fn tear_down(lab: &mut Lab, keep: bool) -> Result<(), LabError> {
    let ended: Vec<Result<(), LabError>> = std::thread::scope(|scope| {
        let lab = &*lab;
        let ending = SERVERS.map(|server| scope.spawn(move || power::off(lab, server)));
        ending.into_iter().filter_map(|thread| thread.join().ok()).collect()
    });
    ended.into_iter().collect::<Result<Vec<()>, _>>()?;
    for power in lab.state.servers.values_mut() {
        power.guard = None;
    }
    if !keep {
        return directory::remove(&lab.dir);
    }
    lab.state.kept = true;
    lab.save()
}

/// Forms the cluster and serves requests until a signal arrives; returns the reason for exiting.
async fn form_and_serve(
    lab: &mut Lab,
    screen: &mut Screen,
    hints: &Hints,
    began: Instant,
) -> Result<&'static str, LabError> {
    // Install the handlers before the first server starts, so that no signal skips the cleanup.
    let mut signals = Signals::new().map_err(LabError::io("signals"))?;
    let (ends, mut ended) = mpsc::unbounded_channel();
    print_intro(lab, screen);
    tokio::select! {
        why = signals.next() => return Ok(why),
        formed = form::form(lab, &ends, screen) => formed?,
    }
    let (seen, mut changes) =
        service::watch(lab.state.place.service_address()).map_err(LabError::io("starting a thread"))?;
    let first = tokio::select! {
        why = signals.next() => return Ok(why),
        first = tokio::time::timeout(SERVICE_READY_TIMEOUT, changes.recv()) => first,
    };
    let Ok(Some((_, service::Change::Up { server }))) = first else {
        return Err(LabError::Step {
            step: "the demonstration service".to_owned(),
            why: format!("no answer within {} s", SERVICE_READY_TIMEOUT.as_secs()),
            log: lab.log_path(SERVERS[0]),
        });
    };
    report_step(
        screen,
        "serves",
        &format!("http://{}/ from {server}", lab.state.place.service_address()),
        began,
    );
    let requests = UnixListener::bind(lab.socket_path()).map_err(LabError::io("the lab's socket"))?;
    print_hints(lab, screen, hints, &server);

    let mut redraw = tokio::time::interval(REDRAW_INTERVAL);
    loop {
        tokio::select! {
            why = signals.next() => return Ok(why),
            Some((at, change)) = changes.recv() => {
                let text = screen::format_change(at, &change, screen.color());
                screen.event(&ServiceEvent { at, change }, &text);
            }
            Some(guard) = ended.recv() => report_guard_exit(lab, screen, &guard)?,
            Ok((stream, _)) = requests.accept() => serve(lab, screen, stream, &seen, &ends).await,
            _ = redraw.tick() => {}
        }
        let line = screen::format_service(&seen.borrow(), wall_now(), screen.color());
        screen.set_status_line(line);
    }
}

/// A change of the service, as a JSON event.
#[derive(Serialize)]
struct ServiceEvent {
    at: WallTime,
    #[serde(flatten)]
    change: service::Change,
}

/// The signals that end the lab.
struct Signals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
    quit: Signal,
}

impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
            quit: signal(SignalKind::quit())?,
        })
    }

    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "interrupted",
            _ = self.terminate.recv() => "asked to end",
            _ = self.hangup.recv() => "the terminal is gone",
            _ = self.quit.recv() => "asked to quit",
        }
    }
}

/// Serves one request from a subcommand.
async fn serve(
    lab: &mut Lab,
    screen: &mut Screen,
    mut stream: UnixStream,
    seen: &watch::Receiver<Service>,
    ends: &mpsc::UnboundedSender<GuardEnded>,
) {
    let Some(request) = control::read_request(&mut stream).await else { return };
    let response = if request == Request::Service {
        Response::Service(seen.borrow().clone())
    } else {
        let at = wall_now();
        // This may block: the service is measured from another thread.
        match control::perform(lab, &request, ends) {
            Ok(done) => {
                let stamp = Style::Dim.paint(&screen::format_time(at), screen.color());
                let text = format!("{stamp}  {}", Style::Bold.paint(&done.text, screen.color()));
                screen.event(&done.event, &text);
                Response::Done { event: done.event, text: done.text }
            }
            Err(error) => error.into(),
        }
    };
    control::write_response(&mut stream, &response).await;
}

/// Reports a guard's exit, unless the lab killed it.
fn report_guard_exit(lab: &mut Lab, screen: &mut Screen, ended: &GuardEnded) -> Result<(), LabError> {
    let GuardEnded { server, pid, exit_status: how, clean_exit: in_order } = ended;
    let log = lab.log_path(server);
    let Some(power) = lab.state.servers.get_mut(server) else { return Ok(()) };
    if power.guard.is_none_or(|guard| guard.pid.cast_unsigned() != *pid) {
        return Ok(());
    }
    let at = wall_now();
    let text = if *in_order {
        *power = ServerPower { guard: None, since: at };
        lab.save()?;
        format!("{server} has stopped cleanly")
    } else {
        format!("the guard of {server} has exited ({how}); its log is {}", log.display())
    };
    let stamp = Style::Dim.paint(&screen::format_time(at), screen.color());
    let value =
        json!({ "at": at, "event": "guard_ended", "server": server, "how": how, "in_order": in_order });
    screen.event(&value, &format!("{stamp}  {text}"));
    Ok(())
}

fn print_intro(lab: &Lab, screen: &mut Screen) {
    let addresses = lab.state.place;
    let text = format!(
        "A Tasuki lab in {}: {} on 127.{octet}.1.1-3 (interconnect) and 127.{octet}.2.1-3 (public)",
        lab.dir.display(),
        SERVERS.join(", "),
        octet = addresses.octet,
    );
    let value = json!({ "event": "begins", "folder": lab.dir, "place": addresses, "servers": SERVERS });
    screen.event(&value, &text);
}

fn print_hints(lab: &Lab, screen: &mut Screen, hints: &Hints, server: &str) {
    let Hints { program, lab: lab_command } = hints;
    let other = SERVERS.iter().find(|name| **name != server).unwrap_or(&SERVERS[0]);
    let data = lab.data_dir(other);
    let verbs = [
        (format!("{lab_command} kill {server}"), "power off the active server"),
        (format!("{lab_command} start {server}"), "... and power it on again"),
        (format!("{lab_command} cut {server}"), "cut its links (only one: cut NAME public)"),
        (format!("{lab_command} heal"), "... and restore them"),
        (format!("{lab_command} status"), "show the cluster's status"),
        (format!("{lab_command} down"), "take everything down; Ctrl-C here does the same"),
    ];
    let width = verbs.iter().map(|(verb, _)| verb.len()).max().unwrap_or(0);
    let mut text = "\nType next, in another terminal:\n".to_owned();
    for (verb, what) in verbs {
        text.push_str(&format!("  {program} {verb:<width$}  {what}\n"));
    }
    let data = data.display();
    text.push_str(&format!(
        "Every other command works with a server's data directory:\n  {program} --data {data} group move demo\n\
         and this prints a link for your browser:\n  {program} --data {data} web login\n"
    ));
    screen.print_text(&text);
}
