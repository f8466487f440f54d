//! Network partitions: the switches drop frames from one server to another, in one direction, on both
//! networks. Links stay up and the client is unaffected. Frames are matched by source MAC address, so
//! announcements of floating IP addresses are dropped too. Needs nftables.

use std::{
    io::{self, Write},
    process::{Command, Stdio},
};

use super::{Lab, Machine, Network, port};

/// Frames from the first server do not reach the second.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DropRule {
    pub from: usize,
    pub to: usize,
    pub frames: Frames,
}

/// Which frames are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Frames {
    All,
    /// Heartbeats only, as when a firewall blocks their port inbound.
    Heartbeats,
    /// Frames to the gRPC port: the receiver cannot be called, but can call all others.
    Calls,
}

impl Frames {
    const ALL: [Self; 3] = [Self::All, Self::Heartbeats, Self::Calls];

    /// The nftables match expression.
    fn matched(self) -> &'static str {
        match self {
            Self::All => "",
            Self::Heartbeats => "udp dport 29002 ",
            Self::Calls => "tcp dport 29001 ",
        }
    }
}

impl Lab {
    /// Why this host cannot filter frames by sender, if it cannot.
    #[must_use]
    pub fn impossible_to_part() -> Option<String> {
        if let Some(why) = Self::impossible() {
            return Some(why);
        }
        if Command::new("nft").arg("--version").output().is_err() {
            return Some("`nft` is missing (nftables)".to_owned());
        }
        let tried = Machine::switch_on(None).and_then(|machine| {
            machine.ip("link add port0 type veth peer name port1\n")?;
            nft(
                &machine,
                &format!(
                    "{AFRESH}{}",
                    chain("port0", &Frames::ALL.map(|frames| (hardware_address(0, Network::Public), frames)))
                ),
            )
        });
        tried.err().map(|error| format!("this machine's kernel cannot lose frames by their sender: {error}"))
    }

    /// Atomically blocks exactly these pairs. An empty list heals all partitions.
    pub fn part(&self, unheard: &[DropRule]) -> io::Result<()> {
        let mut lines = AFRESH.to_owned();
        for network in Network::ALL {
            for to in 0..self.size() {
                let here = unheard.iter().filter(|cut| cut.to == to);
                let senders: Vec<(String, Frames)> =
                    here.map(|cut| (hardware_address(cut.from, network), cut.frames)).collect();
                if senders.is_empty() {
                    continue;
                }
                let power = self.power(to);
                if power.machine.is_none() {
                    return Err(self.is_off(to));
                }
                lines += &chain(&port(to, network, power.boots), &senders);
            }
        }
        nft(&self.hub, &lines)
    }
}

/// Runs in one transaction with the new rules, so the table is never absent.
const AFRESH: &str = "add table netdev cut\ndelete table netdev cut\nadd table netdev cut\n";

/// A server's MAC address on a network, constant across boots.
pub(super) fn hardware_address(server: usize, network: Network) -> String {
    format!("02:77:00:00:{:02x}:{:02x}", network as u8, server + 1)
}

fn chain(port: &str, senders: &[(String, Frames)]) -> String {
    let mut lines =
        format!("add chain netdev cut {port} {{ type filter hook egress device {port} priority 0; }}\n");
    for frames in Frames::ALL {
        let lost = senders.iter().filter(|(_, lost)| *lost == frames);
        let senders: Vec<&str> = lost.map(|(sender, _)| sender.as_str()).collect();
        if !senders.is_empty() {
            let (senders, matched) = (senders.join(", "), frames.matched());
            lines += &format!("add rule netdev cut {port} ether saddr {{ {senders} }} {matched}drop\n");
        }
    }
    lines
}

fn nft(machine: &Machine, lines: &str) -> io::Result<()> {
    let mut child = Command::new("nsenter")
        .args(["--net", "--target", &machine.init().to_string(), "--", "nft", "-f", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut input) = child.stdin.take() {
        input.write_all(lines.as_bytes())?;
    }
    let done = child.wait_with_output()?;
    match done.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("nft: {}", String::from_utf8_lossy(&done.stderr).trim()))),
    }
}

// Former names.
#[doc(hidden)]
pub use self::DropRule as Unheard;
