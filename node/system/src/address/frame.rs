//! Encodes and parses the frames that probe for and announce an address: ARP (RFC 826, RFC 5227) and IPv6
//! neighbour discovery (RFC 4861). No I/O.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use serde::{Deserialize, Serialize};
use tasuki_core::ids::Epoch;

use super::conflict::Stamp;

/// An Ethernet hardware address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Mac(pub [u8; 6]);

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b, c, d, e, g] = self.0;
        write!(f, "{a:02x}:{b:02x}:{c:02x}:{d:02x}:{e:02x}:{g:02x}")
    }
}

impl fmt::Debug for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

const BROADCAST_MAC: Mac = Mac([0xff; 6]);
const ZERO_MAC: Mac = Mac([0; 6]);

pub(super) const ETHERTYPE_ARP: u16 = 0x0806;
pub(super) const ETHERTYPE_IPV6: u16 = 0x86dd;
const ARP_REQUEST: u16 = 1;
const ARP_REPLY: u16 = 2;
pub(super) const ICMPV6: u8 = 58;
pub(super) const NEIGHBOUR_SOLICITATION: u8 = 135;
pub(super) const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
const OPTION_SOURCE: u8 = 1;
const OPTION_TARGET: u8 = 2;
/// An experimental option type (RFC 4727). Neighbours ignore options that they do not know.
const OPTION_STAMP: u8 = 253;

const ETHERNET_HEADER_LEN: usize = 14;
pub(super) const ARP_FRAME_LEN: usize = 42;
const IPV6_HEADER_LEN: usize = 40;
const ND_BODY_OFFSET: usize = ETHERNET_HEADER_LEN + IPV6_HEADER_LEN;
const ND_OPTIONS_OFFSET: usize = ND_BODY_OFFSET + 24;

/// A probe, which asks whether the address is in use without claiming it.
pub(super) fn probe(mac: Mac, address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => arp(ARP_REQUEST, mac, Ipv4Addr::UNSPECIFIED, ZERO_MAC, address),
        IpAddr::V6(address) => solicitation(mac, Ipv6Addr::UNSPECIFIED, address),
    }
}

/// Like a probe, but only this machine gets the answer. The answer to an IPv6 probe goes to all neighbours, and would
/// point them at the other host.
pub(super) fn query(mac: Mac, address: IpAddr) -> Vec<u8> {
    let IpAddr::V6(target) = address else { return probe(mac, address) };
    let [a, b, c, d, e, f] = mac.0;
    let link_local = Ipv6Addr::from([0xfe, 0x80, 0, 0, 0, 0, 0, 0, a ^ 2, b, c, 0xff, 0xfe, d, e, f]);
    solicitation(mac, link_local, target)
}

/// Gratuitous ARP, or a neighbour advertisement. ARP is sent as both request and reply, because some
/// neighbours update their cache on only one of them. The stamp goes into the padding, or into an option.
pub(super) fn announcements(
    mac: Mac,
    address: IpAddr,
    stamp: Option<Stamp>,
    is_router: bool,
) -> Vec<Vec<u8>> {
    let stamp = stamp.map(|stamp| [&stamp.group[..], &stamp.epoch.0.to_be_bytes()[..]].concat());
    let stamp = stamp.unwrap_or_default();
    match address {
        IpAddr::V4(address) => vec![
            [arp(ARP_REQUEST, mac, address, ZERO_MAC, address), stamp.clone()].concat(),
            [arp(ARP_REPLY, mac, address, BROADCAST_MAC, address), stamp].concat(),
        ],
        IpAddr::V6(address) => vec![advertisement(mac, address, &stamp, is_router)],
    }
}

fn arp(operation: u16, sender: Mac, sender_ip: Ipv4Addr, target: Mac, target_ip: Ipv4Addr) -> Vec<u8> {
    let mut frame = ethernet(BROADCAST_MAC, sender, ETHERTYPE_ARP);
    frame.extend_from_slice(&[0, 1, 0x08, 0x00, 6, 4]); // Ethernet, IPv4, lengths of their addresses
    frame.extend_from_slice(&operation.to_be_bytes());
    frame.extend_from_slice(&sender.0);
    frame.extend_from_slice(&sender_ip.octets());
    frame.extend_from_slice(&target.0);
    frame.extend_from_slice(&target_ip.octets());
    frame
}

fn solicitation(mac: Mac, source: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
    let [.., a, b, c] = target.octets();
    let group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | u16::from(a), u16::from_be_bytes([b, c]));
    let mut body = vec![NEIGHBOUR_SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    body.extend_from_slice(&target.octets());
    if !source.is_unspecified() {
        body.extend_from_slice(&[OPTION_SOURCE, 1]);
        body.extend_from_slice(&mac.0);
    }
    ipv6(mac, Mac([0x33, 0x33, 0xff, a, b, c]), source, group, body)
}

