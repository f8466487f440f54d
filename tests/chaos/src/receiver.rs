//! The web server outside the cluster. It receives notifications, and is the application behind a proxy.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    time::Duration,
};

use nix::sys::{
    socket::{setsockopt, sockopt::ReceiveTimeout},
    time::TimeVal,
};

use crate::{
    cluster::Cluster,
    history::{Event, Message},
    run::Stop,
};

/// The port on which the proxy tutorial expects its application.
pub const PORT: u16 = 8080;
/// The webhook's address is on the client, but is not the router's, so that it can vanish alone.
pub const WEBHOOK_ADDRESS: &str = "10.1.0.2";

/// Answers requests until the run stops, and records each notification.
pub fn run(cluster: &Cluster, stop: &Stop) -> io::Result<()> {
    cluster.on_switch(&format!("ip address add {WEBHOOK_ADDRESS}/24 dev public"));
    cluster.enter_client_network()?;
    let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT))?;
    // It bounds `accept`, and the reads of accepted connections.
    setsockopt(&listener, ReceiveTimeout, &TimeVal::new(0, 500_000))?;
    std::thread::scope(|scope| {
        while !stop.wait(Duration::ZERO) {
            if let Ok((stream, _)) = listener.accept() {
                // A fault may cut any connection.
                scope.spawn(move || drop(answer(cluster, &stream)));
            }
        }
    });
    Ok(())
}

fn answer(cluster: &Cluster, mut stream: &TcpStream) -> io::Result<()> {
    let (mut reader, mut length) = (BufReader::new(stream), 0);
    for line in reader.by_ref().lines() {
        let line = line?.to_lowercase();
        if line.is_empty() {
            break;
        }
        length =
            line.strip_prefix("content-length: ").and_then(|number| number.parse().ok()).unwrap_or(length);
    }
    if length > 0 {
        let mut body = String::new();
        reader.take(length).read_to_string(&mut body)?;
        let message: Message = serde_json::from_str(&body)?;
        cluster.history.record(Event::Message(Message { body, ..message }));
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
}
