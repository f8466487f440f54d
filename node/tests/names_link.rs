//! The cluster's names over multicast DNS, queried from another machine on the link by Avahi and by a
//! one-shot client.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Output, Stdio},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use nix::sched::{CloneFlags, unshare};
use tasuki_net::names::{NameSettings, serve};
use tokio::{runtime::Builder, sync::watch, task::spawn_blocking};

use crate::names::registry;

/// A generous timeout; not a performance target.
const LIMIT: Duration = Duration::from_secs(60);
/// A private D-Bus without access restrictions.
const BUS: &str = r#"<!DOCTYPE busconfig PUBLIC "-//freedesktop//DTD D-BUS Bus Configuration 1.0//EN"
 "http://www.freedesktop.org/standards/dbus/1.0/busconfig.dtd">
<busconfig>
  <type>system</type>
  <listen>unix:path=/run/bus</listen>
  <auth>EXTERNAL</auth>
  <policy context="default">
    <allow user="*"/> <allow own="*"/> <allow send_type="method_call"/>
    <allow send_type="signal"/> <allow send_type="method_return"/> <allow send_type="error"/>
    <allow receive_type="method_call"/> <allow receive_type="signal"/>
    <allow receive_type="method_return"/> <allow receive_type="error"/>
  </policy>
</busconfig>
"#;

/// Sends a multicast query for a name. (`dig` ignores replies from an address that it did not query.)
const ASK: &str = r#"
import socket, sys
labels = sys.argv[1].encode().split(b".")
question = b"\7\7\0\0\0\1\0\0\0\0\0\0" + b"".join(bytes([len(label)]) + label for label in labels) + b"\0\0\1\0\1"
asking = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
asking.settimeout(1)
asking.sendto(question, ("224.0.0.251", 5353))
try:
    rest = asking.recv(9000)[len(question):]
except TimeoutError:
    sys.exit()
while rest:
    at = 0
    while 0 < rest[at] < 64:
        at += rest[at] + 1
    head = at + (12 if rest[at] else 11)  # a name ends with a compression pointer or an empty label
    end = head + int.from_bytes(rest[head - 2:head], "big")
    print(socket.inet_ntoa(rest[head:end]))
    rest = rest[end:]
"#;

fn ip(line: &str) {
    assert!(Command::new("ip").args(line.split(' ')).status().unwrap().success(), "ip {line}");
}

fn is_there(program: &str) -> bool {
    Command::new("which").arg(program).output().is_ok_and(|found| found.status.success())
}

/// A machine with its own network and `/run`, and its processes.
struct Neighbour(Vec<Child>);

impl Neighbour {
    /// Starts it at the other end of the link.
    fn begin() -> Self {
        let script = "mount -t tmpfs run /run && ip link set lo up && exec sleep infinity";
        let mut machine = Command::new("setpriv");
        machine.args(["--pdeathsig", "KILL", "unshare", "--net", "--mount", "--", "sh", "-c", script]);
        let neighbour = Self(vec![machine.spawn().unwrap()]);
        let pid = neighbour.0[0].id();
        // Its network namespace exists once `sleep` runs.
        await_true("the neighbour", || {
            fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim() == "sleep")
        });
        ip(&format!("link set link1 netns {pid}"));
        for line in ["addr add 10.53.0.9/24 dev link1", "link set link1 up", "route add default dev link1"] {
            assert!(neighbour.run(&format!("ip {line}")).status.success(), "{line}");
        }
        neighbour
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "nsenter"]);
        command.args(["-t", &self.0[0].id().to_string(), "--net", "--mount", "--"]).args(line.split(' '));
        command.env("DBUS_SYSTEM_BUS_ADDRESS", "unix:path=/run/bus");
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn stdout_of(&self, line: &str) -> String {
        String::from_utf8_lossy(&self.run(line).stdout).split_whitespace().collect::<Vec<_>>().join(" ")
    }

    fn start(&mut self, line: &str) {
        let started = self.command(line).stdout(Stdio::null()).spawn().unwrap();
        self.0.push(started);
    }
}

impl Drop for Neighbour {
    fn drop(&mut self) {
        for child in self.0.iter_mut().rev() {
            let _it_may_have_ended = child.kill();
            let _ = child.wait();
        }
    }
}

