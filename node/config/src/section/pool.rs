//! `[[pool]]`: a server pool, with a minimum and a maximum size.
//!
//! Two pools are predefined. `Free` holds the servers that are in no pool, and `Generic` those that resources reserve by
//! name.

use std::sync::LazyLock;

use tasuki_core::config::PoolConfig;

use super::table::{self, Key, SERVERS, TEXT, key, number};
use crate::{draft::PoolDraft, form::SectionKind, reader::Section};

pub(crate) const MAX_IMPORTANCE: u32 = 1000;
/// More servers than any cluster has.
const MAX_POOL_SIZE: u32 = 1000;

type Row = Key<PoolConfig>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("The pool's name.").required("name = \"…\""),
    key!(PoolConfig.comment, TEXT, "Free text.").front(),
    key!(PoolConfig.min, number::<0, MAX_POOL_SIZE>(), "The pool gets this many servers before less important pools get any more.")
        .front(),
    key!(PoolConfig.max, number::<0, MAX_POOL_SIZE>(), "The maximum number of servers.")
        .default("no limit").front(),
    key!(PoolConfig.importance, number::<0, MAX_IMPORTANCE>(), "0 to 1000; more important pools are filled first.").front(),
    key!(PoolConfig.servers, SERVERS, "The servers that may join the pool.")
        .default("any").offers(&[SectionKind::Server]).front(),
]);

pub(crate) fn defaults() -> PoolConfig {
    PoolConfig { comment: String::new(), min: 0, max: None, importance: 0, servers: Vec::new() }
}

pub(crate) fn read(section: Section<'_>) -> PoolDraft {
    table::read_all(section, &KEYS, defaults())
}
