//! Pings an address with ICMP echo requests.
//!
//! Uses an unprivileged datagram socket where `net.ipv4.ping_group_range` permits it, and otherwise a raw
//! socket, which needs CAP_NET_RAW.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd, OwnedFd},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use rustix::{
    io::Errno,
    net::{
        AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, connect, ipproto, recv, send,
        socket_with,
    },
};
use tokio::{io::unix::AsyncFd, time::Instant};

use crate::{clock, readable::readable, running_timeout::within};

/// Requests spread over the timeout, so that one lost packet does not fail the check.
const REQUESTS_PER_CHECK: u16 = 3;
/// Type, code, checksum, identifier, sequence.
const HEADER_LEN: usize = 8;
/// Size of the unique payload that identifies our replies.
const MARK_LEN: usize = 20;

/// Why a ping failed.
#[derive(Debug, thiserror::Error)]
pub enum EchoError {
    /// No reply arrived in time.
    #[error("{address} does not answer an echo within {limit:?}")]
    NoAnswer { address: IpAddr, limit: Duration },
    /// The kernel reports the address as unreachable.
    #[error("{address} cannot be reached: {source}")]
    Unreachable { address: IpAddr, source: io::Error },
    /// No socket could be opened. This says nothing about the address.
    #[error(
        "TSK-1420: no ICMP socket could be opened ({source}); run Tasuki with CAP_NET_RAW, or permit its \
         group in net.ipv4.ping_group_range"
    )]
    NotPermitted { source: io::Error },
}

/// Pings `address` for at most `limit`, and returns the time until the reply. Needs a tokio runtime.
///
/// # Errors
/// If there is no reply, no route or no socket.
pub async fn echo(address: IpAddr, limit: Duration) -> Result<Duration, EchoError> {
    let began = Instant::now();
    let socket = open(address).map_err(|source| EchoError::NotPermitted { source })?;
    let unreachable = |source| EchoError::Unreachable { address, source };
    connect(&socket, &SocketAddr::new(address, 0)).map_err(|error| unreachable(error.into()))?;
    let socket = readable(socket).map_err(|source| EchoError::NotPermitted { source })?;
    let mark = mark();
    for request in 1..=REQUESTS_PER_CHECK {
        match send(socket.as_fd(), &echo_request(address, request, &mark), SendFlags::NOSIGNAL) {
            // A full queue is packet loss, which the repetitions cover.
            Ok(_) | Err(Errno::NOBUFS | Errno::AGAIN) => {}
            Err(error) => return Err(unreachable(error.into())),
        }
        let heard =
            within(limit / u32::from(REQUESTS_PER_CHECK), wait_for_reply(&socket, address, &mark)).await;
        if let Some(heard) = heard {
            return heard.map(|()| began.elapsed()).map_err(unreachable);
        }
    }
    Err(EchoError::NoAnswer { address, limit })
}

fn open(address: IpAddr) -> io::Result<OwnedFd> {
    let (family, protocol) = match address {
        IpAddr::V4(_) => (AddressFamily::INET, ipproto::ICMP),
        IpAddr::V6(_) => (AddressFamily::INET6, ipproto::ICMPV6),
    };
    let open = |kind, protocol: Protocol| {
        socket_with(family, kind, SocketFlags::CLOEXEC | SocketFlags::NONBLOCK, Some(protocol))
    };
    match open(SocketType::DGRAM, protocol) {
        Ok(socket) => Ok(socket),
        Err(_) => Ok(open(SocketType::RAW, protocol)?),
    }
}

/// Waits for the answer with this mark.
async fn wait_for_reply(socket: &AsyncFd<OwnedFd>, address: IpAddr, mark: &[u8; MARK_LEN]) -> io::Result<()> {
    let mut buffer = [0; 256];
    loop {
        let mut ready = socket.readable().await?;
        let heard = ready.try_io(|fd| Ok(recv(fd.as_fd(), &mut buffer[..], RecvFlags::DONTWAIT)?.0));
        if let Ok(length) = heard
            && is_reply(&buffer[..length?], address, mark)
        {
            return Ok(());
        }
    }
}

/// An echo request. The kernel fills the identifier in for a datagram socket, and both checksums
/// except that of a raw IPv4 socket.
fn echo_request(address: IpAddr, sequence: u16, mark: &[u8; MARK_LEN]) -> [u8; HEADER_LEN + MARK_LEN] {
    let mut bytes = [0; HEADER_LEN + MARK_LEN];
    bytes[0] = if address.is_ipv4() { 8 } else { 128 };
    bytes[4..6].copy_from_slice(&mark[2..4]);
    bytes[6..HEADER_LEN].copy_from_slice(&sequence.to_be_bytes());
    bytes[HEADER_LEN..].copy_from_slice(mark);
    if address.is_ipv4() {
        let sum = checksum(&bytes);
        bytes[2..4].copy_from_slice(&sum.to_be_bytes());
    }
    bytes
}

/// Whether a packet is the reply with this mark. A raw IPv4 socket also receives the IP header, and every raw
/// socket receives other programs' ICMP messages.
fn is_reply(packet: &[u8], address: IpAddr, mark: &[u8; MARK_LEN]) -> bool {
    let reply = if address.is_ipv4() { 0 } else { 129 };
    let is = |message: &[u8]| {
        message.first() == Some(&reply)
            && message.get(HEADER_LEN..HEADER_LEN + MARK_LEN) == Some(mark.as_slice())
    };
    let header = match packet.first() {
        Some(first) if address.is_ipv4() && first >> 4 == 4 => usize::from(first & 0x0f) * 4,
        _ => 0,
    };
    packet.get(header..).is_some_and(is)
}

/// RFC 1071.
fn checksum(bytes: &[u8]) -> u16 {
    let mut sum: u32 = bytes.chunks(2).map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1])).sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

/// Different for every request of every process on this server.
fn mark() -> [u8; MARK_LEN] {
    static ASKED: AtomicU64 = AtomicU64::new(0);
    let mut mark = [0; MARK_LEN];
    mark[..4].copy_from_slice(&std::process::id().to_be_bytes());
    mark[4..12].copy_from_slice(&ASKED.fetch_add(1, Ordering::Relaxed).to_be_bytes());
    mark[12..].copy_from_slice(&clock::now().0.to_be_bytes());
    mark
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const V4: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const V6: IpAddr = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);

    #[test]
    fn the_checksum_is_that_of_the_rfc() {
        assert_eq!(checksum(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]), 0x220d);
        let message = echo_request(V4, 1, &[7; MARK_LEN]);
        assert_eq!(checksum(&message), 0, "a message with its checksum adds up to nothing");
    }

    #[test]
    fn only_the_answer_with_the_mark_counts() {
        let mark = [7; MARK_LEN];
        let asked = echo_request(V4, 1, &mark);
        assert!(!is_reply(&asked, V4, &mark), "the request itself, heard on loopback");
        let mut answer = asked;
        answer[0] = 0;
        assert!(is_reply(&answer, V4, &mark));
        assert!(!is_reply(&answer, V4, &[8; MARK_LEN]), "somebody else's");
        let mut whole = vec![0x45; 20];
        whole.extend(answer);
        assert!(is_reply(&whole, V4, &mark), "with the IP header before it");
        assert!(!is_reply(&whole[..30], V4, &mark), "cut off");
        assert!(!is_reply(&[], V4, &mark));
        let mut answer = echo_request(V6, 1, &mark);
        answer[0] = 129;
        assert!(is_reply(&answer, V6, &mark));
    }
}
