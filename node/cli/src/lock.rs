//! `tasuki lock NAME -- COMMAND`, `tasuki lock list`

use std::{ffi::OsString, future::pending, io, path::Path, pin::pin, process::ExitCode, time::Duration};

use clap::{Args, Subcommand};
use rustix::process::Signal as Sent;
use tasuki_app::{
    AppError,
    claims::{Claimant, LockOrCrew, LockState},
    error::Exit,
};
use tasuki_core::{registry::claims::LONGEST_DESCRIPTION, time::Timestamp};
use tasuki_render::internal::time_zone::time_text;
use tasuki_render::spans::span;
use tasuki_rpc::client::{Client, ResponseStream};
use tasuki_system::{clock, job::Job};
use tokio::{
    signal::unix::{Signal, SignalKind, signal},
    time::sleep,
};

use super::{
    Context,
    output::{Cell, Style, table},
    wait::interrupted,
};

const EXAMPLES: &str = "\
The command finds the lock's name in TASUKI_LOCK and its fencing token in TASUKI_LOCK_TOKEN. The exit code is that of \
the command; 4 when the lock was not free in time, and 5 when it was lost: then the command has been killed. \
Processes that the command leaves running are ended before the lock passes on.

Examples:
  tasuki lock nightly-backup -- /usr/local/bin/backup
  tasuki lock reindex --no-wait -- sh -c 'reindex --token \"$TASUKI_LOCK_TOKEN\"'";

/// The code with which a node refuses a claim that has ended.
const CLAIM_ENDED: &str = "TSK-1852";
/// The shortest interval between two renewals.
const MIN_RENEWAL_INTERVAL: Duration = Duration::from_millis(5);

/// `tasuki lock …`
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true, after_help = EXAMPLES)]
pub struct LockArgs {
    /// Other lock operations.
    #[command(subcommand)]
    verb: Option<LockVerb>,
    /// Name of the lock; it is created if necessary
    #[arg(required = true)]
    name: Option<String>,
    /// Maximum time to wait for the lock, like 30s or 2m (default: no limit)
    #[arg(long, value_name = "SPAN", value_parser = span)]
    wait: Option<Duration>,
    /// Fail at once if the lock is held
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// The command to run while the lock is held, with its arguments
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    command: Vec<OsString>,
}

/// `tasuki lock …` subcommands.
#[derive(Debug, Subcommand)]
pub enum LockVerb {
    /// List locks with their holders and waiters
    List,
}

pub(super) async fn perform(context: &Context, arguments: LockArgs) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    let LockArgs { verb: None, name: Some(name), wait, no_wait, command } = arguments else {
        context.out.show(&client.lock_list().await?, |locks| render_list(locks, context.out.color))?;
        return Ok(ExitCode::SUCCESS);
    };
    let wait = if no_wait { Some(Duration::ZERO) } else { wait };
    let mut states = client.lock_take(name.clone(), describe_holder(&command), wait).await?;
    let held = tokio::select! {
        held = wait_until_held(context, &name, &mut states) => held?,
        _ = tokio::signal::ctrl_c() => return Ok(interrupted()),
    };
    let ended = run(&client, states, &name, &held, &command).await;
    if ended.is_ok() {
        // Release explicitly, so that the next waiter need not wait for the node to notice this exit.
        release(context, &client, &held.claim).await;
    }
    ended
}

/// Describes the holder to waiters: the program's name without its arguments, which may be secret.
fn describe_holder(command: &[OsString]) -> String {
    let program = command.first().and_then(|program| Path::new(program).file_name()).unwrap_or_default();
    let program: String = program.to_string_lossy().chars().filter(|c| !c.is_control()).collect();
    let mut end = program.len().min(LONGEST_DESCRIPTION / 2);
    while !program.is_char_boundary(end) {
        end -= 1;
    }
    format!("{} (process {})", &program[..end], std::process::id())
}

async fn wait_until_held(
    context: &Context,
    name: &str,
    states: &mut ResponseStream<LockState>,
) -> Result<LockState, AppError> {
    let mut reported_holder = None;
    loop {
        let state = states.next().await?;
        if state.token.is_some() {
            return Ok(state);
        }
        let holder = state.programs.first().filter(|first| first.token.is_some());
        if let Some(Claimant { claim, server, by, says, .. }) = holder
            && reported_holder.as_ref() != Some(claim)
        {
            context.out.say(&format!("waiting for lock {name}, which is held on {server} by {by}: {says}"));
            reported_holder = Some(claim.clone());
        }
    }
}

async fn release(context: &Context, client: &Client, claim: &str) {
    match client.lock_release(claim.to_owned()).await {
        Ok(_) => {}
        // The lock was lost, or the node has already released it.
        Err(error) if error.code() == CLAIM_ENDED => {}
        Err(error) => {
            context.out.say(&format!("the lock will be released as soon as the node can record it: {error}"))
        }
    }
}

