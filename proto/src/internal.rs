//! Items that are public only because Tasuki's other crates need them. **They are not offered to other programs**, and
//! any release may change or remove them.

/// The complete messages in place of those that lack a field in [`crate::v1`]; see `LATE_FIELDS` in `build.rs`.
#[allow(missing_docs, clippy::all, clippy::pedantic, rust_2018_idioms)]
pub mod v1 {
    use crate::v1::{Accepted, IncidentRecord, RegistryItem};

    include!(concat!(env!("OUT_DIR"), "/internal/tasuki.v1.rs"));
    include!(concat!(env!("OUT_DIR"), "/internal/calls.rs"));
}
