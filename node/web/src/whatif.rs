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
    page::{Badge, Page, PageContext, Part, group_link},
    requests::Fields,
};

/// The prefix of each server's checkbox name.
const SERVER_DOWN_PREFIX: &str = "off.";

pub async fn page(seen: &PageContext<'_>, fields: &Fields) -> Result<Page, AppError> {
    let ticked =
        fields.keys().filter_map(|field| field.strip_prefix(SERVER_DOWN_PREFIX).map(ServerName::new));
    let off: Vec<ServerName> = ticked.collect();
    let choice = html! {
        p { "This is a simulation: nothing is changed." }
        form.suppose method="get" action="/whatif" {
            fieldset {
                legend { "Servers that fail together" }
                @for server in seen.servers().filter(|server| server.state == ServerState::Up) {
                    label {
                        input type="checkbox" name={ (SERVER_DOWN_PREFIX) (server.name) } checked[off.contains(&server.name)];
                        " " (server.name) @if server.leader { small { " leader" } }
                    }
                }
            }
            button { "Simulate" }
        }
    };
    let content = if off.is_empty() {
        single_failures_table(&seen.app.plan_matrix(seen.by).await?)
    } else {
        let names = off.iter().map(ServerName::as_str).collect::<Vec<_>>().join(", ");
        let plan = seen
            .app
            .plan_forecast(seen.by, &PlanScenario { server_down: off, ..PlanScenario::default() })
            .await?;
        html! { h2 { "Without " (names) } (outcome(&plan)) (steps(&plan)) }
    };
    let parts = vec![Part { id: "choice", content: choice }, Part { id: "follows", content }];
    Ok(Page::new("What if", parts))
}

fn single_failures_table(rows: &[MatrixRow]) -> Markup {
    html! {
        h2 { "Single failures" }
        table.cards {
            thead { tr { @for word in ["Failure", "Groups offline", "Effect"] { th scope="col" { (word) } } } }
            tbody { @for row in rows {
                tr {
                    th scope="row" { (row.loss) }
                    td data-label="Groups offline" {
                        @if row.down.is_empty() { (Badge::Good.says("none")) }
                        @else { (Badge::Bad.says("")) " " @for group in &row.down { (group_link(group)) " " } }
                    }
                    td data-label="Effect" { (happens(row)) }
                }
            } }
        }
    }
}
