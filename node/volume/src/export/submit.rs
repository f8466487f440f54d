//! Sends one request to a volume and awaits the reply. A request that is dropped unanswered has failed.

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::block::{BlockError, Request, VolumeHandle};

/// A request without its reply channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum BlockOp {
    Read { offset: u64, length: u32 },
    Write { offset: u64, data: Bytes, durable: bool },
    Flush,
    Trim { offset: u64, length: u64, durable: bool },
    Zero { offset: u64, length: u64, may_trim: bool, durable: bool },
}

/// As [`submit_op`], for a client to which a discard is only a hint, and which has checked the range.
pub(crate) async fn submit_with_optional_trim(
    handle: &VolumeHandle,
    what: BlockOp,
) -> Result<Bytes, BlockError> {
    let is_trim = matches!(what, BlockOp::Trim { .. });
    match submit_op(handle, what).await {
        Err(BlockError::Invalid) if is_trim => Ok(Bytes::new()),
        result => result,
    }
}

/// Waits for queue space, then for the reply. Only reads return bytes.
pub(crate) async fn submit_op(handle: &VolumeHandle, what: BlockOp) -> Result<Bytes, BlockError> {
    match what {
        BlockOp::Read { offset, length } => {
            let (answer, answered) = oneshot::channel();
            send(handle, Request::Read { offset, length, answer }).await?;
            let data = answered.await.map_err(|_| BlockError::Closing)??;
            // After a short read, the client would take the following bytes for its data.
            if data.len() == length as usize { Ok(data) } else { Err(BlockError::Io) }
        }
        BlockOp::Write { offset, data, durable } => {
            submit_without_data(handle, |answer| Request::Write { offset, data, durable, answer }).await
        }
        BlockOp::Flush => submit_without_data(handle, |answer| Request::Flush { answer }).await,
        BlockOp::Trim { offset, length, durable } => {
            submit_without_data(handle, |answer| Request::Trim { offset, length, durable, answer }).await
        }
        BlockOp::Zero { offset, length, may_trim, durable } => {
            submit_without_data(handle, |answer| Request::Zero { offset, length, may_trim, durable, answer })
                .await
        }
    }
}

async fn submit_without_data(
    handle: &VolumeHandle,
    request: impl FnOnce(oneshot::Sender<Result<(), BlockError>>) -> Request,
) -> Result<Bytes, BlockError> {
    let (answer, answered) = oneshot::channel();
    send(handle, request(answer)).await?;
    answered.await.map_err(|_| BlockError::Closing)??;
    Ok(Bytes::new())
}

async fn send(handle: &VolumeHandle, request: Request) -> Result<(), BlockError> {
    handle.requests.send(request).await.map_err(|_| BlockError::Closing)
}
