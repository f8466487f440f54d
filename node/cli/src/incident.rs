//! `tasuki incident list | show`

use clap::Subcommand;
use tasuki_app::{AppError, wall_now};
use tasuki_render::incidents;

use super::{Context, alert};

/// `tasuki incident …`
#[derive(Debug, Subcommand)]
pub enum IncidentVerb {
    /// List incidents, oldest first
    List {
        /// Only incidents that are not resolved
        #[arg(long)]
        open: bool,
        /// Maximum number of incidents (default: 50, or all that are open)
        #[arg(long, short = 'n', value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        limit: Option<u32>,
    },
    /// Show an incident: its cause, what the cluster did and will do next, its outages and its alerts
    Show {
        /// Incident ID
        id: u64,
    },
}

pub(super) async fn perform(context: &Context, verb: IncidentVerb) -> Result<(), AppError> {
    let (client, color) = (context.connect().await?, context.out.color);
    match verb {
        IncidentVerb::List { open, limit } => {
            let all = client.incident_list(open, limit.and_then(|limit| usize::try_from(limit).ok())).await?;
            context.out.show(&all, |all| incidents::list(all, wall_now(), color))
        }
        IncidentVerb::Show { id } => {
            let incident = client.incident_show(id).await?;
            let events = alert::events_of(context, &client, &incident.alerts).await;
            context.out.show(&incident, |incident| {
                let mut text = incidents::show(incident, wall_now(), color);
                if !incident.alerts.is_empty() {
                    text.push('\n');
                    text.push_str(&alert::render(&incident.alerts, &events, color));
                }
                text
            })
        }
    }
}
