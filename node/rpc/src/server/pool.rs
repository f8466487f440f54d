//! `tasuki.v1.Pool`: server pools.

use tasuki_app::{config::Push, edits::NewObject, pools::PoolView};
use tasuki_core::ids::PoolName;

calls! {
    /// Adds a pool to the configuration; `text` has more of its keys, as in the file.
    fn pool_add(name: String, attributes: Vec<(String, String)>, text: String, dry_run: bool) -> Push
        = AddPoolRequest, |app, by| app.pool_add(&by, NewObject { name, attributes, text }, dry_run).await;
    /// Changes attributes of a pool.
    fn pool_modify(name: PoolName, attributes: Vec<(String, String)>, dry_run: bool) -> Push = ModifyPoolRequest,
        |app, by| app.pool_modify(&by, &name, attributes, dry_run).await;
    /// Removes a pool from the configuration.
    fn pool_delete(name: PoolName, dry_run: bool) -> Push = DeletePoolRequest,
        |app, by| app.pool_delete(&by, &name, dry_run).await;
    /// One pool with its servers, or all.
    fn pool_status(name: Option<PoolName>) -> Vec<PoolView> = PoolStatusRequest,
        |app, by| app.pool_status(&by, name.as_ref());
}

messages! { PoolView = PoolInfo { name, built_in, comment, min, max, importance, allowed, servers, users } }
wrapped! { Vec<PoolView> = PoolStatusResponse { pools } }
