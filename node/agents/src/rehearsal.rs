//! The resources' part of a [rehearsal](tasuki_core::internal::rehearsal).

mod postgresql;

use tasuki_app::internal::rehearsal::Scope;
use tasuki_core::internal::rehearsal::Rehearsal;

use crate::SystemAgent;

impl SystemAgent {
    pub(super) async fn rehearse_resources(&self, scope: Scope<'_>) -> Rehearsal {
        Rehearsal { findings: postgresql::rehearse(self, scope).await, ..Rehearsal::default() }
    }
}
