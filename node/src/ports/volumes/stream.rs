//! Hands incoming replication streams to the mirror's data path.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tasuki_core::ids::{Fingerprint, ServerName, VolumeName};
use tasuki_identity::{Caller, IdentityError, RevocationCheck};
use tasuki_net::peer::{Acceptor, IncomingStream};
use tasuki_volume::path::{Duplex, StreamAcceptor};

/// A primary that is refused tries again twice a second, so the same reason is logged only once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Routes incoming streams to the open volumes.
pub(super) struct StreamRouter {
    pub reception: Arc<StreamAcceptor>,
    pub open: Arc<Mutex<BTreeSet<VolumeName>>>,
    pub registered: RevocationCheck,
    pub endings: Arc<Mutex<LoggedEndings>>,
}

/// For each volume, the last reason for the end of a stream that was logged, and when.
#[derive(Default)]
pub(super) struct LoggedEndings(BTreeMap<VolumeName, (String, Instant)>);

impl LoggedEndings {
    fn is_due(&mut self, volume: &VolumeName, why: &str, now: Instant) -> bool {
        let is_repeated =
            self.0.get(volume).is_some_and(|(last, at)| last == why && now - *at < LOG_INTERVAL);
        if !is_repeated {
            self.0.insert(volume.clone(), (why.to_owned(), now));
        }
        !is_repeated
    }
}

impl Acceptor for StreamRouter {
    fn has(&self, volume: &VolumeName) -> bool {
        self.open.lock().unwrap_or_else(PoisonError::into_inner).contains(volume)
    }

    fn admit(&self, from: &ServerName, key: &Fingerprint) -> Result<(), IdentityError> {
        self.registered.judge(&Caller::Server(from.clone()), key)
    }

    fn accept(&self, stream: IncomingStream) {
        let (acceptor, endings) = (self.reception.clone(), self.endings.clone());
        tokio::task::spawn_local(async move {
            let IncomingStream { from, volume, sink, source } = stream;
            let duplex = Duplex { sink: Box::new(sink), source: Box::new(source) };
            let why = acceptor.accept(duplex, Some(from.clone())).await.to_string();
            if endings.lock().unwrap_or_else(PoisonError::into_inner).is_due(&volume, &why, Instant::now()) {
                tracing::info!(%volume, primary = %from, %why, "a stream of mirror data has ended");
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_repetition_of_a_reason_waits_for_the_interval() {
        let (mut endings, began) = (LoggedEndings::default(), Instant::now());
        let mut is_due = |volume: &str, why, seconds| {
            endings.is_due(&volume.into(), why, began + Duration::from_secs(seconds))
        };
        assert!(is_due("a", "refused", 0) && is_due("b", "refused", 0));
        assert!(!is_due("a", "refused", 59) && is_due("a", "refused", 60));
        assert!(is_due("a", "closed", 61));
    }
}