/// Runs the job until its whole process tree has ended, or the lock is lost.
async fn run(
    client: &Client,
    mut states: ResponseStream<LockState>,
    name: &str,
    held: &LockState,
    command: &[OsString],
) -> Result<ExitCode, AppError> {
    let failed = |error: io::Error| AppError::Failed(format!("the command cannot be run: {error}"));
    let not_run = |error: AppError| match error.code() {
        CLAIM_ENDED => lost_error(format!("lock {name} was lost before the command started")),
        _ => error,
    };
    let mut deadline = add_millis(clock::now(), held.for_ms);
    let token = held.token.unwrap_or_default().to_string();
    let environment = [("TASUKI_LOCK", name), ("TASUKI_LOCK_TOKEN", &token)];
    let mut job = Job::prepare(command, &environment).map_err(failed)?;
    let guarded = client.lock_confine(held.claim.clone(), job.pid()).await.map_err(not_run)?;
    if guarded.is_some() {
        deadline = renew(client, &held.claim, Duration::ZERO).await.map_err(not_run)?;
    }
    // A message of the stream can be arbitrarily old when it is read. It may extend the deadline only where the guard
    // enforces the real one, or where the node is too old to offer anything else.
    let by_request = guarded == Some(false);
    let next_renewal = |deadline: Timestamp| {
        renew(client, &held.claim, (deadline.since(clock::now()) / 4).max(MIN_RENEWAL_INTERVAL))
    };
    let mut renewal = pin!(next_renewal(deadline));

    // On a terminal the command gets these signals too, and decides how to react.
    let _heard_and_not_followed = [SignalKind::interrupt(), SignalKind::quit()].map(signal);
    let mut passed_on = ForwardedSignals::new().map_err(failed)?;
    let expired = || "the node did not confirm it in time".to_owned();
    let why = loop {
        job.run_until(deadline);
        tokio::select! {
            biased;
            status = job.wait() => match status {
                Some(status) => return Ok(ExitCode::from(status)),
                None if deadline <= clock::now() => break expired(),
                None => break "the lease expired, the node restarted, or the job's supervisor was killed".to_owned(),
            },
            state = states.next() => match state {
                Ok(state) if !by_request => deadline = deadline.max(add_millis(clock::now(), state.for_ms)),
                Ok(_) => {}
                Err(AppError::Unreachable(_)) => break "the connection to the node ended".to_owned(),
                Err(why) => break why.to_string(),
            },
            renewed = &mut renewal, if by_request => {
                match renewed {
                    Ok(later) => deadline = deadline.max(later),
                    Err(why) if why.code() == CLAIM_ENDED => break why.to_string(),
                    // Retry until the deadline.
                    Err(_) => {}
                }
                renewal.set(next_renewal(deadline));
            }
            () = sleep(deadline.since(clock::now())) => break expired(),
            sent = passed_on.next() => job.forward(sent),
        }
    };
    let outcome = match job.kill() {
        Ok(left) if left.is_empty() => "and the command killed".to_owned(),
        Ok(left) => format!("and processes {left:?} of the command could not be killed"),
        Err(error) => format!("and the command may still run ({error})"),
    };
    Err(lost_error(format!("lock {name} was lost, {outcome}: {why}")))
}

/// After a pause, asks until when the lock is held. The time counts from the request, however late the answer is (R41).
async fn renew(client: &Client, claim: &str, pause: Duration) -> Result<Timestamp, AppError> {
    sleep(pause).await;
    let asked = clock::now();
    Ok(add_millis(asked, client.lock_renew(claim.to_owned()).await?))
}

fn add_millis(start: Timestamp, millis: u64) -> Timestamp {
    start + Duration::from_millis(millis)
}

fn lost_error(message: String) -> AppError {
    AppError::Coded {
        code: "TSK-1854".to_owned(),
        message,
        remedy: "`tasuki cluster status` shows which servers are up; retry when this server is up".to_owned(),
        exit: Exit::Unreachable,
    }
}

/// Signals that are forwarded to the command.
struct ForwardedSignals {
    term: Signal,
    hup: Signal,
}

impl ForwardedSignals {
    fn new() -> io::Result<Self> {
        Ok(Self { term: signal(SignalKind::terminate())?, hup: signal(SignalKind::hangup())? })
    }

    async fn next(&mut self) -> Sent {
        tokio::select! {
            Some(()) = self.term.recv() => Sent::TERM,
            Some(()) = self.hup.recv() => Sent::HUP,
            else => pending().await,
        }
    }
}

fn render_list(locks: &[LockOrCrew], color: bool) -> String {
    if locks.is_empty() {
        return "no program holds a lock\n".to_owned();
    }
    let row = |name: &str, program: &Claimant| {
        let state = match program.token {
            Some(_) => Cell::new("held", Style::Good),
            None => Cell::new("waiting", Style::Warn),
        };
        vec![
            name.into(),
            state,
            program.token.map(|token| token.to_string()).unwrap_or_default().into(),
            program.server.as_str().into(),
            program.by.to_string().into(),
            time_text(program.since).into(),
            program.says.as_str().into(),
        ]
    };
    let rows = locks.iter().flat_map(|lock| lock.programs.iter().map(|program| row(&lock.name, program)));
    let heading = ["LOCK", "STATE", "TOKEN", "SERVER", "BY", "SINCE", "PROGRAM"];
    table(&heading, &rows.collect::<Vec<_>>(), color)
}
