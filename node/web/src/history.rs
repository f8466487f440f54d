//! `/history`: earlier configurations, their diffs, and rollback.

use maud::html;
use tasuki_app::{AppError, Role};
use tasuki_core::ids::Revision;

use super::{
    language::{t, worded},
    page::{Page, PageContext, Part, action_link, at},
    requests::Fields,
};

pub async fn page(seen: &PageContext<'_>, fields: &Fields) -> Result<Page, AppError> {
    let state = seen.app.applied();
    let kept: Vec<_> = state.versions.iter().rev().collect();
    let before = |of: Revision| kept.iter().find(|version| version.revision < of);
    let asked = fields.get("revision").and_then(|revision| revision.parse().ok()).map(Revision);
    let asked = asked.or(kept.first().map(|version| version.revision));
    let changed = match asked.and_then(|asked| Some((before(asked)?.revision, asked))) {
        Some((before, asked)) => Some(seen.app.config_diff(seen.by, before, Some(asked)).await?),
        None => None,
    };
    let all = html! {
        table.cards {
            thead { tr {
                @for word in [t!("Revision"), t!("Time"), t!("By")] { th scope="col" { (word) } }
                @if seen.by.role >= Role::Admin { th scope="col" { (t!("Actions")) } }
            } }
            tbody { @for (number, version) in kept.iter().enumerate() {
                @let revision = version.revision.to_string();
                tr {
                    th scope="row" {
                        a href={ "/history?revision=" (revision) } aria-current=[(asked == Some(version.revision)).then_some("true")] { (revision) }
                        @if number == 0 { " " (t!("active")) }
                    }
                    td data-label=(t!("Time")) { (at(version.at)) }
                    td data-label=(t!("By")) { (worded(&version.author)) }
                    @if seen.by.role >= Role::Admin {
                        td { @if number > 0 { (action_link(t!("Roll back to"), &revision, &[("do", "rollback"), ("version", &revision)])) } }
                    }
                }
            } }
        }
    };
    let difference = html! {
        @if let Some(asked) = asked {
            h2 { (t!("Changes in revision {revision}", revision = asked)) }
            @match &changed {
                None => p { (t!("No earlier revision is stored.")) },
                Some(changed) if changed.is_empty() => p { (t!("No changes, except perhaps in comments.")) },
                Some(changed) => pre.difference tabindex="0" { (changed) },
            }
        }
    };
    let parts = vec![Part { id: "all", content: all }, Part { id: "difference", content: difference }];
    Ok(Page::new(t!("Configuration history"), parts))
}
