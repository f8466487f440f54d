//! The registry's records of fencing and of the tie-break.

pub(crate) mod progress;

use serde::{Deserialize, Serialize};

use crate::{
    ids::{FenceName, Incarnation},
    membership::tie_break::Record,
    time::WallTime,
};

/// The most tries kept for one fencing.
pub const TRIES_LIMIT: usize = 20;

/// The committed note about the tie-break record. The record itself is on the witness or in the voting files;
/// a leader changes it only after committing its intent (R15, R17).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieBreakNote {
    /// Its current or intended value.
    pub record: Record,
    /// It has been seen in its store, so an empty store now means that it is lost (R17).
    pub made: bool,
    /// Where it is stored; empty if the tie-break keeps no record.
    #[serde(default)]
    pub place: String,
}

/// The last fencing of one server. At most one runs at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fencing {
    /// Which incarnation should be fenced (R5).
    pub incarnation: Incarnation,
    pub because: String,
    pub state: FencingState,
    /// The last [`TRIES_LIMIT`] tries, oldest first.
    pub tries: Vec<FenceTry>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FencingState {
    /// The leader is to carry it out.
    Requested,
    /// Every device of one level has confirmed it.
    Confirmed {
        /// By which devices; empty when an operator confirmed it by hand.
        by: Vec<FenceName>,
    },
    /// Every level failed; it will be retried.
    Failed,
    /// The server is unfenced, or the fencing was abandoned.
    Lifted,
}

/// One try of one device.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceTry {
    pub device: FenceName,
    /// When it ended.
    pub at: WallTime,
    /// Why it failed; `None` when it confirmed.
    pub error: Option<String>,
}
