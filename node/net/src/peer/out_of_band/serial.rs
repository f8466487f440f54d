//! A heartbeat path over a null-modem cable (`kind = "com"`).
//!
//! The line is raw, 115200 baud, 8 data bits, without flow control, so a writer never blocks. A line that is
//! missing, unplugged or busy is retried indefinitely. Frames that do not fit the queue are dropped, since a
//! late heartbeat is useless.

use std::{
    fs::OpenOptions,
    io,
    os::{fd::OwnedFd, unix::fs::OpenOptionsExt},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use nix::{
    fcntl::OFlag,
    sys::termios::{
        BaudRate, ControlFlags, FlushArg, SetArg, cfmakeraw, cfsetspeed, tcflush, tcgetattr, tcsetattr,
    },
};
use tasuki_core::ids::NetworkName;
use tasuki_system::readable;
use tokio::{io::unix::AsyncFd, sync::mpsc, task::AbortHandle};

use super::{
    OutOfBand,
    frames::{Frames, frame},
};
use crate::peer::link_socket::increment;

/// How long to wait before the line is opened again.
const REOPEN_INTERVAL: Duration = Duration::from_millis(500);
/// The send queue's length. More frames would be stale when sent.
const SEND_QUEUE_LEN: usize = 2;

/// One line. Closed when dropped.
pub(in crate::peer) struct SerialLink {
    outgoing: mpsc::Sender<Vec<u8>>,
    task: AbortHandle,
}

impl SerialLink {
    pub(in crate::peer) fn start(device: PathBuf, path: NetworkName, out_of_band: Arc<OutOfBand>) -> Self {
        let (outgoing, frames) = mpsc::channel(SEND_QUEUE_LEN);
        let task = tokio::spawn(run(device, path, out_of_band, frames)).abort_handle();
        Self { outgoing, task }
    }

    /// Returns whether the datagram was queued.
    pub(super) fn send(&self, datagram: &[u8]) -> bool {
        frame(datagram).is_some_and(|frame| self.outgoing.try_send(frame).is_ok())
    }
}

impl Drop for SerialLink {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(
    device: PathBuf,
    path: NetworkName,
    out_of_band: Arc<OutOfBand>,
    mut outgoing: mpsc::Receiver<Vec<u8>>,
) {
    let mut logged = false;
    loop {
        let error = match open(&device).and_then(readable::both_ways) {
            Ok(line) => {
                tracing::info!(%path, "sending heartbeats on this serial line");
                logged = false;
                exchange(&line, &path, &out_of_band, &mut outgoing).await
            }
            Err(error) => error,
        };
        if logged {
            tracing::debug!(%path, %error, "the serial line still cannot be used");
        } else {
            tracing::warn!(%path, %error, "the serial line is unavailable; retrying (TSK-1117)");
            logged = true;
        }
        // Drop queued frames, which would be stale.
        while outgoing.try_recv().is_ok() {}
        tokio::time::sleep(REOPEN_INTERVAL).await;
    }
}

/// Opens the line and sets it up.
fn open(device: &Path) -> io::Result<OwnedFd> {
    // Do not wait for a carrier or acquire a controlling terminal.
    let flags = OFlag::O_NONBLOCK | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let line = OpenOptions::new().read(true).write(true).custom_flags(flags.bits()).open(device)?;
    let mut settings = tcgetattr(&line)?;
    cfmakeraw(&mut settings);
    cfsetspeed(&mut settings, BaudRate::B115200)?;
    settings.control_flags |= ControlFlags::CLOCAL | ControlFlags::CREAD | ControlFlags::CS8;
    settings.control_flags &= !(ControlFlags::CRTSCTS | ControlFlags::HUPCL | ControlFlags::CSTOPB);
    tcsetattr(&line, SetArg::TCSANOW, &settings)?;
    // Discard stale bytes in the kernel's buffers.
    tcflush(&line, FlushArg::TCIOFLUSH)?;
    Ok(line.into())
}

/// Sends and receives until the line fails.
async fn exchange(
    line: &AsyncFd<OwnedFd>,
    path: &NetworkName,
    out_of_band: &OutOfBand,
    outgoing: &mut mpsc::Receiver<Vec<u8>>,
) -> io::Error {
    let mut frames = Frames::default();
    let mut buffer = [0; 1024];
    let mut pending: Vec<u8> = Vec::new();
    loop {
        let step = tokio::select! {
            biased;
            ready = line.readable() => {
                match ready {
                    Ok(mut ready) => match ready.try_io(|line| Ok(rustix::io::read(line, &mut buffer[..])?)) {
                        Ok(Ok(0)) => Err(io::ErrorKind::UnexpectedEof.into()),
                        Ok(Ok(length)) => {
                            let broken = frames.garbage_runs;
                            for datagram in frames.push_bytes(buffer.get(..length).unwrap_or_default()) {
                                out_of_band.receive_datagram(path, &datagram);
                            }
                            (broken..frames.garbage_runs).for_each(|_| increment(&out_of_band.counters.malformed));
                            Ok(())
                        }
                        Ok(Err(error)) => Err(error),
                        Err(_would_block) => Ok(()),
                    },
                    Err(error) => Err(error),
                }
            }
            ready = line.writable(), if !pending.is_empty() => {
                match ready {
                    Ok(mut ready) => match ready.try_io(|line| Ok(rustix::io::write(line, &pending)?)) {
                        Ok(Ok(length)) => {
                            pending.drain(..length.min(pending.len()));
                            Ok(())
                        }
                        Ok(Err(error)) => Err(error),
                        Err(_would_block) => Ok(()),
                    },
                    Err(error) => Err(error),
                }
            }
            frame = outgoing.recv(), if pending.is_empty() => match frame {
                Some(frame) => {
                    pending = frame;
                    Ok(())
                }
                None => Err(io::ErrorKind::BrokenPipe.into()),
            },
        };
        if let Err(error) = step {
            return error;
        }
    }
}
