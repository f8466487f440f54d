//! `tasuki event watch`

use clap::Subcommand;
use tasuki_app::AppError;
use tasuki_core::ids::Revision;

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
    let mut events = context.connect().await?.event_watch(object, from.map(Revision)).await?;
    loop {
        context.out.line(&events.next().await?, |event| {
            let color = context.out.color;
            format!(
                "{}  {}  {}  {}  {}",
                event.at,
                event.server,
                Style::Bold.paint(&event.kind, color),
                event.object,
                event.text
            )
        })?;
    }
}
