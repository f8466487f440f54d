//! Log-outs. Each takes effect on this server at once and survives its restart. It reaches the other servers through
//! the registry, as soon as that has a quorum and the feature level.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use tasuki_app::wall_now;
use tasuki_core::{registry::passwords::Logouts, time::WallTime};

use super::{Web, builder::scripts, sessions::Session};

/// In the data directory.
const FILE: &str = "web-logouts.json";

/// The sessions that were logged out on this server.
#[derive(Debug, Default)]
pub struct LocalLogouts {
    ended: Mutex<Logouts>,
    /// Locked while it is written.
    file: tokio::sync::Mutex<Option<PathBuf>>,
}

impl LocalLogouts {
    pub fn load(data: &Path) -> Self {
        let file = data.join(FILE);
        let ended = match fs::read(&file).and_then(|json| Ok(serde_json::from_slice(&json)?)) {
            Ok(ended) => ended,
            Err(error) => {
                if error.kind() != io::ErrorKind::NotFound {
                    tracing::warn!("{}: {error}; only log-outs in the registry still apply", file.display());
                }
                Logouts::default()
            }
        };
        Self { ended: Mutex::new(ended), file: Some(file).into() }
    }

    fn ended(&self) -> MutexGuard<'_, Logouts> {
        self.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn contains(&self, name: &str, until: WallTime) -> bool {
        self.ended().contains(name, until)
    }

    async fn insert(&self, name: &str, until: WallTime) -> io::Result<()> {
        self.ended().insert(name, until, wall_now());
        let turn = self.file.lock().await;
        let Some(file) = turn.clone() else { return Ok(()) };
        let json = serde_json::to_string(&*self.ended())?;
        tokio::task::spawn_blocking(move || scripts::write(&file, &json, 0o600)).await?
    }
}

impl Web {
    /// Ends a session. Returns whether the registry has recorded that.
    pub(super) async fn log_out(&self, session: &Session) -> bool {
        let name = session.caller().name;
        if let Err(error) = self.sessions().logouts.insert(&name, session.until).await {
            tracing::warn!("cannot store the log-out of {name} in {FILE}: {error}");
        }
        self.app().web_log_out(&name, session.until).await
    }

    /// Proposes the log-outs that the registry lacks. [`crate::serve`] does so periodically.
    pub async fn replicate_logouts(&self) {
        let (ended, registry) = (self.sessions().logouts.ended().clone(), self.app().applied());
        let sessions: Vec<(&str, WallTime)> = ended.sessions().collect();
        for (name, until) in sessions {
            let is_missing = until > wall_now() && !registry.has_logged_out(name, until);
            if is_missing && !self.app().web_log_out(name, until).await {
                return;
            }
        }
    }
}
