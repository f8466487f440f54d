//! `crsctl`: dispatch, and the resource commands. The commands for a server's own stack are in `stack`.

use std::{collections::BTreeSet, process::ExitCode};

use tasuki_app::{
    AppError, input,
    resources::{AffectedInstance, view::ResourceView},
    status::GroupStatus,
};
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    registry::{
        Refusal,
        state::{GroupState, Target},
    },
};
use tasuki_render::resources;
use tasuki_rpc::client::Client;

use super::{
    InstanceAction,
    filter::Filter,
    parser::{CommandSpec, ParsedArgs},
    stack, unsupported, wait_and_report,
};
use crate::{
    Context,
    config::show_push,
    plan::{self, PlacementArg, PlanArgs},
    pool::{self, PoolVerb},
    type_::{self, TypeVerb},
};

const STATUS_SPEC: CommandSpec = CommandSpec {
    command: "crsctl status resource",
    flags: &["-t", "-v", "-f", "-w=", "-n=", "-init"],
    instead: &[
        ("-p", "`tasuki config show` prints how every resource is configured"),
        ("-g", "omit it: an unknown resource is an error"),
        ("-e", "`tasuki explain NAME` explains its placement"),
        ("-k", "`tasuki resource status NAME --format full` shows each instance"),
    ],
};
const ACTION_SPEC: CommandSpec = CommandSpec {
    command: "crsctl start|stop|relocate resource",
    flags: &["-all", "-w=", "-n=", "-s=", "-f", "-i", "-init"],
    instead: &[
        ("-env", "set the resource's attributes instead: `crsctl modify resource NAME -attr ...`"),
        ("-k", "name the server of the instance with -n, or -s for relocate"),
    ],
};
const EDIT_SPEC: CommandSpec = CommandSpec {
    command: "crsctl add|modify|delete resource",
    flags: &["-type=", "-attr=", "-file=", "-f", "-i"],
    instead: &[
        ("-init", "Tasuki's own components cannot be changed"),
        ("-delete", "an empty value resets an attribute to its type's default: -attr \"NAME=\""),
    ],
};
const EVAL_SPEC: CommandSpec =
    CommandSpec { command: "crsctl eval", flags: &["-n=", "-s=", "-f"], instead: &[] };
/// The supported verbs of `crsctl`.
const VERBS: &str =
    "status, start, stop, relocate, add, modify, delete, enable, disable, check, query, get, eval";
const COMPONENT_RESTART_HINT: &str = "the guard restarts each component automatically; `systemctl restart tasuki` restarts all, and moves this \
                     server's groups";

