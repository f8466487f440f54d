//! Gives the link between the replicas the round-trip time of a local network.

use std::{
    io,
    net::UdpSocket,
    time::{Duration, Instant},
};

use tasuki_tests::network::{Lab, Network, line::LinkDelay};

const ROUND_TRIP: Duration = Duration::from_micros(200);
/// The server without a replica.
const SPARE: usize = 2;

/// Frames pass through a relay, since not every kernel has netem. The relay's own time is measured on the spare
/// server's link, and counts towards the delay.
pub fn add(lab: &Lab, primary: usize) -> io::Result<[LinkDelay; 2]> {
    let trial = lab.move_away(SPARE, ROUND_TRIP / 2)?;
    let excess = round_trip(lab, primary, SPARE)?.saturating_sub(ROUND_TRIP);
    Ok([trial, lab.move_away(1 - primary, ROUND_TRIP.saturating_sub(excess) / 2)?])
}

/// The median time of a datagram there and back.
pub fn round_trip(lab: &Lab, from: usize, to: usize) -> io::Result<Duration> {
    let bind = |server| -> io::Result<UdpSocket> {
        let address = (Network::Interconnect.address(server), 0);
        let socket =
            lab.with_machine(server, |machine| machine.on_network(|| UdpSocket::bind(address)))???;
        socket.set_read_timeout(Some(Duration::from_secs(5)))?;
        Ok(socket)
    };
    let (near, far) = (bind(from)?, bind(to)?);
    let mut times = [Duration::ZERO; 1001];
    for time in &mut times {
        let began = Instant::now();
        for (sender, receiver) in [(&near, &far), (&far, &near)] {
            sender.send_to(&[0], receiver.local_addr()?)?;
            receiver.recv(&mut [0])?;
        }
        *time = began.elapsed();
    }
    times.sort();
    Ok(times[times.len() / 2])
}
