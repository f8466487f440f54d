//! The table of probe types. The configuration parses, validates and writes `[[monitor]]` by it, and helpers
//! dispatch by it.

use std::pin::Pin;

use tasuki_core::{
    config::{TypedConfig, ValueKind},
    monitor::{LookAnswer, LookError, LookOrder},
    types::{AttributeKind, BuiltIn, Preset},
};

use crate::{
    disk, dns, exec, floating_ip, ftp, http, imap4, ip, ldap, mail, multi, mysql, nfs, nic, oracle, password,
    places::Places, pop3, post, postgresql, process, rights::Rights, samba, smtp, tcp,
};

/// All probe types.
pub const LOOKS: &[Look] = &[
    ip::LOOK,
    exec::LOOK,
    password::LOOK,
    mail::LOOK,
    post::LOOK,
    http::LOOK,
    tcp::LOOK,
    smtp::LOOK,
    pop3::LOOK,
    imap4::LOOK,
    ftp::LOOK,
    dns::LOOK,
    postgresql::LOOK,
    mysql::LOOK,
    oracle::LOOK,
    ldap::LOOK,
    nfs::LOOK,
    samba::LOOK,
    disk::LOOK,
    process::LOOK,
    nic::LOOK,
    floating_ip::LOOK,
    multi::LOOK,
];

/// A probe type.
#[derive(Debug)]
pub struct Look {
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
    pub run: fn(LookOrder, Places) -> Looking,
}

/// A running probe. Dropping it cancels the probe.
pub type Looking = Pin<Box<dyn Future<Output = Result<LookAnswer, LookError>> + Send>>;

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
pub fn look(name: &str) -> Option<&'static Look> {
    LOOKS.iter().find(|look| look.name == name)
}

/// Runs one probe in this process, without a helper's isolation.
///
/// # Errors
/// If the check fails, or this version does not have the probe type.
pub async fn look_here(order: LookOrder, places: Places) -> Result<LookAnswer, LookError> {
    match look(order.kind()) {
        Some(look) => (look.run)(order, places).await,
        None => Err(unknown(&order)),
    }
}

/// The error for a probe type of a later version. It says nothing about the target's health.
pub(crate) fn unknown(order: &LookOrder) -> LookError {
    LookError::Late(format!("the version on this server has no monitors of type {:?}", order.kind()))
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

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_kind_has_a_name_of_its_own_and_takes_no_key_of_all_monitors() {
        let names: BTreeSet<&str> = LOOKS.iter().map(|look| look.name).collect();
        assert_eq!(names.len(), LOOKS.len());
        let of_all = ["name", "comment", "type", "interval", "timeout", "retries", "start_delay", "timing"];
        let of_all = [&of_all[..], &["target", "nice", "servers", "recovery"]].concat();
        for look in LOOKS {
            let keys: BTreeSet<&str> = look.keys.iter().map(|key| key.name).collect();
            assert_eq!(keys.len(), look.keys.len(), "{}", look.name);
            assert!(of_all.iter().all(|key| !keys.contains(key)), "{}", look.name);
        }
    }
}