fn await_true(what: &str, mut is: impl FnMut() -> bool) {
    let began = Instant::now();
    while !is() {
        assert!(began.elapsed() < LIMIT, "no {what} within {LIMIT:?}");
        thread::sleep(Duration::from_millis(20));
    }
}

fn ask(dir: &Path) {
    let mut neighbour = Neighbour::begin();
    let script = dir.join("ask.py");
    fs::write(&script, ASK).unwrap();
    let address = |neighbour: &Neighbour, name: &str| {
        neighbour.stdout_of(&format!("python3 {} {name}", script.display()))
    };
    await_true("name", || address(&neighbour, "orders.local") == "10.53.0.53");
    assert_eq!(address(&neighbour, "Orders-Kiki.local"), "10.53.0.1");
    assert_eq!(address(&neighbour, "orders-webshop.local"), "10.53.0.80");
    assert_eq!(address(&neighbour, "orders-scan.local"), "10.53.0.91 10.53.0.92 10.53.0.93");
    // The cluster does not answer for a machine's own name.
    assert_eq!(address(&neighbour, "kiki.local"), "");

    if ["avahi-daemon", "avahi-browse", "avahi-resolve", "dbus-daemon"].into_iter().all(is_there) {
        avahi(&mut neighbour, dir);
    } else {
        println!("skipped in part, because Avahi or D-Bus is missing (Debian: avahi-utils, dbus-daemon)");
    }

    ip("addr del 10.53.0.53/24 dev link0");
    await_true("silence without the address", || address(&neighbour, "orders.local").is_empty());
    ip("addr add 10.53.0.53/24 dev link0");
    await_true("name again", || address(&neighbour, "orders.local") == "10.53.0.53");
}

fn avahi(neighbour: &mut Neighbour, dir: &Path) {
    let (bus, settings) = (dir.join("bus.conf"), dir.join("avahi.conf"));
    fs::write(&bus, BUS).unwrap();
    let text = "[server]\nhost-name=neighbour\nuse-ipv4=yes\nuse-ipv6=no\n[publish]\npublish-hinfo=no\n";
    fs::write(&settings, text).unwrap();
    neighbour.start(&format!("dbus-daemon --nofork --nopidfile --config-file={}", bus.display()));
    await_true("bus", || neighbour.run("test -S /run/bus").status.success());
    neighbour
        .start(&format!("avahi-daemon --no-drop-root --no-chroot --no-rlimits -f {}", settings.display()));
    await_true("name that Avahi finds", || {
        neighbour.stdout_of("avahi-resolve -4 -n orders-webshop.local") == "orders-webshop.local 10.53.0.80"
    });
    let mut found = String::new();
    await_true("service that Avahi finds", || {
        found = neighbour.stdout_of("avahi-browse -rptk _domain._udp");
        found.contains("=;")
    });
    println!("{found}");
    let service = "orders;_domain._udp;local;orders.local;10.53.0.53;53;\"zone=ha.example\"";
    assert!(found.contains(service), "{found}");
}

#[test]
fn names_are_announced_on_the_link_of_the_address_holder() {
    if !nix::unistd::geteuid().is_root()
        || !["python3", "ip", "nsenter", "unshare", "setpriv"].into_iter().all(is_there)
    {
        println!("skipped, because this needs root, iproute2, util-linux and Python");
        return;
    }
    // Network namespaces are per thread.
    let asked = thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        for line in [
            "link set lo up",
            "link add link0 type veth peer name link1",
            "addr add 10.53.0.1/24 dev link0",
            "addr add 10.53.0.53/24 dev link0",
            "link set link0 up",
        ] {
            ip(line);
        }
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let settings = NameSettings::parse("ha.example 10.53.0.53 mdns").unwrap().unwrap();
            let (_keeps, registry) = watch::channel(Arc::new(registry().0));
            let dir = tempfile::tempdir().unwrap();
            let ask = async { spawn_blocking(move || ask(dir.path())).await };
            tokio::select! {
                () = serve(settings, registry) => unreachable!(),
                asked = ask => asked.unwrap(),
            }
        });
    });
    asked.join().unwrap();
}
