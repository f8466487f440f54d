//! `tasuki registry get | list | history | watch | hold-level`; the backup commands are in `backup.rs`.

use std::path::PathBuf;

use clap::Subcommand;
use tasuki_app::{AppError, local::level_hold, registry::ItemView};
use tasuki_core::events::EventLog;
use tasuki_core::ids::Revision;
use tasuki_render::internal::time_zone::time_text;

use super::{
    Context, backup,
    history::{WithPaths, events_of},
    local::{self, LocalVerb},
    output::{Cell, table},
};
/// `tasuki registry …`
#[derive(Debug, Subcommand)]
pub enum RegistryVerb {
    /// Print one object
    Get {
        /// Its path, like groups/web/ownership
        key: String,
    },
    /// List keys with the revision and time of their last change
    List {
        /// Only keys under this path
        #[arg(default_value = "")]
        prefix: String,
    },
    /// Show recent changes, oldest first
    History {
        /// Only changes under this path
        #[arg(default_value = "")]
        prefix: String,
        /// Maximum number of changes
        #[arg(long, short = 'n', default_value_t = 50, value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Print every change as it is applied
    Watch {
        /// Only changes under this path
        #[arg(default_value = "")]
        prefix: String,
        /// Start after this revision (default: now)
        #[arg(long, value_name = "REVISION")]
        after: Option<u64>,
    },
    /// Make an online backup of the whole registry, including passwords
    Backup {
        /// Output file (default: stored on this server, next to the automatic backups)
        file: Option<PathBuf>,
    },
    /// List the backups on this server, newest first
    Backups,
    /// Check a backup's integrity and show its origin
    Check {
        /// The backup file
        file: PathBuf,
    },
    /// Print a backup's contents, without passwords
    Dump {
        /// The backup file
        file: PathBuf,
    },
    /// Restore the desired state from a backup: the configuration, and which groups are online
    Restore {
        /// The backup file
        file: PathBuf,
        /// Show the effects, but change nothing
        #[arg(long)]
        dry_run: bool,
        /// Do not prompt; required in non-interactive use
        #[arg(long, conflicts_with = "dry_run")]
        yes: bool,
    },
    /// Keep a downgrade possible: from its next start, this server holds the cluster at its feature level
    HoldLevel {
        /// Let the level rise again, from this server's next start
        #[arg(long)]
        release: bool,
    },
    /// Manage the local registry: this server's record of its own components
    #[command(subcommand)]
    Local(LocalVerb),
}

pub(super) async fn perform(context: &Context, verb: RegistryVerb) -> Result<(), AppError> {
    match verb {
        RegistryVerb::Local(verb) => local::perform(context, verb),
        RegistryVerb::Get { key } => {
            context.out.show(&context.connect().await?.registry_get(key).await?, render_item)
        }
        RegistryVerb::List { prefix } => {
            let (items, revision) = context.connect().await?.registry_list(prefix).await?;
            context.out.show(&items, |items| render_list(items, revision, context.out.color))
        }
        RegistryVerb::History { prefix, limit } => {
            let limit = usize::try_from(limit).ok();
            let client = context.connect().await?;
            let changes = client.registry_history(prefix, limit, None).await?;
            let (events, color) = (events_of(context, &client, &changes).await, context.out.color);
            context.out.show(&WithPaths(&changes), |WithPaths(changes)| {
                tasuki_render::changes_with(changes, &events, color).join("\n")
            })
        }
        RegistryVerb::Backup { file } => backup::create(context, file).await,
        RegistryVerb::HoldLevel { release } => hold_level(context, !release),
        RegistryVerb::Backups => backup::list(context),
        RegistryVerb::Check { file } => backup::check(context, &file),
        RegistryVerb::Dump { file } => backup::dump(context, &file),
        RegistryVerb::Restore { file, dry_run, yes } => backup::restore(context, &file, dry_run, yes).await,
        RegistryVerb::Watch { prefix, after } => watch(context, prefix, after.map(Revision)).await,
    }
}

fn hold_level(context: &Context, held: bool) -> Result<(), AppError> {
    if context.options.address.is_some() {
        return Err(AppError::Invalid("a hold applies to this server, so it cannot have --address".into()));
    }
    let changed = level_hold::set(&context.options.data, held)?;
    context.out.outcome(changed, &serde_json::json!({ "held": held }), |_| {
        let effect =
            if held { "holds the cluster at its feature level" } else { "lets the feature level rise" };
        format!("from the next start of its node, this server {effect}")
    })
}

pub(super) fn render_item(item: &ItemView) -> String {
    let json = serde_json::to_string_pretty(&item.value).unwrap_or_default();
    let value = tasuki_core::internal::bidi::escaped_json(&json);
    format!("{} (revision {}, {})\n{value}", item.key, item.modified, item.at)
}

fn render_list(items: &[ItemView], revision: Revision, color: bool) -> String {
    let rows: Vec<Vec<Cell>> = items
        .iter()
        .map(|item| {
            vec![item.key.as_str().into(), item.modified.to_string().into(), time_text(item.at).into()]
        })
        .collect();
    format!("{}\nrevision {revision}", table(&["KEY", "REVISION", "CHANGED"], &rows, color))
}

async fn watch(context: &Context, prefix: String, after: Option<Revision>) -> Result<(), AppError> {
    let client = context.connect().await?;
    let (mut changes, mut events) = (client.registry_watch(after, prefix).await?, EventLog::default());
    loop {
        let watched = changes.next().await?;
        if watched.gap {
            context.out.say("earlier changes are no longer kept");
        }
        if events.recorded(watched.change.revision).is_none() {
            events = events_of(context, &client, [&watched.change]).await;
        }
        let color = context.out.color;
        context.out.line(&WithPaths(&watched.change), |WithPaths(change)| {
            tasuki_render::changes_with(std::slice::from_ref(*change), &events, color).join("\n")
        })?;
    }
}
