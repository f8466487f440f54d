//! The picture of the cluster: servers with their groups and addresses, heartbeat paths above them, and mirrored
//! disks below. A plan shows it before and after.
//!
//! | file | purpose |
//! |---|---|
//! | `picture/scene.rs` | what is shown, now and at the end of a forecast |
//! | `picture/draw.rs` | its HTML and SVG |

mod draw;
mod scene;

use std::time::Duration;

use maud::{Markup, html};
use tasuki_app::{
    mirrors::VolumeStatus,
    plan::{Plan, PlanScenario},
};
use tasuki_core::{config::ClusterConfig, registry::State};

use self::{
    draw::draw,
    scene::{Observed, Scene},
};
use crate::{language::t, page::PageContext};

/// A page does not wait longer for the size of a mirror's lag.
const MIRROR_TIMEOUT: Duration = Duration::from_millis(300);

/// The cluster as it is.
pub async fn current(seen: &PageContext<'_>) -> Markup {
    let state = seen.app.applied();
    let volumes = lagging_volumes(seen, &state).await;
    draw(
        &Scene::now(&Observed {
            status: &seen.status,
            evidence: &seen.evidence,
            state: &state,
            volumes: &volumes,
        }),
        None,
    )
}

/// The cluster as it is, and as `plan` leaves it.
pub async fn before_and_after(seen: &PageContext<'_>, plan: &Plan, scenario: &PlanScenario) -> Markup {
    let state = seen.app.applied();
    let volumes = lagging_volumes(seen, &state).await;
    let observed =
        Observed { status: &seen.status, evidence: &seen.evidence, state: &state, volumes: &volumes };
    let (before, after) = Scene::around(&observed, plan, scenario);
    html! { div.compare { (draw(&before, Some(t!("Before")))) (draw(&after, Some(t!("After")))) } }
}

/// Like [`before_and_after`], for the plan of a new configuration.
pub async fn of_push(seen: &PageContext<'_>, plan: &Plan, config: &ClusterConfig) -> Markup {
    let scenario = PlanScenario { config: Some(config.clone()), ..PlanScenario::default() };
    before_and_after(seen, plan, &scenario).await
}

/// Asks the replicas' servers, but only while a replica is out of sync: otherwise there is no lag.
async fn lagging_volumes(seen: &PageContext<'_>, state: &State) -> Vec<VolumeStatus> {
    let lags = state.volumes.values().any(|volume| {
        let config = state.groups.get(&volume.value.group).and_then(|entry| entry.config.as_ref());
        config.is_some_and(|config| config.value.servers.iter().any(|one| !volume.value.good.contains(one)))
    });
    if !lags {
        return Vec::new();
    }
    let asked = tokio::time::timeout(MIRROR_TIMEOUT, seen.app.mirror_status(seen.by, None)).await;
    asked.ok().and_then(Result::ok).unwrap_or_default()
}
