//! Keeps WAL for absent standbys; see [`tasuki_core::internal::wal_retention`].

use std::time::Duration;

use tasuki_core::internal::wal_retention::Stragglers;

use super::{Background, Instance, SLOW_INTERVAL};
use crate::{Result, Stopwatch, postgres::review_kept_wal};

/// Every standby is absent for a moment after a promotion.
const GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct WalKeeper {
    stragglers: Stragglers,
    straggling: Stopwatch,
    /// Whether the last review was for a straggler. An earlier supervisor may have had one.
    had_straggler: Option<bool>,
    /// It may wait for the disk.
    review: Background<Result<()>>,
}

impl WalKeeper {
    /// Changes nothing while there is no primary to say who is absent.
    pub fn round(&mut self, instance: &Instance<'_>) {
        if let Some(Err(_)) = self.review.take() {
            self.had_straggler = None;
        }
        let (snapshot, parameters) = (&instance.snapshot, instance.parameters);
        let Some(record) = snapshot.record() else { return };
        let Some(health) = snapshot.health.as_ref().filter(|health| health.term == record.term) else {
            return;
        };
        let others = instance.members.keys().filter(|it| **it != record.primary && **it != parameters.server);
        let needed = self.stragglers.observe(&others.cloned().collect(), record, health, &parameters.policy);
        let straggling = self.straggling.observe(needed.is_some());
        let is_due = if needed.is_some() { straggling >= GRACE } else { self.had_straggler != Some(false) };
        let (parameters, waker) = (parameters.clone(), instance.waker.clone());
        let review = move || {
            // The next round writes the setting.
            let has_changed = review_kept_wal(&parameters, needed)?;
            let _is_awake_already = has_changed.then(|| waker.try_send(()));
            Ok(())
        };
        let pause = if needed.is_some() { SLOW_INTERVAL } else { GRACE };
        if is_due && self.review.is_ready() {
            self.review.begin(pause, review);
            self.had_straggler = Some(needed.is_some());
        }
    }
}
