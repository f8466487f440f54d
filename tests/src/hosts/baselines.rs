//! Baselines for the cluster's benchmarks, on the same machines and with the same client: keepalived, which
//! moves an address without a quorum, and two threads that only exchange datagrams.

use std::{
    fs, io,
    net::{SocketAddr, UdpSocket},
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use nix::time::{ClockId, clock_gettime};

use super::{LIMIT, SERVERS, floating, program};
use crate::{
    client::{Client, Pace},
    network::{Lab, Network},
};

#[must_use]
pub fn has_keepalived() -> bool {
    Command::new("keepalived").arg("--version").output().is_ok()
}

/// The outage when the server that holds keepalived's address loses power. The service already runs on every
/// server.
pub fn keepalived(advert: Duration) -> io::Result<Duration> {
    let lab = Lab::start(&SERVERS)?;
    let mut started = Vec::new();
    for server in 0..SERVERS.len() {
        started.extend(serve(&lab, server, advert)?);
    }
    let client = Client::start(lab.client(), SocketAddr::new(floating(0), 8080), Pace::default())?;
    let silence = || io::Error::other("nobody answers at keepalived's address");
    client.wait_for(LIMIT, |answer| answer.server == SERVERS[0]).ok_or_else(silence)?;
    // Wait until all servers have heard it, then for a random point between two advertisements.
    thread::sleep(advert * 4 + super::round::any_of(advert));
    let struck = Instant::now();
    lab.power_off(0)?;
    let back = client.wait_for(LIMIT, |answer| answer.server != SERVERS[0]).ok_or_else(silence)?;
    let outage = client.finish().outage(struck, back.ended).ok_or_else(silence)?;
    (0..SERVERS.len()).try_for_each(|server| lab.power_off(server))?;
    started.iter_mut().try_for_each(|child| child.wait().map(drop))?;
    Ok(outage.length())
}

/// Starts the demo service and keepalived on a server. They end with its power.
pub fn serve(lab: &Lab, server: usize, advert: Duration) -> io::Result<[Child; 2]> {
    let priority = format!("priority {}", 200 - 50 * server);
    Ok([start_service(lab, server)?, start_keepalived(lab, server, advert, "", &priority)?])
}

/// Starts the demo service on all of a server's addresses.
pub fn start_service(lab: &Lab, server: usize) -> io::Result<Child> {
    let mut service = lab.command(server, program()?)?;
    service.args(["__demo-http", "--listen", "0.0.0.0:8080"]).env("TASUKI_SERVER", SERVERS[server]);
    service.env("TASUKI_EPOCH", "1").stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// Starts keepalived with the lines `before` ahead of its instance, and `inside` in it.
pub fn start_keepalived(
    lab: &Lab,
    server: usize,
    advert: Duration,
    before: &str,
    inside: &str,
) -> io::Result<Child> {
    let file = |kind: &str| lab.folder().join(format!("{}.{kind}", SERVERS[server]));
    let config = format!(
        "{before}\nvrrp_instance demo {{\n version 3\n interface {}\n virtual_router_id 7\n {inside}\n advert_int {}\n \
         virtual_ipaddress {{\n {}/24\n }}\n}}\n",
        Network::Public.interface(),
        advert.as_secs_f64(),
        floating(0)
    );
    fs::write(file("conf"), config)?;
    let mut daemon = lab.command(server, "keepalived")?;
    daemon.args(["--dont-fork", "--vrrp", "--no-syslog", "-f"]).arg(file("conf"));
    daemon.arg("-p").arg(file("pid")).arg("-r").arg(file("vrrp"));
    daemon.stdout(Stdio::null()).stderr(Stdio::null()).spawn()
}

/// The CPU cost, in percent of one core, of one datagram round trip per heartbeat interval between the first
/// two machines. This is the lower bound for lease renewal. Fails if a datagram is lost.
pub fn bare_beats(lab: &Lab, beat: Duration, count: u32) -> io::Result<f64> {
    let socket = |server: usize| -> io::Result<UdpSocket> {
        let bind = || UdpSocket::bind((Network::Interconnect.address(server), 0));
        let socket = lab.with_machine(server, |machine| machine.on_network(bind))???;
        socket.set_read_timeout(Some(LIMIT))?;
        Ok(socket)
    };
    let (asks, answers) = (socket(0)?, socket(1)?);
    asks.connect(answers.local_addr()?)?;
    answers.connect(asks.local_addr()?)?;
    let mut datagram = [0; 100];
    thread::spawn(move || {
        (0..count)
            .try_for_each(|_| answers.recv(&mut datagram).and_then(|_| answers.send(&datagram)).map(drop))
    });
    let used = || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from);
    let (before, began) = (used()?, Instant::now());
    for _ in 0..count {
        thread::sleep(beat);
        asks.send(&datagram)?;
        asks.recv(&mut datagram)?;
    }
    Ok((used()? - before).as_secs_f64() / began.elapsed().as_secs_f64() * 100.0)
}
