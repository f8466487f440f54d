//! `tasuki explain NAME`

use tasuki_app::{AppError, wall_now};

use super::{Context, history::WithPaths};

pub(super) async fn perform(context: &Context, name: String) -> Result<(), AppError> {
    let units = context.connect().await?.explain_named(name).await?;
    context.warn_if_stale();
    context.out.show(&WithPaths(&units), |WithPaths(units)| {
        let now = wall_now();
        let texts: Vec<String> =
            units.iter().map(|one| tasuki_render::explanation(one, now, context.out.color)).collect();
        texts.join("\n")
    })
}
