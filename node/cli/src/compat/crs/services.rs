//! `srvctl`: addresses, listeners and services, selected by resource type. A member of a group moves with its
//! group, as an address does with its listener.

use std::process::ExitCode;

use tasuki_app::{
    AppError,
    resources::view::{InstanceState, ResourceView},
};
use tasuki_core::{
    config::{ClusterConfig, ResourceKind},
    ids::{GroupName, ResourceName, ServerName},
};
use tasuki_rpc::client::{Client, Goal};

use super::{
    nodes,
    parser::{CommandSpec, ParsedArgs},
    unsupported,
};
use crate::{
    Context,
    config::show_push,
    pool::{self, PoolVerb},
    wait,
};

const SRVCTL_SPEC: CommandSpec = CommandSpec {
    command: "srvctl",
    flags: &[
        "-n|-node|-server=",
        "-i|-scannumber|-vip=",
        "-l|-listener=",
        "-s|-service=",
        "-d|-db=",
        "-g|-serverpool=",
        "-f|-force",
        "-v|-verbose",
    ],
    instead: &[("-eval", "`tasuki plan` simulates a change"), ("-k", "a resource names its network itself")],
};

/// A kind of object that `srvctl` manages.
struct Object {
    /// Its name on the command line.
    name: &'static str,
    /// The resource type; `None` for a service, which may have any type.
    resource_type: Option<&'static str>,
    /// The flag that selects one object.
    selector_flag: &'static str,
    /// The prefixes of its two status lines: whether it is enabled, and where it runs.
    status_prefixes: [&'static str; 2],
}

static OBJECTS: [Object; 6] = [
    Object { name: "vip", resource_type: Some("vip"), selector_flag: "-i", status_prefixes: ["VIP", "VIP"] },
    Object {
        name: "scan",
        resource_type: Some("scan_vip"),
        selector_flag: "-i",
        status_prefixes: ["SCAN VIP", "SCAN VIP"],
    },
    Object {
        name: "scan_listener",
        resource_type: Some("scan_listener"),
        selector_flag: "-i",
        status_prefixes: ["SCAN Listener", "SCAN listener"],
    },
    Object {
        name: "listener",
        resource_type: Some("listener"),
        selector_flag: "-l",
        status_prefixes: ["Listener", "Listener"],
    },
    Object {
        name: "network",
        resource_type: Some("network"),
        selector_flag: "-l",
        status_prefixes: ["Network", "Network"],
    },
    Object {
        name: "service",
        resource_type: None,
        selector_flag: "-s",
        status_prefixes: ["Service", "Service"],
    },
];

pub(super) async fn perform(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let arg = |at: usize| args.get(at).map_or("", String::as_str);
    let (verb, what, command) = (arg(0), arg(1), format!("srvctl {} {}", arg(0), arg(1)));
    let given = || SRVCTL_SPEC.read(args.get(2..).unwrap_or_default());
    if what == "srvpool" || what == "serverpool" {
        let name = given()?.value("-g").map(str::to_owned);
        return match verb {
            "status" | "config" => {
                pool::perform(context, PoolVerb::Status { name }, false).await.map(|()| ExitCode::SUCCESS)
            }
            _ => Err(unsupported(&command, "`tasuki pool add`, `modify` and `delete` do it")),
        };
    }
    let Some(object) = OBJECTS.iter().find(|object| object.name == what) else {
        let all = OBJECTS.iter().map(|object| object.name).collect::<Vec<_>>().join(", ");
        let remedy = format!(
            "it is an ordinary resource: `crsctl status resource -t` shows it; srvctl takes {all}, srvpool"
        );
        return Err(unsupported(&command, &remedy));
    };
    match verb {
        "status" | "config" | "start" | "stop" | "relocate" | "enable" | "disable" => {}
        "add" | "modify" | "remove" => {
            let verb = if verb == "remove" { "delete" } else { verb };
            let remedy =
                format!("`crsctl {verb} resource NAME` does it; `tasuki type show TYPE` has the attributes");
            return Err(unsupported(&command, &remedy));
        }
        _ => {
            let verbs = "status, config, start, stop, relocate, enable, disable";
            return Err(AppError::Invalid(format!("srvctl does not know {verb:?}; it knows {verbs}")));
        }
    }
    let given = given()?;
    let client = context.connect().await?;
    let selected = object.selected_resources(&client, &given).await?;
    match verb {
        "status" => {
            context.out.show(&selected, |selected| {
                selected.iter().map(|one| object.status(one)).collect::<Vec<_>>().join("\n")
            })?;
        }
        "config" => {
            let config = nodes::fetch_config(&client).await?;
            context.out.show(&selected, |selected| {
                selected.iter().map(|one| render_config(&config, one)).collect::<Vec<_>>().join("\n")
            })?;
        }
        "enable" | "disable" => {
            for one in selected {
                let push = match verb {
                    "enable" => client.unchecked().resource_enable(one.name).await?,
                    _ => client.unchecked().resource_disable(one.name).await?,
                };
                show_push(context, &push)?;
            }
        }
        _ => return act(context, &client, verb, &selected, &given).await,
    }
    Ok(ExitCode::SUCCESS)
}

impl Object {
    /// The selected resources, or all of this kind.
    async fn selected_resources(
        &self,
        client: &Client,
        given: &ParsedArgs,
    ) -> Result<Vec<ResourceView>, AppError> {
        if self.resource_type.is_none() {
            // A service is any resource, and has to be named.
            let Some(name) = given.value(self.selector_flag) else {
                return Err(AppError::Invalid(format!(
                    "srvctl needs {} and the name of a service",
                    self.selector_flag
                )));
            };
            return client.resource_status(Some(ResourceName::new(name))).await;
        }
        let mut all = client.resource_status(None).await?;
        all.retain(|view| Some(view.type_name.as_str()) == self.resource_type);
        if let (Some(server), "vip") = (given.value("-n"), self.name) {
            let config = nodes::fetch_config(client).await?;
            all.retain(|view| home(&config, &view.name).is_some_and(|home| home.as_str() == server));
        }
        if let (true, Some(of)) = (all.is_empty(), self.resource_type) {
            let server_suffix = given.value("-n").map(|server| format!(" of {server}")).unwrap_or_default();
            return Err(AppError::Invalid(format!(
                "there is no {}{server_suffix}; `crsctl add resource NAME -type {of}` makes one",
                self.name
            )));
        }
        let Some(asked) = given.value(self.selector_flag) else { return Ok(all) };
        // Select by name, or by 1-based number.
        let number = asked.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let found = match number.filter(|at| *at < all.len()) {
            Some(at) => Some(all.swap_remove(at)),
            None => all.into_iter().find(|view| view.name.as_str() == asked),
        };
        let none = || {
            AppError::Invalid(format!(
                "there is no {} {asked}; `srvctl status {}` shows them",
                self.name, self.name
            ))
        };
        found.map(|one| vec![one]).ok_or_else(none)
    }

