//! Items that are public only because Tasuki's other crates need them. **They are not offered to other programs**, and
//! any release may change or remove them.

pub mod recipes;
