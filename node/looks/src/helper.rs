//! The helper's side: takes orders from the node and looks. It ends with the node.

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
use tasuki_core::monitor::LookError;
use tasuki_system::scheduling;
use tokio::{net::UnixStream, sync::mpsc, task::AbortHandle};

use crate::{
    places::Places,
    rights::{self, Rights},
    table,
    wire::{self, Asked, Frame, Inbox, Said},
};

/// The hidden command of the program that calls [`play`] with the arguments after it.
pub const HELPER_COMMAND: &str = "__look";

/// Is a helper until the node has ended. The node is at the other end of this process's standard input. Must
/// be called before there is a second thread.
#[must_use]
pub fn play(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let few = arguments.next().is_none_or(|rights| rights != Rights::Node.word());
    match prepare(few).and_then(serve) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("a helper that looks has ended: {error}");
            ExitCode::FAILURE
        }
    }
}

fn prepare(few: bool) -> io::Result<StdStream> {
    tasuki_system::scheduling::expose_to_oom_killer(None);
    let node: OwnedFd = rustix::io::fcntl_dupfd_cloexec(io::stdin(), 3)?;
    dup2_stdin(File::open("/dev/null")?)?;
    // What comes back is to be noticed in time on a busy machine, or it looks late to nobody's fault.
    scheduling::thread_ahead();
    if few && let Err(why) = rights::give_up() {
        // Where that is not permitted: better with more rights than it needs than nobody who looks.
        eprintln!("a helper that looks keeps its privileges: {why}");
    }
    // A change of the user takes this away, so it comes last. Should the node have ended by now, the socket
    // says so.
    set_pdeathsig(Signal::SIGKILL)?;
    let node = StdStream::from(node);
    node.set_nonblocking(true)?;
    Ok(node)
}

fn serve(node: StdStream) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Not as what is blocked on: each time that wakes it takes a call to the kernel.
    let served = runtime.block_on(async { tokio::spawn(answer(UnixStream::from_std(node)?)).await? });
    runtime.shutdown_background(); // what hangs is not waited for
    match served {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()), // the node has ended
        other => other,
    }
}

async fn answer(node: UnixStream) -> io::Result<()> {
    let (mut from, mut to) = node.into_split();
    let (say, mut said) = mpsc::unbounded_channel::<Frame>();
    let writing = tokio::spawn(async move { wire::write_all(&mut to, &mut said).await });
    let (places, mut inbox) = (Places::default(), Inbox::default());
    let mut under_way: BTreeMap<u64, AbortHandle> = BTreeMap::new();
    while !writing.is_finished() {
        inbox.more(&mut from).await?;
        under_way.retain(|_, looking| !looking.is_finished());
        while let Some(asked) = inbox.next()? {
            match asked {
                Asked::Look(number, order) => {
                    let (say, places) = (say.clone(), places.clone());
                    let looking = tokio::spawn(async move {
                        let seen = table::look_here(order, places).await;
                        let said = Frame::of(&Said::Seen(number, seen)).or_else(|error| {
                            let too_much = LookError::Failed(format!("the answer cannot be told: {error}"));
                            Frame::of(&Said::Seen(number, Err(too_much)))
                        });
                        let _the_node_has_ended = said.map(|said| say.send(said));
                    });
                    under_way.insert(number, looking.abort_handle());
                }
                Asked::Drop(number) => {
                    if let Some(looking) = under_way.remove(&number) {
                        looking.abort();
                    }
                }
                Asked::Moves => {
                    let _the_node_has_ended = say.send(Frame::of(&Said::Moves)?);
                }
            }
        }
    }
    Ok(())
}
