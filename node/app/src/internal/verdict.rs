//! The evidence about each group, for a front end that runs in the node.

use std::collections::BTreeMap;

use tasuki_core::{ids::GroupName, internal::verdict::assess_groups, verdict::EvidenceKind};

use crate::{
    App, AppError, Caller,
    status::{ClusterReport, observer},
    wall_now,
};

pub type GroupEvidence = BTreeMap<GroupName, EvidenceKind>;

/// [`App::cluster_report`], and the evidence from the same read of the registry.
///
/// # Errors
/// Not allowed.
pub async fn report(app: &App, by: &Caller) -> Result<(ClusterReport, GroupEvidence), AppError> {
    let (state, report) = app.read_report(by).await?;
    Ok((report, assess_groups(&state, &observer(&app.node.view(), &app.node.status(), wall_now()))))
}
