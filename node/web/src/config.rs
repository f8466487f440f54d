//! `/config`: the active configuration file.

use maud::html;
use tasuki_app::AppError;

use super::page::{Page, PageContext, Part};

pub async fn page(seen: &PageContext<'_>) -> Result<Page, AppError> {
    let shown = seen.app.config_show(seen.by).await?;
    let content = html! {
        p { a.act href="/config/build" { "Edit step by step" } " " a href="/history" { "History and rollback" } }
        p { "Or, on a server:" }
        pre tabindex="0" { code { "tasuki config show > cluster.toml\n$EDITOR cluster.toml\ntasuki config push cluster.toml --dry-run\ntasuki config push cluster.toml" } }
        pre #file tabindex="0" { (shown.text) }
    };
    Ok(Page::new("Configuration", vec![Part { id: "config", content }]))
}
