//! Measures the demo service from a client's view: which server responds, since when, and how long outages
//! last.
//!
//! [`Tracker`] is pure logic. [`watch`] polls from its own thread, so that the lab's other work cannot
//! lengthen a measured outage.

use std::{
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use socket2::SockRef;
use tasuki_app::wall_now;
use tasuki_core::time::WallTime;
use tokio::sync::{mpsc, watch};

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout of one request.
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum size of a response, in bytes.
const MAX_RESPONSE_BYTES: u64 = 4096;

/// The instance that responded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Answer {
    pub(super) server: String,
    /// A different pid means that the service was restarted.
    pub(super) pid: u32,
}

/// A past outage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Outage {
    /// Milliseconds from the last response to the next one.
    pub(super) ms: u64,
    /// The server that responded before.
    pub(super) from: String,
    /// The server that responded afterwards.
    pub(super) to: String,
    pub(super) ended: WallTime,
}

/// The service's current status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Service {
    /// The instance that responded last.
    pub(super) by: Option<Answer>,
    /// Whether the last request succeeded.
    pub(super) up: bool,
    /// When `up` or the instance last changed.
    pub(super) since: WallTime,
    pub(super) last_outage: Option<Outage>,
}

/// A change in the service's availability.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event")]
pub(super) enum Change {
    /// The first response.
    #[serde(rename = "service_up")]
    Up { server: String },
    /// Responses have stopped.
    #[serde(rename = "service_down")]
    Down {
        /// The server that responded last.
        server: String,
    },
    /// Responses have resumed, or come from another instance.
    #[serde(rename = "service_back")]
    Back(Outage),
}

/// Derives changes from probe results.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    last_answer: Option<Instant>,
    pub(super) service: Service,
}

impl Tracker {
    /// Processes the result of one probe, which completed at `now`.
    pub(super) fn on_probe_result(
        &mut self,
        outcome: Option<Answer>,
        now: Instant,
        wall: WallTime,
    ) -> Option<Change> {
        let Some(answer) = outcome else {
            if !self.service.up {
                return None;
            }
            self.service.up = false;
            self.service.since = wall;
            let server = self.service.by.as_ref()?.server.clone();
            return Some(Change::Down { server });
        };
        let before = self.last_answer.replace(now);
        let server = answer.server.clone();
        let same = self.service.up && self.service.by.as_ref() == Some(&answer);
        let was = self.service.by.replace(answer);
        if same {
            return None;
        }
        self.service.up = true;
        self.service.since = wall;
        let (Some(was), Some(before)) = (was, before) else { return Some(Change::Up { server }) };
        let ms = u64::try_from(now.duration_since(before).as_millis()).unwrap_or(u64::MAX);
        let outage = Outage { ms, from: was.server, to: server, ended: wall };
        self.service.last_outage = Some(outage.clone());
        Some(Change::Back(outage))
    }
}

/// The service's current status, and the stream of its changes.
pub(super) type ServiceFeed = (watch::Receiver<Service>, mpsc::UnboundedReceiver<(WallTime, Change)>);

/// Polls until the receiver is dropped. Each probe uses a new connection, because an old one would not reach
/// a new owner.
pub(super) fn watch(at: SocketAddr) -> io::Result<ServiceFeed> {
    let (view, seen) = watch::channel(Service::default());
    let (changes_tx, changes) = mpsc::unbounded_channel();
    std::thread::Builder::new().name("client".to_owned()).spawn(move || {
        let mut tracker =
            Tracker { service: Service { since: wall_now(), ..Service::default() }, ..Tracker::default() };
        while !changes_tx.is_closed() {
            let asked = Instant::now();
            let outcome = probe(at).ok();
            let wall = wall_now();
            if let Some(change) = tracker.on_probe_result(outcome, Instant::now(), wall) {
                let _nobody_listens = changes_tx.send((wall, change));
                view.send_replace(tracker.service.clone());
            }
            std::thread::sleep(POLL_INTERVAL.saturating_sub(asked.elapsed()));
        }
    })?;
    Ok((seen, changes))
}

/// Probes the service once.
pub(super) fn probe(at: SocketAddr) -> io::Result<Answer> {
    let mut connection = TcpStream::connect_timeout(&at, PROBE_TIMEOUT)?;
    connection.set_read_timeout(Some(PROBE_TIMEOUT))?;
    connection.set_write_timeout(Some(PROBE_TIMEOUT))?;
    write!(connection, "GET / HTTP/1.1\r\nHost: {at}\r\nConnection: close\r\n\r\n")?;
    let mut text = String::new();
    (&connection).take(MAX_RESPONSE_BYTES).read_to_string(&mut text)?;
    // Close with a reset: a hundred connections per second would otherwise pile up in TIME_WAIT.
    SockRef::from(&connection).set_linger(Some(Duration::ZERO))?;
    let (head, body) = text.split_once("\r\n\r\n").ok_or(io::ErrorKind::UnexpectedEof)?;
    if !head.starts_with("HTTP/1.1 200") {
        return Err(io::ErrorKind::InvalidData.into());
    }
    Ok(serde_json::from_str(body)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn an_outage_lasts_from_the_last_answer_to_the_next() {
        let mut tracker = Tracker::default();
        let start = Instant::now();
        let mut at = |ms: u64, who: Option<(&str, u32)>| {
            let answer = who.map(|(server, pid)| Answer { server: server.to_owned(), pid });
            tracker.on_probe_result(answer, start + Duration::from_millis(ms), WallTime(ms))
        };
        assert_eq!(at(0, None), None);
        assert_eq!(at(5, Some(("kiki", 1))), Some(Change::Up { server: "kiki".into() }));
        assert_eq!(at(15, Some(("kiki", 1))), None);
        assert_eq!(at(25, None), Some(Change::Down { server: "kiki".into() }));
        assert_eq!(at(35, None), None);
        let outage = |ms, from: &str, to: &str, ended| Outage {
            ms,
            from: from.into(),
            to: to.into(),
            ended: WallTime(ended),
        };
        assert_eq!(at(45, Some(("lala", 2))), Some(Change::Back(outage(30, "kiki", "lala", 45))));
        // A restart between two probes causes no visible outage, but is still reported.
        assert_eq!(at(55, Some(("lala", 3))), Some(Change::Back(outage(10, "lala", "lala", 55))));
        assert_eq!(tracker.service.last_outage.as_ref().unwrap().ms, 10);
        assert!(tracker.service.up && tracker.service.since == WallTime(55));
    }
}
