//! `tasuki.v1.Registry`: read access to the registry and its history.

use futures::StreamExt as _;
use tasuki_app::{
    App, AppError, Caller,
    registry::{HISTORY_SHOWN, ItemView, WatchedChange},
};
use tasuki_core::{ids::Revision, registry::Change};
use tasuki_proto::v1::WatchRegistryRequest;

use super::calls::HandlerTable;
use crate::client::{Client, ResponseStream};

calls! {
    /// One object.
    fn registry_get(key: String) -> ItemView = GetKeyRequest, |app, by| app.registry_get(&by, &key).await;
    /// The objects under a key prefix, and the revision they were read at.
    fn registry_list(prefix: String) -> (Vec<ItemView>, Revision) = ListKeysRequest,
        |app, by| app.registry_list(&by, &prefix).await;
    /// The latest changes that concern a name, a key prefix, or both.
    fn registry_history(prefix: String, limit: Option<usize>, name: Option<String>) -> Vec<Change> = HistoryRequest,
        |app, by| match name {
            Some(name) if prefix.is_empty() => app.history(&by, &name, limit),
            Some(name) => history_under(&app, &by, &name, &prefix, limit),
            None => app.registry_history(&by, &prefix, limit),
        };
}

/// The latest changes that match both filters.
fn history_under(
    app: &App,
    by: &Caller,
    name: &str,
    prefix: &str,
    limit: Option<usize>,
) -> Result<Vec<Change>, AppError> {
    let mut changes = app.history(by, name, Some(usize::MAX))?;
    let under = app.registry_history(by, prefix, Some(usize::MAX))?;
    changes.retain(|change| under.binary_search_by_key(&change.revision, |it| it.revision).is_ok());
    Ok(changes.split_off(changes.len().saturating_sub(limit.unwrap_or(HISTORY_SHOWN))))
}

/// Serves the stream of changes.
pub(super) fn serve_watch(served: &mut HandlerTable) {
    served.follow("registry_watch", |app, by, WatchRegistryRequest { after, prefix }| {
        Ok(app.registry_watch(&by, after.map(Revision), prefix)?.boxed())
    });
}

impl Client {
    /// Streams the changes under a key prefix, after a revision or from now.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn registry_watch(
        &self,
        after: Option<Revision>,
        prefix: String,
    ) -> Result<ResponseStream<WatchedChange>, AppError> {
        self.follow(WatchRegistryRequest { after: after.map(|revision| revision.0), prefix }).await
    }
}

messages! {
    ItemView = RegistryItem { key, created, modified; value = value_json, at = at_ms }
    Change = Change { revision, author, what, reason, keys; at = at_ms }
    WatchedChange = WatchRegistryResponse { change, gap }
}
wrapped! {
    (Vec<ItemView>, Revision) = ListKeysResponse { items, revision }
    Vec<Change> = HistoryResponse { changes }
}
