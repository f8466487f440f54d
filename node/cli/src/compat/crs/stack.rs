//! The `crsctl` commands for each server's cluster stack. Scripts match the message numbers and texts, so
//! these are Oracle's.

use std::process::ExitCode;

use tasuki_app::{
    AppError,
    error::Exit,
    resources::view::{InstanceState, InstanceView, ResourceView},
    stack::{PartStatus, stopped},
    status::{ClusterStatus, MemberKind, ServerState, ServerStatus},
};
use tasuki_core::{
    ids::{Revision, ServerName},
    registry::{
        Refusal,
        state::{AfterStop, Target},
    },
};

use super::{parser::CommandSpec, service, unsupported};
use crate::{
    Context,
    args::WaitOptions,
    shutdown::{ShutdownTarget, ShutdownWatch},
};

const CLUSTER_SPEC: CommandSpec = CommandSpec {
    command: "crsctl start|stop|check cluster",
    flags: &["-all", "-n=", "-f"],
    instead: &[(
        "-excl",
        "`tasuki cluster recover` continues with one server after the others are permanently lost",
    )],
};

/// An Oracle service: the code of its "online" line, its name, and the line when it is offline.
struct OracleService(&'static str, &'static str, &'static str);

const HAS: OracleService = OracleService(
    "CRS-4638",
    "Oracle High Availability Services",
    "CRS-4639: Could not contact Oracle High Availability Services",
);
const CRS: OracleService = OracleService(
    "CRS-4537",
    "Cluster Ready Services",
    "CRS-4535: Cannot communicate with Cluster Ready Services",
);
const CSS: OracleService = OracleService(
    "CRS-4529",
    "Cluster Synchronization Services",
    "CRS-4530: Communications failure contacting Cluster Synchronization Services daemon",
);
const EVM: OracleService =
    OracleService("CRS-4533", "Event Manager", "CRS-4534: Cannot communicate with Event Manager");

impl OracleService {
    fn line(&self, online: bool) -> String {
        let Self(number, name, otherwise) = self;
        if online { format!("{number}: {name} is online") } else { (*otherwise).to_owned() }
    }
}

/// Whether a server's equivalents of CRS (resource management) and CSS (membership) are online.
fn crs_css_online(status: &ClusterStatus, server: &ServerStatus) -> (bool, bool) {
    let up = matches!(server.state, ServerState::Up | ServerState::Leaving) && !server.silent;
    let leased = server.name != status.seen_from || server.lease_left_ms.is_some_and(|left| left > 0);
    (up && leased && status.confirmed, up && leased)
}

pub(super) async fn check(context: &Context, what: &str, args: &[String]) -> Result<ExitCode, AppError> {
    let given = CLUSTER_SPEC.read(args)?;
    if !matches!(what, "resource" | "res") {
        given.at_most("crsctl check", 0)?;
    }
    if what != "cluster" {
        given.without(&format!("crsctl check {what}"), &["-n", "-all"])?;
    }
    let status = match context.connect().await {
        Ok(client) => Some(client.cluster_status().await?),
        Err(error) if error.exit() == Exit::Unreachable => None,
        Err(error) => return Err(error),
    };
    let of = |name: &ServerName| {
        let status = status.as_ref()?;
        Some(crs_css_online(status, status.servers.iter().find(|server| server.name == *name)?))
    };
    let here = status.as_ref().and_then(|status| of(&status.seen_from));
    let lines = |works: Option<(bool, bool)>| {
        let (crs, css) = works.unwrap_or_default();
        [(&CRS, crs), (&CSS, css), (&EVM, css)].map(|(part, online)| part.line(online)).join("\n")
    };
    let (crs, css) = here.unwrap_or_default();
    let (text, healthy) = match what {
        "crs" => (format!("{}\n{}", HAS.line(status.is_some()), lines(here)), crs),
        "has" => (HAS.line(status.is_some()), status.is_some()),
        "css" => (CSS.line(css), css),
        "evm" => (EVM.line(css), css),
        "cluster" if given.has("-all") || given.value("-n").is_some() => {
            let Some(status) = &status else { return Err(AppError::Unreachable(HAS.line(false))) };
            let servers = status.servers.iter().filter(|one| one.kind == MemberKind::Server);
            let selected: Vec<&ServerName> = match given.value("-n").map(ServerName::new) {
                None => servers.map(|one| &one.name).collect(),
                Some(name) => servers.map(|one| &one.name).filter(|one| **one == name).collect(),
            };
            if let (Some(name), true) = (given.value("-n"), selected.is_empty()) {
                return Err(Refusal::NoSuchServer(name.into()).into());
            }
            let stars = "*".repeat(62);
            let blocks: String =
                selected.iter().map(|name| format!("{stars}\n{name}:\n{}\n", lines(of(name)))).collect();
            (blocks + &stars, selected.iter().all(|name| of(name).is_some_and(|(crs, css)| crs && css)))
        }
        "cluster" => (lines(here), crs),
        // Observer mode, unless Tasuki is configured to adjust this server's clock.
        "ctss" if status.is_some() => {
            let clocks = context.connect().await?.cluster_clocks().await?;
            let me = status.as_ref().map(|status| &status.seen_from);
            let own = clocks.iter().find(|clock| Some(&clock.server) == me && !clock.follows.is_empty());
            let text = own.map_or_else(
                || "CRS-4700: The Cluster Time Synchronization Service is in Observer mode.".to_owned(),
                |clock| {
                    let offset = clock.ahead_us / 1000;
                    format!(
                        "CRS-4701: The Cluster Time Synchronization Service is in Active mode.\n\
                         CRS-4702: Offset (in msec): {offset}"
                    )
                },
            );
            (text, true)
        }
        "ctss" => (HAS.line(false), false),
        "resource" | "res" => {
            return Err(unsupported(
                "crsctl check resource",
                "`crsctl status resource NAME` shows its state",
            ));
        }
        _ => {
            let message = format!("crsctl check takes crs, cluster, has, css, evm or ctss, not {what:?}");
            return Err(AppError::Invalid(message));
        }
    };
    context.out.text(&text)?;
    Ok(if healthy { ExitCode::SUCCESS } else { ExitCode::from(Exit::Failed as u8) })
}

pub(super) async fn query(context: &Context, what: &str, args: &[String]) -> Result<(), AppError> {
    let arg = |at: usize| args.get(at).map_or("", String::as_str);
    let client = context.connect().await?;
    match (what, arg(0)) {
        ("crs", asked @ ("activeversion" | "softwareversion" | "releaseversion")) => {
            let status = client.cluster_status().await?;
            let version = |server: &ServerStatus| server.version.clone().unwrap_or_default();
            let mut servers = status.servers.iter().filter(|one| one.kind == MemberKind::Server);
            let text = if asked == "activeversion" {
                // The active version is that of the oldest member.
                let oldest =
                    servers.map(version).filter(|version| !version.is_empty()).min_by_key(|version| {
                        version.split(['.', '-']).map(|part| part.parse().unwrap_or(0)).collect::<Vec<u32>>()
                    });
                format!(
                    "Oracle Clusterware active version on the cluster is [{}]",
                    oldest.unwrap_or_default()
                )
            } else {
                let name = if arg(1).is_empty() { status.seen_from.clone() } else { arg(1).into() };
                let found = servers.find(|one| one.name == name);
                let version = version(found.ok_or_else(|| Refusal::NoSuchServer(name.clone()))?);
                match asked {
                    "softwareversion" => {
                        format!("Oracle Clusterware version on node [{name}] is [{version}]")
                    }
                    _ => format!(
                        "Oracle High Availability Services release version on the local node is [{version}]"
                    ),
                }
            };
            context.out.text(&text)
        }
        ("css", "votedisk") => context.out.show(&client.vote_list().await?, |files| {
            let mut lines = vec![
                "##  STATE    File Universal Id                File Name Disk group".to_owned(),
                "--  -----    -----------------                --------- ---------".to_owned(),
            ];
            lines.extend(files.iter().map(|file| {
                let state = if file.online { "ONLINE" } else { "OFFLINE" };
                format!("{:>2}. {state:<8} {:<32} ({}) []", file.number, file.id, file.path.display())
            }));
            lines.push(format!("Located {} voting disk(s).", files.len()));
            lines.join("\n")
        }),
        _ => Err(AppError::Invalid(
            "crsctl query takes crs activeversion, crs softwareversion, crs releaseversion or css votedisk"
                .to_owned(),
        )),
    }
}

/// `crsctl get css misscount`: the number alone, in seconds.
pub(super) async fn get_css(context: &Context, args: &[String]) -> Result<(), AppError> {
    let asked = args.first().map_or("", String::as_str);
    let times = context.connect().await?.cluster_times().await?.times;
    let Some(time) = times.iter().find(|time| time.name == asked) else {
        let message = "crsctl get css takes misscount, disktimeout or reboottime; `tasuki cluster times` has all of them";
        return Err(AppError::Invalid(message.to_owned()));
    };
    context.out.show(time, |time| time.ms.div_ceil(1000).to_string())
}

/// `crsctl status server`
pub(super) async fn server_status(context: &Context) -> Result<(), AppError> {
    let status = context.connect().await?.cluster_status().await?;
    let servers: Vec<&ServerStatus> =
        status.servers.iter().filter(|one| one.kind == MemberKind::Server).collect();
    context.out.show(&servers, |servers| {
        let one = |server: &&ServerStatus| {
            let state = if crs_css_online(&status, server).1 { "ONLINE" } else { "OFFLINE" };
            format!("NAME={}\nSTATE={state}", server.name)
        };
        servers.iter().map(one).collect::<Vec<_>>().join("\n\n")
    })
}

/// This server's components as resources, also when its node is not running.
pub(super) async fn components(context: &Context) -> Result<Vec<ResourceView>, AppError> {
    let (parts, server) = match context.connect().await {
        Ok(client) => {
            let (parts, server) = client.stack_status().await?;
            (parts, Some(server))
        }
        Err(error) if error.exit() == Exit::Unreachable => (stopped(), None),
        Err(error) => return Err(error),
    };
    let part = |part: PartStatus| ResourceView {
        name: part.name.as_str().into(),
        type_name: "tasuki.part".to_owned(),
        local: false,
        enabled: true,
        group: None,
        instances: vec![InstanceView {
            unit: part.name.as_str().into(),
            number: 1,
            server: server.clone().filter(|_| part.running),
            target: Target::Online,
            state: if part.running { InstanceState::Online } else { InstanceState::Offline },
            details: String::new(),
            last_server: server.clone(),
            creation_seed: Revision(0),
            current_rcount: part.restarts,
            failure_count: 0,
            failure_history: Vec::new(),
            incarnation: u64::from(part.restarts) + u64::from(part.running),
            last_restart: part.since,
        }],
    };
    Ok(parts.into_iter().map(part).collect())
}

pub(super) async fn start(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = CLUSTER_SPEC.read_options(args)?;
    let (client, began) = service::connect_or_start(context).await?;
    let status = client.cluster_status().await?;
    let is_selected = |server: &&ServerStatus| {
        let named = given.value("-n").is_some_and(|name| server.name.as_str() == name);
        server.kind == MemberKind::Server && (given.has("-all") || named)
    };
    if let Some(name) =
        given.value("-n").filter(|name| status.servers.iter().all(|one| one.name.as_str() != *name))
    {
        return Err(Refusal::NoSuchServer(name.into()).into());
    }
    let down = |server: &&ServerStatus| matches!(server.state, ServerState::Down | ServerState::NotJoined);
    if let Some(server) = status.servers.iter().filter(is_selected).find(down) {
        // A node can be started only on its own machine.
        return Err(Refusal::ServerDown(server.name.clone()).into());
    }
    context.out.text(match began {
        true => "CRS-4123: Oracle High Availability Services has been started.",
        false => "CRS-4640: Oracle High Availability Services is already active",
    })?;
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn stop(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = CLUSTER_SPEC.read_options(args)?;
    let client = context.connect().await?;
    let waits = WaitOptions { no_wait: false, wait: false, timeout: None };
    if given.has("-all") {
        given.without("crsctl stop with -all", &["-n"])?;
        let before = ShutdownWatch::capture(context, ShutdownTarget::Cluster).await?;
        let accepted = client.cluster_shutdown(AfterStop::Nothing, true).await?;
        return before.wait_and_report(context, accepted, waits).await;
    }
    let server = match given.value("-n") {
        Some(server) => ServerName::new(server),
        None => client.cluster_status().await?.seen_from,
    };
    let before = ShutdownWatch::capture(context, ShutdownTarget::Server(server.clone())).await?;
    let accepted = client.checked_unless(given.has("-f")).server_shutdown(server, AfterStop::Nothing).await?;
    before.wait_and_report(context, accepted, waits).await
}
