//! `tasuki group start | stop | restart | move | maintenance | rename | status | reset`

use std::{process::ExitCode, time::Duration};

use clap::Subcommand;
use tasuki_app::{AppError, wall_now};
use tasuki_core::ids::{GroupName, ServerName};
use tasuki_render::internal::time_zone::time_text;
use tasuki_render::spans::span;
use tasuki_rpc::client::{Client, Goal};

use super::{Context, args::WaitOptions, cluster::show_accepted, idempotent, wait};
/// `tasuki group …`
#[derive(Debug, Subcommand)]
#[command(subcommands = [crate::group_add::command()])]
pub enum GroupVerb {
    /// Start a group
    Start {
        /// The group
        group: String,
        /// Server to start it on (default: the best one)
        #[arg(long, value_name = "SERVER")]
        on: Option<String>,
        /// Proceed even if the forecast shows an outage, or that the request would fail
        #[arg(long)]
        force: bool,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Stop a group
    Stop {
        /// The group
        group: String,
        /// Proceed even if this stops dependent groups or resources
        #[arg(long)]
        force: bool,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Restart a group on its server, with the groups that depend on it
    Restart {
        /// The group
        group: String,
        /// Proceed even if this stops dependent groups or resources that cannot start again with it
        #[arg(long)]
        force: bool,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Move a group to another server (switchover)
    Move {
        /// The group
        group: String,
        /// Server to move it to (default: the next allowed one)
        #[arg(long, value_name = "SERVER")]
        to: Option<String>,
        /// Proceed even if this stops dependent groups or resources, would not end on that server, or would use a replica that is known to differ
        #[arg(long)]
        force: bool,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Leave a group alone while you work on it: no checks, no recovery, no failover
    Maintenance {
        /// The group
        group: String,
        /// End automatically after this time, like 30m or 2h (default: until --end)
        #[arg(long = "for", value_name = "SPAN", value_parser = span)]
        lasts: Option<Duration>,
        /// End the maintenance: probe the group, start what has stopped, and manage it again
        #[arg(long, conflicts_with = "lasts")]
        end: bool,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
    },
    /// Rename a group without restarting it
    Rename {
        /// The group
        group: String,
        /// Its new name
        new_name: String,
    },
    /// Show where groups run and since when, with their resources
    #[command(visible_alias = "list")]
    Status {
        /// Only this group
        group: Option<String>,
    },
    /// Reset a group's failure counters
    Reset {
        /// The group
        group: String,
    },
}

pub(super) async fn perform(context: &Context, verb: GroupVerb) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    let (accepted, group, goal, waiting) = match verb {
        GroupVerb::Start { group, on, force, because, wait } => {
            let (group, on) = (GroupName::new(group), on.map(ServerName::new));
            let started = client
                .checked_unless(force)
                .group_start(group.clone(), on.clone(), because.unwrap_or_default())
                .await?;
            (started, group, Goal::Online { on, not_on: None }, wait)
        }
        GroupVerb::Stop { group, force, because, wait } => {
            let group = GroupName::new(group);
            let stopped = client
                .checked_unless(force)
                .group_stop(group.clone(), force, because.unwrap_or_default())
                .await?;
            (stopped, group, Goal::Offline, wait)
        }
        GroupVerb::Restart { group, force, because, wait } => {
            let group = GroupName::new(group);
            let on = client.group_status(group.clone()).await?.server;
            let restarted = client
                .checked_unless(force)
                .group_restart(group.clone(), force, because.unwrap_or_default())
                .await?;
            (restarted, group, Goal::Online { on, not_on: None }, wait)
        }
        GroupVerb::Maintenance { group, lasts, end, because } => {
            let group = GroupName::new(group);
            let accepted =
                client.group_maintenance(group.clone(), lasts, end, because.unwrap_or_default()).await?;
            let text = match client.group_status(group.clone()).await?.maintenance_until {
                _ if end => format!("the maintenance of {group} has ended"),
                Some(until) => format!("{group} is in maintenance until {}", time_text(until)),
                None => format!("{group} is in maintenance until `tasuki group maintenance {group} --end`"),
            };
            show_accepted(context, accepted, &text)?;
            return Ok(ExitCode::SUCCESS);
        }
        GroupVerb::Move { group, to, force, because, wait } => {
            let (group, on) = (GroupName::new(group), to.map(ServerName::new));
            let not_on =
                client.group_status(group.clone()).await?.server.filter(|now| on.as_ref() != Some(now));
            let because = because.unwrap_or_default();
            let moved =
                client.checked_unless(force).group_move(group.clone(), on.clone(), force, because).await?;
            (moved, group, Goal::Online { on, not_on }, wait)
        }
        GroupVerb::Rename { group, new_name } => {
            let text = format!("{group} is now called {new_name}");
            let accepted = client.group_rename(GroupName::new(group), GroupName::new(new_name)).await?;
            show_accepted(context, accepted, &text)?;
            return Ok(ExitCode::SUCCESS);
        }
        GroupVerb::Status { group } => {
            status(context, &client, group).await?;
            return Ok(ExitCode::SUCCESS);
        }
        GroupVerb::Reset { group } => {
            let accepted = client.group_reset(GroupName::new(group.as_str())).await?;
            show_accepted(context, accepted, &format!("failure counters of {group} were reset"))?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    if waiting.no_wait {
        idempotent::ensure_reached(context, &client, &[(group.clone(), goal)]).await?;
        show_accepted(context, accepted, &format!("{group}: accepted"))?;
        return Ok(ExitCode::SUCCESS);
    }
    wait::wait_for_group(context, group, goal, waiting.timeout).await
}

async fn status(context: &Context, client: &Client, group: Option<String>) -> Result<(), AppError> {
    let color = context.out.color;
    if let Some(group) = group {
        let group = client.group_status(GroupName::new(group)).await?;
        context.warn_if_stale();
        return context.out.show(&group, |group| tasuki_render::group(group, wall_now(), color));
    }
    let groups = client.group_list().await?;
    context.warn_if_stale();
    context.out.show(&groups, |groups| {
        if groups.is_empty() {
            return "no groups are configured".to_owned();
        }
        groups
            .iter()
            .map(|group| tasuki_render::group(group, wall_now(), color))
            .collect::<Vec<_>>()
            .join("\n")
    })
}
