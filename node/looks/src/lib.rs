//! The former name of `tasuki-probes`, for programs written against earlier versions.

pub use tasuki_probes::*;

// Former names.
#[doc(hidden)]
pub use self::{
    BlockingSlots as Places, PROBE_TYPES as LOOKS, ProbePool as Looks, ProbeType as Look, pool as keeper,
    probe_in_process as look_here, probe_type as look, run_helper as play, slots as places,
};
