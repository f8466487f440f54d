//! `/whatif`: simulates the loss of servers. It changes nothing.

use maud::{Markup, html};
use tasuki_app::{
    AppError,
    plan::{MatrixRow, PlanScenario},
    status::ServerState,
};
use tasuki_core::ids::ServerName;
use tasuki_render::forecast::happens;

use super::{
    forecast::{outcome, steps},
    language::{msg, t},
    page::{Badge, Page, PageContext, Part, group_link, table_head},
    picture,
    requests::Fields,
};

/// The prefix of each server's checkbox name.
const SERVER_DOWN_PREFIX: &str = "off.";

pub async fn page(seen: &PageContext<'_>, fields: &Fields) -> Result<Page, AppError> {
    if !seen.status.confirmed {
        let content = html! { p { (t!("A simulation needs a quorum.")) } };
        return Ok(Page::new(t!("What if"), vec![Part { id: "follows", content }]));
    }
    let ticked =
        fields.keys().filter_map(|field| field.strip_prefix(SERVER_DOWN_PREFIX).map(ServerName::new));
    let off: Vec<ServerName> = ticked.collect();
    let choice = html! {
        p { (t!("This is a simulation: nothing is changed.")) }
        form.suppose method="get" action="/whatif" {
            fieldset {
                legend { (t!("Servers that fail together")) }
                @for server in seen.servers().filter(|server| server.state == ServerState::Up) {
                    label {
                        input type="checkbox" name={ (SERVER_DOWN_PREFIX) (server.name) } checked[off.contains(&server.name)];
                        " " (server.name) @if server.leader { small { " " (t!("leader")) } }
                    }
                }
            }
            button { (t!("Simulate")) }
        }
    };
    let content = if off.is_empty() {
        single_failures_table(&seen.app.plan_matrix(seen.by).await?)
    } else {
        let names = off.iter().map(ServerName::as_str).collect::<Vec<_>>().join(", ");
        let scenario = PlanScenario { server_down: off, ..PlanScenario::default() };
        let plan = seen.app.plan_forecast(seen.by, &scenario).await?;
        let pictures = picture::before_and_after(seen, &plan, &scenario).await;
        html! { h2 { (t!("Without {names}", names)) } (pictures) (outcome(&plan)) (steps(&plan)) }
    };
    let parts = vec![Part { id: "choice", content: choice }, Part { id: "follows", content }];
    Ok(Page::new(t!("What if"), parts))
}

fn single_failures_table(rows: &[MatrixRow]) -> Markup {
    html! {
        h2 { (t!("Single failures")) }
        table.cards {
            (table_head(&[msg!("Failure"), msg!("Groups offline"), msg!("Effect")]))
            tbody { @for row in rows {
                tr {
                    th scope="row" { (row.loss) }
                    td data-label=(t!("Groups offline")) {
                        @if row.down.is_empty() { (Badge::Good.says(t!("none"))) }
                        @else { (Badge::Bad.says("")) " " @for group in &row.down { (group_link(group)) " " } }
                    }
                    td data-label=(t!("Effect")) { (happens(row)) }
                }
            } }
        }
    }
}
