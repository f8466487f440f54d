//! Actions that change the placement of groups and standalone resources. Their dry run is the placement
//! forecast.

use async_trait::async_trait;
use tasuki_app::{
    App, AppError, Caller, Role,
    plan::PlanScenario,
    resources::{
        choice::{ChosenInstance, to_relocate, to_start, to_stop},
        units,
    },
};
use tasuki_core::ids::{GroupName, ResourceName, ServerName};

use super::{ActionFields, ActionPreview, ConfirmOptions, WebAction, shell_quote};
use crate::{language::t, page::PageContext, requests::quoted};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PlacementAction {
    Move {
        group: GroupName,
        to: Option<ServerName>,
    },
    Start {
        group: GroupName,
        on: Option<ServerName>,
    },
    Stop {
        group: GroupName,
    },
    /// Starts all instances of a resource, or the one on a server.
    StartResource {
        resource: ResourceName,
        on: Option<ServerName>,
    },
    /// Stops all instances of a resource, or the one on a server.
    StopResource {
        resource: ResourceName,
        on: Option<ServerName>,
    },
    /// Relocates one instance of a resource.
    MoveResource {
        resource: ResourceName,
        from: Option<ServerName>,
        to: Option<ServerName>,
    },
    /// Moves all groups off a server.
    Standby {
        server: ServerName,
    },
    /// Ends a server's standby.
    Resume {
        server: ServerName,
    },
}

impl PlacementAction {
    pub(super) fn parse(does: &str, given: &ActionFields<'_>) -> Result<Option<Self>, AppError> {
        let group = || given.required("group").map(GroupName::new);
        let resource = || given.required("resource").map(ResourceName::new);
        let server = || given.required("server").map(ServerName::new);
        let (on, to) = (given.field("on").map(ServerName::new), given.field("to").map(ServerName::new));
        Ok(Some(match does {
            "move" => Self::Move { group: group()?, to },
            "start" => Self::Start { group: group()?, on: to },
            "stop" => Self::Stop { group: group()? },
            "start-resource" => Self::StartResource { resource: resource()?, on },
            "stop-resource" => Self::StopResource { resource: resource()?, on },
            "move-resource" => Self::MoveResource { resource: resource()?, from: on, to },
            "standby" => Self::Standby { server: server()? },
            "resume" => Self::Resume { server: server()? },
            _ => return Ok(None),
        }))
    }

    fn scenario(&self, app: &App) -> Result<PlanScenario, AppError> {
        let mut supposed = PlanScenario::default();
        let state = app.applied();
        let placed = |chosen: ChosenInstance| (chosen.unit, chosen.to);
        match self.clone() {
            Self::Move { group, to } => supposed.moved.push((group, to)),
            Self::Start { group, on } => supposed.started.push((group, on)),
            Self::Stop { group } => supposed.stopped.push(group),
            Self::StartResource { resource, on } => {
                let chosen = to_start(&resource, &units(&state, &resource)?, on.as_ref())?;
                supposed.started = chosen.into_iter().map(placed).collect();
            }
            Self::StopResource { resource, on } => {
                let chosen = to_stop(&resource, &units(&state, &resource)?, on.as_ref())?;
                supposed.stopped = chosen.into_iter().map(|chosen| chosen.unit).collect();
            }
            Self::MoveResource { resource, from, to } => {
                let units = units(&state, &resource)?;
                supposed.moved.push(placed(to_relocate(&resource, &units, from.as_ref(), to.as_ref())?));
            }
            Self::Standby { server } => supposed.standby.push(server),
            Self::Resume { server } => supposed.resumed.push(server),
        }
        Ok(supposed)
    }
}

fn option(name: &str, server: Option<&ServerName>) -> String {
    server.map_or_else(String::new, |server| format!(" {name} {}", shell_quote(server.as_str())))
}

