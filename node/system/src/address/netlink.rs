//! Blocking netlink requests for addresses and routes. They need no task or thread, because the guard must
//! remove addresses when nothing else of Tasuki works.
//!
//! Only the fields in use are parsed. Attributes of newer kernels are skipped.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd},
};

use nix::{
    libc,
    sys::{
        socket::{
            AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, bind, connect, recv,
            send, setsockopt, socket, sockopt,
        },
        time::TimeVal,
    },
};

use super::{
    bridge::{self, Topology},
    error::AddressError,
    frame::Mac,
    route::Route,
    subnet,
};

const HEADER_LEN: usize = 16;
const ADDRESS_HEADER_LEN: usize = 8; // of ifaddrmsg
const LINK_HEADER_LEN: usize = 16; // of ifinfomsg
const DUMP_INTERRUPTED: u16 = 0x10;

// Attributes (linux/if_link.h, linux/if_addr.h).
const IFLA_ADDRESS: u16 = 1;
const IFLA_IFNAME: u16 = 3;
const IFLA_LINK: u16 = 5;
const IFLA_MASTER: u16 = 10;
const IFLA_LINKINFO: u16 = 18;
const IFLA_LINK_NETNSID: u16 = 37;
const IFLA_INFO_KIND: u16 = 1;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_LABEL: u16 = 3;
const IFA_BROADCAST: u16 = 4;
const IFA_CACHEINFO: u16 = 6;
const IFA_FLAGS: u16 = 8;
const IFA_F_SECONDARY: u32 = 0x01;
const IFA_F_NODAD: u32 = 0x02;
const ARPHRD_ETHER: u16 = 1;

// From linux/rtnetlink.h: the size of rtmsg, and route attributes.
const ROUTE_HEADER_LEN: usize = 12;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PRIORITY: u16 = 6;
const RTA_PREFSRC: u16 = 7;

/// One network interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) index: u32,
    pub(super) name: String,
    pub(super) up: bool,
    /// For a bridge, that of its uplinks.
    pub(super) carrier: bool,
    pub(super) loopback: bool,
    /// Set when neighbours on this link are found by ARP or neighbour discovery.
    pub(super) mac: Option<Mac>,
    pub(super) topology: Topology,
}

/// One address on one interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct InterfaceAddress {
    pub(super) index: u32,
    pub(super) address: IpAddr,
    pub(super) prefix: u8,
    /// IPv4: a secondary address, which is removed with the subnet's primary one.
    pub(super) secondary: bool,
    /// IPv4: its label, by default the interface's name.
    pub(super) label: Option<String>,
}

/// A route on its interface.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct InterfaceRoute {
    pub(super) index: u32,
    pub(super) route: Route,
}

/// A netlink socket for requests.
pub(super) struct Netlink {
    fd: OwnedFd,
    sequence: u32,
    buffer: Vec<u8>,
}

impl Netlink {
    pub(super) fn open() -> Result<Self, AddressError> {
        let open = || -> nix::Result<OwnedFd> {
            let fd = route_socket(SockFlag::SOCK_CLOEXEC)?;
            connect(fd.as_raw_fd(), &NetlinkAddr::new(0, 0))?;
            // The kernel answers within the request; this only bounds the unexpected.
            setsockopt(&fd, sockopt::ReceiveTimeout, &TimeVal::new(2, 0))?;
            Ok(fd)
        };
        let fd = open().map_err(|errno| AddressError::kernel("open a netlink socket", errno.into()))?;
        Ok(Self { fd, sequence: 0, buffer: vec![0; 1 << 16] })
    }

    /// All interfaces.
    pub(super) fn links(&mut self) -> Result<Vec<Link>, AddressError> {
        let messages = self.dump(libc::RTM_GETLINK, "list network interfaces")?;
        let links = messages.iter().filter(|(kind, _)| *kind == libc::RTM_NEWLINK);
        let mut links: Vec<_> = links.filter_map(|(_, body)| read_link(body)).collect();
        bridge::apply_uplinks(&mut links);
        Ok(links)
    }

