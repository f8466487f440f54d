//! Items that are public only because Tasuki's other crates need them. **They are not offered to other programs**, and
//! any release may change or remove them.

mod receivers;

pub use self::receivers::rehearse_receivers;