#[async_trait]
impl WebAction for PlacementAction {
    fn fields(&self) -> Vec<(&'static str, String)> {
        let to_fields = |does: &str,
                         about: (&'static str, String),
                         servers: [(&'static str, &Option<ServerName>); 2]| {
            let servers =
                servers.into_iter().filter_map(|(name, server)| Some((name, server.as_ref()?.to_string())));
            [("do", does.to_owned()), about].into_iter().chain(servers).collect()
        };
        let group = |group: &GroupName| ("group", group.to_string());
        let resource = |resource: &ResourceName| ("resource", resource.to_string());
        let none = ("to", &None);
        match self {
            Self::Move { group: name, to } => to_fields("move", group(name), [("to", to), none]),
            Self::Start { group: name, on } => to_fields("start", group(name), [("to", on), none]),
            Self::Stop { group: name } => to_fields("stop", group(name), [none, none]),
            Self::StartResource { resource: name, on } => {
                to_fields("start-resource", resource(name), [("on", on), none])
            }
            Self::StopResource { resource: name, on } => {
                to_fields("stop-resource", resource(name), [("on", on), none])
            }
            Self::MoveResource { resource: name, from, to } => {
                to_fields("move-resource", resource(name), [("on", from), ("to", to)])
            }
            Self::Standby { server } => to_fields("standby", ("server", server.to_string()), [none, none]),
            Self::Resume { server } => to_fields("resume", ("server", server.to_string()), [none, none]),
        }
    }

    fn command(&self) -> String {
        match self {
            Self::Move { group, to } => {
                format!("group move {}{}", shell_quote(group.as_str()), option("--to", to.as_ref()))
            }
            Self::Start { group, on } => {
                format!("group start {}{}", shell_quote(group.as_str()), option("--on", on.as_ref()))
            }
            Self::Stop { group } => format!("group stop {}", shell_quote(group.as_str())),
            Self::StartResource { resource, on } => {
                format!("resource start {}{}", shell_quote(resource.as_str()), option("--on", on.as_ref()))
            }
            Self::StopResource { resource, on } => {
                format!("resource stop {}{}", shell_quote(resource.as_str()), option("--on", on.as_ref()))
            }
            Self::MoveResource { resource, from, to } => {
                let (from, to) = (option("--from", from.as_ref()), option("--to", to.as_ref()));
                format!("resource relocate {}{from}{to}", shell_quote(resource.as_str()))
            }
            Self::Standby { server } => format!("server standby {}", shell_quote(server.as_str())),
            Self::Resume { server } => format!("server resume {}", shell_quote(server.as_str())),
        }
    }

    fn title(&self) -> String {
        let move_to = |name: &str, to: &Option<ServerName>| match to {
            Some(to) => t!("Move {name} to {to}", name, to),
            None => t!("Move {name}", name),
        };
        let start = |name: &str, on: &Option<ServerName>| match on {
            Some(on) => t!("Start {name} on {on}", name, on),
            None => t!("Start {name}", name),
        };
        match self {
            Self::Move { group, to } => move_to(group.as_str(), to),
            Self::Start { group, on } => start(group.as_str(), on),
            Self::Stop { group } => t!("Stop {name}", name = group),
            Self::StartResource { resource, on } => start(resource.as_str(), on),
            Self::StopResource { resource, on: None } => t!("Stop {name}", name = resource),
            Self::StopResource { resource, on: Some(on) } => t!("Stop {name} on {on}", name = resource, on),
            Self::MoveResource { resource, from: None, to } => move_to(resource.as_str(), to),
            Self::MoveResource { resource, from: Some(from), to: None } => {
                t!("Move {name} from {from}", name = resource, from)
            }
            Self::MoveResource { resource, from: Some(from), to: Some(to) } => {
                t!("Move {name} from {from} to {to}", name = resource, from, to)
            }
            Self::Standby { server } => t!("Put {server} on standby", server),
            Self::Resume { server } => t!("Resume {server}", server),
        }
    }

    fn afterwards(&self) -> String {
        match self {
            Self::Move { group, .. } | Self::Start { group, .. } | Self::Stop { group } => {
                format!("/group/{}", quoted(group.as_str()))
            }
            Self::StartResource { resource, .. }
            | Self::StopResource { resource, .. }
            | Self::MoveResource { resource, .. } => format!("/resource/{}", quoted(resource.as_str())),
            Self::Standby { server } | Self::Resume { server } => {
                format!("/server/{}", quoted(server.as_str()))
            }
        }
    }

    fn keeps_reason(&self) -> bool {
        !matches!(self, Self::StartResource { .. } | Self::StopResource { .. } | Self::MoveResource { .. })
    }

    async fn foresee(&self, seen: &PageContext<'_>) -> Result<ActionPreview, AppError> {
        seen.by.must_be(Role::Operator)?;
        let scenario = self.scenario(seen.app)?;
        let plan = seen.app.plan_forecast(seen.by, &scenario).await?;
        let hazards = seen.app.hazards(seen.by, scenario.commands(&seen.app.applied())).await?;
        Ok(ActionPreview { hazards, ..ActionPreview::of_plan(seen, &plan, &scenario).await })
    }

    async fn perform(
        &self,
        app: &App,
        by: &Caller,
        ConfirmOptions { force, reason: because, .. }: ConfirmOptions,
    ) -> Result<(), AppError> {
        match self.clone() {
            Self::Move { group, to } => app.group_move(by, group, to, force, because).await.map(drop),
            Self::Start { group, on } => app.group_start(by, group, on, because).await.map(drop),
            Self::Stop { group } => app.group_stop(by, group, force, because).await.map(drop),
            Self::StartResource { resource, on } => {
                app.resource_start(by, &resource, on.as_ref()).await.map(drop)
            }
            Self::StopResource { resource, on } => {
                app.resource_stop(by, &resource, on.as_ref(), force).await.map(drop)
            }
            Self::MoveResource { resource, from, to } => {
                app.resource_relocate(by, &resource, from.as_ref(), to.as_ref(), force).await.map(drop)
            }
            Self::Standby { server } => app.server_standby(by, server, None, force, because).await.map(drop),
            Self::Resume { server } => app.server_resume(by, server, because).await.map(drop),
        }
    }
}
