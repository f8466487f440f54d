//! Gives up a disk that hangs (R27).

use std::{
    pin::pin,
    sync::{
        OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use super::DiskError;

/// Waiting is counted in steps, so that a pause of the whole machine counts as one.
const STEP: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct DiskTimeout {
    /// In milliseconds. Zero waits for ever.
    limit: AtomicU64,
    /// Permanent, because the abandoned request may still reach the disk.
    expired: OnceLock<DiskError>,
}

impl DiskTimeout {
    pub(super) fn set(&self, limit: Duration) {
        self.limit.store(u64::try_from(limit.as_millis()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Waits for `request`, unless it or any other has exceeded the limit.
    pub(super) async fn bound<T>(
        &self,
        request: impl Future<Output = Result<T, DiskError>>,
    ) -> Result<T, DiskError> {
        let (mut request, mut waited) = (pin!(request), Duration::ZERO);
        loop {
            if let Some(error) = self.expired.get() {
                return Err(error.clone());
            }
            if let Ok(result) = tokio::time::timeout(STEP, &mut request).await {
                return result;
            }
            waited += STEP;
            let limit = Duration::from_millis(self.limit.load(Ordering::Relaxed));
            if !limit.is_zero() && waited >= limit {
                let why = format!("it has not answered a request for {limit:?} (`disk_timeout`)");
                self.expired.get_or_init(|| DiskError { why, full: false });
            }
        }
    }
}
