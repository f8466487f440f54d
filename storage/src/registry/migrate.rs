//! Migrates older store formats on opening, and refuses newer ones.

use super::{engine::Engine, keys};
use crate::StoreError;

/// Upgrades step by step. A crash in the middle leaves the old format in force; the next opening
/// starts over.
pub(crate) fn to_current_format(engine: &Engine) -> Result<(), StoreError> {
    match stored_format(engine)? {
        StoredFormat::Nothing => set_format(engine),
        StoredFormat::Format(0) => upgrade_from_v0(engine),
        StoredFormat::Format(keys::FORMAT) => drop_v0(engine),
        StoredFormat::Format(found) => {
            Err(StoreError::NewerFormat { dir: engine.dir().to_owned(), found, known: keys::FORMAT })
        }
    }
}

enum StoredFormat {
    Nothing,
    Format(u32),
}

fn stored_format(engine: &Engine) -> Result<StoredFormat, StoreError> {
    let format = engine.meta.get(keys::FORMAT_KEY).map_err(|e| upgrade_error(engine, e))?;
    match format {
        Some(bytes) => {
            let bytes = bytes.as_ref().try_into();
            let bytes = bytes.map_err(|_| StoreError::damaged(engine.dir(), "its format is not a number"))?;
            Ok(StoredFormat::Format(u32::from_be_bytes(bytes)))
        }
        None if has_tree(engine, keys::V0_META_TREE) || has_tree(engine, keys::V0_LOG_TREE) => {
            Ok(StoredFormat::Format(0))
        }
        None if engine.log.is_empty() && engine.meta.is_empty() => Ok(StoredFormat::Nothing),
        None => Err(StoreError::damaged(engine.dir(), "it has no format version")),
    }
}

fn set_format(engine: &Engine) -> Result<(), StoreError> {
    engine
        .meta
        .insert(keys::FORMAT_KEY, &keys::FORMAT.to_be_bytes())
        .map_err(|e| upgrade_error(engine, e))?;
    engine.sync()
}

/// Format 0 kept each entry whole; format 1 keeps it in parts with a checksum.
fn upgrade_from_v0(engine: &Engine) -> Result<(), StoreError> {
    let open = |name: &str| engine.db.open_tree(name).map_err(|e| upgrade_error(engine, e));
    let (old_log, old_meta) = (open(keys::V0_LOG_TREE)?, open(keys::V0_META_TREE)?);
    tracing::info!(entries = old_log.len(), dir = %engine.dir().display(), "upgrading the registry's format 0 to 1");
    // Clear what an unfinished upgrade left behind.
    engine.log.clear().map_err(|e| upgrade_error(engine, e))?;

    for entry in old_log.iter() {
        let (key, json) = entry.map_err(|e| upgrade_error(engine, e))?;
        let index = key.as_ref().try_into().map(u64::from_be_bytes);
        let index = index.map_err(|_| StoreError::damaged(engine.dir(), "an entry without an index"))?;
        let parts = keys::split(index, &json)
            .ok_or_else(|| StoreError::damaged(engine.dir(), format!("entry {index} is too large")))?;
        let mut batch = sled::Batch::default();
        for (key, bytes) in parts {
            batch.insert(&key, bytes);
        }
        engine.log.apply_batch(batch).map_err(|e| upgrade_error(engine, e))?;
    }
    for key in [keys::VOTE_KEY, keys::COMMITTED_KEY, keys::PURGED_KEY] {
        if let Some(json) = old_meta.get(key).map_err(|e| upgrade_error(engine, e))? {
            engine.meta.insert(key, json).map_err(|e| upgrade_error(engine, e))?;
        }
    }
    // Order: sync the new data, then switch the format, then delete the old data.
    engine.sync()?;
    set_format(engine)?;
    drop((old_log, old_meta));
    drop_v0(engine)
}

/// Also finishes an upgrade that stopped between its last two steps.
fn drop_v0(engine: &Engine) -> Result<(), StoreError> {
    for name in [keys::V0_LOG_TREE, keys::V0_META_TREE] {
        if has_tree(engine, name) {
            engine.db.drop_tree(name).map_err(|e| upgrade_error(engine, e))?;
        }
    }
    Ok(())
}

fn has_tree(engine: &Engine, name: &str) -> bool {
    engine.db.tree_names().iter().any(|found| found.as_ref() == name.as_bytes())
}

fn upgrade_error(engine: &Engine, error: sled::Error) -> StoreError {
    engine.sled_error("read or upgrade", error)
}
