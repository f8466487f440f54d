//! `srvctl` for databases and their services. Both are ordinary resources, with Oracle's names, whose types run the
//! action scripts of `deploy/oracle/`. The first `add` defines those types, unless the site has its own.

use std::{env, fs, os::unix::fs::MetadataExt as _, process::ExitCode};

use nix::unistd::{Uid, User};
use tasuki_app::{
    AppError,
    error::Exit,
    resources::view::{InstanceState, InstanceView, ResourceView},
};
use tasuki_config::{Kind, edit_add, edit_define, edit_delete};
use tasuki_core::{
    config::{ClusterConfig, DependencyTarget, ResourceDefinition, StopDependency, instances},
    ids::{ResourceName, ServerName},
};
use tasuki_rpc::client::Client;

use super::{
    InstanceAction,
    actions::{self, Request},
    edit::{invalid_config, push_change},
    nodes::fetch_config,
    parser::{CommandSpec, ParsedArgs},
    services::set_enabled,
};
use crate::Context;

const DATABASE_TYPE: &str = "ora.database.type";
const SERVICE_TYPE: &str = "ora.service.type";
/// Where the package installs the action scripts, and the variable that names another directory.
const SCRIPTS: (&str, &str) = ("/usr/lib/tasuki/oracle", "TASUKI_ORACLE_SCRIPTS");

const ADD_DATABASE_SPEC: CommandSpec = CommandSpec {
    command: "srvctl add database",
    flags: &[
        "-d|-db=",
        "-o|-oraclehome=",
        "-n|-dbname=",
        "-m|-domain=",
        "-p|-spfile=",
        "-g|-serverpool=",
        "-x|-node=",
        "-a|-diskgroup=",
    ],
    instead: &[],
};
const ADD_SERVICE_SPEC: CommandSpec = CommandSpec {
    command: "srvctl add service",
    flags: &["-d|-db=", "-s|-service=", "-g|-serverpool=", "-c|-cardinality=", "-k|-netnum="],
    instead: &[("-r", NO_PREFERRED_INSTANCES), ("-a", NO_PREFERRED_INSTANCES)],
};
const NO_PREFERRED_INSTANCES: &str = "a service has no preferred instances: name a pool with -g";
const DATABASE_SPEC: CommandSpec = CommandSpec {
    command: "srvctl VERB database",
    flags: &["-d|-db=", "-f|-force", "-y|-noprompt", "-v|-verbose"],
    instead: &[
        ("-o", "omit it: a database is always opened, and is shut down with IMMEDIATE"),
        (
            "-n",
            "`crsctl start resource ora.NAME.db -n SERVER` and `crsctl stop resource` act on one instance",
        ),
    ],
};
const REMOVE_SERVICE_SPEC: CommandSpec = CommandSpec {
    command: "srvctl remove service",
    flags: &["-d|-db=", "-s|-service=", "-f|-force"],
    instead: &[],
};

/// A registered database.
pub(super) struct Database<'a> {
    config: &'a ClusterConfig,
    name: &'a str,
    definition: &'a ResourceDefinition,
}

impl<'a> Database<'a> {
    pub(super) fn find(config: &'a ClusterConfig, name: &str) -> Option<Self> {
        Self::all(config).find(|one| one.name.eq_ignore_ascii_case(name))
    }

    pub(super) fn named(config: &'a ClusterConfig, name: &str) -> Result<Self, AppError> {
        Self::find(config, name).ok_or_else(|| {
            AppError::Invalid(format!("there is no database {name}; `srvctl config database` lists them"))
        })
    }

    pub(super) fn all(config: &'a ClusterConfig) -> impl Iterator<Item = Self> {
        config.resources.iter().filter_map(move |(resource, definition)| {
            let name = resource.as_str().strip_prefix("ora.")?.strip_suffix(".db")?;
            (definition.type_name.as_str() == DATABASE_TYPE).then_some(Self { config, name, definition })
        })
    }

    fn resource(&self) -> ResourceName {
        database_resource(self.name)
    }

