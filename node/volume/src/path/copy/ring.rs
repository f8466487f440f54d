//! Direct reads, writes and syncs through io_uring, so that no disk blocks a volume's thread and no request changes
//! threads. Each thread has one ring, which a task on its runtime drives.
//!
//! The `unsafe` here pushes entries onto the ring. Their buffers and files live in `Driver::running` until the kernel
//! has completed them, even if their callers are gone.

#![allow(unsafe_code)]

use std::{
    cell::RefCell,
    collections::HashMap,
    io,
    mem::ManuallyDrop,
    os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd},
    sync::{Arc, LazyLock},
    thread,
};

use bytes::Bytes;
use io_uring::{IoUring, opcode, squeue, types};
use rustix::io::ReadWriteFlags;
use tasuki_storage::volume::{Area, direct::AlignedBuffer};
use tokio::{
    io::unix::AsyncFd,
    sync::{mpsc, oneshot},
};

use crate::device::polled;

/// The most operations in the kernel, for each thread.
const DEPTH: usize = 256;

/// An operation with its memory. Offsets, lengths and addresses must be aligned.
pub(super) enum Operation {
    Read(u64, AlignedBuffer),
    Write(u64, Bytes),
    /// A write that is durable when it completes (FUA).
    WriteDurably(u64, Bytes),
    Sync,
}

/// The number of bytes transferred, and the operation's memory.
pub(super) type Completion = (io::Result<usize>, Operation);

struct Submission {
    /// Keeps `file` open, and so the area locked.
    _area: Arc<dyn Area>,
    file: RawFd,
    operation: Operation,
    done: oneshot::Sender<Completion>,
}

#[derive(Default)]
enum Queue {
    #[default]
    Untried,
    /// A container's or the kernel's settings forbid io_uring.
    Unavailable,
    Open(mpsc::UnboundedSender<Submission>),
}

thread_local! {
    static QUEUE: RefCell<Queue> = RefCell::default();
}

/// `None` if the area has no direct I/O, or this thread has no ring.
pub(super) async fn run(area: &Arc<dyn Area>, operation: impl FnOnce() -> Operation) -> Option<Completion> {
    let file = area.direct_file()?.as_raw_fd();
    let (done, completion) = oneshot::channel();
    QUEUE.with_borrow_mut(|queue| {
        if matches!(queue, Queue::Untried) || matches!(queue, Queue::Open(sender) if sender.is_closed()) {
            *queue = Driver::start().map_or_else(unavailable, Queue::Open);
        }
        let Queue::Open(sender) = queue else { return None };
        sender.send(Submission { _area: area.clone(), file, operation: operation(), done }).ok()
    })?;
    match completion.await {
        Ok(completion) => Some(completion),
        // Its runtime is shutting down. The operation may still be running, so it must not be repeated.
        Err(_) => std::future::pending().await,
    }
}

pub(super) fn is_available() -> bool {
    static IS_AVAILABLE: LazyLock<bool> = LazyLock::new(|| IoUring::new(1).is_ok());
    *IS_AVAILABLE
}

fn unavailable(error: io::Error) -> Queue {
    tracing::info!(%error, "io_uring is not available; the mirror's disk I/O uses threads");
    Queue::Unavailable
}

struct Driver(Option<Running>);

struct Running {
    ring: IoUring,
    running: HashMap<u64, Submission>,
    next_id: u64,
}

impl Driver {
    fn start() -> io::Result<mpsc::UnboundedSender<Submission>> {
        // Without interrupts between cores where the kernel can do that (Linux 5.19).
        let ring = IoUring::builder()
            .setup_coop_taskrun()
            .build(DEPTH as u32)
            .or_else(|_| IoUring::new(DEPTH as u32))?;
        // SAFETY: the ring is open for as long as this borrow lives.
        let file = unsafe { BorrowedFd::borrow_raw(ring.as_raw_fd()) }.try_clone_to_owned()?;
        let file = polled::register(file)?;
        let mut driver = Self(Some(Running { ring, running: HashMap::new(), next_id: 0 }));
        let (sender, submissions) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            if let Some(running) = &mut driver.0 {
                running.drive(&file, submissions).await;
            }
            drop(driver);
        });
        Ok(sender)
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let Some(running) = self.0.take().filter(|running| !running.running.is_empty()) else { return };
        // If no thread can wait for the kernel, the memory is leaked.
        let mut running = ManuallyDrop::new(running);
        let _leaked_otherwise = thread::Builder::new().name("mirror-drain".into()).spawn(move || {
            while !running.running.is_empty() {
                match running.ring.submit_and_wait(1) {
                    Err(error) if error.kind() != io::ErrorKind::Interrupted => return,
                    _ => running.complete(),
                }
            }
            drop(ManuallyDrop::into_inner(running));
        });
    }
}

impl Running {
    async fn drive(&mut self, file: &AsyncFd<OwnedFd>, mut submissions: mpsc::UnboundedReceiver<Submission>) {
        let mut batch = Vec::new();
        loop {
            let room = DEPTH - self.running.len();
            tokio::select! {
                biased;
                Ok(mut ready) = file.readable() => ready.clear_ready(),
                1.. = submissions.recv_many(&mut batch, room), if room > 0 => {
                    batch.drain(..).for_each(|submission| self.push(submission));
                    // The kernel may be short of memory.
                    while self.ring.submit().is_err() || !self.ring.submission().is_empty() {
                        self.complete();
                        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
                    }
                }
                else => return,
            }
            self.complete();
        }
    }

    fn push(&mut self, mut submission: Submission) {
        let file = types::Fd(submission.file);
        let write = |offset: u64, bytes: &Bytes| {
            opcode::Write::new(file, bytes.as_ptr(), bytes.len() as u32).offset(offset)
        };
        let entry: squeue::Entry = match &mut submission.operation {
            Operation::Read(offset, buffer) => {
                opcode::Read::new(file, buffer.as_mut_ptr(), buffer.len() as u32).offset(*offset).build()
            }
            Operation::Write(offset, bytes) => write(*offset, bytes).build(),
            Operation::WriteDurably(offset, bytes) => {
                write(*offset, bytes).rw_flags(ReadWriteFlags::DSYNC.bits() as _).build()
            }
            Operation::Sync => opcode::Fsync::new(file).flags(types::FsyncFlags::DATASYNC).build(),
        };
        self.next_id += 1;
        // SAFETY: the memory is on the heap, and stays in `running`, with the file, until its completion.
        match unsafe { self.ring.submission().push(&entry.user_data(self.next_id)) } {
            Ok(()) => drop(self.running.insert(self.next_id, submission)),
            Err(full) => {
                drop(submission.done.send((Err(io::Error::other(full.to_string())), submission.operation)))
            }
        }
    }

    fn complete(&mut self) {
        for entry in self.ring.completion() {
            if let Some(Submission { operation, done, .. }) = self.running.remove(&entry.user_data()) {
                let result = usize::try_from(entry.result())
                    .map_err(|_| io::Error::from_raw_os_error(-entry.result()));
                let _the_caller_is_gone = done.send((result, operation));
            }
        }
    }
}
