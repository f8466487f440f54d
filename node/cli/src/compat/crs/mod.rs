//! The commands of Oracle Clusterware.

mod actions;
mod control;
mod database;
mod edit;
mod filter;
mod networks;
mod nodes;
mod registry;
mod services;
mod stack;

use std::process::ExitCode;

use tasuki_app::{AppError, resources::AffectedInstance};
use tasuki_rpc::client::{Client, Goal};

use super::{parser, report_postponed, service, unsupported};
use crate::{Context, wait};

pub(super) async fn perform(context: &Context, name: &str, args: &[String]) -> Result<ExitCode, AppError> {
    match name {
        "crsctl" => control::perform(context, args).await,
        "srvctl" => services::perform(context, args).await,
        "olsnodes" => nodes::olsnodes(context, args).await,
        "oifcfg" => networks::oifcfg(context, args).await,
        "crs_stat" => Err(unsupported("crs_stat", "`crsctl status resource -t` shows every resource")),
        "ocrconfig" => registry::config(context, args).await,
        "ocrcheck" => registry::check(context, args).await,
        _ => registry::dump(context, args).await,
    }
}

/// An action on an instance.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InstanceAction {
    Start,
    Stop,
    Relocate,
}

/// Waits for each instance, then prints the `CRS-nnnn` lines that scripts match.
async fn wait_and_report(
    context: &Context,
    client: &Client,
    does: InstanceAction,
    resource: Option<&str>,
    acted: Vec<AffectedInstance>,
    to: Option<&str>,
) -> Result<ExitCode, AppError> {
    let goal = |one: &AffectedInstance| match does {
        InstanceAction::Start => Goal::Online { on: to.map(Into::into), not_on: None },
        InstanceAction::Stop => Goal::Offline,
        InstanceAction::Relocate => Goal::Online { on: to.map(Into::into), not_on: one.from.clone() },
    };
    if does == InstanceAction::Start {
        report_postponed(context, &acted)?;
    }
    let now: Vec<&AffectedInstance> = acted.iter().filter(|one| one.waits_for.is_none()).collect();
    let goals: Vec<_> = now.iter().map(|one| (one.unit.clone(), goal(one))).collect();
    let hint = "`crsctl status resource -t` shows it";
    let is_done = match resource {
        Some(name) => {
            crate::member_wait::wait_for_resource(context, client, &name.into(), &goals, None, hint).await?
        }
        None => wait::wait_for_groups(context, &goals, None, hint).await?.is_some(),
    };
    if !is_done {
        return Ok(wait::interrupted());
    }
    let mut lines = Vec::new();
    for one in now {
        let resource = resource.unwrap_or(one.unit.as_str());
        if let Some(from) = one.from.as_ref().filter(|_| does != InstanceAction::Start) {
            lines.push(format!("CRS-2673: Attempting to stop '{resource}' on '{from}'"));
            lines.push(format!("CRS-2677: Stop of '{resource}' on '{from}' succeeded"));
        }
        let at = client.group_status(one.unit.clone()).await?.server;
        if let Some(at) = at.filter(|_| does != InstanceAction::Stop) {
            lines.push(format!("CRS-2672: Attempting to start '{resource}' on '{at}'"));
            lines.push(format!("CRS-2676: Start of '{resource}' on '{at}' succeeded"));
        }
    }
    context.out.show(&acted, |_| lines.join("\n"))?;
    Ok(ExitCode::SUCCESS)
}
