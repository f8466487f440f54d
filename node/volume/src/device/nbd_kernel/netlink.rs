//! Controls the kernel's NBD client over generic netlink: connect, reconnect, disconnect.

use std::{
    io,
    os::fd::{AsRawFd, BorrowedFd, OwnedFd},
};

use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto, socket,
};

const GENL_ID_CTRL: u16 = 0x10;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;
const MESSAGE_ERROR: u16 = 2;
const REQUEST_AND_ACKNOWLEDGE: u16 = 1 | 4;
const NESTED: u16 = 0x8000;

/// Commands of the NBD family.
#[derive(Clone, Copy)]
pub(super) enum Command {
    Connect = 1,
    Disconnect = 2,
    Reconfigure = 3,
}

/// An attribute of a command.
#[derive(Clone, Copy)]
pub(super) enum NbdAttribute<'a> {
    Index(u32),
    /// Its size in bytes.
    Size(u64),
    /// Its logical block in bytes.
    Block(u64),
    /// The transmission flags.
    ServerFlags(u64),
    Socket(BorrowedFd<'a>),
    /// Seconds that requests wait for a connection before they fail.
    WaitForConnection(u64),
    /// The name that identifies the device.
    Identifier(&'a str),
}

/// A netlink socket, and the number that the kernel has given to the NBD family.
pub(super) struct Netlink {
    socket: OwnedFd,
    family: u16,
}

impl Netlink {
    /// # Errors
    /// Not found, when the driver is not there.
    pub(super) fn open() -> io::Result<Self> {
        let protocol = SockProtocol::NetlinkGeneric;
        let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
        let mut netlink = Self { socket, family: GENL_ID_CTRL };
        let mut body = vec![GET_FAMILY, 1, 0, 0];
        push_attribute(&mut body, FAMILY_NAME, b"nbd\0");
        let answer = netlink.request(GENL_ID_CTRL, &body)?;
        let number = find_attribute(&answer, FAMILY_ID).and_then(|value| value.try_into().ok());
        netlink.family = u16::from_ne_bytes(
            number.ok_or_else(|| io::Error::other("the NBD driver has no netlink family ID"))?,
        );
        Ok(netlink)
    }

    /// Sends a command. Returns the device's index, if the kernel reports one.
    pub(super) fn command(&self, command: Command, attrs: &[NbdAttribute<'_>]) -> io::Result<Option<u32>> {
        let mut body = vec![command as u8, 1, 0, 0];
        for attr in attrs {
            match *attr {
                NbdAttribute::Index(index) => push_attribute(&mut body, 1, &index.to_ne_bytes()),
                NbdAttribute::Size(size) => push_attribute(&mut body, 2, &size.to_ne_bytes()),
                NbdAttribute::Block(block) => push_attribute(&mut body, 3, &block.to_ne_bytes()),
                NbdAttribute::ServerFlags(flags) => push_attribute(&mut body, 5, &flags.to_ne_bytes()),
                NbdAttribute::WaitForConnection(seconds) => {
                    push_attribute(&mut body, 8, &seconds.to_ne_bytes())
                }
                NbdAttribute::Identifier(name) => {
                    push_attribute(&mut body, 10, &[name.as_bytes(), b"\0"].concat())
                }
                NbdAttribute::Socket(socket) => {
                    let (mut item, mut list) = (Vec::new(), Vec::new());
                    push_attribute(&mut item, 1, &(socket.as_raw_fd() as u32).to_ne_bytes());
                    push_attribute(&mut list, 1 | NESTED, &item);
                    push_attribute(&mut body, 7 | NESTED, &list);
                }
            }
        }
        let answer = self.request(self.family, &body)?;
        Ok(find_attribute(&answer, 1).and_then(|value| value.try_into().ok()).map(u32::from_ne_bytes))
    }

    /// Sends a message and waits for its acknowledgement. Returns the preceding reply, without its headers.
    fn request(&self, kind: u16, body: &[u8]) -> io::Result<Vec<u8>> {
        let mut message = Vec::with_capacity(16 + body.len());
        message.extend_from_slice(&(16 + body.len() as u32).to_ne_bytes());
        message.extend_from_slice(&kind.to_ne_bytes());
        message.extend_from_slice(&REQUEST_AND_ACKNOWLEDGE.to_ne_bytes());
        message.extend_from_slice(&[1, 0, 0, 0, 0, 0, 0, 0]);
        message.extend_from_slice(body);
        sendto(self.socket.as_raw_fd(), &message, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
        let mut answer = Vec::new();
        let mut buffer = vec![0; 16 * 1024];
        loop {
            let received = recv(self.socket.as_raw_fd(), &mut buffer, MsgFlags::empty())?;
            for (kind, body) in messages(&buffer[..received]) {
                if kind == MESSAGE_ERROR {
                    let number =
                        body.get(..4).and_then(|number| number.try_into().ok()).map(i32::from_ne_bytes);
                    return match number {
                        Some(0) => Ok(answer),
                        Some(number) => Err(io::Error::from_raw_os_error(-number)),
                        None => Err(io::ErrorKind::UnexpectedEof.into()),
                    };
                }
                answer = body.get(4..).unwrap_or_default().to_vec();
            }
        }
    }
}

/// The types and bodies of the messages in a datagram, up to the first truncated one.
fn messages(mut bytes: &[u8]) -> Vec<(u16, &[u8])> {
    let mut all = Vec::new();
    while bytes.len() >= 16 {
        let length = u32::from_ne_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]) as usize;
        let Some(body) = bytes.get(16..length) else { break };
        all.push((u16::from_ne_bytes([bytes[4], bytes[5]]), body));
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
    }
    all
}

fn push_attribute(to: &mut Vec<u8>, kind: u16, value: &[u8]) {
    to.extend_from_slice(&(4 + value.len() as u16).to_ne_bytes());
    to.extend_from_slice(&kind.to_ne_bytes());
    to.extend_from_slice(value);
    to.resize(to.len().next_multiple_of(4), 0);
}

/// An attribute's value.
fn find_attribute(mut bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    while bytes.len() >= 4 {
        let length = usize::from(u16::from_ne_bytes([bytes[0], bytes[1]]));
        let value = bytes.get(4..length)?;
        if u16::from_ne_bytes([bytes[2], bytes[3]]) & !NESTED == wanted {
            return Some(value);
        }
        bytes = bytes.get(length.next_multiple_of(4)..)?;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_found_behind_others_of_odd_length() {
        let mut body = Vec::new();
        push_attribute(&mut body, 10, b"abc");
        push_attribute(&mut body, 7 | NESTED, b"12345");
        push_attribute(&mut body, 1, &9_u32.to_ne_bytes());
        assert_eq!(find_attribute(&body, 10), Some(&b"abc"[..]));
        assert_eq!(find_attribute(&body, 7), Some(&b"12345"[..]));
        assert_eq!(find_attribute(&body, 1), Some(&9_u32.to_ne_bytes()[..]));
        assert_eq!(find_attribute(&body, 2), None);
        assert_eq!(find_attribute(&body[..body.len() - 1], 1), None, "cut off");
    }

    #[test]
    fn messages_are_taken_apart_as_far_as_they_are_whole() {
        let mut bytes = Vec::new();
        for kind in [5_u16, 6] {
            bytes.extend_from_slice(&18_u32.to_ne_bytes());
            bytes.extend_from_slice(&kind.to_ne_bytes());
            bytes.resize(bytes.len() + 10, 0);
            bytes.extend_from_slice(&[1, 2, 0, 0]);
        }
        let found: Vec<u16> = messages(&bytes).into_iter().map(|(kind, _)| kind).collect();
        assert_eq!(found, [5, 6]);
        assert_eq!(messages(&bytes[..30]).len(), 1);
    }
}
