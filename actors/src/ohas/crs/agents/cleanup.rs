//! Stops what is left of a group before its release.
//!
//! A scan of what runs takes time linear in the number of resources, so concurrent releases share one.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicU64, Ordering},
};

use tasuki_core::ids::{GroupName, ResourceName};
use tokio::sync::Mutex;

use crate::ports::{AgentError, ResourceAgent};

type Running = BTreeSet<(GroupName, ResourceName)>;

#[derive(Default)]
pub struct Cleanup {
    scans_begun: AtomicU64,
    /// The number of the last successful scan, from 1, and its result. Locked during a scan.
    last_scan: Mutex<(u64, Running)>,
}

impl Cleanup {
    /// Stops the group's resources that are still running, although no actor manages them.
    pub async fn run(&self, agent: &dyn ResourceAgent, group: &GroupName) -> Result<(), AgentError> {
        for resource in self.running_in(group, agent.running()).await? {
            tracing::warn!(%group, %resource, "stopping a resource that this server no longer manages");
            agent.clean(group, &resource).await?;
        }
        Ok(())
    }

    /// R13: the answer is from a scan that began after this call. Awaits `scan` unless another caller has made one.
    async fn running_in(
        &self,
        group: &GroupName,
        scan: impl Future<Output = Result<Running, AgentError>>,
    ) -> Result<Vec<ResourceName>, AgentError> {
        let outdated = self.scans_begun.load(Ordering::SeqCst);
        let mut last = self.last_scan.lock().await;
        if last.0 <= outdated {
            let number = self.scans_begun.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, scan.await?);
        }
        let from_group = last.1.range((group.clone(), ResourceName::from(""))..);
        Ok(from_group.take_while(|(of, _)| of == group).map(|(_, resource)| resource.clone()).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::future::join_all;
    use tokio::time::sleep;

    use super::*;

    /// What each of `calls` concurrent callers finds of `web`. Scan number N finds its resource `N`, or fails.
    async fn found(calls: usize, failing_scan: u64) -> Vec<Option<String>> {
        let (cleanup, scans, web) = (Cleanup::default(), AtomicU64::new(0), GroupName::from("web"));
        let scan = || async {
            let number = scans.fetch_add(1, Ordering::SeqCst) + 1;
            sleep(Duration::from_secs(1)).await;
            if number == failing_scan {
                return Err(AgentError::Failed("unreadable".into()));
            }
            let resource = ResourceName::from(number.to_string().as_str());
            Ok(Running::from(["db", "web", "web2"].map(|group| (GroupName::from(group), resource.clone()))))
        };
        let answers = join_all((0..calls).map(|_| cleanup.running_in(&web, scan()))).await;
        let text = |names: Vec<ResourceName>| names.iter().map(ResourceName::as_str).collect::<String>();
        answers.into_iter().map(|answer| answer.ok().map(text)).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn r13_releases_share_a_scan_but_not_one_that_began_before_them() {
        assert_eq!(found(4, 0).await, ["1", "2", "2", "2"].map(|name| Some(name.to_owned())));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_scan_is_no_answer_for_the_others() {
        let expected = [Some("1"), None, Some("3"), Some("3")].map(|name| name.map(str::to_owned));
        assert_eq!(found(4, 2).await, expected);
    }
}
