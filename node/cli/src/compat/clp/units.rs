//! `clpgrp` and `clprsc`.

use std::process::ExitCode;

use tasuki_app::{AppError, resources::AffectedInstance};
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    registry::{
        Refusal,
        state::{GroupState, Target},
    },
};
use tasuki_rpc::client::Goal;

use super::{parser::CommandSpec, print_success, report_postponed};
use crate::{
    Context,
    member_wait::wait_for_resource,
    wait::{interrupted, wait_for_groups},
};

const GROUP: CommandSpec = CommandSpec {
    command: "clpgrp",
    flags: &["-s?", "-t?", "-m?", "-n?", "-h=", "-a?", "-f", "--apito="],
    instead: &[("-l", "`tasuki group status` lists the groups")],
};
const RESOURCE: CommandSpec = CommandSpec {
    command: "clprsc",
    flags: &["-s=", "-t=", "-n=", "-v=", "-h=", "-f", "--apito="],
    instead: &[],
};

pub(super) async fn group(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = GROUP.read(args)?;
    let verb = given.one_of("clpgrp", &["-s", "-t", "-m", "-n"])?;
    given.at_most("clpgrp", usize::from(given.value(verb).is_none()))?;
    if verb == "-t" {
        given.without("clpgrp -t", &["-a"])?;
    }
    let named = given.value(verb).or(given.rest.first().map(String::as_str)).map(GroupName::new);
    let to = given.value("-a").or(given.value("-h")).map(ServerName::new);
    // A command for all groups names each of them, and starts those that can start.
    let client = context.connect().await?.checked_unless(given.has("-f") || named.is_none());
    // To stop a group, or beside `-a`, `-h` names the server on which the group runs.
    let from = given.value("-h").filter(|_| verb == "-t" || verb == "-m" && given.value("-a").is_some());
    let from = from.map(ServerName::new);
    if let Some(server) = &from {
        if client.cluster_status().await?.servers.iter().all(|one| one.name != *server) {
            return Err(Refusal::NoSuchServer(server.clone()).into());
        }
        if let Some(group) = &named
            && client.group_status(group.clone()).await?.server != from
        {
            return Err(AppError::Invalid(format!("group {group} does not run on {server}")));
        }
    }
    let goals: Vec<(GroupName, Goal)> = match (verb, named) {
        ("-m" | "-n", None) => {
            return Err(AppError::Invalid(format!("clpgrp {verb} needs the name of a group")));
        }
        ("-n", Some(group)) => {
            let server = client.group_status(group).await?.server;
            context
                .out
                .show(&server, |server| server.as_ref().map_or("None", ServerName::as_str).to_owned())?;
            return Ok(ExitCode::SUCCESS);
        }
        ("-m", Some(group)) => {
            let not_on = client.group_status(group.clone()).await?.server;
            client.group_move(group.clone(), to.clone(), given.has("-f"), String::new()).await?;
            vec![(group, Goal::Online { on: to, not_on })]
        }
        ("-s", named) => {
            let groups = match named {
                Some(group) => vec![group],
                None => {
                    let groups = client.group_list().await?.into_iter();
                    let idle = groups.filter(|one| one.server.is_none() || one.state == GroupState::Error);
                    idle.map(|one| one.name).collect()
                }
            };
            for group in &groups {
                client.group_start(group.clone(), to.clone(), String::new()).await?;
            }
            groups.into_iter().map(|group| (group, Goal::Online { on: to.clone(), not_on: None })).collect()
        }
        (_, Some(group)) => {
            client.group_stop(group.clone(), given.has("-f"), String::new()).await?;
            vec![(group, Goal::Offline)]
        }
        (_, None) => {
            let groups = client.group_list().await?.into_iter();
            let wanted = groups.filter(|one| one.target == Target::Online || one.server.is_some());
            let wanted = wanted.filter(|one| from.is_none() || one.server == from);
            let groups: Vec<GroupName> = wanted.map(|one| one.name).collect();
            // Dependent groups are to stop as well, but those on other servers only with `-f`.
            let force = from.is_none() || given.has("-f");
            for group in &groups {
                if client.group_status(group.clone()).await?.target == Target::Online {
                    client.group_stop(group.clone(), force, String::new()).await?;
                }
            }
            groups.into_iter().map(|group| (group, Goal::Offline)).collect()
        }
    };
    await_all(context, &goals, "`clpstat -g` shows it").await
}

pub(super) async fn resource(context: &Context, args: &[String]) -> Result<ExitCode, AppError> {
    let given = RESOURCE.read_options(args)?;
    let verb = given.one_of("clprsc", &["-s", "-t", "-n", "-v"])?;
    let name = ResourceName::new(given.value(verb).unwrap_or_default());
    let on = given.value("-h").map(ServerName::new);
    let client = context.connect().await?.checked_unless(given.has("-f"));
    let goal = match verb {
        "-s" | "-t" => verb == "-s",
        _ => {
            let views = client.resource_status(Some(name)).await?;
            context.out.show(&views, |views| {
                let instances = views.iter().flat_map(|view| &view.instances);
                let args = instances.map(|one| match (&one.server, verb) {
                    (Some(server), "-n") if one.state.word() != "OFFLINE" => server.to_string(),
                    (_, "-n") => "None".to_owned(),
                    _ => match one.state.word() {
                        "ONLINE" | "INTERMEDIATE" => "Online".to_owned(),
                        "OFFLINE" => "Offline".to_owned(),
                        _ => "Unknown".to_owned(),
                    },
                });
                args.collect::<Vec<_>>().join("\n")
            })?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    let acted = match goal {
        true => client.resource_start(name.clone(), on.clone()).await?,
        false => client.resource_stop(name.clone(), on.clone(), given.has("-f")).await?,
    };
    if goal {
        report_postponed(context, &acted)?;
    }
    let goal = |acted: &AffectedInstance| match goal {
        true => (acted.unit.clone(), Goal::Online { on: on.clone(), not_on: None }),
        false => (acted.unit.clone(), Goal::Offline),
    };
    let goals: Vec<(GroupName, Goal)> =
        acted.iter().filter(|acted| acted.waits_for.is_none()).map(goal).collect();
    if !wait_for_resource(context, &client, &name, &goals, None, "`clpstat` shows it").await? {
        return Ok(interrupted());
    }
    print_success(context)?;
    Ok(ExitCode::SUCCESS)
}

async fn await_all(context: &Context, goals: &[(GroupName, Goal)], hint: &str) -> Result<ExitCode, AppError> {
    if wait_for_groups(context, goals, None, hint).await?.is_none() {
        return Ok(interrupted());
    }
    print_success(context)?;
    Ok(ExitCode::SUCCESS)
}
