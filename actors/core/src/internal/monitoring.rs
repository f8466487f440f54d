//! What the monitors' actors need to know about the service that a monitor checks.

pub use crate::monitor::checked_service::{ServiceState, service_grace, service_members, service_state};
