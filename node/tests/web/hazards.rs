//! Actions whose forecast shows an outage.

use axum::http::StatusCode;
use tasuki_app::Role;

use super::{Server, hidden};
use crate::cli_impact::{dependent, pinned};

#[tokio::test]
async fn an_action_with_a_hazard_runs_only_with_the_checkbox() {
    for (registry, asked, hazard, command) in [
        (pinned(), "do=shutdown&server=kiki", "web would stop on kiki", "server shutdown kiki --force"),
        (dependent(), "do=move&group=shop", "shop would stop and start again", "group move shop --force"),
    ] {
        let server = Server::before(registry);
        let cookie = server.log_in("aoi", Role::Operator, None).await;
        let (_, plan) = server.get(&format!("/plan?{asked}"), &cookie).await;
        assert!(plan.contains(hazard) && plan.contains(command) && plan.contains("name=\"force\""), "{plan}");

        let (form, before) =
            (format!("{asked}&plan={}", hidden(&plan, "plan")), server.app.applied().revision);
        let (_, _, refused) = server.post("/do", &cookie, &form).await;
        assert!(refused.contains("TSK-1662") && server.app.applied().revision == before, "{refused}");
        let (status, _, text) = server.post("/do", &cookie, &format!("{form}&force=yes")).await;
        assert!(status == StatusCode::SEE_OTHER && server.app.applied().revision > before, "{text}");
    }
}
