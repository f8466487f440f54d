//! The helper process: runs the probes that the node requests, and exits with the node.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::File,
    io,
    os::{fd::OwnedFd, unix::net::UnixStream as StdStream},
    process::ExitCode,
};

use nix::{
    sys::{prctl::set_pdeathsig, signal::Signal},
    unistd::dup2_stdin,
};
use tasuki_core::monitor::ProbeError;
use tasuki_system::scheduling;
use tokio::{net::UnixStream, sync::mpsc, task::AbortHandle};

use crate::{
    rights::{self, Rights},
    slots::BlockingSlots,
    table,
    wire::{self, Frame, HelperReply, HelperRequest, Inbox},
};

/// The hidden subcommand that calls [`run_helper`] with the remaining arguments.
pub const HELPER_COMMAND: &str = "__probe";

/// Runs as a helper until the node exits. Standard input is a socket to the node. Must be called before a
/// second thread exists.
pub fn run_helper(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let unprivileged = arguments.next().is_none_or(|rights| rights != Rights::Node.as_argument());
    match prepare_process(unprivileged).and_then(serve) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the health check helper failed: {error}");
            ExitCode::FAILURE
        }
    }
}

fn prepare_process(unprivileged: bool) -> io::Result<StdStream> {
    tasuki_system::scheduling::expose_to_oom_killer(None);
    let node: OwnedFd = rustix::io::fcntl_dupfd_cloexec(io::stdin(), 3)?;
    dup2_stdin(File::open("/dev/null")?)?;
    // On a busy machine, responses must be noticed in time, or healthy services would seem slow.
    scheduling::thread_ahead();
    if unprivileged && let Err(why) = rights::drop_privileges() {
        // Probing with too many privileges is better than not probing.
        eprintln!("the health check helper cannot drop its privileges: {why}");
    }
    // Changing the user clears the parent-death signal, so this comes last. If the node has exited already,
    // the socket is at EOF.
    set_pdeathsig(Signal::SIGKILL)?;
    let node = StdStream::from(node);
    node.set_nonblocking(true)?;
    Ok(node)
}

fn serve(node: StdStream) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Spawned as a task: each wake-up of the `block_on` future costs a system call.
    let served =
        runtime.block_on(async { tokio::spawn(handle_requests(UnixStream::from_std(node)?)).await? });
    runtime.shutdown_background(); // do not wait for hung threads
    match served {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()), // the node has ended
        other => other,
    }
}

async fn handle_requests(node: UnixStream) -> io::Result<()> {
    let (mut from, mut to) = node.into_split();
    let (reply_tx, mut reply_rx) = mpsc::unbounded_channel::<Frame>();
    let writing = tokio::spawn(async move { wire::write_all(&mut to, &mut reply_rx).await });
    let (slots, mut inbox) = (BlockingSlots::default(), Inbox::default());
    let mut in_flight: BTreeMap<u64, AbortHandle> = BTreeMap::new();
    while !writing.is_finished() {
        inbox.read_more(&mut from).await?;
        in_flight.retain(|_, task| !task.is_finished());
        while let Some(asked) = inbox.next()? {
            match asked {
                HelperRequest::Look(number, request) => {
                    let (reply_tx, slots) = (reply_tx.clone(), slots.clone());
                    let task = tokio::spawn(async move {
                        let seen = table::probe_in_process(request, slots).await;
                        let reply_rx = Frame::encode(&HelperReply::Seen(number, seen)).or_else(|error| {
                            let too_much = ProbeError::NotRun(format!("cannot encode the result: {error}"));
                            Frame::encode(&HelperReply::Seen(number, Err(too_much)))
                        });
                        let _the_node_has_ended = reply_rx.map(|reply_rx| reply_tx.send(reply_rx));
                    });
                    in_flight.insert(number, task.abort_handle());
                }
                HelperRequest::Drop(number) => {
                    if let Some(task) = in_flight.remove(&number) {
                        task.abort();
                    }
                }
                HelperRequest::Moves => {
                    let _the_node_has_ended = reply_tx.send(Frame::encode(&HelperReply::Moves)?);
                }
            }
        }
    }
    Ok(())
}

// Former names.
#[doc(hidden)]
pub use self::run_helper as play;