/// Without the router flag, neighbours delete their default routes over the address (RFC 4861, 7.2.5).
fn advertisement(mac: Mac, address: Ipv6Addr, stamp: &[u8], is_router: bool) -> Vec<u8> {
    const OVERRIDE_FLAG: u8 = 0x20;
    const ROUTER_FLAG: u8 = 0x80;
    let flags = if is_router { OVERRIDE_FLAG | ROUTER_FLAG } else { OVERRIDE_FLAG };
    let mut body = vec![NEIGHBOUR_ADVERTISEMENT, 0, 0, 0, flags, 0, 0, 0];
    body.extend_from_slice(&address.octets());
    body.extend_from_slice(&[OPTION_TARGET, 1]);
    body.extend_from_slice(&mac.0);
    if !stamp.is_empty() {
        body.extend_from_slice(&[OPTION_STAMP, 2]);
        body.extend_from_slice(stamp);
    }
    let all_nodes = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
    ipv6(mac, Mac([0x33, 0x33, 0, 0, 0, 1]), address, all_nodes, body)
}

fn ethernet(to: Mac, from: Mac, ethertype: u16) -> Vec<u8> {
    let mut frame = Vec::with_capacity(96);
    frame.extend_from_slice(&to.0);
    frame.extend_from_slice(&from.0);
    frame.extend_from_slice(&ethertype.to_be_bytes());
    frame
}

fn ipv6(mac: Mac, to_mac: Mac, from: Ipv6Addr, to: Ipv6Addr, mut body: Vec<u8>) -> Vec<u8> {
    let sum = checksum(from, to, &body).to_be_bytes();
    body[2..4].copy_from_slice(&sum);
    let mut frame = ethernet(to_mac, mac, ETHERTYPE_IPV6);
    frame.extend_from_slice(&[0x60, 0, 0, 0]);
    frame.extend_from_slice(&(body.len() as u16).to_be_bytes());
    frame.extend_from_slice(&[ICMPV6, 255]); // neighbours discard any other hop limit
    frame.extend_from_slice(&from.octets());
    frame.extend_from_slice(&to.octets());
    frame.extend_from_slice(&body);
    frame
}

/// ICMPv6 checksum over pseudo-header and body (RFC 4443, 2.3).
fn checksum(from: Ipv6Addr, to: Ipv6Addr, body: &[u8]) -> u16 {
    let words = |bytes: &[u8]| -> u32 {
        bytes
            .chunks(2)
            .map(|pair| u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)])))
            .sum()
    };
    let mut sum =
        words(&from.octets()) + words(&to.octets()) + body.len() as u32 + u32::from(ICMPV6) + words(body);
    while sum > 0xffff {
        sum = (sum >> 16) + (sum & 0xffff);
    }
    !(sum as u16)
}

/// What a frame says about one address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sighting {
    /// The machine with this hardware address uses the address.
    Claimed(Mac),
    /// The machine with this hardware address is probing for it.
    Probed(Mac),
}

/// Parses `frame`; `None` if it is malformed or not about `address`.
pub(super) fn sighting(frame: &[u8], address: IpAddr) -> Option<Sighting> {
    let seen = match address {
        IpAddr::V4(address) => sighting_arp(frame, address),
        IpAddr::V6(address) => sighting_nd(frame, address),
    }?;
    let (Sighting::Claimed(mac) | Sighting::Probed(mac)) = seen;
    let is_one_machine = mac != ZERO_MAC && mac.0[0] & 1 == 0;
    is_one_machine.then_some(seen)
}

/// The stamp of a claim of `address`. Ordinary padding reads as the stamp of some other group.
pub(super) fn stamp(frame: &[u8], address: IpAddr) -> Option<Stamp> {
    let at = if address.is_ipv4() { ARP_FRAME_LEN } else { nd_option(frame, OPTION_STAMP)? };
    Some(Stamp { group: array_at(frame, at)?, epoch: Epoch(u64::from_be_bytes(array_at(frame, at + 6)?)) })
}

fn sighting_arp(frame: &[u8], address: Ipv4Addr) -> Option<Sighting> {
    if u16_at(frame, 12)? != ETHERTYPE_ARP || frame.get(14..20)? != [0, 1, 0x08, 0x00, 6, 4] {
        return None;
    }
    let mac = mac_at(frame, 22)?;
    let sender: [u8; 4] = array_at(frame, 28)?;
    let target: [u8; 4] = array_at(frame, 38)?;
    if Ipv4Addr::from(sender) == address {
        Some(Sighting::Claimed(mac))
    } else if sender == [0; 4] && Ipv4Addr::from(target) == address && u16_at(frame, 20)? == ARP_REQUEST {
        Some(Sighting::Probed(mac))
    } else {
        None
    }
}

