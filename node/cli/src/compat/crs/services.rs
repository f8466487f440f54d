//! `srvctl`: dispatch, and the selection of addresses, listeners and services.

use std::process::ExitCode;

use tasuki_app::{
    AppError,
    resources::view::{InstanceState, ResourceView},
};
use tasuki_core::{
    config::{ClusterConfig, ResourceKind},
    ids::{ResourceName, ServerName},
};
use tasuki_rpc::client::Client;

use super::{
    InstanceAction,
    actions::{self, Request},
    database::{self, Database},
    nodes,
    parser::{CommandSpec, ParsedArgs},
    unsupported,
};
use crate::{
    Context,
    config::show_push,
    pool::{self, PoolVerb},
};

const SRVCTL_SPEC: CommandSpec = CommandSpec {
    command: "srvctl",
    flags: &[
        "-n|-node|-server=",
        "-i|-scannumber|-vip|-instance=",
        "-c|-currentnode=",
        "-l|-listener=",
        "-s|-service=",
        "-d|-db=",
        "-g|-serverpool=",
        "-f|-force",
        "-v|-verbose",
    ],
    instead: &[("-eval", "`tasuki plan` simulates a change"), ("-k", "a resource names its network itself")],
};

const NO_STORAGE_INSTANCE: &str =
    "Tasuki has no ASM instance of its own; if you run one as a resource, use `crsctl stop resource NAME`";

