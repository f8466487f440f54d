//! Admits a primary's resync stream by its token, and ties its lifetime to the first stream's.

use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::{Notify, oneshot};

/// A session's slot for its resync stream.
#[derive(Default)]
pub struct ResyncStreamSlot(Mutex<State>);

#[derive(Default)]
enum State {
    /// No resync has begun yet.
    #[default]
    Closed,
    /// The primary was given this token.
    Awaited([u8; 16]),
    /// The stream is open.
    Stands { stop: Arc<Notify>, ended: oneshot::Receiver<()> },
    /// The session has ended.
    Over,
}

impl ResyncStreamSlot {
    fn with_state<T>(&self, what: impl FnOnce(&mut State) -> T) -> T {
        what(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// A new token for opening the stream. Empty if it is open already, or cannot be opened.
    pub fn token(&self) -> Bytes {
        let mut token = [0; 16];
        if SystemRandom::new().fill(&mut token).is_err() {
            return Bytes::new();
        }
        self.with_state(|state| match state {
            State::Closed | State::Awaited(_) => {
                *state = State::Awaited(token);
                Bytes::copy_from_slice(&token)
            }
            State::Stands { .. } | State::Over => Bytes::new(),
        })
    }

    /// Admits the stream if `presented` is the token, once only. Returns its stop signal, and a sender to drop
    /// when it has ended.
    pub fn begin(&self, presented: &[u8]) -> Option<(Arc<Notify>, oneshot::Sender<()>)> {
        self.with_state(|state| match state {
            State::Awaited(token) if token.as_slice() == presented => {
                let (stop, (ended_tx, ended)) = (Arc::new(Notify::new()), oneshot::channel());
                *state = State::Stands { stop: stop.clone(), ended };
                Some((stop, ended_tx))
            }
            _ => None,
        })
    }

    /// Ends the stream with its session, and waits until its frames are applied or dropped (R31).
    pub async fn end(&self) {
        if let State::Stands { stop, ended } = self.with_state(|state| std::mem::replace(state, State::Over))
        {
            stop.notify_one();
            let _it_is_gone = ended.await;
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn only_an_invited_peer_connects_and_only_once() {
        let slot = ResyncStreamSlot::default();
        assert!(slot.begin(&[]).is_none() && slot.begin(&[0; 16]).is_none());
        let (first, second) = (slot.token(), slot.token());
        assert!(first != second && slot.begin(&first).is_none(), "only the last token counts");
        let admitted = slot.begin(&second);
        assert!(admitted.is_some() && slot.begin(&second).is_none());
        assert!(slot.token().is_empty(), "it stands: there is nothing to be told");
    }

    #[test]
    fn r31_the_end_of_a_session_waits_for_the_stream_beside_it() {
        let slot = ResyncStreamSlot::default();
        let (stop, ended_tx) = slot.begin(&slot.token()).unwrap();
        let mut ending = Box::pin(slot.end());
        assert!((&mut ending).now_or_never().is_none());
        assert!(stop.notified().now_or_never().is_some(), "it was told to end");
        drop(ended_tx);
        assert!(ending.now_or_never().is_some());
        assert!(slot.token().is_empty() && slot.begin(&[0; 16]).is_none());
    }
}
