//! `tasuki event watch`

use std::io::{self, IsTerminal as _};

use clap::Subcommand;
use tasuki_app::AppError;
use tasuki_core::{
    events::{ChangeEvent, EventLog},
    ids::Revision,
};
use tasuki_render::internal::time_zone::time_text;

use super::{Context, output::Style};

/// `tasuki event …`
#[derive(Debug, Subcommand)]
pub enum EventVerb {
    /// Print events as they happen, one per line
    Watch {
        /// Only events about this object (group/web) or kind of object (group)
        #[arg(default_value = "")]
        object: String,
        /// First replay the changes after this revision; changes that are no longer kept are reported in one
        /// line
        #[arg(long, value_name = "REVISION")]
        from: Option<u64>,
    },
}

pub(super) async fn perform(context: &Context, verb: EventVerb) -> Result<(), AppError> {
    let EventVerb::Watch { object, from } = verb;
    let client = context.connect().await?;
    let (mut events, mut log) = (client.event_watch(object, from.map(Revision)).await?, EventLog::default());
    // Scripts get the stored sentences.
    let interactive = !context.out.json && io::stdout().is_terminal();
    loop {
        let event = events.next().await?;
        if interactive && event.revision.is_some_and(|revision| log.recorded(revision).is_none()) {
            log = client.events(event.revision, None).await;
        }
        let recorded = event.revision.and_then(|revision| log.recorded(revision));
        context.out.line(&event, |event| {
            let color = context.out.color;
            format!(
                "{}  {}  {}  {}  {}",
                time_text(event.at),
                event.server,
                Style::Bold.paint(&event.kind, color),
                event.object,
                recorded.map_or_else(|| event.text.clone(), ChangeEvent::english)
            )
        })?;
    }
}
