//! `[[pool]]`: a server pool, with a minimum and a maximum size.
//!
//! | key | meaning | default |
//! |---|---|---|
//! | `name` | The pool's name | required |
//! | `comment` | Free text | empty |
//! | `min` | The pool gets this many servers before less important pools get any more | 0 |
//! | `max` | The maximum number of servers | no limit |
//! | `importance` | 0 to 1000; more important pools are filled first | 0 |
//! | `servers` | The servers that may join the pool | any |
//!
//! Two pools are predefined. `Free` holds the servers that are in no pool, and `Generic` those that resources reserve by
//! name.

use toml::Spanned;

use crate::{draft::PoolDraft, reader::Section};

pub(crate) const MAX_IMPORTANCE: u32 = 1000;
/// More servers than any cluster has.
const MAX_POOL_SIZE: u32 = 1000;

pub(crate) fn read(section: Section<'_>) -> PoolDraft {
    section.require("name", "name = \"…\"");
    let draft = PoolDraft {
        name: section.string("name"),
        comment: section.comment(),
        min: section.integer("min", 0..=MAX_POOL_SIZE),
        max: section.integer("max", 0..=MAX_POOL_SIZE),
        importance: section.integer("importance", 0..=MAX_IMPORTANCE).map_or(0, Spanned::into_inner),
        servers: section
            .names("servers", "a list of server names, such as [\"kiki\", \"lala\"]")
            .unwrap_or_default(),
    };
    section.finish();
    draft
}
