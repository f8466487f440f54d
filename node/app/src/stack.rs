//! The status of this server's components: whether each runs, since when, and its restart count.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tasuki_actors::supervise::{StartStats, TreeNode};
use tasuki_core::{ids::ServerName, time::WallTime};

use super::{App, AppError, Caller, Role};
use crate::local::registry::{StackResource, stack};
pub use crate::ports::guard::GuardInfo;

/// One component.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartStatus {
    pub name: String,
    /// The supervisor that restarts it.
    pub agent: String,
    pub running: bool,
    /// The time of its last state change; 0 if unknown.
    pub since: WallTime,
    /// How long its last start took, milliseconds.
    pub took_ms: u64,
    /// Restarts since its supervisor started.
    pub restarts: u32,
    pub description: String,
}

/// The components, in start order.
fn components(guarded: &GuardInfo, tree: Option<&TreeNode>) -> Vec<PartStatus> {
    let status_of = |name: &str| match (name.trim_start_matches("tasuki."), tree) {
        // A node does not outlive its guard.
        ("guard", _) => (true, StartStats { since: guarded.since, took: Duration::ZERO, starts: 1 }),
        (_, None) => (false, StartStats::default()),
        ("ohas", Some(root)) => {
            (root.running, StartStats { starts: guarded.nodes.max(1), ..root.life.clone() })
        }
        (part, Some(root)) => root
            .children
            .iter()
            .find(|child| child.name == part)
            .map_or((false, StartStats::default()), |child| (child.running, child.life.clone())),
    };
    let part = |StackResource { name, agent, description, .. }| {
        let (running, stats) = status_of(&name);
        let took_ms = u64::try_from(stats.took.as_millis()).unwrap_or(u64::MAX);
        PartStatus {
            running,
            since: stats.since,
            took_ms,
            restarts: stats.restarts(),
            name,
            agent,
            description,
        }
    };
    stack().into_iter().map(part).collect()
}

/// The components of a server whose node is not running.
#[must_use]
pub fn stopped() -> Vec<PartStatus> {
    let mut parts = components(&GuardInfo::default(), None);
    parts.iter_mut().for_each(|part| part.running = false);
    parts
}

impl App {
    /// This server's components in start order, and its name.
    ///
    /// # Errors
    /// Not allowed.
    pub async fn stack_status(&self, by: &Caller) -> Result<(Vec<PartStatus>, ServerName), AppError> {
        by.must_be(Role::Viewer)?;
        let tree = self.node.live_tree().await;
        Ok((components(&self.guard_info, tree.as_ref()), self.node.status().server))
    }
}

// Former names.
#[doc(hidden)]
pub use self::GuardInfo as Guarded;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_has_the_state_reported_by_its_supervisor() {
        let node = |name: &str, running, starts, children| {
            let life = StartStats { since: WallTime(7), took: Duration::from_millis(12), starts };
            TreeNode { name: name.to_owned(), running, life, children }
        };
        let tree =
            node("ohas", true, 1, vec![node("events", true, 3, vec![]), node("crs", false, 1, vec![])]);
        let guarded = GuardInfo { since: WallTime(3), nodes: 2 };
        let statuses = components(&guarded, Some(&tree));
        let of = |name: &str| {
            let part = statuses.iter().find(|part| part.name == format!("tasuki.{name}"));
            part.map(|part| (part.running, part.since.0, part.took_ms, part.restarts))
        };
        assert_eq!(of("guard"), Some((true, 3, 0, 0)));
        assert_eq!(of("ohas"), Some((true, 7, 12, 1)), "the guard has started it twice");
        assert_eq!(of("events"), Some((true, 7, 12, 2)));
        assert_eq!(of("crs"), Some((false, 7, 12, 0)));
        assert_eq!(of("sync"), Some((false, 0, 0, 0)), "it is not there");
        assert!(components(&guarded, None).iter().all(|part| part.running == (part.name == "tasuki.guard")));
    }
}
