//! The mirror process, which serves this server's mirrored disks while nodes come and go (R46).
//!
//! ```text
//!            guard ── starts on request, kills when it self-fences ──┐
//!              │ lease file: I/O waits once that has expired         ▼
//!  node: mirror actors ── `client` ──── Unix socket ────► `server` ── areas, streams, exports, devices
//! ```
//!
//! It decides nothing. Without a node, every peer keeps its mode, so a write that needs an absent peer waits.

mod client;
mod connection;
mod host;
mod protocol;
mod replica;
mod server;

use std::{ffi::OsString, io, path::Path, process::ExitCode};

use tasuki_system::{guard, layout::Layout, scheduling};

pub(crate) use self::host::VolumeHost;

/// `tasuki __mirror DATA RUN`: runs until the guard kills it. Must be called before there is a second thread.
/// `start_log` returns a value that keeps the log running.
pub fn run<T>(mut arguments: impl Iterator<Item = OsString>, start_log: impl FnOnce() -> T) -> ExitCode {
    let (Some(data), Some(run), Ok(())) = (arguments.next(), arguments.next(), guard::die_with_parent())
    else {
        eprintln!("the mirror process is not meant to be run directly: run `tasuki guard`");
        return ExitCode::from(2);
    };
    // Before the first thread, which inherits it. Two servers that are primary for each other could otherwise wait
    // for each other in memory reclaim.
    let io_flusher = tasuki_volume::device::mark_process_as_io_flusher();
    // A disk gets new threads whenever it is opened.
    scheduling::share_one_heap();
    let _log = start_log();
    if let Err(error) = io_flusher {
        tracing::warn!(%error, "cannot set PR_SET_IO_FLUSHER, which needs CAP_SYS_RESOURCE; a lack of memory may stall I/O");
    }
    // The kernel's writeback waits for this process, so it must not wait for paging.
    let locked_memory = scheduling::keep_touched_memory();
    tracing::info!(locked_memory, "the mirror process starts");
    let Err(error) = serve(Path::new(&data), Path::new(&run));
    tracing::error!(%error, "TSK-1870: the mirror process has failed");
    ExitCode::FAILURE
}

fn serve(data: &Path, run: &Path) -> io::Result<!> {
    let layout = Layout::open(data, run)?;
    // Freeing a large block raises glibc's thresholds for returning memory to the kernel (mallopt(3)). Each frame of
    // 1 MiB would otherwise fault its pages in again.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(16 << 20)));
    scheduling::process_ahead();
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(server::serve(layout))
}