    /// All addresses of all interfaces.
    pub(super) fn addresses(&mut self) -> Result<Vec<InterfaceAddress>, AddressError> {
        let messages = self.dump(libc::RTM_GETADDR, "list addresses")?;
        let addresses = messages.iter().filter(|(kind, _)| *kind == libc::RTM_NEWADDR);
        Ok(addresses.filter_map(|(_, body)| read_address(body)).collect())
    }

    /// Adds an address; fails with [`io::ErrorKind::AlreadyExists`] when it is there.
    pub(super) fn add(
        &mut self,
        index: u32,
        address: IpAddr,
        prefix: u8,
        label: Option<&str>,
    ) -> io::Result<()> {
        let mut body = address_body(index, address, prefix);
        match address {
            IpAddr::V4(v4) => {
                if let Some(label) = label {
                    put_attribute(&mut body, IFA_LABEL, &[label.as_bytes(), &[0]].concat());
                }
                if let Some(broadcast) = subnet::broadcast(v4, prefix) {
                    put_attribute(&mut body, IFA_BROADCAST, &broadcast.octets());
                }
            }
            IpAddr::V6(_) => {
                // We have checked for duplicates already. The kernel's check would leave the address unusable
                // for a second or more.
                put_attribute(&mut body, IFA_FLAGS, &IFA_F_NODAD.to_ne_bytes());
                // Preferred for zero seconds, valid for ever: the server's own connections must not
                // choose as their source an address that is going to leave.
                let mut lifetime = [0; 16];
                lifetime[4..8].copy_from_slice(&u32::MAX.to_ne_bytes());
                put_attribute(&mut body, IFA_CACHEINFO, &lifetime);
            }
        }
        let flags = libc::NLM_F_ACK | libc::NLM_F_CREATE | libc::NLM_F_EXCL;
        self.request(libc::RTM_NEWADDR, flags, &body).map(|_| ())
    }

    /// Removes an address; fails with [`io::ErrorKind::AddrNotAvailable`] when it is not there.
    pub(super) fn delete(&mut self, index: u32, address: IpAddr, prefix: u8) -> io::Result<()> {
        let body = address_body(index, address, prefix);
        self.request(libc::RTM_DELADDR, libc::NLM_F_ACK, &body).map(|_| ())
    }

    /// All IPv4 routes in the main table that have a preferred source.
    pub(super) fn routes(&mut self) -> Result<Vec<InterfaceRoute>, AddressError> {
        let messages = self.dump(libc::RTM_GETROUTE, "list routes")?;
        let routes = messages.iter().filter(|(kind, _)| *kind == libc::RTM_NEWROUTE);
        Ok(routes.filter_map(|(_, body)| read_route(body)).collect())
    }

    /// Adds a route; fails with [`io::ErrorKind::AlreadyExists`] if one has the same destination and metric.
    pub(super) fn add_route(&mut self, route: &InterfaceRoute) -> io::Result<()> {
        let flags = libc::NLM_F_ACK | libc::NLM_F_CREATE | libc::NLM_F_EXCL;
        self.request(libc::RTM_NEWROUTE, flags, &route_body(route)).map(|_| ())
    }

    /// Takes `source` out of every IPv4 route that has it as its preferred source. `instead` gives the new one
    /// for a route's interface and destination, or `None` for a route that is to stay as it is. A route over a
    /// gateway gets none: the kernel then chooses.
    pub(super) fn replace_source(
        &mut self,
        source: Ipv4Addr,
        instead: impl Fn(u32, Ipv4Addr) -> Option<Ipv4Addr>,
    ) -> Result<(), AddressError> {
        let messages = self.dump(libc::RTM_GETROUTE, "list routes")?;
        let mut outcome = Ok(());
        for body in messages.iter().filter_map(|(_, body)| with_other_source(body, source, &instead)) {
            let replaced = self.request(libc::RTM_NEWROUTE, libc::NLM_F_ACK | libc::NLM_F_REPLACE, &body);
            outcome = outcome
                .and(replaced.map(drop).map_err(|error| AddressError::kernel("change a route", error)));
        }
        outcome
    }

