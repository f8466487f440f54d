//! `tasuki explain NAME`

use tasuki_app::{AppError, wall_now};

use super::{
    Context,
    history::{WithPaths, events_of},
};

pub(super) async fn perform(context: &Context, name: String) -> Result<(), AppError> {
    let client = context.connect().await?;
    let units = client.explain_named(name).await?;
    context.warn_if_stale();
    let events = events_of(context, &client, units.iter().flat_map(|unit| &unit.history)).await;
    context.out.show(&WithPaths(&units), |WithPaths(units)| {
        let now = wall_now();
        let texts: Vec<String> = units
            .iter()
            .map(|one| tasuki_render::explanation_with(one, &events, now, context.out.color))
            .collect();
        texts.join("\n")
    })
}
