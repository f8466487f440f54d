//! Keeps WAL for absent standbys; see [`tasuki_core::internal::wal_retention`].

use std::time::{Duration, Instant};

use tasuki_core::internal::wal_retention::Stragglers;

use super::{Background, Instance, SLOW_INTERVAL};
use crate::{
    Result,
    postgres::{Postgres, review_kept_wal},
};

/// Every standby is absent for a moment after a promotion.
const GRACE: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct WalKeeper {
    stragglers: Stragglers,
    /// The primary's term, and when this server first saw it.
    term: Option<(u64, Instant)>,
    /// Whether the last review was for a straggler. An earlier supervisor may have had one.
    had_straggler: Option<bool>,
    /// It may wait for the disk, and returns whether the value in effect could fill the disk.
    review: Background<Result<bool>>,
}

impl WalKeeper {
    /// Changes nothing while there is no primary to say who is absent.
    pub fn round(&mut self, instance: &mut Instance<'_>) {
        // A misspelt line must not keep a high limit in effect while the disk fills.
        let apply =
            |postgres: &mut Postgres<'_>| postgres.apply_settings().and_then(|()| postgres.reload_again());
        match self.review.take() {
            Some(Ok(true)) if instance.postgres.has_data() => drop(apply(&mut instance.postgres)),
            Some(Err(_)) => self.had_straggler = None,
            _ => {}
        }
        let (snapshot, parameters) = (&instance.snapshot, instance.parameters);
        let Some(record) = snapshot.record() else { return };
        let Some(health) = snapshot.health.as_ref().filter(|health| health.term == record.term) else {
            return;
        };
        let others = instance.members.keys().filter(|it| **it != record.primary && **it != parameters.server);
        let needed = self.stragglers.observe(&others.cloned().collect(), record, health, &parameters.policy);
        self.term.take_if(|(term, _)| *term != record.term);
        let (_, began) = self.term.get_or_insert_with(|| (record.term, Instant::now()));
        let is_due =
            if needed.is_some() { began.elapsed() >= GRACE } else { self.had_straggler != Some(false) };
        let (parameters, waker) = (parameters.clone(), instance.waker.clone());
        let review = move || {
            // The next round writes the setting.
            let review = review_kept_wal(&parameters, needed)?;
            let _is_awake_already = review.has_changed.then(|| waker.try_send(()));
            Ok(review.is_urgent)
        };
        let pause = if needed.is_some() { SLOW_INTERVAL } else { GRACE };
        if is_due && self.review.is_ready() {
            self.review.begin(pause, review);
            self.had_straggler = Some(needed.is_some());
        }
    }
}