    /// Removes exactly this route.
    pub(super) fn delete_route(&mut self, route: &InterfaceRoute) -> io::Result<()> {
        self.request(libc::RTM_DELROUTE, libc::NLM_F_ACK, &route_body(route)).map(|_| ())
    }

    /// Dumps a list, and retries if it changed during the dump.
    fn dump(&mut self, kind: u16, what: &'static str) -> Result<Vec<TypedMessage>, AddressError> {
        let body = [0; LINK_HEADER_LEN]; // also long enough for addresses: family "any"
        for _ in 0..16 {
            let answer = self
                .request(kind, libc::NLM_F_DUMP, &body)
                .map_err(|error| AddressError::kernel(what, error))?;
            if !answer.torn {
                return Ok(answer.messages);
            }
        }
        Err(AddressError::kernel(what, io::Error::other("the list kept changing while it was read")))
    }

    /// Sends one request and reads its whole answer.
    fn request(&mut self, kind: u16, flags: i32, body: &[u8]) -> io::Result<Answer> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut message = Vec::with_capacity(HEADER_LEN + body.len());
        message.extend_from_slice(&((HEADER_LEN + body.len()) as u32).to_ne_bytes());
        message.extend_from_slice(&kind.to_ne_bytes());
        message.extend_from_slice(&((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes());
        message.extend_from_slice(&self.sequence.to_ne_bytes());
        message.extend_from_slice(&[0; 4]);
        message.extend_from_slice(body);
        send(self.fd.as_raw_fd(), &message, MsgFlags::empty())?;

        let mut answer = Answer { messages: Vec::new(), torn: false };
        loop {
            let length = loop {
                match recv(self.fd.as_raw_fd(), &mut self.buffer, MsgFlags::empty()) {
                    Err(nix::errno::Errno::EINTR) => {}
                    other => break other?,
                }
            };
            for message in split_messages(&self.buffer[..length]) {
                if message.sequence != self.sequence {
                    continue;
                }
                answer.torn |= message.flags & DUMP_INTERRUPTED != 0;
                match i32::from(message.kind) {
                    libc::NLMSG_DONE => return Ok(answer),
                    libc::NLMSG_ERROR => {
                        let code = bytes_at(message.body, 0).map_or(-libc::EBADMSG, i32::from_ne_bytes);
                        return if code == 0 { Ok(answer) } else { Err(io::Error::from_raw_os_error(-code)) };
                    }
                    _ => answer.messages.push((message.kind, message.body.to_vec())),
                }
            }
        }
    }
}

/// A message's type and its body.
type TypedMessage = (u16, Vec<u8>);

struct Answer {
    messages: Vec<TypedMessage>,
    /// Something changed in the middle of the list.
    torn: bool,
}

/// A netlink socket that becomes readable when an interface or an address changes.
pub(super) struct Changes {
    fd: OwnedFd,
}

impl Changes {
    pub(super) fn open() -> Result<Self, AddressError> {
        let open = || -> nix::Result<OwnedFd> {
            let fd = route_socket(SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK)?;
            let groups = libc::RTMGRP_LINK | libc::RTMGRP_IPV4_IFADDR | libc::RTMGRP_IPV6_IFADDR;
            bind(fd.as_raw_fd(), &NetlinkAddr::new(0, groups as u32))?;
            Ok(fd)
        };
        let fd = open().map_err(|errno| AddressError::kernel("open a netlink socket", errno.into()))?;
        Ok(Self { fd })
    }

    /// Discards all pending messages. They are only a signal to take a new snapshot.
    pub(super) fn drain(&self) -> io::Result<()> {
        let mut buffer = vec![0; 1 << 14];
        loop {
            match recv(self.fd.as_raw_fd(), &mut buffer, MsgFlags::empty()) {
                Ok(_) | Err(nix::errno::Errno::ENOBUFS | nix::errno::Errno::EINTR) => {}
                Err(nix::errno::Errno::EAGAIN) => return Ok(()),
                Err(errno) => return Err(errno.into()),
            }
        }
    }
}

impl AsFd for Changes {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.fd.as_fd()
    }
}