    pub(super) fn service_resource(&self, service: &str) -> ResourceName {
        ResourceName::new(format!("ora.{}.{}.svc", self.name, service.to_lowercase()))
    }

    /// The names of its services.
    fn services(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        let prefix = format!("ora.{}.", self.name);
        self.config.resources.iter().filter_map(move |(resource, definition)| {
            let name = resource.as_str().strip_prefix(&prefix)?.strip_suffix(".svc")?;
            (definition.type_name.as_str() == SERVICE_TYPE).then_some(name)
        })
    }

    pub(super) async fn service_views(&self, client: &Client) -> Result<Vec<ResourceView>, AppError> {
        let mut views = client.resource_status(None).await?;
        views.retain(|view| self.services().any(|service| self.service_resource(service) == view.name));
        Ok(views)
    }

    fn attribute(&self, name: &str) -> String {
        self.definition.attributes.get(name).map(ToString::to_string).unwrap_or_default()
    }

    fn user(&self) -> &'a str {
        self.definition.resource.kind.program_user().flatten().unwrap_or_default()
    }

    /// The `ORACLE_SID` of an instance, as the action script derives it.
    fn instance_name(&self, instance: &InstanceView) -> String {
        let name = self.attribute("db_unique_name");
        if self.attribute("database_type") == "SINGLE" { name } else { format!("{name}_{}", instance.number) }
    }

    /// The server that runs the instance with this name.
    pub(super) async fn server_of(&self, client: &Client, instance: &str) -> Result<ServerName, AppError> {
        let views = client.resource_status(Some(self.resource())).await?;
        let found =
            views.iter().flat_map(|view| &view.instances).find(|one| self.instance_name(one) == instance);
        found.and_then(|one| one.server.clone()).ok_or_else(|| {
            let name = self.name;
            AppError::Invalid(format!(
                "no instance {instance} runs; `srvctl status database -d {name}` lists them"
            ))
        })
    }

    fn render_config(&self) -> String {
        let pools: Vec<&str> = self.definition.server_pools.iter().map(|pool| pool.as_str()).collect();
        let disk_groups = self.definition.stop.iter().filter_map(|dependency| match &dependency.on {
            DependencyTarget::Resource(name) => name.as_str().strip_prefix("ora.")?.strip_suffix(".dg"),
            DependencyTarget::Type(_) => None,
        });
        let lines = [
            ("Database unique name", self.attribute("db_unique_name")),
            ("Database name", self.attribute("db_name")),
            ("Oracle home", self.attribute("oracle_home")),
            ("Oracle user", self.user().to_owned()),
            ("spfile", self.attribute("spfile")),
            ("Domain", self.attribute("db_domain")),
            ("Server pools", pools.join(",")),
            ("Disk Groups", disk_groups.collect::<Vec<_>>().join(",")),
            ("Services", self.services().collect::<Vec<_>>().join(",")),
            ("Type", self.attribute("database_type")),
        ];
        lines.map(|(label, value)| format!("{label}: {value}")).join("\n")
    }

    fn render_status(&self, views: &[ResourceView]) -> String {
        let running = views.iter().flat_map(|view| &view.instances).filter_map(|one| {
            let state = match one.state {
                InstanceState::Online => "is running",
                InstanceState::Intermediate => "is running, but not open,",
                InstanceState::Unknown => "is in an unknown state",
                InstanceState::Offline => return None,
            };
            Some(format!("Instance {} {state} on node {}", self.instance_name(one), one.server.as_ref()?))
        });
        let lines: Vec<String> = running.collect();
        if lines.is_empty() { "Database is not running.".to_owned() } else { lines.join("\n") }
    }
}

fn database_resource(name: &str) -> ResourceName {
    ResourceName::new(format!("ora.{}.db", name.to_lowercase()))
}

