//! A packet socket on one interface for the frames about one address. A BPF filter drops other traffic in the
//! kernel.

use std::{
    fs,
    io::{self, Read, Write},
    net::IpAddr,
    os::fd::{AsFd, AsRawFd, OwnedFd},
};

use nix::{
    libc,
    sys::socket::{LinkAddr, SockaddrLike, bind},
};
use socket2::{Domain, SockFilter, Socket, Type};
use tokio::io::unix::AsyncFd;

use crate::readable::readable;

use super::{
    conflict::Stamp,
    error::AddressError,
    frame::{self, Mac, Sighting},
    netlink::Link,
};

pub(super) struct PacketSocket {
    socket: Socket,
    address: IpAddr,
    mac: Mac,
    device: String,
}

impl PacketSocket {
    /// `None` if the link uses neither ARP nor neighbour discovery.
    pub(super) fn open(link: &Link, address: IpAddr) -> Result<Option<Self>, AddressError> {
        let Some(mac) = link.mac else { return Ok(None) };
        let open = || -> io::Result<Socket> {
            // Protocol 0 receives nothing until the filter is in place and the socket is bound.
            let socket = Socket::new(Domain::PACKET, Type::RAW, None)?;
            socket.set_nonblocking(true)?;
            socket.attach_filter(&filter(address))?;
            bind(socket.as_raw_fd(), &link_address(link.index, address)?)?;
            Ok(socket)
        };
        let socket = open().map_err(|error| AddressError::kernel("open a packet socket", error))?;
        Ok(Some(Self { socket, address, mac, device: link.name.clone() }))
    }

    /// Sends a duplicate address probe.
    pub(super) fn probe(&self) -> io::Result<()> {
        self.send(&frame::probe(self.mac, self.address))
    }

    /// A probe with `padding` after the packet, which other hosts ignore.
    pub(super) fn probe_with(&self, padding: &[u8]) -> io::Result<()> {
        self.send(&[&frame::probe(self.mac, self.address), padding].concat())
    }

    /// Asks whether another machine has the address, without changing any neighbour's cache.
    pub(super) fn query(&self) -> io::Result<()> {
        self.send(&frame::query(self.mac, self.address))
    }

    /// Announces that this machine has the address.
    pub(super) fn announce(&self, stamp: Option<Stamp>) -> io::Result<()> {
        let is_router = self.address.is_ipv6() && self.forwards_ipv6();
        frame::announcements(self.mac, self.address, stamp, is_router)
            .iter()
            .try_for_each(|frame| self.send(frame))
    }

    /// The setting that the kernel's own advertisements follow. `all` stands in just after a rename.
    fn forwards_ipv6(&self) -> bool {
        let read = |device: &str| fs::read(format!("/proc/sys/net/ipv6/conf/{device}/forwarding"));
        read(&self.device).or_else(|_| read("all")).is_ok_and(|value| value != b"0\n")
    }

    /// The next probe or claim of the address, including our own; `WouldBlock` if there is none.
    pub(super) fn try_next_sighting(&self) -> io::Result<Sighting> {
        let mut buffer = [0; 256];
        loop {
            let length = (&self.socket).read(&mut buffer)?;
            if let Some(seen) = frame::sighting(&buffer[..length], self.address) {
                return Ok(seen);
            }
        }
    }

    fn send(&self, frame: &[u8]) -> io::Result<()> {
        match (&self.socket).write(frame) {
            Ok(_) => Ok(()),
            // A full queue is packet loss, which the repetitions cover.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

/// A packet socket that can be waited on.
pub(super) struct Listener {
    pub(super) socket: PacketSocket,
    ready: AsyncFd<OwnedFd>,
}

impl Listener {
    /// Needs a tokio runtime.
    pub(super) fn new(socket: PacketSocket) -> Result<Self, AddressError> {
        let ready = socket
            .socket
            .as_fd()
            .try_clone_to_owned()
            .and_then(readable)
            .map_err(|error| AddressError::kernel("listen on a packet socket", error))?;
        Ok(Self { socket, ready })
    }

    /// Waits for the next frame that passes the filter, and returns up to 256 bytes of it.
    pub(super) async fn receive(&self) -> io::Result<Vec<u8>> {
        let mut buffer = [0; 256];
        loop {
            let mut ready = self.ready.readable().await?;
            if let Ok(length) = ready.try_io(|_| (&self.socket.socket).read(&mut buffer)) {
                return Ok(buffer[..length?].to_vec());
            }
        }
    }

    /// Waits for the next probe or claim of the address, including our own.
    pub(super) async fn next_sighting(&self) -> io::Result<Sighting> {
        loop {
            let mut ready = self.ready.readable().await?;
            if let Ok(heard) = ready.try_io(|_| self.socket.try_next_sighting()) {
                return heard;
            }
        }
    }
}

/// Drops a packet socket on another thread: closing one blocks for several milliseconds, which would add to
/// the downtime.
pub(super) fn close_in_background<T: Send + 'static>(socket: T) {
    // If no thread can be started, it is dropped here.
    let _ = std::thread::Builder::new().name("close".to_owned()).spawn(move || drop(socket));
}

/// Passes the frames that may concern `address` (offsets: see `frame`).
fn filter(address: IpAddr) -> Vec<SockFilter> {
    const LOAD_BYTE: u16 = (libc::BPF_LD | libc::BPF_B | libc::BPF_ABS) as u16;
    const LOAD_WORD: u16 = (libc::BPF_LD | libc::BPF_W | libc::BPF_ABS) as u16;
    const JUMP_IF_EQUAL: u16 = (libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K) as u16;
    const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;
    let step = SockFilter::new;
    match address {
        // ARP with this sender or target address.
        IpAddr::V4(v4) => vec![
            step(LOAD_WORD, 0, 0, 28),
            step(JUMP_IF_EQUAL, 2, 0, u32::from(v4)),
            step(LOAD_WORD, 0, 0, 38),
            step(JUMP_IF_EQUAL, 0, 1, u32::from(v4)),
            step(RETURN, 0, 0, u32::MAX),
            step(RETURN, 0, 0, 0),
        ],
        // Neighbour solicitations and advertisements.
        IpAddr::V6(_) => vec![
            step(LOAD_BYTE, 0, 0, 20),
            step(JUMP_IF_EQUAL, 0, 4, u32::from(frame::ICMPV6)),
            step(LOAD_BYTE, 0, 0, 54),
            step(JUMP_IF_EQUAL, 1, 0, u32::from(frame::NEIGHBOUR_SOLICITATION)),
            step(JUMP_IF_EQUAL, 0, 1, u32::from(frame::NEIGHBOUR_ADVERTISEMENT)),
            step(RETURN, 0, 0, u32::MAX),
            step(RETURN, 0, 0, 0),
        ],
    }
}

/// The address of an interface for one protocol.
#[allow(unsafe_code)] // no safe constructor exists for this kind of socket address
fn link_address(index: u32, address: IpAddr) -> io::Result<LinkAddr> {
    let protocol = if address.is_ipv4() { frame::ETHERTYPE_ARP } else { frame::ETHERTYPE_IPV6 };
    let raw = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: protocol.to_be(),
        sll_ifindex: i32::try_from(index).map_err(io::Error::other)?,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    let length = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
    // SAFETY: `raw` is a whole, initialised sockaddr_ll that outlives the call, and `length` is its size;
    // the call copies it.
    let address = unsafe { LinkAddr::from_raw((&raw const raw).cast(), Some(length)) };
    address.ok_or_else(|| io::Error::other("the packet address was not accepted"))
}
