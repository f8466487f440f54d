//! The former name of `tasuki-probes`, for programs written against earlier versions.

pub use tasuki_probes::*;