/// A kind of object that `srvctl` manages.
struct Object {
    /// Its name on the command line.
    name: &'static str,
    /// The resource type; `None` for a service, which may have any type.
    resource_type: Option<&'static str>,
    /// The flag that selects one object.
    selector_flag: &'static str,
    /// What stands before and after the selector in Oracle's name for it: `ora.scan` and `.vip`.
    oracle_name: (&'static str, &'static str),
    /// The prefixes of its two status lines: whether it is enabled, and where it runs.
    status_prefixes: [&'static str; 2],
}

static OBJECTS: [Object; 6] = [
    Object {
        name: "vip",
        resource_type: Some("vip"),
        selector_flag: "-i",
        oracle_name: ("ora.", ".vip"),
        status_prefixes: ["VIP", "VIP"],
    },
    Object {
        name: "scan",
        resource_type: Some("scan_vip"),
        selector_flag: "-i",
        oracle_name: ("ora.scan", ".vip"),
        status_prefixes: ["SCAN VIP", "SCAN VIP"],
    },
    Object {
        name: "scan_listener",
        resource_type: Some("scan_listener"),
        selector_flag: "-i",
        oracle_name: ("ora.LISTENER_SCAN", ".lsnr"),
        status_prefixes: ["SCAN Listener", "SCAN listener"],
    },
    Object {
        name: "listener",
        resource_type: Some("listener"),
        selector_flag: "-l",
        oracle_name: ("ora.", ".lsnr"),
        status_prefixes: ["Listener", "Listener"],
    },
    Object {
        name: "network",
        resource_type: Some("network"),
        selector_flag: "-l",
        oracle_name: ("ora.net", ".network"),
        status_prefixes: ["Network", "Network"],
    },
    Object {
        name: "service",
        resource_type: None,
        selector_flag: "-s",
        oracle_name: ("ora.", ".svc"),
        status_prefixes: ["Service", "Service"],
    },
];

pub(super) async fn perform(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let arg = |at: usize| args.get(at).map_or("", String::as_str);
    let (verb, what, command) = (arg(0), arg(1), format!("srvctl {} {}", arg(0), arg(1)));
    let rest = args.get(2..).unwrap_or_default();
    let given = || SRVCTL_SPEC.read_options(rest);
    match (verb, what) {
        (_, "database") => return database::perform(context, verb, rest).await,
        ("add", "service") => return database::add_service(context, rest).await.map(|()| ExitCode::SUCCESS),
        ("remove", "service") => {
            return database::remove_service(context, rest).await.map(|()| ExitCode::SUCCESS);
        }
        (_, "asm") => return Err(unsupported(&command, NO_STORAGE_INSTANCE)),
        _ => {}
    }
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
            "it is an ordinary resource: `crsctl status resource -t` shows it; srvctl takes {all}, database, srvpool"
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
    if !matches!(verb, "status" | "config") {
        object.refuse_ignored_flags(verb, &command, &given)?;
    }
    let client = context.connect().await?;
    let config = nodes::fetch_config(&client).await?;
    let selected = match object.resource_type {
        Some(_) => object.selected_resources(&client, &config, verb, &given).await?,
        None => selected_services(&client, &config, &given).await?,
    };
    match verb {
        "status" => {
            let on = match object.resource_type {
                Some(_) => None,
                // Without a database, `-i` has no meaning.
                None if given.has("-i") && Database::all(&config).next().is_none() => None,
                None => service_server(&client, &config, &given).await?,
            };
            context.out.show(&selected, |selected| {
                selected.iter().map(|one| object.status(one, on.as_ref())).collect::<Vec<_>>().join("\n")
            })?;
        }
        "config" => {
            context.out.show(&selected, |selected| {
                selected.iter().map(|one| render_config(&config, one)).collect::<Vec<_>>().join("\n")
            })?;
        }
        "enable" | "disable" => set_enabled(context, &client, selected, verb == "enable").await?,
        _ => {
            let request = object.request(&client, &config, verb, &given, &selected).await?;
            return actions::perform(context, &client, &request, &selected).await;
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn set_enabled(
    context: &Context,
    client: &Client,
    selected: Vec<ResourceView>,
    enabled: bool,
) -> Result<(), AppError> {
    for one in selected {
        let push = match enabled {
            true => client.unchecked().resource_enable(one.name).await?,
            false => client.unchecked().resource_disable(one.name).await?,
        };
        show_push(context, &push)?;
    }
    Ok(())
}

/// One service of a database, or all of them. Without `-d`, or in a cluster without databases, a service is any resource.
async fn selected_services(
    client: &Client,
    config: &ClusterConfig,
    given: &ParsedArgs,
) -> Result<Vec<ResourceView>, AppError> {
    let resource = match (given.value("-d"), given.value("-s")) {
        (Some(database), None) => {
            let views = Database::named(config, database)?.service_views(client).await?;
            let none = || AppError::Invalid(format!("the database {database} has no services"));
            return Some(views).filter(|views| !views.is_empty()).ok_or_else(none);
        }
        (Some(database), Some(service)) if Database::all(config).next().is_some() => {
            Database::named(config, database)?.service_resource(service)
        }
        (_, Some(service)) => ResourceName::new(service),
        (None, None) => {
            return Err(AppError::Invalid("srvctl needs -s and a service, or -d and a database".to_owned()));
        }
    };
    client.resource_status(Some(resource)).await
}

/// The server that a command on a service names, with `-n` or by its instance.
async fn service_server(
    client: &Client,
    config: &ClusterConfig,
    given: &ParsedArgs,
) -> Result<Option<ServerName>, AppError> {
    let Some(instance) = given.value("-i") else { return Ok(given.value("-n").map(ServerName::new)) };
    let database = Database::named(config, given.value("-d").unwrap_or_default())?;
    database.server_of(client, instance).await.map(Some)
}

impl Object {
    /// A flag that is ignored would make a command act on more than it names.
    fn refuse_ignored_flags(&self, verb: &str, command: &str, given: &ParsedArgs) -> Result<(), AppError> {
        let (is_service, is_switch) = (self.resource_type.is_none(), matches!(verb, "enable" | "disable"));
        let applies = |flag: &str| match flag {
            _ if flag == self.selector_flag => true,
            "-d" => is_service,
            "-i" => is_service && matches!(verb, "start" | "stop") && !given.has("-n"),
            "-n" => !is_switch || self.name == "vip",
            "-c" => verb == "relocate",
            _ => false,
        };
        let ignored: Vec<&str> =
            ["-n", "-i", "-c", "-l", "-s", "-d", "-g"].into_iter().filter(|flag| !applies(flag)).collect();
        given.without(command, &ignored)
    }

    async fn request(
        &self,
        client: &Client,
        config: &ClusterConfig,
        verb: &str,
        given: &ParsedArgs,
        selected: &[ResourceView],
    ) -> Result<Request, AppError> {
        let does = match verb {
            "start" => InstanceAction::Start,
            "stop" => InstanceAction::Stop,
            _ => InstanceAction::Relocate,
        };
        let (name, selector, force) = (self.name, self.selector_flag, given.has("-f"));
        if does == InstanceAction::Relocate && selected.len() > 1 {
            return Err(AppError::Invalid(format!("srvctl relocate {name} needs {selector} to select one")));
        }
        let database = given.value("-d").and_then(|name| Database::find(config, name));
        if force && database.is_some() && does != InstanceAction::Start {
            let remedy = "omit -f: Tasuki does not disconnect the sessions of a service";
            return Err(unsupported(&format!("srvctl {verb} service -f"), remedy));
        }
        let on = match self.resource_type {
            None => service_server(client, config, given).await?,
            // There `-n` has selected the address by its home, wherever it is now.
            Some(_) if name == "vip" && does == InstanceAction::Stop => None,
            Some(_) => given.value("-n").map(ServerName::new),
        };
        let skips_done = selected.len() > 1 || database.is_some() && !given.has("-s");
        Ok(Request { does, on, from: given.value("-c").map(ServerName::new), force, skips_done })
    }

    /// The selected resources, or all of this kind.
    async fn selected_resources(
        &self,
        client: &Client,
        config: &ClusterConfig,
        verb: &str,
        given: &ParsedArgs,
    ) -> Result<Vec<ResourceView>, AppError> {
        let mut all = client.resource_status(None).await?;
        all.retain(|view| Some(view.type_name.as_str()) == self.resource_type);
        let is_destination = verb == "relocate" && given.has("-i");
        let of_server = given.value("-n").filter(|_| self.name == "vip" && !is_destination);
        if let Some(server) = of_server {
            all.retain(|view| home(config, &view.name).is_some_and(|home| home.as_str() == server));
        }
        if let (true, Some(of)) = (all.is_empty(), self.resource_type) {
            let server_suffix = of_server.map(|server| format!(" of {server}")).unwrap_or_default();
            return Err(AppError::Invalid(format!(
                "there is no {}{server_suffix}; `crsctl add resource NAME -type {of}` makes one",
                self.name
            )));
        }
        let Some(asked) = given.value(self.selector_flag) else { return Ok(all) };
        // Oracle's names contain the number. Other resources are counted from 1, in the order of their names.
        let (prefix, suffix) = self.oracle_name;
        let short_name = |view: &ResourceView| {
            Some(view.name.as_str().strip_prefix(prefix)?.strip_suffix(suffix)?.to_owned())
        };
        let by_name = all
            .iter()
            .position(|view| view.name.as_str() == asked || short_name(view).as_deref() == Some(asked));
        let number = asked.parse::<usize>().ok().and_then(|number| number.checked_sub(1));
        let by_order =
            number.filter(|at| *at < all.len() && all.iter().all(|view| short_name(view).is_none()));
        let none = || {
            AppError::Invalid(format!(
                "there is no {} {asked}; `srvctl status {}` shows them",
                self.name, self.name
            ))
        };
        by_name.or(by_order).map(|at| vec![all.swap_remove(at)]).ok_or_else(none)
    }

    fn status(&self, view: &ResourceView, only_on: Option<&ServerName>) -> String {
        let [enabled, runs] = self.status_prefixes;
        let enablement = if view.enabled { "enabled" } else { "disabled" };
        let up = view.instances.iter().filter(|one| one.state != InstanceState::Offline);
        let up = up.filter(|one| only_on.is_none() || one.server.as_ref() == only_on);
        let on: Vec<&str> = up.filter_map(|one| one.server.as_ref()).map(ServerName::as_str).collect();
        let location = match (on.is_empty(), view.local || on.len() > 1) {
            (true, _) if let Some(server) = only_on => format!("is not running on node {server}"),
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
