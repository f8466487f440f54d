//! `tasuki mirror snapshot [create] | list | export | delete | revert`

use std::process::ExitCode;

use clap::{Args, Command, CommandFactory as _, Parser, Subcommand};
use tasuki_app::{AppError, error::Exit, mirrors::SnapshotPart};
use tasuki_core::ids::{GroupName, ServerName};
use tasuki_render::internal::time_zone::time_text;

use super::bytes;
use crate::{
    Context,
    output::{Cell, Style, table},
};

/// Take, list, export and delete snapshots of a group's mirrored disks
#[derive(Debug, Parser)]
#[command(name = "snapshot", subcommand_negates_reqs = true, arg_required_else_help = true)]
pub(crate) struct SnapshotArgs {
    #[command(subcommand)]
    verb: Option<SnapshotVerb>,
    #[command(flatten)]
    create: Option<Create>,
}

#[derive(Debug, Args)]
struct Create {
    /// The group whose disks are taken
    group: String,
    /// The snapshot's name; by default the date and time
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// A server with up-to-date replicas; by default the secondary
    #[arg(long, value_name = "SERVER")]
    server: Option<String>,
}

#[derive(Debug, Args)]
struct Existing {
    /// The group
    group: String,
    /// The snapshot
    name: String,
    /// Its server, if two have a snapshot of that name
    #[arg(long, value_name = "SERVER")]
    server: Option<String>,
}

#[derive(Debug, Subcommand)]
enum SnapshotVerb {
    /// Take one crash-consistent moment of all the group's disks (the default)
    Create(Create),
    /// Show the snapshots, and how full their stores are
    List {
        /// Only this group's
        group: Option<String>,
    },
    /// Create a read-only block device for each disk, on the snapshot's server
    Export(Existing),
    /// Delete a snapshot with its devices
    Delete(Existing),
    /// Return half-copied replicas to their snapshot `before-resync`, after the primary was lost during a resync
    Revert {
        /// The group
        group: String,
        /// The snapshot's server, if two have it
        #[arg(long, value_name = "SERVER")]
        server: Option<String>,
    },
}

pub(super) fn command() -> Command {
    SnapshotArgs::command()
}

pub(crate) async fn perform(context: &Context, arguments: SnapshotArgs) -> Result<ExitCode, AppError> {
    let verb = match (arguments.verb, arguments.create) {
        (Some(verb), None) => verb,
        (None, Some(create)) => SnapshotVerb::Create(create),
        _ => {
            return Err(AppError::Invalid(
                "name a group, or put `list`, `export`, `delete` or `revert` first".to_owned(),
            ));
        }
    };
    let (client, color) = (context.connect().await?, context.out.color);
    match verb {
        SnapshotVerb::List { group } => {
            let parts = client.snapshot_list(group.map(GroupName::new), None).await?;
            context.out.show(&parts, |parts| render(parts, color))?;
        }
        SnapshotVerb::Create(Create { group, name, server }) => {
            let parts =
                client.snapshot_create(GroupName::new(group), name, server.map(ServerName::new)).await?;
            context.out.show(&parts, |parts| render(parts, color))?;
        }
        SnapshotVerb::Export(Existing { group, name, server }) => {
            let parts =
                client.snapshot_export(GroupName::new(group), name, server.map(ServerName::new)).await?;
            context.out.show(&parts, |parts| render(parts, color))?;
            // The export has succeeded, also if this question fails.
            let here = client.cluster_status().await.map(|status| status.seen_from);
            if let Some((part, here)) =
                parts.first().zip(here.ok()).filter(|(part, here)| part.server != here.as_str())
            {
                context.out.say(&format!("the snapshot can be read only on {}, not on {here}", part.server));
            }
        }
        SnapshotVerb::Revert { group, server } => {
            let parts = client.snapshot_revert(GroupName::new(group), server.map(ServerName::new)).await?;
            let line = |part: &SnapshotPart| {
                let SnapshotPart { volume, server, taken_at, .. } = part;
                format!("the replica of {volume} on {server} is consistent again, as it was at {taken_at}")
            };
            context
                .out
                .outcome(true, &parts, |parts| parts.iter().map(line).collect::<Vec<_>>().join("\n"))?;
        }
        SnapshotVerb::Delete(Existing { group, name, server }) => {
            let text = format!("the snapshot {name} of {group} is deleted");
            match client.snapshot_delete(GroupName::new(group), name, server.map(ServerName::new)).await {
                Err(error) if context.out.is_idempotent() && error.exit() == Exit::NotFound => {
                    context.out.outcome(false, &Vec::<SnapshotPart>::new(), |_| text)?;
                }
                deleted => context.out.outcome(true, &deleted?, |_| text)?,
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn render(parts: &[SnapshotPart], color: bool) -> String {
    if parts.is_empty() {
        return "there are no snapshots".to_owned();
    }
    let row = |part: &SnapshotPart| {
        let stored = match (&part.ended, part.limit) {
            (Some(why), _) => Cell::new(format!("TSK-1867: ended, because {why}"), Style::Bad),
            (None, 0) => "by its command".into(),
            (None, limit) => format!("{} of {}", bytes(part.used), bytes(limit)).into(),
        };
        vec![
            part.group.as_str().into(),
            part.name.as_str().into(),
            part.server.as_str().into(),
            part.volume.as_str().into(),
            time_text(part.taken_at).into(),
            format!("{} ms", part.paused_ms).into(),
            stored,
            part.location.as_ref().map(|path| path.display().to_string()).unwrap_or_default().into(),
        ]
    };
    let heading = ["GROUP", "SNAPSHOT", "SERVER", "VOLUME", "TAKEN", "PAUSED", "STORED", "LOCATION"];
    table(&heading, &parts.iter().map(row).collect::<Vec<_>>(), color)
}
