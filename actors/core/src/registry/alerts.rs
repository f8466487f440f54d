//! The replicated alert log. Every server has all alerts in one order, so they survive the loss of a server.
//! Most are derived from registry changes; a server proposes those that only it can know.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

pub use crate::events::severity::Severity;
use crate::{
    alerts::progress::{ProgressStep, ReceiverProgress},
    config::NotifyChannel,
    ids::{Revision, ServerName},
    time::WallTime,
};

/// The most alerts kept.
pub const ALERTS_LIMIT: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// Zero until it is in the registry.
    #[serde(default)]
    pub id: u64,
    /// By the clock of the server that raised it.
    pub at: WallTime,
    pub server: ServerName,
    /// A resolution has the severity of the alert that it resolves.
    pub severity: Severity,
    /// A stable name, such as `server-lost`.
    pub kind: String,
    /// Its subject, such as `group/web`.
    pub object: String,
    /// The error code.
    pub code: String,
    pub text: String,
    /// It resolves an earlier alert of this kind about this object.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub over: bool,
    /// Its acknowledgement.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<AlertAck>,
}

/// The acknowledgement of an alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "Seen")]
pub struct AlertAck {
    pub by: String,
    pub at: WallTime,
}

/// A condition whose alert is active.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "Lasting")]
pub struct ActiveCondition {
    pub kind: String,
    pub object: String,
    /// The server that reported it, for kinds that each server reports separately.
    pub found_by: Option<ServerName>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alerts {
    /// The id of the newest alert.
    pub last: u64,
    /// The last [`ALERTS_LIMIT`], in log order.
    pub kept: VecDeque<Arc<Alert>>,
    /// The active conditions.
    pub lasting: BTreeSet<ActiveCondition>,
    /// The id up to which each channel has delivered, below level 15.
    pub told: BTreeMap<NotifyChannel, u64>,
    /// What each receiver has been told, by its name. Needs level 15.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub progress: BTreeMap<String, super::Shared<ReceiverProgress>>,
    /// The revision of the last [`AlertCommand`].
    pub modified: Revision,
}

/// An explicit change to the alerts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertCommand {
    /// A server reports something that only it can know.
    Note { alert: Alert },
    /// An operator acknowledges alerts.
    Seen { ids: BTreeSet<u64> },
    /// The leader has delivered notifications.
    Told {
        outlet: NotifyChannel,
        /// The id of the last alert delivered.
        to: u64,
    },
    /// The leader has brought a receiver up to date. Needs level 15.
    Delivered { receiver: String, step: ProgressStep },
}

impl Alerts {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The number of unacknowledged warnings and errors.
    #[must_use]
    pub fn unseen(&self) -> usize {
        let matters =
            |alert: &&Arc<Alert>| alert.seen.is_none() && !alert.over && alert.severity >= Severity::Warning;
        self.kept.iter().filter(matters).count()
    }
}

// Former names.
#[doc(hidden)]
pub use self::{ActiveCondition as Lasting, AlertAck as Seen};