fn route_socket(flags: SockFlag) -> nix::Result<OwnedFd> {
    socket(AddressFamily::Netlink, SockType::Raw, flags, SockProtocol::NetlinkRoute)
}

struct Message<'a> {
    kind: u16,
    flags: u16,
    sequence: u32,
    body: &'a [u8],
}

fn split_messages(mut buffer: &[u8]) -> impl Iterator<Item = Message<'_>> {
    std::iter::from_fn(move || {
        let length = u32::from_ne_bytes(bytes_at(buffer, 0)?) as usize;
        let body = buffer.get(HEADER_LEN..length)?;
        let message = Message {
            kind: u16::from_ne_bytes(bytes_at(buffer, 4)?),
            flags: u16::from_ne_bytes(bytes_at(buffer, 6)?),
            sequence: u32::from_ne_bytes(bytes_at(buffer, 8)?),
            body,
        };
        buffer = buffer.get(aligned(length)..).unwrap_or_default();
        Some(message)
    })
}

/// The attributes (kind, value) after a message's own header.
fn split_attributes(mut buffer: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    const NLA_TYPE_MASK: u16 = 0x3fff; // the two upper bits are flags
    std::iter::from_fn(move || {
        let length = usize::from(u16::from_ne_bytes(bytes_at(buffer, 0)?));
        let kind = u16::from_ne_bytes(bytes_at(buffer, 2)?) & NLA_TYPE_MASK;
        let value = buffer.get(4..length)?;
        buffer = buffer.get(aligned(length)..).unwrap_or_default();
        Some((kind, value))
    })
}

fn put_attribute(body: &mut Vec<u8>, kind: u16, value: &[u8]) {
    body.extend_from_slice(&((4 + value.len()) as u16).to_ne_bytes());
    body.extend_from_slice(&kind.to_ne_bytes());
    body.extend_from_slice(value);
    body.resize(aligned(body.len()), 0);
}

fn address_body(index: u32, address: IpAddr, prefix: u8) -> Vec<u8> {
    let (family, octets) = match address {
        IpAddr::V4(v4) => (libc::AF_INET as u8, v4.octets().to_vec()),
        IpAddr::V6(v6) => (libc::AF_INET6 as u8, v6.octets().to_vec()),
    };
    let mut body = vec![family, prefix, 0, libc::RT_SCOPE_UNIVERSE];
    body.extend_from_slice(&index.to_ne_bytes());
    put_attribute(&mut body, IFA_LOCAL, &octets);
    put_attribute(&mut body, IFA_ADDRESS, &octets);
    body
}

fn route_body(InterfaceRoute { index, route }: &InterfaceRoute) -> Vec<u8> {
    let scope = if route.via.is_some() { libc::RT_SCOPE_UNIVERSE } else { libc::RT_SCOPE_LINK };
    let (subnet, prefix) = route.to;
    let mut body = vec![libc::AF_INET as u8, prefix, 0, 0];
    body.extend([libc::RT_TABLE_MAIN, libc::RTPROT_STATIC, scope, libc::RTN_UNICAST]);
    body.extend([0; 4]);
    if prefix > 0 {
        put_attribute(&mut body, RTA_DST, &subnet.octets());
    }
    put_attribute(&mut body, RTA_OIF, &index.to_ne_bytes());
    put_attribute(&mut body, RTA_PREFSRC, &route.source.octets());
    if let Some(via) = route.via {
        put_attribute(&mut body, RTA_GATEWAY, &via.octets());
    }
    if let Some(metric) = route.metric {
        put_attribute(&mut body, RTA_PRIORITY, &metric.to_ne_bytes());
    }
    body
}