    fn status(&self, view: &ResourceView) -> String {
        let [enabled, runs] = self.status_prefixes;
        let enablement = if view.enabled { "enabled" } else { "disabled" };
        let up = view.instances.iter().filter(|one| one.state != InstanceState::Offline);
        let on: Vec<&str> = up.filter_map(|one| one.server.as_ref()).map(ServerName::as_str).collect();
        let location = match (on.is_empty(), view.local || on.len() > 1) {
            (true, _) => "is not running".to_owned(),
            (false, true) => format!("is running on node(s): {}", on.join(",")),
            (false, false) => format!("is running on node {}", on.join(",")),
        };
        format!("{enabled} {name} is {enablement}\n{runs} {name} {location}", name = view.name)
    }
}

fn home<'a>(config: &'a ClusterConfig, name: &ResourceName) -> Option<&'a ServerName> {
    match &config.resources.get(name)?.resource.kind {
        ResourceKind::FloatingIp(address) => address.extras.home.as_ref(),
        _ => None,
    }
}

fn render_config(config: &ClusterConfig, view: &ResourceView) -> String {
    let members = || config.groups.values().find_map(|group| group.resources.get(&view.name));
    let resource = config.resources.get(&view.name).map(|of| &of.resource).or_else(members);
    let mut lines = vec![format!("Name: {}", view.name)];
    match resource.map(|of| (&of.kind, &of.attributes)) {
        Some((ResourceKind::Exec(program), attributes)) => {
            lines.push(format!("Owner: {}", program.user.as_deref().unwrap_or("root")));
            lines.push(format!("Home: {}", program.start.first().map_or("", String::as_str)));
            let port = attributes.get("port").cloned();
            let port =
                port.or_else(|| Some(config.resources.get(&view.name)?.attributes.get("port")?.to_string()));
            lines.extend(port.map(|port| format!("End points: TCP:{port}")));
        }
        Some((ResourceKind::FloatingIp(address), _)) => lines.push(format!("Address: {}", address.address)),
        _ => {}
    }
    lines.join("\n")
}

/// Starts, stops or relocates. Like Oracle's, these commands print nothing on success.
async fn act(
    context: &Context,
    client: &Client,
    verb: &str,
    selected: &[ResourceView],
    given: &ParsedArgs,
) -> Result<ExitCode, AppError> {
    let (on, force) = (given.value("-n").map(ServerName::new), given.has("-f"));
    let client = client.checked_unless(force);
    let mut goals: Vec<(GroupName, Goal)> = Vec::new();
    for view in selected {
        let online = |from: Option<ServerName>| Goal::Online { on: on.clone(), not_on: from };
        let Some(group) = view.group.clone() else {
            let name = view.name.clone();
            let acted = match verb {
                "start" => client.resource_start(name, on.clone()).await?,
                "stop" => client.resource_stop(name, on.clone(), force).await?,
                _ => client.resource_relocate(name, None, on.clone(), force).await?,
            };
            goals.extend(acted.into_iter().filter(|one| one.waits_for.is_none()).map(|one| match verb {
                "start" => (one.unit, online(None)),
                "stop" => (one.unit, Goal::Offline),
                _ => (one.unit, online(one.from)),
            }));
            continue;
        };
        let from = client.group_status(group.clone()).await?.server;
        let goal = match verb {
            "start" => {
                client.group_start(group.clone(), on.clone(), String::new()).await?;
                online(None)
            }
            "stop" => {
                client.group_stop(group.clone(), force, String::new()).await?;
                Goal::Offline
            }
            _ => {
                client.group_move(group.clone(), on.clone(), force, String::new()).await?;
                online(from)
            }
        };
        goals.push((group, goal));
    }
    match wait::wait_for_groups(context, &goals, None, "`crsctl status resource -t` shows it").await? {
        Some(_) => Ok(ExitCode::SUCCESS),
        None => Ok(wait::interrupted()),
    }
}
