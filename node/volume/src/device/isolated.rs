//! Runs system calls that wait for a device which this process itself serves.
//!
//! Mounting, unmounting and syncing wait uninterruptibly for the device. A process that is killed meanwhile
//! would never exit: the blocked thread keeps the process's files open, including the connection that serves
//! the device, so the kernel waits for a server that is gone. Such calls therefore run on a thread with its
//! own file table, without that connection. When the other threads have exited, the connection closes, the
//! kernel fails the pending I/O, and this thread exits too.

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd, RawFd},
    thread,
};

use tasuki_storage::volume::isolated::unshare_files;

/// The name of the threads.
pub const NAME: &str = "apart";

/// Runs `work` on such a thread and waits for it. The thread has only the standard streams, and `keep` under
/// the same numbers. Files that it opens are private to it. Blocks, so do not call it from an async task.
///
/// # Errors
/// If the thread cannot be set up. `work` has not run then.
pub fn run_isolated<T: Send + 'static>(
    keep: &[BorrowedFd<'_>],
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<T> {
    let keep: Vec<RawFd> = keep.iter().map(AsRawFd::as_raw_fd).collect();
    let body = move || unshare_files(&keep).map(|()| work());
    let thread = thread::Builder::new().name(NAME.to_owned()).spawn(body)?;
    thread.join().map_err(|_| io::Error::other("the thread that waits for the device has panicked"))?
}

// Former names.
#[doc(hidden)]
pub use self::run_isolated as apart;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{
        fs::{self, File},
        io::Read as _,
        os::{fd::AsFd as _, unix::fs::FileExt as _},
    };

    use super::*;

    #[test]
    fn other_threads_keep_their_files_and_this_one_what_it_is_given() {
        let dir = tempfile::tempdir().unwrap();
        let (kept, left) = (dir.path().join("kept"), dir.path().join("left"));
        fs::write(&kept, "kept").unwrap();
        let kept = File::open(kept).unwrap();
        let left = File::create_new(left).unwrap();
        let number = kept.as_raw_fd();
        let (open, read) = run_isolated(&[kept.as_fd()], move || {
            let links = fs::read_dir("/proc/thread-self/fd").unwrap();
            let open = links.filter(|link| link.as_ref().is_ok_and(|link| link.path().exists())).count();
            let mut text = String::new();
            File::open(format!("/proc/thread-self/fd/{number}")).unwrap().read_to_string(&mut text).unwrap();
            (open, text)
        })
        .unwrap();
        // The standard streams, the kept file, and the directory.
        assert!(open <= 5, "{open} files are open there");
        assert_eq!(read, "kept");
        left.write_all_at(b"still open", 0).unwrap();
    }
}
