//! Events, alerts and notifications.

pub mod alert_actor;
pub mod event_actor;
pub mod notice_actor;

use std::sync::Arc;

use self::{alert_actor::AlertActor, event_actor::EventActor, notice_actor::NoticeActor};
use crate::{
    context::Context,
    supervise::{Child, Intensity, Strategy, SupervisorSpec},
};

/// The supervisor spec.
pub fn children(context: &Arc<Context>) -> SupervisorSpec {
    let (a, b, c) = (context.clone(), context.clone(), context.clone());
    let mut children = vec![Child::worker("event", move || (EventActor, a.clone()))];
    // A witness proposes no alerts and sends no notifications: it has no passwords and runs no programs.
    if context.options.role.runs_groups() {
        children.push(Child::worker("alert", move || (AlertActor, b.clone())));
        children.push(Child::worker("notice", move || (NoticeActor, c.clone())));
    }
    SupervisorSpec {
        name: "events".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children,
        clock: context.ports.clock.clone(),
        slot: None,
    }
}