/// `srvctl VERB database`
pub(super) async fn perform(context: &Context, verb: &str, args: &[String]) -> Result<ExitCode, AppError> {
    if verb == "add" {
        return add_database(context, args).await.map(|()| ExitCode::SUCCESS);
    }
    let given = DATABASE_SPEC.read_options(args)?;
    let client = context.connect().await?;
    let config = fetch_config(&client).await?;
    let mut all: Vec<Database<'_>> = Database::all(&config).collect();
    let database = match (given.value("-d"), verb) {
        (Some(name), _) => Database::named(&config, name)?,
        (None, "config") => {
            let names: Vec<&str> = all.iter().map(|one| one.name).collect();
            return context.out.show(&names, |names| names.join("\n")).map(|()| ExitCode::SUCCESS);
        }
        (None, "start" | "status") if all.len() == 1 => all.remove(0),
        (None, _) => return Err(AppError::Invalid(format!("srvctl {verb} database needs -d and its name"))),
    };
    let (views, force) = (client.resource_status(Some(database.resource())).await?, given.has("-f"));
    match verb {
        "config" => context.out.show(&views, |_| database.render_config())?,
        "status" => context.out.show(&views, |views| database.render_status(views))?,
        "enable" | "disable" => set_enabled(context, &client, views, verb == "enable").await?,
        "start" | "stop" => {
            let mut services = database.service_views(&client).await?;
            let (does, steps) = if verb == "start" {
                services.retain(|service| service.enabled);
                (InstanceAction::Start, [views, services])
            } else {
                if !force {
                    refuse_other_dependents(&client, &database).await?;
                }
                (InstanceAction::Stop, [services, views])
            };
            for step in steps {
                let request = Request { does, on: None, from: None, force, skips_done: true };
                let done = actions::perform(context, &client, &request, &step).await?;
                if done != ExitCode::SUCCESS {
                    return Ok(done);
                }
            }
        }
        "remove" => {
            let question = format!("Remove the database {} and its services?", database.name);
            if !force && !given.has("-y") && context.is_interactive() && !context.confirm(&question)? {
                return Err(AppError::Invalid("nothing was removed".to_owned()));
            }
            let doomed = [database.service_views(&client).await?, views].concat();
            remove(&client, &doomed, force).await?;
        }
        _ => {
            let verbs = "add, remove, config, status, start, stop, enable, disable";
            return Err(AppError::Invalid(format!(
                "srvctl does not know {verb:?} for a database; it knows {verbs}"
            )));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Refuses before the services stop, if the stop of the database would then be refused for something else.
async fn refuse_other_dependents(client: &Client, database: &Database<'_>) -> Result<(), AppError> {
    let services = database.services().map(|service| database.service_resource(service));
    let own: Vec<ResourceName> = services.chain([database.resource()]).collect();
    let needs_it = |dependency: &StopDependency| {
        !dependency.shutdown
            && matches!(&dependency.on, DependencyTarget::Resource(name) if own.contains(name))
    };
    for (unit, config) in instances::units(database.config) {
        let is_own = config.resources.keys().any(|name| own.contains(name));
        if !is_own
            && config.stop.iter().any(needs_it)
            && client.group_status(unit.clone()).await?.server.is_some()
        {
            return Err(refusal(
                format!("{unit} depends on the database {}", database.name),
                "stop it first",
            ));
        }
    }
    Ok(())
}

fn refusal(found: String, remedy: &str) -> AppError {
    AppError::Coded {
        code: actions::WOULD_STOP_MORE.to_owned(),
        message: format!("nothing was changed: {found}"),
        remedy: format!("{remedy}, or add -f to stop it as well"),
        exit: Exit::Refused,
    }
}

/// Removes resources from the configuration, dependents first. Their files stay.
async fn remove(client: &Client, doomed: &[ResourceView], force: bool) -> Result<(), AppError> {
    let running = doomed.iter().find(|view| view.instances.iter().any(|one| one.server.is_some()));
    if let Some(view) = running.filter(|_| !force) {
        return Err(refusal(format!("{} is running", view.name), "stop it first"));
    }
    let edit = |config: &ClusterConfig| {
        let delete = |config, view: &ResourceView| edit_delete(&config, Kind::Resource, view.name.as_str());
        doomed.iter().try_fold(config.clone(), delete).map_err(invalid_config)
    };
    push_change(&client.checked_unless(force), "srvctl remove", edit).await.map(drop)
}

pub(super) async fn remove_service(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = REMOVE_SERVICE_SPEC.read_options(args)?;
    let (database, service) = (required(&given, "-d")?, required(&given, "-s")?);
    let client = context.connect().await?;
    let resource = Database::named(&fetch_config(&client).await?, database)?.service_resource(service);
    remove(&client, &client.resource_status(Some(resource)).await?, given.has("-f")).await
}

async fn add_database(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = ADD_DATABASE_SPEC.read_options(args)?;
    let (name, home) = (required(&given, "-d")?, required(&given, "-o")?);
    // A dot would make `ora.DATABASE.SERVICE.svc` ambiguous.
    if !name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_') {
        return Err(AppError::Invalid(format!(
            "{name:?} is not a database name: use letters, digits and `_`"
        )));
    }
    let mut attributes = vec![
        ("db_unique_name", name.to_owned()),
        ("db_name", given.value("-n").unwrap_or(name).to_owned()),
        ("db_domain", given.value("-m").unwrap_or_default().to_owned()),
        ("spfile", given.value("-p").unwrap_or_default().to_owned()),
        ("oracle_home", home.to_owned()),
        ("user", owner_of(home)?),
    ];
    let placement = match (given.value("-g"), given.value("-x")) {
        (Some(pools), None) => {
            [("database_type", "RAC"), ("cardinality", "uniform"), ("server_pools", pools)]
        }
        (None, Some(server)) => {
            [("database_type", "SINGLE"), ("placement", "restricted"), ("hosting_members", server)]
        }
        _ => {
            return Err(AppError::Invalid(
                "srvctl add database takes either -g POOL or -x SERVER".to_owned(),
            ));
        }
    };
    attributes.extend(placement.map(|(key, value)| (key, value.to_owned())));
    let disk_groups = given.value("-a").into_iter().flat_map(|names| names.split(','));
    attributes
        .extend(dependencies(&disk_groups.map(|name| format!("ora.{}.dg", name.trim())).collect::<Vec<_>>()));
    add(&context.connect().await?, DATABASE_TYPE, database_resource(name), attributes).await
}

pub(super) async fn add_service(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = ADD_SERVICE_SPEC.read_options(args)?;
    let (database, service) = (required(&given, "-d")?, required(&given, "-s")?);
    let client = context.connect().await?;
    let config = fetch_config(&client).await?;
    let database = Database::named(&config, database)?;
    let pools: Vec<&str> = database.definition.server_pools.iter().map(|pool| pool.as_str()).collect();
    if let Some(pool) = given.value("-g").filter(|pool| !pools.contains(pool)) {
        return Err(AppError::Invalid(format!("the database {} does not run in pool {pool}", database.name)));
    }
    let cardinality = match given.value("-c").map(str::to_uppercase).as_deref() {
        Some("UNIFORM") | None if !pools.is_empty() => "uniform",
        Some("UNIFORM" | "SINGLETON") | None => "1",
        Some(other) => return Err(AppError::Invalid(format!("-c takes UNIFORM or SINGLETON, not {other}"))),
    };
    // A cluster need not have a resource for its default network.
    let network = format!("ora.net{}.network", given.value("-k").unwrap_or("1"));
    let needs_network = given.has("-k") || config.resources.contains_key(&network.as_str().into());
    let mut needed = vec![database.resource().to_string()];
    needed.extend(needs_network.then_some(network));
    let mut attributes = vec![
        ("service_name", service.to_owned()),
        ("db_unique_name", database.attribute("db_unique_name")),
        ("oracle_home", database.attribute("oracle_home")),
        ("user", database.user().to_owned()),
        ("only_configures", "true".to_owned()),
        ("cardinality", cardinality.to_owned()),
        ("server_pools", given.value("-g").map_or_else(|| pools.join(","), str::to_owned)),
    ];
    attributes.extend(dependencies(&needed));
    add(&client, SERVICE_TYPE, database.service_resource(service), attributes).await?;
    for other in
        Database::all(&config).filter(|other| other.services().any(|one| one.eq_ignore_ascii_case(service)))
    {
        context.out.say(&format!(
            "warning: the database {} has a service {service} too, so a client may reach either",
            other.name
        ));
    }
    Ok(())
}

/// It starts after these resources, stops with them, and returns with them.
fn dependencies(needed: &[String]) -> Vec<(&'static str, String)> {
    match needed.join(",") {
        none if none.is_empty() => Vec::new(),
        names => vec![
            ("start_dependencies", format!("hard({names}) pullup({names})")),
            ("stop_dependencies", format!("hard({names})")),
        ],
    }
}

/// Adds a resource without starting it.
async fn add(
    client: &Client,
    type_name: &str,
    resource: ResourceName,
    mut attributes: Vec<(&str, String)>,
) -> Result<(), AppError> {
    // A new resource with `restore` would start at once, so it gets that only afterwards.
    attributes.extend([("type", type_name.to_owned()), ("auto_start", "never".to_owned())]);
    let set = attributes.into_iter().filter(|(_, value)| !value.is_empty());
    let attributes: Vec<(String, String)> = set.map(|(key, value)| (key.to_owned(), value)).collect();
    let edit = |config: &ClusterConfig| {
        let with_type = match config.types.contains_key(&type_name.into()) {
            true => Ok(config.clone()),
            false => edit_add(config, Kind::Type, &type_section(type_name)),
        };
        with_type
            .and_then(|config| edit_define(&config, Kind::Resource, resource.as_str(), &attributes))
            .map_err(invalid_config)
    };
    push_change(client, "srvctl add", edit).await?;
    let restore = vec![("auto_start".to_owned(), "restore".to_owned())];
    client.resource_modify(resource, restore, false).await.map(drop)
}

/// The keys of a `[[type]]`.
fn type_section(type_name: &str) -> String {
    let (script, own): (_, &[&str]) = match type_name {
        DATABASE_TYPE => ("database", &["db_name", "db_domain", "spfile", "database_type"]),
        _ => ("service", &["service_name"]),
    };
    let directory = env::var(SCRIPTS.1).unwrap_or_else(|_| SCRIPTS.0.to_owned());
    let path = serde_json::Value::from(format!("{directory}/{script}"));
    let attributes = ["oracle_home", "db_unique_name"].iter().chain(own);
    let attributes: String =
        attributes.map(|name| format!("attributes.{name} = {{ kind = \"string\" }}\n")).collect();
    format!(
        "name = \"{type_name}\"\nbase = \"script\"\ncomment = \"an Oracle {script}\"\n{attributes}\
         attributes.action_script = {{ kind = \"string\", default = {path} }}\n\
         attributes.check_interval = {{ kind = \"duration\", default = \"10s\" }}\n"
    )
}

/// The user who owns an Oracle home, and so runs its instances.
fn owner_of(home: &str) -> Result<String, AppError> {
    if !home.starts_with('/') {
        return Err(AppError::Invalid(format!("the Oracle home {home:?} is not an absolute path")));
    }
    let uid =
        fs::metadata(home).map_err(|error| AppError::File(format!("the Oracle home {home}: {error}")))?.uid();
    let user = User::from_uid(Uid::from_raw(uid)).ok().flatten();
    user.map(|user| user.name)
        .ok_or_else(|| AppError::File(format!("the owner of {home}, {uid}, is not a known user")))
}

fn required<'a>(given: &'a ParsedArgs, flag: &str) -> Result<&'a str, AppError> {
    let value = given.value(flag).filter(|value| !value.is_empty());
    value.ok_or_else(|| AppError::Invalid(format!("this srvctl command needs {flag} and a value")))
}