/// A route as the kernel listed it, with all its attributes but the preferred source.
fn with_other_source(
    body: &[u8],
    source: Ipv4Addr,
    instead: impl Fn(u32, Ipv4Addr) -> Option<Ipv4Addr>,
) -> Option<Vec<u8>> {
    const RTNH_F_ONLINK: u32 = 4;
    let [family, .., kind] = bytes_at::<8>(body, 0)?;
    let attributes: Vec<_> = split_attributes(body.get(ROUTE_HEADER_LEN..)?).collect();
    let value =
        |wanted| attributes.iter().find(|(kind, _)| *kind == wanted).and_then(|(_, it)| bytes_at(it, 0));
    if i32::from(family) != libc::AF_INET
        || kind != libc::RTN_UNICAST
        || value(RTA_PREFSRC)? != source.octets()
    {
        return None;
    }
    // The kernel lists flags such as "linkdown" that it refuses in a request.
    let flags = u32::from_ne_bytes(bytes_at(body, 8)?) & RTNH_F_ONLINK;
    let mut changed = [body.get(..8)?, &flags.to_ne_bytes()].concat();
    for (kind, value) in attributes.iter().filter(|(kind, _)| *kind != RTA_PREFSRC) {
        put_attribute(&mut changed, *kind, value);
    }
    if value(RTA_GATEWAY).is_none()
        && let Some(index) = value(RTA_OIF)
    {
        let own = instead(u32::from_ne_bytes(index), value(RTA_DST).unwrap_or_default().into())?;
        put_attribute(&mut changed, RTA_PREFSRC, &own.octets());
    }
    Some(changed)
}

fn read_route(body: &[u8]) -> Option<InterfaceRoute> {
    let [family, prefix, _, _, table, ..] = bytes_at::<ROUTE_HEADER_LEN>(body, 0)?;
    if i32::from(family) != libc::AF_INET || table != libc::RT_TABLE_MAIN {
        return None;
    }
    let (mut subnet, mut index, mut via, mut metric, mut source) =
        (Ipv4Addr::UNSPECIFIED, None, None, None, None);
    let address = |value| bytes_at::<4>(value, 0).map(Ipv4Addr::from);
    for (kind, value) in split_attributes(body.get(ROUTE_HEADER_LEN..)?) {
        match kind {
            RTA_DST => subnet = address(value)?,
            RTA_OIF => index = bytes_at(value, 0).map(u32::from_ne_bytes),
            RTA_GATEWAY => via = address(value),
            RTA_PRIORITY => metric = bytes_at(value, 0).map(u32::from_ne_bytes),
            RTA_PREFSRC => source = address(value),
            _ => {}
        }
    }
    let route = Route { to: (subnet, prefix), source: source?, via, metric };
    Some(InterfaceRoute { index: index?, route })
}

fn read_link(body: &[u8]) -> Option<Link> {
    let hardware = u16::from_ne_bytes(bytes_at(body, 2)?);
    let index = u32::from_ne_bytes(bytes_at(body, 4)?);
    let flags = i32::from_ne_bytes(bytes_at(body, 8)?);
    let (mut name, mut mac, mut topology, mut is_lower_here) = (None, None, Topology::default(), true);
    for (kind, value) in split_attributes(body.get(LINK_HEADER_LEN..)?) {
        match kind {
            IFLA_IFNAME => name = Some(read_text(value)),
            IFLA_ADDRESS => mac = value.try_into().ok().map(Mac),
            IFLA_MASTER => topology.master = bytes_at(value, 0).map(u32::from_ne_bytes),
            IFLA_LINK => topology.lower = bytes_at(value, 0).map(u32::from_ne_bytes),
            IFLA_LINK_NETNSID => is_lower_here = false,
            IFLA_LINKINFO => {
                let found = split_attributes(value).find(|(kind, _)| *kind == IFLA_INFO_KIND);
                topology.kind = found.map(|(_, text)| read_text(text)).unwrap_or_default();
            }
            _ => {}
        }
    }
    let is = |flag: i32| flags & flag != 0;
    Some(Link {
        index,
        name: name?,
        up: is(libc::IFF_UP),
        carrier: is(libc::IFF_LOWER_UP),
        loopback: is(libc::IFF_LOOPBACK),
        mac: mac.filter(|_| hardware == ARPHRD_ETHER && !is(libc::IFF_NOARP)),
        topology: Topology { lower: topology.lower.filter(|_| is_lower_here), ..topology },
    })
}

