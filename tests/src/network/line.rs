//! Adds latency or a bandwidth limit to a server's links.

use std::{
    fs,
    io::{self, BufRead, BufReader},
    process::{Child, Command, Stdio},
    time::Duration,
};

use super::{Lab, Machine, Network, port};

/// Delays a server's traffic until dropped.
#[derive(Debug)]
pub struct LinkDelay(Vec<Child>);

impl Drop for LinkDelay {
    fn drop(&mut self) {
        for passes_frames in &mut self.0 {
            let _ended_already = passes_frames.kill();
            let _it_was_ours = passes_frames.wait();
        }
    }
}

impl Lab {
    /// Delays a server's traffic by `one_way_delay` in both directions. Needs Python.
    pub fn move_away(&self, server: usize, one_way_delay: Duration) -> io::Result<LinkDelay> {
        let power = self.power(server);
        if power.machine.is_none() {
            return Err(self.is_off(server));
        }
        let mut far = LinkDelay(Vec::new());
        for network in Network::ALL {
            let (port, switch) = (port(server, network, power.boots), network.interface());
            self.hub.ip(&format!(
                "link add f{port} type veth peer name g{port}\nlink set f{port} up promisc on\n\
                 link set g{port} master {switch} up\nlink set {port} nomaster promisc on\n"
            ))?;
            let mut passes_frames = in_network(&self.hub, "python3")
                .args(["-c", include_str!("delay.py"), &port, &format!("f{port}")])
                .arg((one_way_delay.as_secs_f64() * 1000.0).to_string())
                .stdout(Stdio::piped())
                .spawn()?;
            // The default adds 50 µs to each wait.
            let _only_less_exact = fs::write(format!("/proc/{}/timerslack_ns", passes_frames.id()), "1");
            let output = passes_frames.stdout.take();
            far.0.push(passes_frames);
            let mut line = String::new();
            if let Some(output) = output {
                BufReader::new(output).read_line(&mut line)?;
            }
            if line != "ready\n" {
                return Err(io::Error::other("no frames can be passed on here"));
            }
        }
        Ok(far)
    }

    /// Limits a server's links to `bits` per second in each direction. Needs traffic shaping in the host's
    /// kernel.
    pub fn narrow(&self, server: usize, bits: u32) -> io::Result<()> {
        let power = self.power(server);
        let Some(machine) = &power.machine else { return Err(self.is_off(server)) };
        for network in Network::ALL {
            hold_back(&self.hub, &port(server, network, power.boots), bits)?;
            hold_back(machine, network.interface(), bits)?;
        }
        Ok(())
    }
}

fn hold_back(machine: &Machine, interface: &str, bits: u32) -> io::Result<()> {
    let done = in_network(machine, "tc")
        .args(["qdisc", "replace", "dev", interface, "root", "tbf", "rate", &format!("{bits}bit")])
        .args(["burst", "16kb", "latency", "400ms"])
        .output()?;
    match done.status.success() {
        true => Ok(()),
        false => Err(io::Error::other(format!("tc: {}", String::from_utf8_lossy(&done.stderr).trim()))),
    }
}

fn in_network(machine: &Machine, program: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.args(["--net", "--target", &machine.init().to_string(), "--", program]);
    command
}

// Former names.
#[doc(hidden)]
pub use self::LinkDelay as FarAway;
