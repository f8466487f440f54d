//! `/config`: the active configuration file.

use maud::html;
use tasuki_app::AppError;

use super::{
    language::t,
    page::{Page, PageContext, Part},
};

pub async fn page(seen: &PageContext<'_>) -> Result<Page, AppError> {
    let shown = seen.app.config_show(seen.by).await?;
    let content = html! {
        p { a.act href="/config/build" { (t!("Edit step by step")) } " " a href="/history" { (t!("History and rollback")) } }
        p { (t!("Or, on a server:")) }
        pre tabindex="0" { code { "tasuki config show > cluster.toml\n$EDITOR cluster.toml\ntasuki config push cluster.toml --dry-run\ntasuki config push cluster.toml" } }
        pre #file tabindex="0" { (shown.text) }
    };
    Ok(Page::new(t!("Configuration"), vec![Part { id: "config", content }]))
}
