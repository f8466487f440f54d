//! The table of probe types. The configuration parses, validates and writes `[[monitor]]` by it, and helpers
//! dispatch by it.

use std::pin::Pin;

use tasuki_core::{
    config::{TypedConfig, ValueKind},
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::{AttributeKind, BuiltIn, Preset},
};

use crate::{
    disk, dns, exec, floating_ip, ftp, http, imap4, ip, ldap, mail, multi, mysql, nfs, nic, oracle, password,
    pop3, post, postgresql, process, receiver, rights::Rights, samba, slots::BlockingSlots, smtp, tcp,
};

/// All probe types.
// As a constant, it would compile all probes again in each crate that reads it.
pub static PROBE_TYPES: &[ProbeType] = &[
    ip::PROBE,
    exec::PROBE,
    password::PROBE,
    mail::PROBE,
    post::PROBE,
    receiver::PROBE,
    http::PROBE,
    tcp::PROBE,
    smtp::PROBE,
    pop3::PROBE,
    imap4::PROBE,
    ftp::PROBE,
    dns::PROBE,
    postgresql::PROBE,
    mysql::PROBE,
    oracle::PROBE,
    ldap::PROBE,
    nfs::PROBE,
    samba::PROBE,
    disk::PROBE,
    process::PROBE,
    nic::PROBE,
    floating_ip::PROBE,
    multi::PROBE,
];

/// A probe type.
#[derive(Debug)]
pub struct ProbeType {
    /// The monitor's `type`.
    pub name: &'static str,
    /// The condition that counts as healthy, for the configuration reference.
    pub doc: &'static str,
    /// The keys that it adds to a `[[monitor]]`. Empty for `ip` and `exec`, which have their own form in the
    /// registry.
    pub keys: &'static [BuiltIn],
    /// Validates what the keys' types and ranges do not cover.
    pub check: fn(&TypedConfig) -> Result<(), Fault>,
    /// Selects the helper that runs it.
    pub rights: Rights,
    /// Runs one probe, within the request's timeout.
    pub run: fn(ProbeRequest, BlockingSlots) -> ProbeFuture,
}

/// A running probe. Dropping it cancels the probe.
pub type ProbeFuture = Pin<Box<dyn Future<Output = Result<ProbeOutput, ProbeError>> + Send>>;

/// An invalid setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The key at fault.
    pub key: &'static str,
    /// The problem, worded to follow "`url` of [[monitor]] shop".
    pub why: String,
    /// A description of valid values.
    pub expected: &'static str,
}

/// Finds a probe type by name.
#[must_use]
pub fn probe_type(name: &str) -> Option<&'static ProbeType> {
    PROBE_TYPES.iter().find(|probe| probe.name == name)
}

/// Runs one probe in this process, without a helper's isolation.
///
/// # Errors
/// If the check fails, or this version does not have the probe type.
pub async fn probe_in_process(
    request: ProbeRequest,
    slots: BlockingSlots,
) -> Result<ProbeOutput, ProbeError> {
    match probe_type(request.kind()) {
        Some(probe) => (probe.run)(request, slots).await,
        None => Err(unknown_type_error(&request)),
    }
}

/// The error for a probe type of a later version. It says nothing about the target's health.
pub(crate) fn unknown_type_error(request: &ProbeRequest) -> ProbeError {
    ProbeError::Late(format!("the version on this server has no monitors of type {:?}", request.kind()))
}

pub(crate) const TEXT: AttributeKind = AttributeKind::Value(ValueKind::String);

/// A key without a default.
pub(crate) const fn key(name: &'static str, kind: AttributeKind, doc: &'static str) -> BuiltIn {
    BuiltIn {
        name,
        kind,
        default: Preset::Nothing,
        range: None,
        required: false,
        per_server: false,
        of_programs: false,
        doc,
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    PROBE_TYPES as LOOKS, ProbeFuture as Looking, ProbeType as Look, probe_in_process as look_here,
    probe_type as look,
};

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_kind_has_a_name_of_its_own_and_takes_no_key_of_all_monitors() {
        let names: BTreeSet<&str> = PROBE_TYPES.iter().map(|probe| probe.name).collect();
        assert_eq!(names.len(), PROBE_TYPES.len());
        let of_all = ["name", "comment", "type", "interval", "timeout", "retries", "start_delay", "timing"];
        let of_all = [&of_all[..], &["target", "nice", "servers", "recovery"]].concat();
        for probe in PROBE_TYPES {
            let keys: BTreeSet<&str> = probe.keys.iter().map(|key| key.name).collect();
            assert_eq!(keys.len(), probe.keys.len(), "{}", probe.name);
            assert!(of_all.iter().all(|key| !keys.contains(key)), "{}", probe.name);
        }
    }
}
