//! A cluster behind HAProxy, which runs on the client's machine and follows a health port.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr, TcpStream},
    process::{Child, Command, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use super::{Cluster, ClusterOptions, LIMIT, SERVERS, floating, round::any_of};
use crate::{
    client::{Client, Pace},
    network::{Lab, Network},
    numbers::{Times, ms},
};

/// The group's HTTP health port.
pub const HEALTH: u16 = 62000;
/// The group's address, outside the lab's networks.
pub const ROUTED: Ipv4Addr = Ipv4Addr::new(172, 31, 99, 10);
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

#[must_use]
pub fn has_haproxy() -> bool {
    Command::new("haproxy").arg("-v").output().is_ok()
}

/// An unformed cluster whose group has a routed address, a service on all addresses, a health port, and `members`.
pub fn prepare(detect: Duration, members: &str) -> io::Result<Cluster> {
    let cluster = Cluster::prepare(ClusterOptions::with_detect(detect)?)?;
    let config = cluster
        .config()
        .replace(&format!("{}:8080", floating(0)), "0.0.0.0:8080")
        .replace(&format!("\"{}\"", floating(0)), &format!("\"{ROUTED}\"\nrouted = true"));
    let port = format!("name = \"health\"\ntype = \"health_port\"\nport = {HEALTH}\nprotocol = \"http\"");
    fs::write(cluster.config_file(), format!("{config}[[group.resource]]\n{port}\n{members}"))?;
    Ok(cluster)
}

/// The HTTP status that the client gets from a server's port; `None` if the connection is refused or reset.
pub fn status(lab: &Lab, server: usize, port: u16, method: &str) -> io::Result<Option<u16>> {
    let ask = || -> io::Result<String> {
        let target = SocketAddr::new(Network::Public.address(server), port);
        let mut stream = TcpStream::connect_timeout(&target, PROBE_TIMEOUT)?;
        stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
        stream.write_all(format!("{method} / HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    };
    match lab.client().on_network(ask)? {
        Ok(response) => Ok(response.split(' ').nth(1).and_then(|code| code.parse().ok())),
        Err(error) if matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock) => {
            Err(error)
        }
        Err(_) => Ok(None),
    }
}

/// HAProxy and a client that uses it. The daemon ends with the lab.
pub struct Balancer {
    pub client: Client,
    wrapper: Child,
}

impl Balancer {
    /// Listens on `front`, and sends clients to the server whose health port passes `check`: HAProxy's options, such
    /// as `port 62000 inter 1s`.
    pub fn start(lab: &Lab, front: u16, check: &str) -> io::Result<Self> {
        Self::with_servers(lab, front, |server| {
            format!("{}:8080 check {check}", Network::Public.address(server))
        })
    }

    fn with_servers(lab: &Lab, front: u16, line: impl Fn(usize) -> String) -> io::Result<Self> {
        let servers =
            (0..lab.size()).map(|server| format!(" server {} {}\n", lab.name(server), line(server)));
        let config = format!(
            "global\n maxconn 500\nlisten service\n bind 127.0.0.1:{front}\n mode tcp\n option httpchk\n \
             timeout connect 1s\n timeout client 10s\n timeout server 10s\n default-server fall 2 rise 1\n{}",
            servers.collect::<String>()
        );
        let file = lab.folder().join(format!("haproxy-{front}.cfg"));
        fs::write(&file, config)?;
        let mut command = lab.client().command("haproxy");
        let wrapper = command.args(["-db", "-q", "-f"]).arg(file).stdout(Stdio::null()).spawn()?;
        let client = Client::start(lab.client(), (Ipv4Addr::LOCALHOST, front).into(), Pace::default())?;
        Ok(Self { client, wrapper })
    }

    /// Waits for an answer from a server that `accept`s, and returns its time.
    pub fn await_server(&self, accept: impl Fn(&str) -> bool) -> io::Result<Instant> {
        let sample = self.client.wait_for(LIMIT, |answer| accept(&answer.server));
        sample.map(|sample| sample.ended).ok_or_else(|| io::Error::other("no answer through HAProxy"))
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        let _it_may_have_ended = (self.wrapper.kill(), self.wrapper.wait());
    }
}

/// Prints a client's outage through HAProxy, at two check intervals. The baseline is HAProxy alone, with a service
/// that runs on every server and backup servers.
pub fn benchmark(rounds: u64) -> io::Result<()> {
    const INTERVALS: [&str; 2] = ["200ms", "1s"];
    /// After this, HAProxy has noticed the last change at either interval.
    const SETTLE: Duration = Duration::from_millis(2500);
    if !has_haproxy() {
        println!("skipped, because haproxy is not installed");
        return Ok(());
    }
    let cluster = prepare(Duration::from_millis(500), "")?.form()?;
    cluster.await_whole()?;
    let lab = cluster.lab();
    let serve = |server: usize| {
        let mut command = lab.command(server, &cluster.make().program)?;
        command.args(["__demo-http", "--listen", "0.0.0.0:8090"]).env("TASUKI_SERVER", SERVERS[server]);
        command.env("TASUKI_EPOCH", "1").spawn()
    };
    let mut services = (0..SERVERS.len()).map(serve).collect::<io::Result<Vec<_>>>()?;
    let (mut following, mut alone) = (Vec::new(), Vec::new());
    for (front, interval) in (8001..).zip(INTERVALS) {
        following.push(Balancer::start(lab, front, &format!("port {HEALTH} inter {interval}"))?);
        alone.push(Balancer::with_servers(lab, front + 100, |server| {
            let role = if server == 0 { "" } else { "backup" };
            format!("{}:8090 check inter {interval} {role}", Network::Public.address(server))
        })?);
    }
    let settle = || sleep(SETTLE + any_of(Duration::from_secs(1)));
    let measure = |balancers: &[Balancer], struck: Instant, home: bool, times: &mut [Vec<Duration>; 2]| {
        for (balancer, times) in balancers.iter().zip(times) {
            let back = balancer.await_server(|server| (server == SERVERS[0]) == home)?;
            times.extend(balancer.client.so_far().outage(struck, back).map(|gap| gap.length()));
        }
        io::Result::Ok(())
    };
    let [mut lost, mut baseline, mut moved] = <[[Vec<Duration>; 2]; 3]>::default();
    cluster.move_to(0)?;
    for _ in 0..rounds {
        settle();
        let struck = Instant::now();
        cluster.power_off(0)?;
        measure(&following, struck, false, &mut lost)?;
        measure(&alone, struck, false, &mut baseline)?;
        cluster.power_on(0)?;
        services.push(serve(0)?);
        cluster.await_whole()?;
        settle();
        let struck = Instant::now();
        cluster.move_to(0)?;
        measure(&following, struck, true, &mut moved)?;
    }
    println!(
        "\n### Outage through HAProxy (fall 2, rise 1), detect = 500ms, median and maximum ms, {rounds} rounds\n"
    );
    println!("| event | inter {} | inter {} |\n|---|---|---|", INTERVALS[0], INTERVALS[1]);
    for (event, times) in
        [("switchover", moved), ("power loss", lost), ("power loss, HAProxy alone", baseline)]
    {
        let cells = times.map(|times| {
            let times = Times::new(times);
            [0.5, 1.0].map(|share| times.quantile(share).map_or_else(String::new, ms)).join(", ")
        });
        println!("| {event} | {} |", cells.join(" | "));
    }
    drop(cluster);
    services.iter_mut().try_for_each(|service| service.wait().map(drop))
}
