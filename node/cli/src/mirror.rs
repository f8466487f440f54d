//! `tasuki mirror status | detail | differences | create | rebuild | verify | stop | pause | resume | resize | force | snapshot`

mod differences;
mod follow;
pub(super) mod snapshot;
pub(super) mod tables;

use std::process::ExitCode;

use clap::Subcommand;
use serde::Serialize;
use tasuki_app::{
    AppError,
    mirrors::{CONFIRM, MirrorRequest, MirrorRequestResult, ReplicaIo, VolumeStatus},
};
use tasuki_core::ids::{GroupName, Revision, ServerName, VolumeName};
use tasuki_rpc::client::Client;

pub use self::tables::{bytes, detail, status, verdict};
use super::{
    Context,
    args::{EditOptions, WaitOptions, parse_attribute},
    config::show_push,
};
/// `tasuki mirror …`
#[derive(Debug, Subcommand)]
#[command(subcommands = [snapshot::command()])]
pub enum MirrorVerb {
    /// Show mirrored disks and the state of each replica
    #[command(visible_alias = "list")]
    Status {
        /// Only this disk
        volume: Option<String>,
    },
    /// Show all details of one mirrored disk
    Detail {
        /// The disk
        volume: String,
    },
    /// Show the block ranges (and, on ext4, the files) that each replica has and another may lack
    #[command(visible_alias = "diff")]
    Differences {
        /// The disk
        volume: String,
    },
    /// Add a mirrored disk to a group
    Create {
        /// Name of the disk, which is also the name of its resource
        volume: String,
        /// The group; each of its servers keeps a replica
        #[arg(long, value_name = "GROUP")]
        group: String,
        /// The data area: a partition or a file
        #[arg(long, value_name = "PATH")]
        data_area: String,
        /// The management area: a partition or a file of at least 10 MB
        #[arg(long, value_name = "PATH")]
        metadata_area: String,
        /// Other configuration keys, like mount=/srv or initial_mkfs=false
        #[arg(value_name = "KEY=VALUE", value_parser = parse_attribute)]
        keys: Vec<(String, String)>,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// Resync replicas: the blocks that differ, or everything
    Rebuild {
        /// The disk
        volume: String,
        /// Only the replica on this server
        #[arg(long, value_name = "SERVER")]
        server: Option<String>,
        /// Copy everything, even blocks that are not known to differ
        #[arg(long)]
        full: bool,
        /// Resolve split brain by overwriting this server's changes; they are first saved on that server
        #[arg(long, value_name = "SERVER", conflicts_with = "server")]
        discard: Option<String>,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Compare the replicas while the disk stays in use
    Verify {
        /// The disk
        volume: String,
        /// Fail unless the replica on this server is among those that are compared
        #[arg(long, value_name = "SERVER")]
        server: Option<String>,
        /// Save the blocks that differ, then overwrite them; without --from, only compare
        #[arg(long)]
        repair: bool,
        /// The server whose data is right, primary or secondary
        #[arg(long, value_name = "SERVER", requires = "repair")]
        from: Option<String>,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Stop a resync or verification; blocks that were not copied stay marked
    Stop {
        /// The disk
        volume: String,
    },
    /// Pause a resync
    Pause {
        /// The disk
        volume: String,
    },
    /// Resume a paused resync
    Resume {
        /// The disk
        volume: String,
    },
    /// Grow a disk to the current size of its data areas
    Resize {
        /// The disk
        volume: String,
    },
    /// Force a server's out-of-date replicas of the disk's group to be used; writes acknowledged since then are lost
    Force {
        /// The disk
        volume: String,
        /// The server with the replica to use
        #[arg(long, value_name = "SERVER")]
        server: String,
        /// Confirm with the words "may lose data", or "may be corrupt" for a replica that may be half copied
        #[arg(long, value_name = "WORDS")]
        confirm: Option<String>,
    },
}

/// The result of a mirror request.
#[derive(Serialize)]
struct RequestResult {
    volume: VolumeName,
    #[serde(flatten)]
    done: MirrorRequestResult,
}

#[derive(Serialize)]
struct Detail {
    #[serde(flatten)]
    status: VolumeStatus,
    io: Vec<ReplicaIo>,
}

/// The result of `mirror force`.
#[derive(Serialize)]
struct ForceResult {
    volume: VolumeName,
    server: ServerName,
    revision: Revision,
}

pub(super) async fn perform(context: &Context, verb: MirrorVerb) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    match verb {
        MirrorVerb::Status { volume } => {
            let volumes = client.mirror_status(volume.map(VolumeName::new)).await?;
            context.out.show(&volumes, |volumes| status(volumes, context.out.color))?;
        }
        MirrorVerb::Detail { volume } => {
            let volume = VolumeName::new(volume);
            // A node of an earlier version has no such call.
            let (volumes, io) =
                tokio::join!(client.mirror_status(Some(volume.clone())), client.mirror_io(volume, false));
            let io = io.unwrap_or_default();
            let details: Vec<Detail> =
                volumes?.into_iter().map(|status| Detail { status, io: io.clone() }).collect();
            context.out.show(&details, |details| {
                let render = |it: &Detail| tables::detail_with_io(&it.status, &it.io, context.out.color);
                details.iter().map(render).collect::<Vec<_>>().join("\n")
            })?;
        }
        MirrorVerb::Differences { volume } => {
            let parts = client.mirror_differences(VolumeName::new(volume), false).await?;
            context.out.show(&parts, |parts| differences::render(parts))?;
        }
        MirrorVerb::Create { volume, group, data_area, metadata_area, keys, edit } => {
            let areas = [("data".to_owned(), data_area), ("metadata".to_owned(), metadata_area)];
            let keys = areas.into_iter().chain(keys).collect();
            let (volume, group) = (VolumeName::new(volume), GroupName::new(group));
            show_push(context, &client.unchecked().mirror_create(volume, group, keys, edit.dry_run).await?)?;
        }
        MirrorVerb::Rebuild { volume, server, full, discard, wait } => {
            let volume = VolumeName::new(volume);
            let is_discard = discard.is_some();
            let server = discard.or(server).map(ServerName::new);
            let before = follow::VolumeBaseline::capture(&client, &volume).await?;
            let request = MirrorRequest::Rebuild { server: server.clone(), full, discard: is_discard };
            let done = match client.mirror_order(&volume, &request).await {
                // Identical replicas are copied anyway if the operator confirms.
                Err(AppError::Coded { code, .. })
                    if code == "TSK-1817" && !full && context.confirm(&identical_prompt(&volume))? =>
                {
                    let request = MirrorRequest::Rebuild { server, full: true, discard: false };
                    client.mirror_order(&volume, &request).await?
                }
                done => done?,
            };
            return follow::rebuild(context, &client, &volume, (before, done), wait).await;
        }
        MirrorVerb::Verify { volume, server, repair, from, wait } => {
            let (volume, server) = (VolumeName::new(volume), server.map(ServerName::new));
            if repair && from.is_none() {
                context.out.say("without --from, this only compares the replicas, and repairs nothing");
            }
            let request = match from.filter(|_| repair) {
                Some(from) => MirrorRequest::Repair { server, from: ServerName::new(from) },
                // With `repair`, a node of an earlier version would overwrite the secondary.
                None => MirrorRequest::Verify { server, repair: false },
            };
            let done = client.mirror_order(&volume, &request).await?;
            return follow::verify(context, &client, &volume, done, wait).await;
        }
        MirrorVerb::Stop { volume } => {
            send_and_report(context, &client, volume, MirrorRequest::Stop, "stopped").await?
        }
        MirrorVerb::Pause { volume } => {
            send_and_report(context, &client, volume, MirrorRequest::Pause, "paused").await?
        }
        MirrorVerb::Resume { volume } => {
            send_and_report(context, &client, volume, MirrorRequest::Resume, "resumed").await?
        }
        MirrorVerb::Resize { volume } => {
            let volume = VolumeName::new(volume);
            let ordered = RequestResult { done: follow::resize(context, &client, &volume).await?, volume };
            context
                .show_outcome(&ordered, |one| format!("{} has {} now", one.volume, bytes(one.done.size)))?;
        }
        MirrorVerb::Force { volume, server, confirm } => {
            let (volume, server) = (VolumeName::new(volume), ServerName::new(server));
            let forced = client.mirror_force(volume.clone(), server.clone(), confirm.unwrap_or_default());
            let changed = ForceResult { revision: forced.await?, volume, server };
            context.show_outcome(&changed, |one| {
                let (volume, server, revision) = (&one.volume, &one.server, one.revision);
                format!("{volume} continues from the replica on {server}; recorded in the history as {CONFIRM:?} (revision {revision})")
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Starts a resync, and waits only until it has begun.
pub(super) async fn begin_rebuild(
    context: &Context,
    volume: String,
    full: bool,
) -> Result<ExitCode, AppError> {
    let (client, name) = (context.connect().await?, VolumeName::new(volume.as_str()));
    let before = follow::VolumeBaseline::capture(&client, &name).await?;
    let wait = WaitOptions { no_wait: true, wait: false, timeout: None };
    let verb = MirrorVerb::Rebuild { volume, server: None, full, discard: None, wait };
    let done = perform(context, verb).await?;
    follow::wait_until_started(&client, &name, &before).await?;
    Ok(done)
}

/// Waits until every replica is up to date, without starting a resync.
pub(super) async fn wait_until_up_to_date(
    context: &Context,
    volume: &str,
    wait: WaitOptions,
) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    follow::wait_until_up_to_date(context, &client, &VolumeName::new(volume), wait).await
}

async fn send_request(
    client: &Client,
    volume: String,
    send_request: MirrorRequest,
) -> Result<RequestResult, AppError> {
    let volume = VolumeName::new(volume);
    let done = client.mirror_order(&volume, &send_request).await?;
    Ok(RequestResult { volume, done })
}

async fn send_and_report(
    context: &Context,
    client: &Client,
    volume: String,
    what: MirrorRequest,
    does: &str,
) -> Result<(), AppError> {
    let ordered = send_request(client, volume, what).await?;
    context.show_outcome(&ordered, |one| {
        format!("resync or verification of {} {does} (on {})", one.volume, one.done.server)
    })
}

fn identical_prompt(volume: &VolumeName) -> String {
    format!("the replicas of {volume} do not differ. Copy everything anyway?")
}
