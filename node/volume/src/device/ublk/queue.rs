//! Serves the requests of a ublk device. The kernel binds a queue to the thread that first fetches from it,
//! so this stays on one thread.

use std::{fs::File, io, sync::Arc};

use bytes::Bytes;
use rustix::io::Errno;
use tasuki_storage::volume::direct::AlignedBuffer;
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};

use super::{
    abi::{COMMIT_AND_FETCH, FETCH, IoDescriptor, QUEUE_DEPTH, command, data_at},
    ring::{Descriptors, Ring},
};
use crate::{
    block::{BlockError, VolumeHandle},
    device::{flusher, polled},
    export::submit::{BlockOp, submit_with_optional_trim},
};

/// Serves a device's single queue until it is stopped. `ready` becomes true when the device may be started,
/// and `ended` receives the reason for the end.
pub(super) async fn serve(
    device: Arc<File>,
    handle: VolumeHandle,
    ready: watch::Sender<bool>,
    ended: watch::Sender<Option<String>>,
) {
    flusher::set_io_flusher();
    let why = match serve_requests(device, handle, &ready).await {
        Ok(()) => "it was stopped".to_owned(),
        Err(error) => error.to_string(),
    };
    ended.send_replace(Some(why));
}

async fn serve_requests(
    device: Arc<File>,
    handle: VolumeHandle,
    ready: &watch::Sender<bool>,
) -> io::Result<()> {
    let mut ring = Ring::new(u32::from(QUEUE_DEPTH) * 2)?;
    let ring_fd = polled::register(ring.poll_fd()?)?;
    let descriptors = Descriptors::map(&device, QUEUE_DEPTH)?;
    for tag in 0..QUEUE_DEPTH {
        ring.push(&device, FETCH, command(tag, 0), u64::from(tag))?;
    }
    ring.submit()?;
    ready.send_replace(true);
    let (done, mut answers) = mpsc::unbounded_channel::<(u16, i32)>();
    let mut tasks = JoinSet::new();
    let mut fetching = usize::from(QUEUE_DEPTH);
    let mut waiting = Vec::new();
    while fetching > 0 || !tasks.is_empty() {
        tokio::select! {
            there = ring_fd.ready(polled::READABLE_OR_ERROR) => there?.clear_ready(),
            _ = answers.recv_many(&mut waiting, usize::from(QUEUE_DEPTH)) => {
                for (tag, result) in waiting.drain(..) {
                    ring.push(&device, COMMIT_AND_FETCH, command(tag, result), u64::from(tag))?;
                    fetching += 1;
                }
                ring.submit()?;
            }
        }
        for (number, result) in ring.completions() {
            fetching -= 1;
            // A non-zero result means that this tag gets no more requests.
            if result != 0 {
                continue;
            }
            let tag = u16::try_from(number).map_err(io::Error::other)?;
            let Some(described) = descriptors.read(tag) else { continue };
            let (device, handle, done) = (device.clone(), handle.clone(), done.clone());
            tasks.spawn(async move {
                let result = perform(&device, &handle, tag, described).await;
                // If the receiver is gone, so is the device.
                let _gone = done.send((tag, result));
            });
        }
        while tasks.try_join_next().is_some() {}
    }
    Ok(())
}

/// Forwards a request to the volume. Returns the result in the kernel's form.
async fn perform(device: &File, handle: &VolumeHandle, tag: u16, described: IoDescriptor) -> i32 {
    let IoDescriptor { operation, durable, keeps_space, offset, length } = described;
    let short = u32::try_from(length);
    let what = match (operation, short) {
        (IoDescriptor::READ, Ok(length)) => BlockOp::Read { offset, length },
        (IoDescriptor::WRITE, Ok(length)) => match copy_from_kernel(device, tag, length as usize) {
            Ok(data) => BlockOp::Write { offset, data, durable },
            Err(error) => return -error.raw_os_error(),
        },
        (IoDescriptor::FLUSH, _) => BlockOp::Flush,
        (IoDescriptor::DISCARD, _) => BlockOp::Trim { offset, length, durable },
        (IoDescriptor::WRITE_ZEROES, _) => BlockOp::Zero { offset, length, may_trim: !keeps_space, durable },
        _ => return -Errno::OPNOTSUPP.raw_os_error(),
    };
    match submit_with_optional_trim(handle, what).await {
        Ok(data) if operation == IoDescriptor::READ => match copy_to_kernel(device, tag, &data) {
            Ok(()) => data.len() as i32,
            Err(error) => -error.raw_os_error(),
        },
        Ok(_) if operation == IoDescriptor::WRITE => length as i32,
        Ok(_) => 0,
        Err(BlockError::NoSpace) => -Errno::NOSPC.raw_os_error(),
        Err(BlockError::Invalid) => -Errno::INVAL.raw_os_error(),
        Err(BlockError::Io | BlockError::Closing | BlockError::ReadOnly) => -Errno::IO.raw_os_error(),
    }
}

/// Copies a write's data out of the kernel.
fn copy_from_kernel(device: &File, tag: u16, length: usize) -> Result<Bytes, Errno> {
    let (mut data, mut done) = (AlignedBuffer::zeroed(length), 0);
    while done < length {
        match rustix::io::pread(device, &mut data[done..], data_at(tag) + done as u64)? {
            0 => return Err(Errno::IO),
            read => done += read,
        }
    }
    Ok(Bytes::from_owner(data))
}

/// Copies a read's data into the kernel.
fn copy_to_kernel(device: &File, tag: u16, data: &[u8]) -> Result<(), Errno> {
    let mut given = 0;
    while given < data.len() {
        match rustix::io::pwrite(device, &data[given..], data_at(tag) + given as u64)? {
            0 => return Err(Errno::IO),
            more => given += more,
        }
    }
    Ok(())
}
