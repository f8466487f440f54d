//! `tasuki keys`: key rotation in a running cluster.

use clap::Subcommand;
use tasuki_actors::handle::Accepted;
use tasuki_app::{AppError, keys::KeysReport};
use tasuki_core::registry::keys::Stage;
use tasuki_render::internal::time_zone::time_text;

use super::{Context, cluster::show_accepted};

/// `tasuki keys …`
#[derive(Debug, Subcommand)]
pub enum KeysVerb {
    /// Show the certificate authority and the progress of a key rotation
    Show,
    /// Start a key rotation: create a new CA and heartbeat key, which all members fetch automatically
    Renew {
        /// Confirm replacing the keys of an unfinished rotation
        #[arg(long)]
        yes: bool,
    },
    /// Switch to the new keys; the old ones become invalid once all servers have switched
    Finish {
        /// Confirm that clients with only an old certificate will be refused
        #[arg(long)]
        yes: bool,
    },
}

pub(super) async fn perform(context: &Context, verb: KeysVerb) -> Result<(), AppError> {
    let client = context.connect().await?;
    match verb {
        KeysVerb::Show => context.out.show(&client.keys_show().await?, render_report),
        KeysVerb::Renew { yes } => {
            let accepted = with_confirmation(context, yes, async |yes| client.keys_renew(yes).await).await?;
            show_accepted(
                context,
                accepted,
                "new keys were created; `tasuki keys show` reports when all members have them",
            )
        }
        KeysVerb::Finish { yes } => {
            let accepted = with_confirmation(context, yes, async |yes| client.keys_finish(yes).await).await?;
            show_accepted(context, accepted, "the servers switch keys one by one; no service is interrupted")
        }
    }
}

/// Runs `act`; if it needs confirmation, prompts on a terminal and runs it again.
async fn with_confirmation(
    context: &Context,
    yes: bool,
    act: impl AsyncFn(bool) -> Result<Accepted, AppError>,
) -> Result<Accepted, AppError> {
    match act(yes).await {
        Err(AppError::Coded { code, message, .. })
            if code == "TSK-1660" && context.confirm(&format!("{message}. Continue?"))? =>
        {
            act(true).await
        }
        done => done,
    }
}

fn render_report(report: &KeysReport) -> String {
    let names = |names: Vec<String>| names.join(", ");
    let missing = || names(report.missing.iter().map(ToString::to_string).collect());
    let (state, next) = match report.stage {
        Stage::Taken => (
            format!("being distributed; missing on {}", missing()),
            "wait: members fetch them automatically".to_owned(),
        ),
        Stage::Known => (
            "trusted by all members, not yet in use".to_owned(),
            match report.outside.is_empty() {
                true => "`tasuki keys finish`".to_owned(),
                false => format!(
                    "{} must renew their certificates (`tasuki --identity DIR cluster certificate renew`), then `tasuki keys \
                     finish`",
                    names(report.outside.clone())
                ),
            },
        ),
        Stage::Shown => (
            format!("in use; the old ones are trusted until {} uses them too", missing()),
            "wait: the rotation continues automatically".to_owned(),
        ),
        Stage::Alone => ("in use; no other keys are trusted".to_owned(), String::new()),
    };
    let since = match report.since {
        Some(since) => format!("{}, by {}", time_text(since), report.by),
        None => "the cluster was created".to_owned(),
    };
    let mut lines = vec![
        format!("Authority  {}", report.authority),
        format!("Since      {since}"),
        format!("State      {state}"),
    ];
    if !next.is_empty() {
        lines.push(format!("Next       {next}"));
    }
    lines.join("\n")
}
