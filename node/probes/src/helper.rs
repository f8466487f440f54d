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
pub const HELPER_COMMAND: &str = "__look";

/// Runs as a helper until the node exits. Standard input is a socket to the node. Must be called before a
/// second thread exists.
#[must_use]
pub fn run_helper(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let few = arguments.next().is_none_or(|rights| rights != Rights::Node.as_argument());
    match prepare(few).and_then(serve) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("the health check helper failed: {error}");
            ExitCode::FAILURE
        }
    }
}

fn prepare(few: bool) -> io::Result<StdStream> {
    tasuki_system::scheduling::expose_to_oom_killer(None);
    let node: OwnedFd = rustix::io::fcntl_dupfd_cloexec(io::stdin(), 3)?;
    dup2_stdin(File::open("/dev/null")?)?;
    // On a busy machine, responses must be noticed in time, or healthy services would seem slow.
    scheduling::thread_ahead();
    if few && let Err(why) = rights::give_up() {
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
    let served = runtime.block_on(async { tokio::spawn(answer(UnixStream::from_std(node)?)).await? });
    runtime.shutdown_background(); // do not wait for hung threads
    match served {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()), // the node has ended
        other => other,
    }
}

async fn answer(node: UnixStream) -> io::Result<()> {
    let (mut from, mut to) = node.into_split();
    let (say, mut said) = mpsc::unbounded_channel::<Frame>();
    let writing = tokio::spawn(async move { wire::write_all(&mut to, &mut said).await });
    let (places, mut inbox) = (BlockingSlots::default(), Inbox::default());
    let mut under_way: BTreeMap<u64, AbortHandle> = BTreeMap::new();
    while !writing.is_finished() {
        inbox.read_more(&mut from).await?;
        under_way.retain(|_, looking| !looking.is_finished());
        while let Some(asked) = inbox.next()? {
            match asked {
                HelperRequest::Look(number, order) => {
                    let (say, places) = (say.clone(), places.clone());
                    let looking = tokio::spawn(async move {
                        let seen = table::probe_in_process(order, places).await;
                        let said = Frame::of(&HelperReply::Seen(number, seen)).or_else(|error| {
                            let too_much = ProbeError::Failed(format!("cannot encode the result: {error}"));
                            Frame::of(&HelperReply::Seen(number, Err(too_much)))
                        });
                        let _the_node_has_ended = said.map(|said| say.send(said));
                    });
                    under_way.insert(number, looking.abort_handle());
                }
                HelperRequest::Drop(number) => {
                    if let Some(looking) = under_way.remove(&number) {
                        looking.abort();
                    }
                }
                HelperRequest::Moves => {
                    let _the_node_has_ended = say.send(Frame::of(&HelperReply::Moves)?);
                }
            }
        }
    }
    Ok(())
}

// Former names.
#[doc(hidden)]
pub use self::run_helper as play;
