//! Identifies a caller by its verified TLS certificate, or by the local socket's peer credentials.

use std::fmt;

use tasuki_core::ids::{Fingerprint, Lineage, ServerName};
pub use tasuki_core::registry::access::Role;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tonic::{
    Extensions,
    transport::server::{TcpConnectInfo, TlsConnectInfo, UdsConnectInfo},
};

use super::{IdentityError, pki::key_fingerprint, recovery_count};

/// An authenticated caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Caller {
    /// A server of this cluster.
    Server(ServerName),
    /// A person or program with a certificate of this cluster.
    Operator { name: String, role: Role },
    /// A process on this machine, over the local socket.
    Local {
        uid: u32,
        /// The user name, or the id if there is none.
        user: String,
    },
    /// A client without a certificate.
    Anonymous,
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(server) => write!(f, "server {server}"),
            Self::Operator { name, role } => write!(f, "{role} {name}"),
            Self::Local { user, .. } => write!(f, "local user {user}"),
            Self::Anonymous => f.write_str("a client without a certificate"),
        }
    }
}

/// The caller that a certificate chain identifies. The TLS layer has already verified that the cluster's CA
/// signed the leaf.
///
/// # Errors
/// If it names another cluster ID (R24), or no holder.
pub fn caller_from_certificates(
    chain: &[CertificateDer<'_>],
    lineage: &Lineage,
) -> Result<Caller, IdentityError> {
    let Some(first) = chain.first() else { return Ok(Caller::Anonymous) };
    let (caller, found) = caller_and_lineage(first).map_err(IdentityError::ForeignCertificate)?;
    if recovery_count(&found) < recovery_count(lineage) {
        return Err(IdentityError::GivenUp(caller.to_string()));
    }
    if found != *lineage {
        return Err(IdentityError::ForeignCertificate(format!(
            "its cluster ID is {found}, but this cluster's is {lineage}"
        )));
    }
    Ok(caller)
}

/// The caller of a request, from its connection information.
///
/// # Errors
/// If the certificate belongs to another cluster.
pub fn caller_of(extensions: &Extensions, lineage: &Lineage) -> Result<Caller, IdentityError> {
    if let Some(local) = extensions.get::<UdsConnectInfo>() {
        return Ok(local.peer_cred.map_or(Caller::Anonymous, |peer| {
            let uid = peer.uid();
            let user = nix::unistd::User::from_uid(uid.into()).ok().flatten();
            Caller::Local { uid, user: user.map_or_else(|| uid.to_string(), |u| u.name) }
        }));
    }
    let tls = extensions.get::<TlsConnectInfo<TcpConnectInfo>>();
    match tls.and_then(TlsConnectInfo::peer_certs) {
        Some(chain) => caller_from_certificates(&chain, lineage),
        None => Ok(Caller::Anonymous),
    }
}

/// The fingerprint of the key in the caller's verified certificate, if there is one.
#[must_use]
pub fn key_of(extensions: &Extensions) -> Option<Fingerprint> {
    let tls = extensions.get::<TlsConnectInfo<TcpConnectInfo>>();
    key_fingerprint(tls.and_then(TlsConnectInfo::peer_certs)?.first()?)
}

/// The holder of a connection's certificate, without checking its cluster ID or revocation.
#[must_use]
pub fn certificate_holder(extensions: &Extensions) -> Option<Caller> {
    let chain = extensions.get::<TlsConnectInfo<TcpConnectInfo>>()?.peer_certs()?;
    caller_and_lineage(chain.first()?).ok().map(|(caller, _)| caller)
}

/// The holder and the cluster ID that a certificate names.
pub(super) fn caller_and_lineage(certificate: &CertificateDer<'_>) -> Result<(Caller, Lineage), String> {
    let parsed = webpki::EndEntityCert::try_from(certificate).map_err(|e| e.to_string())?;
    let (mut caller, mut lineage) = (None, None);
    for name in parsed.valid_dns_names() {
        let labels: Vec<&str> = name.split('.').collect();
        match labels[..] {
            [server, "server", "tasuki"] => caller = Some(Caller::Server(ServerName::new(server))),
            [name, role, "operator", "tasuki"] => {
                let role = Role::parse(role).ok_or_else(|| format!("it names an unknown role {role:?}"))?;
                caller = Some(Caller::Operator { name: name.to_owned(), role });
            }
            [id, "lineage", "tasuki"] => lineage = Some(Lineage::new(id)),
            _ => {}
        }
    }
    match (caller, lineage) {
        (Some(caller), Some(lineage)) => Ok((caller, lineage)),
        _ => Err("it names no server or operator of a Tasuki cluster".into()),
    }
}
