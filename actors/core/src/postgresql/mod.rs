//! The decisions for PostgreSQL with streaming replication. `tasuki-postgresql` gathers the evidence and carries them
//! out.
//!
//! The invariant (R54): every server that the newest [`Record`] names has received every acknowledged commit. A standby
//! is recorded only after commits wait for it, and commits stop waiting for it only after a record without it is
//! committed. The record says nothing about what happened to a server's disk since, so a [`Replica`] must also show that
//! it contains the recorded position.
//!
//! | module | decides |
//! |---|---|
//! | [`wal`] | whether one history contains another |
//! | [`record`], [`health`] | what the registry stores |
//! | [`promotion`] | who may be promoted, and on which timeline |
//! | [`synchronous`] | which standbys commits wait for |
//! | [`rejoin`] | whether a standby follows, is rewound or is rebuilt (R55) |
//! | [`settings`], [`hba`] | the parts of PostgreSQL's configuration that Tasuki owns |

pub mod hba;
pub mod health;
pub mod promotion;
pub mod record;
pub mod rejoin;
pub mod settings;
pub mod synchronous;
pub mod wal;

use std::collections::BTreeMap;

pub use self::{promotion::Replica, record::Record};

/// Parses `name=value name=value`, in which the registry stores records. Unknown names belong to a later version.
fn fields(text: &str) -> BTreeMap<&str, &str> {
    text.split_whitespace().filter_map(|field| field.split_once('=')).collect()
}

fn join(items: impl IntoIterator<Item = impl ToString>, separator: &str) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
