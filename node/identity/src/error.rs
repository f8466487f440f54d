//! Errors of identities, certificates and join tokens, with their codes and remedies.

use std::{io, path::PathBuf};

/// An identity, certificate or token that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The directory already has an identity.
    #[error("{} already holds the identity of {holds}", place.display())]
    Exists {
        /// The identity directory.
        place: PathBuf,
        /// The identity found.
        holds: String,
    },
    /// The directory has no identity.
    #[error("{} holds no identity", place.display())]
    Missing {
        /// The identity directory.
        place: PathBuf,
    },
    /// The directory belongs to another server or cluster.
    #[error("{} holds the identity of {holds}, not of {wanted}", place.display())]
    Another {
        /// The identity directory.
        place: PathBuf,
        /// The identity found.
        holds: String,
        /// The identity expected.
        wanted: String,
    },
    /// A key or its directory has insecure permissions.
    #[error("{} is accessible to users other than its owner (mode {mode:04o})", place.display())]
    Exposed {
        /// The file or directory.
        place: PathBuf,
        /// Its permissions.
        mode: u32,
    },
    /// A file is corrupt, or does not match the others.
    #[error("{}: {why}", place.display())]
    Damaged {
        /// The file.
        place: PathBuf,
        /// The defect.
        why: String,
    },
    /// A file that cannot be read or written.
    #[error("{}: {source}", place.display())]
    Files {
        /// The file or directory.
        place: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A name is invalid in a certificate.
    #[error("{what} name {name:?} is invalid in a certificate: {why}")]
    Name {
        /// `server`, `operator` or `cluster`.
        what: &'static str,
        /// The name.
        name: String,
        /// The rule that it breaks.
        why: &'static str,
    },
    /// Text that is not a join token.
    #[error("this is not a join token: {0}")]
    TokenForm(&'static str),
    /// The server does not belong to the cluster that issued the token.
    #[error("the server at {address} does not belong to the cluster that issued this token: {why}")]
    WrongCluster {
        /// The server's address.
        address: String,
        /// The mismatch.
        why: String,
    },
    /// The connection failed.
    #[error("no Tasuki server answers at {address}: {why}")]
    NoAnswer {
        /// The address that was tried.
        address: String,
        /// The cause.
        why: String,
    },
    /// A call without a client certificate, where one is needed.
    #[error("this call needs a client certificate of the cluster, and none was presented")]
    NoCertificate,
    /// The certificate identifies no member or operator of this cluster.
    #[error("the certificate presented does not belong to this cluster: {0}")]
    ForeignCertificate(String),
    /// The certificate predates a forced recovery.
    #[error("the cluster was recovered without {0}, whose certificate is no longer valid")]
    GivenUp(String),
    /// The registry lists the certificate as revoked.
    #[error("the certificate of {0} was revoked")]
    Revoked(String),
    /// The certificate expired after the connection was made.
    #[error("the certificate of {0} has expired")]
    Ended(String),
    /// A server that the registry does not know, or not by this key.
    #[error("{0} is not a member of this cluster, as far as this server knows")]
    NotAMember(String),
    /// A certificate of the right cluster, but not of a server.
    #[error("only servers of the cluster may make this call; {0} is not one")]
    NotAServer(String),
    /// A witness is asked to sign.
    #[error("this member is a witness: it does not hold the CA key and cannot sign certificates")]
    NoAuthority,
    /// The output directory for a certificate is not empty.
    #[error("{} is not an empty directory", place.display())]
    NotEmpty {
        /// The directory.
        place: PathBuf,
    },
    /// Key or certificate generation failed.
    #[error("cannot generate a key or certificate: {0}")]
    Crypto(String),
}

impl IdentityError {
    /// The stable code; `docs/errors` has a page for each.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::Exists { .. } => "TSK-1101",
            Self::Missing { .. } => "TSK-1102",
            Self::Another { .. } => "TSK-1103",
            Self::Exposed { .. } => "TSK-1104",
            Self::Damaged { .. } => "TSK-1105",
            Self::Name { .. } => "TSK-1106",
            Self::TokenForm(_) => "TSK-1107",
            Self::WrongCluster { .. } => "TSK-1108",
            Self::NoAnswer { .. } => "TSK-1109",
            Self::NoCertificate => "TSK-1110",
            Self::ForeignCertificate(_) => "TSK-1111",
            Self::NotAServer(_) => "TSK-1112",
            Self::Files { .. } => "TSK-1114",
            Self::Crypto(_) => "TSK-1115",
            Self::NoAuthority => "TSK-1119",
            Self::NotEmpty { .. } => "TSK-1120",
            Self::GivenUp(_) => "TSK-1121",
            Self::Revoked(_) => "TSK-1126",
            Self::NotAMember(_) => "TSK-1127",
            Self::Ended(_) => "TSK-1128",
        }
    }

    /// The remedy, in one sentence.
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::Exists { .. } => {
                "Use another --data directory, or move this one away if that server is retired.".into()
            }
            Self::Missing { .. } => {
                "Run `tasuki cluster init` on the first server, `tasuki cluster join` on every other, or \
                 pass the right --data directory."
                    .into()
            }
            Self::Another { .. } => {
                "Pass the data directory of the intended server; nothing was changed.".into()
            }
            Self::Exposed { place, .. } => format!(
                "Run `chmod {} {}`. If a key may have been read, follow docs/errors/TSK-1104.md.",
                if place.is_dir() { "0700" } else { "0600" },
                place.display()
            ),
            Self::Damaged { .. } => {
                "Restore only that file from a recent backup, but never `incarnation`; or run \
                 `tasuki server replace NAME` on a member, and rejoin with an empty data directory."
                    .into()
            }
            Self::Files { source, .. } if source.kind() == io::ErrorKind::PermissionDenied => {
                "Run as the user that owns the data directory (root on most machines).".into()
            }
            Self::Files { .. } => "Make sure that the directory is readable, writable and has free space, then retry.".into(),
            Self::Name { .. } => {
                "Use 1 to 63 letters, digits, `-` and `_`; `-` neither first nor last.".into()
            }
            Self::TokenForm(_) => {
                "Copy the whole line that `tasuki cluster token` printed; it begins with `tasuki1.`.".into()
            }
            Self::WrongCluster { .. } => {
                "Check the address; if it is right, issue a new token on a server of the cluster you mean. \
                 The secret was not sent."
                    .into()
            }
            Self::NoAnswer { .. } => {
                "Check the address and port, that the node is running, and that no firewall blocks it.".into()
            }
            Self::NoCertificate => {
                "Pass --identity with a directory that has `ca.pem`, `NAME.pem` and `NAME.key`, or use the server's local socket."
                    .into()
            }
            Self::ForeignCertificate(_) => {
                "Use a certificate that this cluster issued; a server of another cluster must not be configured \
                 with these addresses."
                    .into()
            }
            Self::GivenUp(_) => {
                "On a server, erase its data directory (/var/lib/tasuki) and rejoin with a token from `tasuki \
                 cluster token`; a person needs a new certificate, from `tasuki cluster certificate`."
                    .into()
            }
            Self::Revoked(_) => {
                "A person needs a new certificate, from `tasuki cluster certificate`; a removed server must rejoin with an empty data directory."
                    .into()
            }
            Self::Ended(_) => "Issue a new one with `tasuki cluster certificate` on a server.".into(),
            Self::NotAMember(_) => {
                "If it has just joined, retry; if it was removed, rejoin it with an empty data directory."
                    .into()
            }
            Self::NotAServer(_) => "Use the service that is meant for operators.".into(),
            Self::NoAuthority => "Run it on a server of the cluster.".into(),
            Self::NotEmpty { .. } => {
                "Pass a directory that does not exist yet: each certificate gets its own, with `ca.pem`.".into()
            }
            Self::Crypto(_) => "This is a bug: report it with this message.".into(),
        }
    }
}