fn read_address(body: &[u8]) -> Option<InterfaceAddress> {
    let [family, prefix, flags, _] = bytes_at(body, 0)?;
    let index = u32::from_ne_bytes(bytes_at(body, 4)?);
    let (mut local, mut peer, mut label, mut flags) = (None, None, None, u32::from(flags));
    for (kind, value) in split_attributes(body.get(ADDRESS_HEADER_LEN..)?) {
        match kind {
            // On point-to-point links ADDRESS is the other end's.
            IFA_LOCAL => local = read_ip(family, value),
            IFA_ADDRESS => peer = read_ip(family, value),
            IFA_LABEL => label = Some(read_text(value)),
            IFA_FLAGS => flags = bytes_at(value, 0).map_or(flags, u32::from_ne_bytes),
            _ => {}
        }
    }
    let secondary = family == libc::AF_INET as u8 && flags & IFA_F_SECONDARY != 0;
    Some(InterfaceAddress { index, address: local.or(peer)?, prefix, secondary, label })
}

/// A NUL-terminated string.
fn read_text(value: &[u8]) -> String {
    let text = value.split(|byte| *byte == 0).next().unwrap_or_default();
    String::from_utf8_lossy(text).into_owned()
}

fn read_ip(family: u8, value: &[u8]) -> Option<IpAddr> {
    match i32::from(family) {
        libc::AF_INET => bytes_at::<4>(value, 0).map(|octets| Ipv4Addr::from(octets).into()),
        libc::AF_INET6 => bytes_at::<16>(value, 0).map(|octets| Ipv6Addr::from(octets).into()),
        _ => None,
    }
}

fn aligned(length: usize) -> usize {
    length.next_multiple_of(4)
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..at + N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn this_machine_has_a_loopback_with_its_address() {
        let mut netlink = Netlink::open().unwrap();
        let links = netlink.links().unwrap();
        let lo = links.iter().find(|link| link.name == "lo").unwrap();
        assert!(lo.loopback && lo.mac.is_none());
        if lo.up {
            let addresses = netlink.addresses().unwrap();
            let own = addresses.iter().find(|one| one.address == IpAddr::from([127, 0, 0, 1])).unwrap();
            assert_eq!((own.index, own.prefix), (lo.index, 8));
        }
    }

    #[test]
    fn malformed_messages_end_the_reading() {
        assert_eq!(split_messages(&[0; 15]).count(), 0);
        assert_eq!(split_messages(&[0; 64]).count(), 0, "length 0 would never end");
        let mut long = vec![0; 32];
        long[..4].copy_from_slice(&99_u32.to_ne_bytes());
        assert_eq!(split_messages(&long).count(), 0);
        assert_eq!(split_attributes(&[0; 8]).count(), 0);
        assert_eq!(read_link(&[0; 12]), None);
        assert_eq!(read_address(&[libc::AF_INET as u8, 24, 0, 0, 1, 0, 0, 0]), None);
    }

    #[test]
    fn a_route_is_read_as_it_was_written() {
        let source = Ipv4Addr::new(10, 1, 0, 88);
        let (far, everywhere) = ((Ipv4Addr::new(10, 9, 0, 0), 16), (Ipv4Addr::UNSPECIFIED, 0));
        for (to, via, metric) in [(far, None, None), (everywhere, Some(Ipv4Addr::new(10, 1, 0, 1)), Some(7))]
        {
            let route = InterfaceRoute { index: 3, route: Route { to, source, via, metric } };
            assert_eq!(read_route(&route_body(&route)), Some(route));
        }
        assert_eq!(read_route(&[libc::AF_INET as u8; 11]), None);
    }

    #[test]
    fn attributes_are_padded_and_found_again() {
        let mut body = Vec::new();
        put_attribute(&mut body, 3, b"eth0\0");
        put_attribute(&mut body, 1, &[1, 2, 3, 4, 5, 6]);
        let read: Vec<_> = split_attributes(&body).collect();
        assert_eq!(read, [(3, &b"eth0\0"[..]), (1, &[1, 2, 3, 4, 5, 6][..])]);
    }
}
