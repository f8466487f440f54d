//! What isolation means for each type of resource (R43).

use super::{
    OcfAgent, ROUTE,
    attribute::{AttributeKind, BuiltIn, attribute},
};
use crate::config::{AtLeaseEnd, ResourceKind};

const KEY: &str = "isolation";

/// The key that overrides a type's default.
pub(super) const fn key(doc: &'static str) -> BuiltIn {
    attribute(KEY, AttributeKind::Word(&["freeze", "stop"]), doc)
}

impl ResourceKind {
    pub(crate) fn configured_isolation(&self) -> Option<AtLeaseEnd> {
        let Self::Typed(typed) = self else { return None };
        match typed.text(KEY) {
            "" => None,
            "freeze" => Some(AtLeaseEnd::Freeze),
            _ => Some(AtLeaseEnd::Stop),
        }
    }

    /// Whether its effect is outside any process: a route disappears with its address, and a setting stays until
    /// its `stop` command undoes it (R47).
    pub(crate) fn cannot_be_frozen(&self) -> bool {
        match self {
            _ if crate::planted::InjectedBug::FreezesSetting.is_active() => false,
            Self::Exec(exec) => exec.only_configures && exec.stop.is_some(),
            Self::Typed(typed) => typed.name.as_str() == ROUTE || typed.flag("only_configures"),
            Self::FloatingIp(_) | Self::MirrorDisk(_) => false,
        }
    }

    /// How it is kept from acting while its server has no lease. A promoted role is isolated through its instance, and
    /// a systemd unit may have [an obstacle](crate::group::isolation::units).
    #[must_use]
    pub fn isolation(&self) -> AtLeaseEnd {
        self.configured_isolation().unwrap_or(match OcfAgent::of(self.type_name()) {
            Some(agent) if agent.is_daemon() => AtLeaseEnd::Freeze,
            Some(_) => AtLeaseEnd::Stop,
            // The kernel would accept connections for a frozen process.
            None if self.is_health_port() => AtLeaseEnd::Stop,
            None if self.resource_type().is_none() => AtLeaseEnd::Stop,
            None => AtLeaseEnd::Freeze,
        })
    }
}