pub(super) async fn perform(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let arg = |at: usize| args.get(at).map_or("", String::as_str);
    let rest = args.get(2..).unwrap_or_default();
    match (arg(0), arg(1)) {
        ("status" | "stat", "resource" | "res") => status(context, rest).await?,
        ("status" | "stat", "type") => type_::perform(context, TypeVerb::List).await?,
        ("status" | "stat", "serverpool" | "srvpool") => {
            pool::perform(context, PoolVerb::Status { name: rest.first().cloned() }, false).await?;
        }
        ("status" | "stat", "server") => stack::server_status(context).await?,
        ("start", "resource" | "res") => return act(context, InstanceAction::Start, rest).await,
        ("stop", "resource" | "res") => return act(context, InstanceAction::Stop, rest).await,
        ("relocate", "resource" | "res") => return act(context, InstanceAction::Relocate, rest).await,
        ("add", "resource" | "res") => add(context, rest).await?,
        ("modify", "resource" | "res") => modify(context, rest).await?,
        ("delete", "resource" | "res") => delete(context, rest).await?,
        ("enable" | "disable", "resource" | "res") => enable(context, arg(0) == "enable", rest).await?,
        ("enable" | "disable", "crs" | "has") => {
            let remedy = format!("`systemctl {} tasuki` controls whether it starts at boot", arg(0));
            return Err(unsupported(&format!("crsctl {} {}", arg(0), arg(1)), &remedy));
        }
        ("eval", what) => eval(context, what, rest).await?,
        ("start", "cluster" | "crs" | "has") => return stack::start(context, rest).await,
        ("stop", "cluster" | "crs" | "has") => return stack::stop(context, rest).await,
        ("check", what) => return stack::check(context, what, rest).await,
        ("query", what) => stack::query(context, what, rest).await?,
        ("get", "css") => stack::get_css(context, rest).await?,
        ("set" | "unset", "css") => {
            let remedy = "change `detect` in [cluster], from which all timeouts derive, or `disk_timeout` in [votes], and push \
                          the file; `tasuki cluster times` shows them";
            return Err(unsupported(&args.join(" "), remedy));
        }
        ("add" | "modify" | "delete", "type") => {
            return Err(unsupported(&args.join(" "), "`tasuki type add` and `tasuki type delete` do it"));
        }
        ("add" | "modify" | "delete", "serverpool" | "srvpool") => {
            return Err(unsupported(&args.join(" "), "`tasuki pool add`, `modify` and `delete` do it"));
        }
        ("delete", "node") => {
            return Err(unsupported(&args.join(" "), "`tasuki server remove SERVER` removes a server"));
        }
        ("pin" | "unpin" | "replace" | "lsmodules" | "debug" | "getperm" | "setperm" | "request", _) => {
            return Err(unsupported(&args.join(" "), "`tasuki --help` lists the available commands"));
        }
        _ => {
            let command = args.join(" ");
            return Err(AppError::Invalid(format!("crsctl does not know {command:?}; it knows {VERBS}")));
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn status(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = STATUS_SPEC.read(args)?;
    let filter = given.value("-w").map(Filter::read).transpose()?;
    let mut views = if given.has("-init") { stack::components(context).await? } else { Vec::new() };
    if given.has("-init") {
        views
            .retain(|view| given.rest.is_empty() || given.rest.iter().any(|name| name == view.name.as_str()));
    } else {
        let client = context.connect().await?;
        for name in &given.rest {
            views.extend(client.resource_status(Some(ResourceName::new(name.as_str()))).await?);
        }
        if given.rest.is_empty() {
            views = client.resource_status(None).await?;
        }
    }
    views.retain(|view| filter.as_ref().is_none_or(|filter| filter.takes(view)));
    if let Some(server) = given.value("-n") {
        for view in &mut views {
            view.instances.retain(|one| one.server.as_ref().is_some_and(|on| on.as_str() == server));
        }
        views.retain(|view| !view.instances.is_empty());
    }
    let form = if given.has("-t") {
        resources::table
    } else if given.has("-v") || given.has("-f") {
        resources::full
    } else {
        resources::list
    };
    context.out.show(&views, |views| form(views))
}

/// The resources that are named, or selected with `-w`.
async fn selected_resources(client: &Client, given: &ParsedArgs) -> Result<Vec<ResourceName>, AppError> {
    let Some(filter) = given.value("-w").map(Filter::read).transpose()? else {
        return match given.rest.is_empty() {
            true => Err(AppError::Invalid("name a resource, or use -all".to_owned())),
            false => Ok(given.rest.iter().map(|name| ResourceName::new(name.as_str())).collect()),
        };
    };
    given.at_most("crsctl with -w", 0)?;
    let mut views: Vec<ResourceView> = client.resource_status(None).await?;
    views.retain(|view| filter.takes(view));
    if views.is_empty() {
        return Err(AppError::Invalid("no resource matches the filter; nothing was changed".to_owned()));
    }
    Ok(views.into_iter().map(|view| view.name).collect())
}

async fn act(context: &Context, does: InstanceAction, args: &[String]) -> Result<ExitCode, AppError> {
    let given = ACTION_SPEC.read(args)?;
    if given.has("-init") {
        return Err(unsupported("-init", COMPONENT_RESTART_HINT));
    }
    let client = context.connect().await?;
    let (on, force) = (given.value("-n"), given.has("-f"));
    match does {
        InstanceAction::Relocate => given.without("crsctl relocate resource", &["-all"])?,
        _ => given.without("crsctl start|stop resource", &["-s"])?,
    }
    if let Some(filter) = given.value("-w").filter(|_| does == InstanceAction::Stop) {
        refuse_partial_match(&client, &Filter::read(filter)?, on).await?;
    }
    if given.has("-all") {
        given.at_most("crsctl with -all", 0)?;
        given.without("crsctl with -all", &["-w"])?;
        let acted = act_on_all(&client.unchecked(), does, on).await?;
        return wait_and_report(context, &client, does, None, acted, on).await;
    }
    let (client, to) = (client.checked_unless(force), on.map(ServerName::new));
    for name in selected_resources(&client, &given).await? {
        let acted = match does {
            InstanceAction::Start => client.resource_start(name.clone(), to.clone()).await?,
            InstanceAction::Stop => client.resource_stop(name.clone(), to.clone(), force).await?,
            InstanceAction::Relocate => {
                let from = given.value("-s").map(ServerName::new);
                client.resource_relocate(name.clone(), from, to.clone(), force).await?
            }
        };
        let on = on.filter(|_| does != InstanceAction::Stop);
        let done = wait_and_report(context, &client, does, Some(name.as_str()), acted, on).await?;
        if done != ExitCode::SUCCESS {
            return Ok(done);
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// A filter selects a resource by any of its instances, but the stop would also hit the running ones that do not match.
async fn refuse_partial_match(client: &Client, filter: &Filter, on: Option<&str>) -> Result<(), AppError> {
    for view in client.resource_status(None).await?.into_iter().filter(|view| filter.takes(view)) {
        for instance in &view.instances {
            let Some(server) = instance.server.as_ref().filter(|_| instance.target == Target::Online) else {
                continue;
            };
            let alone = ResourceView { instances: vec![instance.clone()], ..view.clone() };
            if on.is_none_or(|on| on == server.as_str()) && !filter.takes(&alone) {
                return Err(AppError::Invalid(format!(
                    "the filter matches {}, but not its instance on {server}; select a server with -n",
                    view.name
                )));
            }
        }
    }
    Ok(())
}

/// Starts or stops everything, including groups.
async fn act_on_all(
    client: &Client,
    does: InstanceAction,
    on: Option<&str>,
) -> Result<Vec<AffectedInstance>, AppError> {
    let on = on.map(ServerName::new);
    let mut acted = Vec::new();
    let is_meant = |group: &GroupStatus| match does {
        InstanceAction::Start => group.server.is_none() || group.state == GroupState::Error,
        _ => group.target == Target::Online && (on.is_none() || group.server == on),
    };
    let status = client.cluster_status().await?;
    if let Some(server) = on.as_ref().filter(|on| status.servers.iter().all(|one| one.name != **on)) {
        return Err(Refusal::NoSuchServer(server.clone()).into());
    }
    let groups: Vec<GroupName> = status.groups.into_iter().filter(is_meant).map(|group| group.name).collect();
    for unit in groups {
        let from = client.group_status(unit.clone()).await?;
        let accepted = match does {
            InstanceAction::Start => client.group_start(unit.clone(), on.clone(), String::new()).await?,
            // Dependents have already stopped with their dependencies.
            _ if from.target == Target::Offline => continue,
            _ => client.group_stop(unit.clone(), true, String::new()).await?,
        };
        acted.push(AffectedInstance {
            unit,
            revision: accepted.revision,
            from: from.server,
            waits_for: None,
        });
    }
    Ok(acted)
}

async fn add(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = EDIT_SPEC.read(args)?;
    let [name] = given.rest.as_slice() else {
        return Err(AppError::Invalid("crsctl add resource takes one name".to_owned()));
    };
    let Some(of) = given.value("-type") else {
        return Err(AppError::Invalid(
            "crsctl add resource needs -type; `crsctl status type` shows them".to_owned(),
        ));
    };
    let mut attributes = collect_attributes(&given)?;
    let scripted = attributes.iter().any(|(name, _)| name == "action_script");
    let of = match of {
        "local_resource" if scripted => {
            attributes.push(("cardinality".to_owned(), "uniform".to_owned()));
            "script"
        }
        "cluster_resource" | "application" if scripted => "script",
        of => of,
    };
    let client = context.connect().await?;
    let push = client
        .checked_unless(given.has("-f"))
        .resource_add(name.clone(), of.to_owned(), attributes, String::new(), false)
        .await?;
    show_push(context, &push)
}

async fn modify(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = EDIT_SPEC.read(args)?;
    given.without("crsctl modify resource", &["-type"])?;
    let ([name], attributes) = (given.rest.as_slice(), collect_attributes(&given)?) else {
        return Err(AppError::Invalid("crsctl modify resource takes one name".to_owned()));
    };
    if attributes.is_empty() {
        return Err(AppError::Invalid("crsctl modify resource needs -attr \"NAME=VALUE\"".to_owned()));
    }
    let name = ResourceName::new(name.as_str());
    let client = context.connect().await?.checked_unless(given.has("-f"));
    show_push(context, &client.resource_modify(name, attributes, false).await?)
}

async fn delete(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = EDIT_SPEC.read(args)?;
    given.without("this crsctl command", &["-type", "-attr", "-file"])?;
    let client = context.connect().await?;
    for name in selected_resources(&client, &given).await? {
        show_push(context, &client.checked_unless(given.has("-f")).resource_delete(name, false).await?)?;
    }
    Ok(())
}

async fn enable(context: &Context, enabled: bool, args: &[String]) -> Result<(), AppError> {
    let given = EDIT_SPEC.read(args)?;
    given.without("this crsctl command", &["-type", "-attr", "-file"])?;
    let client = context.connect().await?;
    for name in selected_resources(&client, &given).await? {
        let push = if enabled {
            client.unchecked().resource_enable(name).await?
        } else {
            client.unchecked().resource_disable(name).await?
        };
        show_push(context, &push)?;
    }
    Ok(())
}

/// Collects attributes from `-attr "A=1,B=2"` and from `-file`, which has one per line.
fn collect_attributes(given: &ParsedArgs) -> Result<Vec<(String, String)>, AppError> {
    let mut texts = Vec::new();
    if let Some(file) = given.value("-file") {
        let text = input::read_text(file.as_ref(), input::MAX_CONFIG_MIB)
            .map_err(|error| AppError::File(format!("{file}: {error}")))?;
        let lines =
            text.split(['\n', '\r']).map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        texts.extend(lines.map(str::to_owned));
    }
    texts.extend(given.value("-attr").into_iter().flat_map(split_top_level));
    texts.iter().map(|text| convert_attribute(text)).collect()
}

/// Splits at commas outside brackets and quotes.
fn split_top_level(text: &str) -> Vec<String> {
    let (mut parts, mut depth, mut quote) = (vec![String::new()], 0_usize, None);
    for letter in text.chars() {
        match letter {
            '\'' | '"' if quote.is_none() => quote = Some(letter),
            _ if quote == Some(letter) => quote = None,
            '(' if quote.is_none() => depth += 1,
            ')' if quote.is_none() => depth = depth.saturating_sub(1),
            ',' if quote.is_none() && depth == 0 => {
                parts.push(String::new());
                continue;
            }
            _ => {}
        }
        if let Some(part) = parts.last_mut() {
            part.push(letter);
        }
    }
    parts.retain(|part| !part.trim().is_empty());
    parts
}

/// Converts an Oracle attribute to Tasuki's form: lower-case names, durations with a unit, `true` and
/// `false`.
fn convert_attribute(text: &str) -> Result<(String, String), AppError> {
    let wrong = || AppError::Invalid(format!("{text:?} is not NAME=VALUE"));
    let (name, value) = text.split_once('=').filter(|(name, _)| !name.trim().is_empty()).ok_or_else(wrong)?;
    let (name, value) = (name.trim().to_lowercase(), value.trim().trim_matches(['\'', '"']));
    let is_number = !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit());
    let is_time = ["_interval", "_timeout", "uptime_threshold"].iter().any(|end| name.ends_with(end));
    Ok(match (name.as_str(), value) {
        ("description", value) => ("comment".to_owned(), value.to_owned()),
        ("enabled", "1") => (name, "true".to_owned()),
        ("enabled", "0") => (name, "false".to_owned()),
        (_, value) if is_time && is_number => {
            let value = format!("{value}s");
            (name, value)
        }
        (_, value) => {
            let value = value.to_owned();
            (name, value)
        }
    })
}

/// `crsctl eval`: simulates an action.
async fn eval(context: &Context, verb: &str, args: &[String]) -> Result<(), AppError> {
    let given = EVAL_SPEC.read(args)?;
    let mut scenario = PlanArgs {
        server_down: Vec::new(),
        server_up: Vec::new(),
        standby: Vec::new(),
        resume: Vec::new(),
        cable_cut: Vec::new(),
        moved: Vec::new(),
        start: Vec::new(),
        stop: Vec::new(),
        apply: None,
        matrix: false,
        state: None,
        save: None,
    };
    let wrong = || {
        let message =
            "crsctl eval takes start, stop or relocate resource NAME, and start, stop or delete server NAME";
        AppError::Invalid(message.to_owned())
    };
    let [what, name] = given.rest.as_slice() else { return Err(wrong()) };
    match (verb, what.as_str()) {
        ("start", "server") => scenario.server_up.push(name.clone()),
        ("stop" | "delete" | "fail", "server") => scenario.server_down.push(name.clone()),
        ("start" | "stop" | "relocate", "resource" | "res") => {
            let views =
                context.connect().await?.resource_status(Some(ResourceName::new(name.as_str()))).await?;
            // A set, so that several members of one group count once.
            let units: BTreeSet<&GroupName> =
                views.iter().flat_map(|view| &view.instances).map(|one| &one.unit).collect();
            let server = given.value("-n").map(str::to_owned);
            let placement =
                |unit: &&GroupName| PlacementArg { group: unit.to_string(), server: server.clone() };
            match verb {
                "start" => scenario.start = units.iter().map(placement).collect(),
                "stop" => scenario.stop = units.iter().map(ToString::to_string).collect(),
                _ => scenario.moved = units.iter().map(placement).collect(),
            }
        }
        _ => return Err(wrong()),
    }
    plan::perform(context, scenario).await
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_called_and_written_as_here() {
        let text = "ACTION_SCRIPT=/opt/a.scr,CHECK_INTERVAL=30,START_DEPENDENCIES='hard(a,b) pullup(a)',ENABLED=0,\
                    RESTART_ATTEMPTS=2,DESCRIPTION=\"one, two\",UPTIME_THRESHOLD=1h";
        let read: Vec<(String, String)> =
            split_top_level(text).iter().map(|one| convert_attribute(one).unwrap()).collect();
        let expected = [
            ("action_script", "/opt/a.scr"),
            ("check_interval", "30s"),
            ("start_dependencies", "hard(a,b) pullup(a)"),
            ("enabled", "false"),
            ("restart_attempts", "2"),
            ("comment", "one, two"),
            ("uptime_threshold", "1h"),
        ];
        assert_eq!(read, expected.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert!(convert_attribute("ENABLED").is_err() && convert_attribute("=1").is_err());
    }
}
