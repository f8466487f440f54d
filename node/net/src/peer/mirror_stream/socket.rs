//! The buffered TCP connection below TLS.
//!
//! TLS reads 4 KiB at a time, and writes each HTTP/2 frame separately. Without buffers, receiving a 1 MiB
//! write takes more than 256 system calls, and related small writes are sent one by one.

use std::{
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, BufStream, ReadBuf},
    net::TcpStream,
};
use tonic::transport::server::{Connected, TcpConnectInfo};

/// The read buffer's size, in bytes.
const READ_BUFFER_BYTES: usize = 128 << 10;
/// The write buffer's size, in bytes.
const WRITE_BUFFER_BYTES: usize = 64 << 10;

/// A buffered connection. Writes are sent at the next flush.
pub struct Socket<S = TcpStream>(BufStream<S>)
where
    S: AsyncRead + AsyncWrite;

impl Socket {
    /// Connects with `TCP_NODELAY`.
    ///
    /// # Errors
    /// When the connection fails.
    pub async fn connect(at: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect(at).await?;
        stream.set_nodelay(true)?;
        Ok(Self::over(stream))
    }
}

impl<S: AsyncRead + AsyncWrite> Socket<S> {
    /// Wraps a stream that has `TCP_NODELAY` set.
    pub fn over(stream: S) -> Self {
        Self(BufStream::with_capacity(READ_BUFFER_BYTES, WRITE_BUFFER_BYTES, stream))
    }
}

impl<S> Connected for Socket<S>
where
    S: AsyncRead + AsyncWrite + Connected<ConnectInfo = TcpConnectInfo>,
{
    type ConnectInfo = TcpConnectInfo;

    fn connect_info(&self) -> TcpConnectInfo {
        self.0.get_ref().connect_info()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
