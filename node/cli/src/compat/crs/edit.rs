//! Changes the configuration in one push, for commands that touch several of its sections.

use tasuki_app::{
    AppError,
    config::{Push, problem},
};
use tasuki_config::{ConfigErrors, Origin, rewrite, to_toml};
use tasuki_core::config::ClusterConfig;
use tasuki_rpc::client::Client;

use crate::config::current;

/// Pushes what `change` makes of the current configuration, and keeps the comments of its text. The node refuses the
/// push if the configuration has changed in between.
pub(super) async fn push_change(
    client: &Client,
    command: &str,
    change: impl FnOnce(&ClusterConfig) -> Result<ClusterConfig, AppError>,
) -> Result<Push, AppError> {
    let (before, text) = current(client).await?;
    let after = change(&before)?;
    let edited = rewrite(&text, &before, &after).unwrap_or_else(|| to_toml(&after));
    let marked = Origin::of(&text).map(|origin| origin.mark(&edited)).unwrap_or(edited);
    client.clone().patient().await?.config_push(marked, command.to_owned(), false).await
}

pub(super) fn invalid_config(errors: ConfigErrors) -> AppError {
    AppError::Config(errors.problems().iter().map(problem).collect())
}
