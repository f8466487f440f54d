//! `tasuki.v1.Registry`: read access to the registry and its history.

use futures::StreamExt as _;
use tasuki_app::{
    App, AppError, Caller,
    internal::watches::Watched,
    registry::{HISTORY_SHOWN, ItemView, WatchedChange},
};
use tasuki_core::{ids::Revision, registry::Change};
use tasuki_proto::v1::WatchRegistryRequest;

use super::{calls::HandlerTable, convert::OnWire as _, pages::Paging};
use crate::{
    client::{Client, ResponseStream},
    wire,
};

calls! {
    /// One object.
    fn registry_get(key: String) -> ItemView = GetKeyRequest, |app, by| app.registry_get(&by, &key).await;
}

pub(super) fn serve_lists(served: &mut HandlerTable) {
    served.answer("registry_list", |app, by, request| async move {
        let wire::paged::ListKeysRequest { prefix, page_size, page_token } = request;
        let paging = Paging::new("keys", page_size, &page_token)?;
        let (items, revision) = app.registry_list(&by, &prefix).await?;
        let (items, next) = paging.cut(items, |item| item.key.clone());
        Ok((items, revision, next))
    });
    served.answer("registry_history", |app, by, request| async move {
        let wire::paged::HistoryRequest { prefix, limit, name, page_size, page_token } = request;
        let paging = Paging::new("history", page_size, &page_token)?;
        let limit = paging.limit(limit)?;
        let changes = match (name.is_empty(), prefix.is_empty()) {
            (true, _) => app.registry_history(&by, &prefix, limit),
            (false, true) => app.history(&by, &name, limit),
            (false, false) => history_under(&app, &by, &name, &prefix, limit),
        };
        Ok(paging.cut(changes?, |change| change.revision))
    });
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
    served.watch("registry_watch", |app, by, WatchRegistryRequest { after, prefix }| {
        let after = after.map(Revision);
        Ok((Watched::keys(&prefix, after), app.registry_watch(by, after, prefix)?.boxed()))
    });
}

impl Client {
    /// The objects under a key prefix, and the revision they were read at.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn registry_list(&self, prefix: String) -> Result<(Vec<ItemView>, Revision), AppError> {
        self.ask(wire::ListKeysRequest { prefix }).await
    }

    /// The latest changes that concern a name, a key prefix, or both.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn registry_history(
        &self,
        prefix: String,
        limit: Option<usize>,
        name: Option<String>,
    ) -> Result<Vec<Change>, AppError> {
        self.ask(wire::HistoryRequest { prefix, limit: limit.into_wire(), name: name.unwrap_or_default() })
            .await
    }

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
    (Vec<ItemView>, Revision, String) = PagedListKeysResponse { items, revision, next_page_token }
    Vec<Change> = HistoryResponse { changes }
    (Vec<Change>, String) = PagedHistoryResponse { changes, next_page_token }
}
