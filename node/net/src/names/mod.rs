//! An authoritative DNS server for the cluster's names, which resolve to the groups' floating IP addresses.
//!
//! Every server has the same setting, and the one that holds the service's address answers.

mod mdns;
mod settings;
mod wire;
mod zone;

use std::{
    io,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures::future::{join, join_all};
use socket2::{Domain, Protocol, Socket, Type};
use tasuki_core::registry::State;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream, UdpSocket},
    runtime::Handle,
    sync::{Semaphore, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

pub use self::settings::NameSettings;
use self::zone::Zone;
use crate::listen::{ServeError, bind_tcp};

/// The limit on concurrent TCP connections.
const MAX_TCP_CONNECTIONS: usize = 64;
/// The timeout for each query over TCP.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The retry interval after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Starts the DNS server if it is enabled on this server, and runs it until `shutdown`.
pub fn begin(
    registry: &watch::Receiver<Arc<State>>,
    frontend_runtime: &Handle,
    shutdown: &CancellationToken,
) {
    let settings = match NameSettings::of_this_server() {
        Ok(Some(settings)) => settings,
        Ok(None) => return,
        // An invalid setting disables DNS, but must not stop the services.
        Err(why) => {
            tracing::error!("{why}; the DNS server is disabled on this server");
            return;
        }
    };
    let (serving, shutdown) = (serve(settings, registry.clone()), shutdown.clone());
    drop(frontend_runtime.spawn(async move { shutdown.run_until_cancelled(serving).await }));
}

/// Serves on all configured addresses until dropped.
pub async fn serve(settings: NameSettings, registry: watch::Receiver<Arc<State>>) {
    let names =
        Names { zone: Arc::new(settings.zone.clone()), registry: registry.clone(), rotation: Arc::default() };
    let both = settings.listen_addresses().flat_map(|socket| [(socket, true), (socket, false)]);
    let on_the_link = async {
        if settings.mdns {
            mdns::publish(&settings, registry).await;
        }
    };
    join(on_the_link, join_all(both.map(|(socket, over_udp)| serve_at(socket, over_udp, names.clone()))))
        .await;
}

/// Serves on one address, which this server need not have yet. A failure is logged once and retried.
async fn serve_at(at: SocketAddr, over_udp: bool, names: Names) {
    let mut logged = false;
    loop {
        let ended = if over_udp { serve_udp(at, &names).await } else { serve_tcp(at, &names).await };
        if let (Err(error), false) = (ended, logged) {
            tracing::error!("cannot serve DNS on {at}: {error}");
            logged = true;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Answers queries.
#[derive(Clone)]
struct Names {
    zone: Arc<Zone>,
    registry: watch::Receiver<Arc<State>>,
    rotation: Arc<AtomicUsize>,
}

impl Names {
    /// The response; `None` if there is to be none.
    fn answer(&self, message: &[u8], over_udp: bool) -> Option<Vec<u8>> {
        wire::respond(message, over_udp, |query, response| {
            let registry = self.registry.borrow().clone();
            let turn = self.rotation.fetch_add(1, Ordering::Relaxed);
            self.zone.answer(&registry, query, turn, response);
        })
    }
}

fn bind_udp(at: SocketAddr) -> io::Result<UdpSocket> {
    let socket = Socket::new(Domain::for_address(at), Type::DGRAM, Some(Protocol::UDP))?;
    match at {
        SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) => {
            socket.set_only_v6(true)?;
            socket.set_freebind_v6(true)?;
        }
    }
    socket.set_nonblocking(true)?;
    socket.bind(&at.into())?;
    UdpSocket::from_std(socket.into())
}

async fn serve_udp(at: SocketAddr, names: &Names) -> io::Result<()> {
    let socket = bind_udp(at)?;
    let mut message = [0; 1500];
    loop {
        // Delivery errors of earlier responses also show up here. Ignore them.
        let Ok((length, from)) = socket.recv_from(&mut message).await else { continue };
        if let Some(answer) = names.answer(&message[..length], true) {
            let _who_asks_asks_again = socket.send_to(&answer, from).await;
        }
    }
}

async fn serve_tcp(at: SocketAddr, names: &Names) -> io::Result<()> {
    let listeners = bind_tcp(&[at]).map_err(|error| match error {
        ServeError::InUse(_) => io::ErrorKind::AddrInUse.into(),
        error => io::Error::other(error),
    })?;
    let permits = Arc::new(Semaphore::new(MAX_TCP_CONNECTIONS));
    for listener in &listeners {
        accept(listener, names, &permits).await;
    }
    Ok(())
}

async fn accept(listener: &TcpListener, names: &Names, permits: &Arc<Semaphore>) {
    while let Ok(permit) = permits.clone().acquire_owned().await {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(100)).await; // no descriptor is free, for example
            continue;
        };
        let names = names.clone();
        tokio::spawn(async move {
            let _it_has_ended_or_says_nothing = serve_connection(stream, &names).await;
            drop(permit);
        });
    }
}

/// Serves length-prefixed queries in sequence.
async fn serve_connection(mut stream: TcpStream, names: &Names) -> io::Result<()> {
    loop {
        let asked = async {
            let mut message = vec![0; stream.read_u16().await?.into()];
            stream.read_exact(&mut message).await?;
            let Some(answer) = names.answer(&message, false) else { return Ok(false) };
            stream.write_u16(u16::try_from(answer.len()).map_err(io::Error::other)?).await?;
            stream.write_all(&answer).await?;
            io::Result::Ok(true)
        };
        if !timeout(QUERY_TIMEOUT, asked).await?? {
            return Ok(());
        }
    }
}
