//! A web server on a lab machine that records when it is probed, to measure how late monitors run.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    io::{self, BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    sync::{Arc, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use super::{Cluster, GROUP, SERVERS};
use crate::numbers::Times;

type ProbeTimes = BTreeMap<String, Vec<Instant>>;

/// The server runs until the creating process exits.
pub struct ProbeTarget {
    port: u16,
    probes: Arc<Mutex<ProbeTimes>>,
}

impl ProbeTarget {
    /// Listens on a server's loopback interface.
    pub fn on(cluster: &Cluster, server: usize) -> io::Result<Self> {
        let listener = cluster
            .lab()
            .with_machine(server, |machine| machine.on_network(|| TcpListener::bind("127.0.0.1:0")))???;
        let port = listener.local_addr()?.port();
        let probes: Arc<Mutex<ProbeTimes>> = Arc::default();
        let noted = probes.clone();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A connection without a request is not recorded.
                let _ = serve(stream, &noted);
            }
        });
        Ok(Self { port, probes })
    }

    /// Configuration sections for `count` monitors that probe it from one server.
    #[must_use]
    pub fn monitors(&self, count: usize, interval: Duration, server: usize) -> String {
        let mut text = String::new();
        for number in 0..count {
            let _a_string_takes_all = write!(
                text,
                "[[monitor]]\nname = \"look-{number}\"\ntype = \"http\"\nurl = \"http://127.0.0.1:{}/{number}\"\n\
                 interval = \"{}ms\"\nservers = [\"{}\"]\nrecovery = {{ target = \"{GROUP}\", failovers = 0 }}\n\n",
                self.port,
                interval.as_millis(),
                SERVERS[server],
            );
        }
        text
    }

    /// Clears the recorded probes.
    pub fn forget(&self) {
        self.lock_probes().clear();
    }

    /// The number of monitors that probed more than once, and their delays beyond the interval.
    #[must_use]
    pub fn late(&self, interval: Duration) -> (usize, Times) {
        let probes = self.lock_probes();
        let several: Vec<_> = probes.values().filter(|times| times.len() > 1).collect();
        let gaps = several.iter().flat_map(|times| times.windows(2).map(|pair| pair[1] - pair[0]));
        let late = gaps.map(|gap| gap.saturating_sub(interval)).collect();
        (several.len(), Times::new(late))
    }

    fn lock_probes(&self) -> std::sync::MutexGuard<'_, ProbeTimes> {
        self.probes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn serve(mut stream: TcpStream, probes: &Mutex<ProbeTimes>) -> io::Result<()> {
    stream.set_read_timeout(Some(std::time::Duration::from_secs(2)))?; // its server may have lost power
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    let asked = lines.next().ok_or(io::ErrorKind::UnexpectedEof)??;
    probes.lock().unwrap_or_else(PoisonError::into_inner).entry(asked).or_default().push(Instant::now());
    for line in lines {
        if line?.is_empty() {
            break;
        }
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
}

// Former names.
#[doc(hidden)]
pub use self::ProbeTarget as Watched;