fn sighting_nd(frame: &[u8], address: Ipv6Addr) -> Option<Sighting> {
    let [next_header, hops] = array_at(frame, 20)?;
    if u16_at(frame, 12)? != ETHERTYPE_IPV6 || next_header != ICMPV6 || hops != 255 {
        return None;
    }
    let source = Ipv6Addr::from(array_at::<16>(frame, 22)?);
    let target = Ipv6Addr::from(array_at::<16>(frame, ND_BODY_OFFSET + 8)?);
    let sender = mac_at(frame, 6)?;
    let [kind] = array_at(frame, ND_BODY_OFFSET)?;
    let claim = |option| {
        Sighting::Claimed(nd_option(frame, option).and_then(|at| mac_at(frame, at)).unwrap_or(sender))
    };
    match kind {
        NEIGHBOUR_ADVERTISEMENT if target == address => Some(claim(OPTION_TARGET)),
        NEIGHBOUR_SOLICITATION if source == address => Some(claim(OPTION_SOURCE)),
        NEIGHBOUR_SOLICITATION if source.is_unspecified() && target == address => {
            Some(Sighting::Probed(sender))
        }
        _ => None,
    }
}

/// The offset of the data of a neighbour discovery option.
fn nd_option(frame: &[u8], wanted: u8) -> Option<usize> {
    let mut at = ND_OPTIONS_OFFSET;
    loop {
        let [kind, length_units] = array_at(frame, at)?;
        if length_units == 0 {
            return None;
        }
        if kind == wanted {
            return Some(at + 2);
        }
        at += usize::from(length_units) * 8;
    }
}

fn array_at<const N: usize>(frame: &[u8], at: usize) -> Option<[u8; N]> {
    frame.get(at..at + N)?.try_into().ok()
}

fn u16_at(frame: &[u8], at: usize) -> Option<u16> {
    array_at(frame, at).map(u16::from_be_bytes)
}

fn mac_at(frame: &[u8], at: usize) -> Option<Mac> {
    array_at(frame, at).map(Mac)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const ME: Mac = Mac([2, 0, 0, 0, 0, 1]);

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn announcements_claim_and_probes_do_not() {
        for address in [ip("10.1.0.88"), ip("fd00::1:58")] {
            for frame in announcements(ME, address, None, false) {
                assert_eq!(sighting(&frame, address), Some(Sighting::Claimed(ME)));
            }
            assert_eq!(sighting(&probe(ME, address), address), Some(Sighting::Probed(ME)));
        }
    }

    #[test]
    fn a_stamp_travels_with_an_announcement() {
        let own = Stamp::new(&"cluster".into(), &"web".into(), Epoch(u64::MAX - 1));
        for address in [ip("10.1.0.88"), ip("fd00::1:58")] {
            for sent in [Some(own), None] {
                for frame in announcements(ME, address, sent, true) {
                    assert_eq!(sighting(&frame, address), Some(Sighting::Claimed(ME)));
                    assert_eq!(stamp(&frame, address), sent);
                }
            }
        }
    }

    #[test]
    fn frames_about_other_addresses_are_ignored() {
        for (one, other) in [(ip("10.1.0.88"), ip("10.1.0.89")), (ip("fd00::1"), ip("fd00::2"))] {
            for frame in announcements(ME, one, None, false) {
                assert_eq!(sighting(&frame, other), None);
            }
            assert_eq!(sighting(&probe(ME, one), other), None);
        }
    }

    #[test]
    fn truncated_frames_are_ignored() {
        for address in [ip("10.1.0.88"), ip("fd00::1")] {
            let frame = announcements(ME, address, None, false).remove(0);
            let needed = if address.is_ipv4() { frame.len() } else { ND_OPTIONS_OFFSET };
            for length in 0..needed {
                assert_eq!(sighting(&frame[..length], address), None, "{length} bytes");
            }
        }
    }

    #[test]
    fn an_option_of_length_zero_ends_the_search() {
        let address = ip("fd00::1");
        let mut frame = announcements(ME, address, None, false).remove(0);
        frame[ND_OPTIONS_OFFSET] = 14;
        frame[ND_OPTIONS_OFFSET + 1] = 0;
        assert_eq!(sighting(&frame, address), Some(Sighting::Claimed(ME)));
    }

    #[test]
    fn multicast_senders_are_ignored() {
        let address = ip("10.1.0.88");
        let frame = announcements(Mac([0x33, 0x33, 0, 0, 0, 1]), address, None, false).remove(0);
        assert_eq!(sighting(&frame, address), None);
    }

    #[test]
    fn checksum_verifies_to_zero() {
        let IpAddr::V6(address) = ip("fd00::1:58") else { unreachable!() };
        let frame = advertisement(ME, address, &[], true);
        let to = Ipv6Addr::from(array_at::<16>(&frame, 38).unwrap());
        assert_eq!(checksum(address, to, &frame[ND_BODY_OFFSET..]), 0);
    }

    #[test]
    fn solicitations_go_to_the_solicited_node_group() {
        let frame = probe(ME, ip("fd00::12:3456"));
        assert_eq!(frame[..6], [0x33, 0x33, 0xff, 0x12, 0x34, 0x56]);
        assert_eq!(
            Ipv6Addr::from(array_at::<16>(&frame, 38).unwrap()),
            "ff02::1:ff12:3456".parse::<Ipv6Addr>().unwrap()
        );
    }
}
