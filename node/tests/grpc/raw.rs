//! Untyped gRPC calls, with raw bytes as request and response.

use bytes::{Buf, BufMut};
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    codegen::http::uri::PathAndQuery,
    transport::Channel,
};

/// Bytes in, bytes out.
#[derive(Clone, Copy, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Vec<u8>;
    type Decode = Vec<u8>;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, item: Vec<u8>, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put_slice(&item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Vec<u8>;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Vec<u8>>, Status> {
        let mut bytes = vec![0; from.remaining()];
        from.copy_to_slice(&mut bytes);
        Ok(Some(bytes))
    }
}

/// Calls with an empty message; returns the error, or `None` once the node starts to answer. Streams are not
/// read.
pub async fn ask(channel: Channel, path: &str) -> Option<Status> {
    ask_with(channel, path, Vec::new()).await
}

/// The same, with these bytes as the message.
pub async fn ask_with(channel: Channel, path: &str, message: Vec<u8>) -> Option<Status> {
    let mut client = Grpc::new(channel);
    client.ready().await.unwrap();
    let path = PathAndQuery::try_from(path).unwrap();
    client.server_streaming(Request::new(message), path, Raw).await.err()
}

/// Starts a call and never completes the request; returns the early refusal, if any.
pub async fn ask_without_end(channel: Channel, path: &str) -> Status {
    let mut client = Grpc::new(channel);
    client.ready().await.unwrap();
    let path = PathAndQuery::try_from(path).unwrap();
    client.client_streaming(Request::new(tokio_stream::pending::<Vec<u8>>()), path, Raw).await.unwrap_err()
}
