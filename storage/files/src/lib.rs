//! Replaces a small file atomically: a reader finds either the old content or the new one.
//!
//! This crate exists because both `tasuki-storage` and `tasuki-system` need it, and `tasuki-core` does no I/O. **It is
//! not offered to other programs**, and any release may change or remove it.
#![forbid(unsafe_code)]

#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
