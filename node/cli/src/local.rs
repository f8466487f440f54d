//! `tasuki registry local show | backup | list | restore | check | dump`: works directly on this server's
//! files, whether or not its node runs.

use std::path::PathBuf;

use clap::Subcommand;
use serde_json::json;
use tasuki_app::{
    AppError,
    local::registry::{Backup, LocalError, LocalRegistry, backups, location_file, restore},
    wall_now,
};
use tasuki_identity::Identity;

use super::Context;
/// `tasuki registry local …`
#[derive(Debug, Subcommand)]
pub enum LocalVerb {
    /// Show its location and a summary of its contents
    Show,
    /// Make a backup, then list all backups
    Backup,
    /// List the backups, newest first
    List,
    /// Restore a backup; the node must be stopped
    Restore {
        /// The backup file
        file: PathBuf,
    },
    /// Check its integrity
    Check,
    /// Print its contents as JSON
    Dump,
    /// Not supported: a server has exactly one local registry
    #[command(hide = true)]
    Add,
    /// Not supported: a server has exactly one local registry
    #[command(hide = true)]
    Delete,
    /// Not supported: a server has exactly one local registry
    #[command(hide = true)]
    Multiplex,
}

pub(super) fn perform(context: &Context, verb: LocalVerb) -> Result<(), AppError> {
    let data = &context.options.data;
    let identity = Identity::load(data)?;
    let server = identity.server();
    let open = || LocalRegistry::open(data, server, wall_now());
    match verb {
        LocalVerb::Show => {
            let local = open()?;
            let value = json!({
                "place": local.place(),
                "location_file": location_file(data),
                "server": server,
                "resources": local.content().resources.len(),
                "profile": local.content().profile.as_ref().map(|signed| &signed["profile"]["sequence"]),
            });
            context.out.show(&value, |value| {
                let profile = match &value["profile"] {
                    serde_json::Value::Null => "none".to_owned(),
                    number => number.to_string(),
                };
                format!(
                    "local registry of {server}: {}\nlocation file: {}\nresources of the stack: {}\nprofile: {profile}",
                    local.place().display(),
                    location_file(data).display(),
                    local.content().resources.len(),
                )
            })
        }
        LocalVerb::Backup => {
            open()?.backup(data, wall_now())?;
            list(context, &backups(data, server)?)
        }
        LocalVerb::List => list(context, &backups(data, server)?),
        LocalVerb::Restore { file } => {
            let (path, before) = restore(data, server, &file)?;
            context.out.show(&json!({ "place": path, "before": before }), |_| {
                let saved_note = before.as_ref().map_or_else(String::new, |before| {
                    format!("\nthe previous file was saved as {}", before.display())
                });
                format!("{} was restored from {}{saved_note}", path.display(), file.display())
            })
        }
        LocalVerb::Check => {
            let local = open()?;
            let value = json!({ "place": local.place(), "whole": true });
            context.out.show(&value, |_| format!("{} is whole", local.place().display()))
        }
        LocalVerb::Dump => {
            let local = open()?;
            let text = serde_json::to_string_pretty(local.content()).unwrap_or_default();
            context
                .out
                .show(local.content(), |_| tasuki_core::internal::bidi::escaped_json(&text).into_owned())
        }
        LocalVerb::Add => Err(LocalError::ExactlyOne("added").into()),
        LocalVerb::Delete => Err(LocalError::ExactlyOne("deleted").into()),
        LocalVerb::Multiplex => Err(LocalError::ExactlyOne("multiplexed").into()),
    }
}

fn list(context: &Context, all: &[Backup]) -> Result<(), AppError> {
    context.out.show(&all, |all| all.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
}
