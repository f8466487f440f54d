//! Keeps the process's mount namespace alive slightly longer than its other open files.
//!
//! The last task of a killed container drops the mount namespace, which unmounts and syncs every file system
//! in it. If that task belongs to the process that serves the device below, this deadlocks, because the
//! kernel closes a dying task's files late. `exit_files` only queues them (`task_work`), the unmounts join
//! the same queue, and the newest entry runs first. So the unmount waits for our connection to the device,
//! whose close waits behind it.
//!
//! The process therefore holds a descriptor of its namespace, inside an unread message on one of its own
//! sockets. The kernel releases such a descriptor only after it has closed the socket, and queues that behind
//! all earlier entries. So the connection closes, pending I/O fails, and only then are the file systems
//! unmounted, in whatever order the queue runs.

use std::{
    fs::File,
    io::{self, IoSlice},
    mem::MaybeUninit,
    os::{fd::AsFd, unix::net::UnixStream},
    sync::{Mutex, PoisonError},
};

use rustix::net::{SendAncillaryBuffer, SendAncillaryMessage, SendFlags, sendmsg};

/// The socket with the message, from the first device on for as long as the process lives.
static KEPT: Mutex<Option<UnixStream>> = Mutex::new(None);

/// Ensures that the mount namespace outlives this process's connections to its devices.
pub(super) fn pin_mount_namespace() -> io::Result<()> {
    let mut kept = KEPT.lock().unwrap_or_else(PoisonError::into_inner);
    if kept.is_none() {
        *kept = Some(park_in_socket(&File::open("/proc/thread-self/ns/mnt")?)?);
    }
    Ok(())
}

/// A socket with an unread message that holds `file`.
fn park_in_socket(file: &File) -> io::Result<UnixStream> {
    let (sender, receiver) = UnixStream::pair()?;
    let files = [file.as_fd()];
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut message = SendAncillaryBuffer::new(&mut space);
    if !message.push(SendAncillaryMessage::ScmRights(&files)) {
        return Err(io::Error::other("there is no room for a descriptor in a message"));
    }
    sendmsg(&sender, &[IoSlice::new(&[0])], &mut message, SendFlags::empty())?;
    Ok(receiver)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::io::Read as _;

    use super::*;

    #[test]
    fn a_file_in_a_message_is_open_until_the_socket_is_closed() {
        let (mut reader, writer) = io::pipe().unwrap();
        let kept = park_in_socket(&File::from(std::os::fd::OwnedFd::from(writer))).unwrap();
        let flags = rustix::fs::fcntl_getfl(&reader).unwrap();
        rustix::fs::fcntl_setfl(&reader, flags | rustix::fs::OFlags::NONBLOCK).unwrap();
        let early = reader.read(&mut [0]).unwrap_err();
        assert_eq!(early.kind(), io::ErrorKind::WouldBlock, "the writer is closed already");
        drop(kept);
        // Blocking, because another test's child may hold a copy of the socket until it executes.
        rustix::fs::fcntl_setfl(&reader, flags).unwrap();
        assert_eq!(reader.read(&mut [0]).unwrap(), 0);
    }
}
