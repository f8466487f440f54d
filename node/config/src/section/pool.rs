//! `[[pool]]`: a server pool, with a minimum and a maximum size.
//!
//! Two pools are predefined. `Free` holds the servers that are in no pool, and `Generic` those that resources reserve by
//! name.

use std::sync::LazyLock;

use tasuki_core::config::PoolConfig;

use super::table::{self, Key, TEXT, key, number, plain, texts};
use crate::{
    draft::PoolDraft,
    form::{Input, SectionKind},
    reader::Section,
};

pub(crate) const MAX_IMPORTANCE: u32 = 1000;
/// More servers than any cluster has.
const MAX_POOL_SIZE: u32 = 1000;

type Row = Key<PoolConfig>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("name", Input::Text, "The pool's name.").required("name = \"…\""),
    key!(PoolConfig.comment, TEXT, "Free text.").front(),
    Row::special("min", Input::Number, "The pool gets this many servers before less important pools get any more.")
        .front().with_writer(|pool| Some(plain(&pool.min))),
    Row::special("max", Input::Number, "The maximum number of servers.")
        .default("no limit").front().with_writer(|pool| Some(plain(&pool.max?))),
    key!(PoolConfig.importance, number::<0, MAX_IMPORTANCE>(), "0 to 1000; more important pools are filled first.").front(),
    Row::special("servers", Input::Several(Vec::new()), "The servers that may join the pool.")
        .default("any").offers(&[SectionKind::Server]).front().with_writer(|pool| texts(&pool.servers)),
]);

pub(crate) fn defaults() -> PoolConfig {
    PoolConfig { comment: String::new(), min: 0, max: None, importance: 0, servers: Vec::new() }
}

pub(crate) fn read(section: Section<'_>) -> PoolDraft {
    let mut config = defaults();
    table::read(&section, KEYS.iter(), &mut config);
    let draft = PoolDraft {
        config,
        name: section.string("name"),
        min: section.integer("min", 0..=MAX_POOL_SIZE),
        max: section.integer("max", 0..=MAX_POOL_SIZE),
        servers: section
            .names("servers", "a list of server names, such as [\"kiki\", \"lala\"]")
            .unwrap_or_default(),
    };
    section.finish();
    draft
}
