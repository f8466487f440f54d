//! Generates the keys and certificates of a cluster.
//!
//! The issuer is rebuilt from the CA's key and names for each signature. That avoids parsing the whole CA
//! certificate, and always yields the same issuer name.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SignatureAlgorithm,
    date_time_ymd,
};
use ring::rand::{SecureRandom, SystemRandom};
use tasuki_core::{
    ids::{Fingerprint, Lineage, ServerName},
    registry::member_certificates::GOOD_FOR,
    time::WallTime,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, pem::PemObject};

use super::{IdentityError, Role};

/// The maximum validity of an operator's certificate, and that of the founder's administrator certificate.
pub(super) const MAX_OPERATOR_VALIDITY: Duration = Duration::from_secs(10 * 31_556_952);

/// The DER encoding of the OID `organizationName`.
const ORGANIZATION_OID: [u8; 5] = [0x06, 0x03, 0x55, 0x04, 0x0a];

/// A certificate and its key, both PEM.
#[derive(Clone)]
pub struct Credentials {
    /// The certificate, followed by the CA's.
    pub certificate: String,
    /// The private key.
    pub key: String,
}

/// One key set of a server: the CA, its own certificate and key, and the link key.
#[derive(Clone)]
pub(super) struct Pki {
    pub ca_pem: String,
    pub ca_key: String,
    /// SHA-256 of the authority's certificate (DER), in hexadecimal.
    pub fingerprint: String,
    pub server_pem: String,
    pub server_key: String,
    /// The HMAC key for heartbeats.
    pub link_key: [u8; 32],
}

impl Pki {
    /// Generates a CA, with certificates for the founding server and an administrator.
    pub fn create(
        cluster: &str,
        lineage: &Lineage,
        server: &ServerName,
        addresses: &[IpAddr],
    ) -> Result<(Self, Credentials), IdentityError> {
        let key = generate_key()?;
        let pki = Self::create_for(&key, cluster, lineage, server, addresses)?;
        let admin =
            pki.issue_operator(cluster, lineage, "admin", Role::Admin, expiry_after(MAX_OPERATOR_VALIDITY))?;
        Ok((pki, admin))
    }

    /// Generates a CA, with a certificate for an existing server key.
    pub fn create_for(
        server_key: &KeyPair,
        cluster: &str,
        lineage: &Lineage,
        server: &ServerName,
        addresses: &[IpAddr],
    ) -> Result<Self, IdentityError> {
        let key = generate_key()?;
        let ca = ca_params(cluster, lineage).self_signed(&key).map_err(crypto_error)?;
        let mut pki = Self {
            ca_pem: ca.pem(),
            ca_key: key.serialize_pem(),
            fingerprint: fingerprint(ca.der()),
            server_pem: String::new(),
            server_key: server_key.serialize_pem(),
            link_key: random::<32>()?,
        };
        let end = Some(expiry_after(GOOD_FOR));
        pki.server_pem =
            pki.issue_server(cluster, lineage, server, addresses, server_key.public_key_raw(), end)?;
        Ok(pki)
    }

    /// Keeps the CA for a forced recovery, with a new key and certificate for the surviving server. Servers
    /// of the old registry still pass the TLS handshake, and are then refused by their cluster ID.
    pub fn renew(
        &self,
        cluster: &str,
        lineage: &Lineage,
        server: &ServerName,
        addresses: &[IpAddr],
    ) -> Result<(Self, Credentials), IdentityError> {
        let key = generate_key()?;
        let end = Some(expiry_after(GOOD_FOR));
        let server_pem = self.issue_server(cluster, lineage, server, addresses, key.public_key_raw(), end)?;
        let admin =
            self.issue_operator(cluster, lineage, "admin", Role::Admin, expiry_after(MAX_OPERATOR_VALIDITY))?;
        let link_key = random::<32>()?;
        Ok((Self { server_pem, server_key: key.serialize_pem(), link_key, ..self.clone() }, admin))
    }

    /// Issues a server's certificate chain. `ends` is `None`, for no expiry, while older members would
    /// enforce one.
    pub fn issue_server(
        &self,
        cluster: &str,
        lineage: &Lineage,
        server: &ServerName,
        addresses: &[IpAddr],
        public_key: &[u8],
        ends: Option<WallTime>,
    ) -> Result<String, IdentityError> {
        check_label("server", server.as_str())?;
        let public_key = RawKey::checked(public_key)?;
        let mut params = leaf_params(lineage, server.as_str(), &format!("{server}.server.tasuki"))?;
        params.subject_alt_names.push(dns_san("localhost")?);
        let mut all = vec![IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
        all.extend(addresses);
        all.sort_unstable();
        all.dedup();
        params.subject_alt_names.extend(all.into_iter().map(SanType::IpAddress));
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        if let Some(end) = ends {
            set_expiry(&mut params, end);
        }
        self.sign(cluster, &params, &public_key)
    }

    /// Issues a certificate and key for the web manager, for these host names and addresses. Names below `.tasuki`
    /// identify members and operators, so they are left out.
    pub fn issue_web(
        &self,
        cluster: &str,
        lineage: &Lineage,
        server: &ServerName,
        names: &BTreeSet<String>,
        end: WallTime,
    ) -> Result<Credentials, IdentityError> {
        if self.ca_key.is_empty() {
            return Err(IdentityError::NoAuthority);
        }
        let names = names.iter().map(|name| name.to_lowercase());
        let names: Vec<String> =
            names.filter(|name| !name.trim_end_matches('.').ends_with(".tasuki")).collect();
        let mut params = CertificateParams::new(names).map_err(crypto_error)?;
        params.distinguished_name = subject(&format!("web manager on {server}"), lineage);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        never_expires(&mut params);
        set_expiry(&mut params, end);
        let key = generate_key()?;
        Ok(Credentials { certificate: self.sign(cluster, &params, &key)?, key: key.serialize_pem() })
    }

    /// Issues an operator's certificate and key, valid until `end`.
    pub fn issue_operator(
        &self,
        cluster: &str,
        lineage: &Lineage,
        name: &str,
        role: Role,
        end: WallTime,
    ) -> Result<Credentials, IdentityError> {
        let key = generate_key()?;
        let certificate = self.certify(cluster, lineage, name, role, end, &key)?;
        Ok(Credentials { certificate, key: key.serialize_pem() })
    }

    /// Issues an operator's certificate for an existing key.
    pub fn certify(
        &self,
        cluster: &str,
        lineage: &Lineage,
        name: &str,
        role: Role,
        end: WallTime,
        key: &impl PublicKeyData,
    ) -> Result<String, IdentityError> {
        if self.ca_key.is_empty() {
            return Err(IdentityError::NoAuthority);
        }
        check_label("operator", name)?;
        let mut params = leaf_params(lineage, name, &format!("{name}.{role}.operator.tasuki"))?;
        // Only `clientAuth`: no operator can pass for a server.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        // The expiry is rounded down to a whole second.
        set_expiry(&mut params, end);
        self.sign(cluster, &params, key)
    }

    fn sign(
        &self,
        cluster: &str,
        params: &CertificateParams,
        public_key: &impl PublicKeyData,
    ) -> Result<String, IdentityError> {
        let key = KeyPair::from_pem(&self.ca_key).map_err(crypto_error)?;
        let issuer = Issuer::new(ca_params(cluster, &self.original_lineage()?), key);
        let certificate = params.signed_by(public_key, &issuer).map_err(crypto_error)?;
        Ok(format!("{}{}", certificate.pem(), self.ca_pem))
    }

    /// The cluster ID in the CA's own certificate. A forced recovery changes the cluster ID but keeps the CA.
    fn original_lineage(&self) -> Result<Lineage, IdentityError> {
        let authority = certificates(&self.ca_pem).map_err(IdentityError::Crypto)?;
        let der: &[u8] = authority.first().map(AsRef::as_ref).unwrap_or_default();
        let at = der.windows(ORGANIZATION_OID.len()).position(|bytes| bytes == ORGANIZATION_OID);
        // The OID is followed by a string's tag, length and content.
        let text = at.and_then(|at| match der.get(at + ORGANIZATION_OID.len()..)? {
            [_, length, rest @ ..] => std::str::from_utf8(rest.get(..usize::from(*length))?).ok(),
            _ => None,
        });
        text.map(Lineage::new)
            .ok_or_else(|| IdentityError::Crypto("the CA certificate names no cluster ID".into()))
    }
}

impl Credentials {
    /// The public half of the key.
    ///
    /// # Errors
    /// When the key cannot be read.
    pub fn public_key(&self) -> Result<Vec<u8>, IdentityError> {
        Ok(KeyPair::from_pem(&self.key).map_err(crypto_error)?.public_key_raw().to_vec())
    }

    /// The fingerprint of the key, which identifies its holder.
    #[must_use]
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        key_fingerprint(certificates(&self.certificate).ok()?.first()?)
    }
}

/// The key in a certificate, as the registry knows it: the digest of its `SubjectPublicKeyInfo`.
pub(super) fn key_fingerprint(certificate: &CertificateDer<'_>) -> Option<Fingerprint> {
    let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
    Some(Fingerprint::new(sha256_hex(&parsed.subject_public_key_info())))
}

/// The same fingerprint for a raw public key, as a joining server sends it.
#[must_use]
pub fn key_sent(public_key: &[u8]) -> Fingerprint {
    Fingerprint::new(sha256_hex(&RawKey(public_key).subject_public_key_info()))
}

/// A new key. It must be P-256, whatever rcgen's default is: members exchange raw points, and verify each other's
/// signatures with that curve alone.
pub(super) fn generate_key() -> Result<KeyPair, IdentityError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(crypto_error)
}

/// A raw P-256 public key.
pub(super) struct RawKey<'a>(&'a [u8]);

impl<'a> RawKey<'a> {
    /// Accepts only an uncompressed point: anything else would yield an unusable certificate.
    pub fn checked(point: &'a [u8]) -> Result<Self, IdentityError> {
        if point.len() != 65 || point.first() != Some(&4) {
            return Err(IdentityError::Crypto("the public key is not a P-256 point of 65 bytes".into()));
        }
        Ok(Self(point))
    }
}

impl PublicKeyData for RawKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

fn ca_params(cluster: &str, lineage: &Lineage) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(&format!("Tasuki cluster {cluster}"), lineage);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    never_expires(&mut params);
    params
}

fn leaf_params(lineage: &Lineage, name: &str, domain: &str) -> Result<CertificateParams, IdentityError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = subject(name, lineage);
    params.subject_alt_names = vec![dns_san(domain)?, dns_san(&format!("{lineage}.lineage.tasuki"))?];
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.use_authority_key_identifier_extension = true;
    never_expires(&mut params);
    Ok(params)
}

fn subject(name: &str, lineage: &Lineage) -> DistinguishedName {
    let mut subject = DistinguishedName::new();
    subject.push(DnType::CommonName, name);
    subject.push(DnType::OrganizationName, lineage.as_str());
    subject
}

/// Backdated, so that a server whose clock is wrong after a power cut can still reach its peers. RFC 5280
/// uses the year 9999 for "no expiry".
fn never_expires(params: &mut CertificateParams) {
    params.not_before = date_time_ymd(2000, 1, 1);
    params.not_after = date_time_ymd(9999, 12, 31);
}

fn set_expiry(params: &mut CertificateParams, end: WallTime) {
    params.not_after = date_time_ymd(1970, 1, 1) + Duration::from_secs(end.0 / 1000);
}

/// The time `span` from now, capped at [`MAX_OPERATOR_VALIDITY`].
pub(super) fn expiry_after(span: Duration) -> WallTime {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let end = now.as_secs().saturating_add(span.min(MAX_OPERATOR_VALIDITY).as_secs().max(1));
    WallTime(end.saturating_mul(1000))
}

fn dns_san(name: &str) -> Result<SanType, IdentityError> {
    Ok(SanType::DnsName(name.try_into().map_err(crypto_error)?))
}

/// Whether a name can be one label of a DNS name.
pub(super) fn check_label(what: &'static str, name: &str) -> Result<(), IdentityError> {
    let refuse = |why| Err(IdentityError::Name { what, name: name.to_owned(), why });
    if name.is_empty() {
        return refuse("it is empty");
    }
    if name.len() > 63 {
        return refuse("it is longer than 63 characters");
    }
    if !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_') {
        return refuse("it has a character other than letters, digits, `-` and `_`");
    }
    if name.starts_with('-') || name.ends_with('-') {
        return refuse("it begins or ends with `-`");
    }
    Ok(())
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], IdentityError> {
    let mut bytes = [0; N];
    SystemRandom::new()
        .fill(&mut bytes)
        .map_err(|_| IdentityError::Crypto("the system's random number generator failed".into()))?;
    Ok(bytes)
}

/// Lower-case hexadecimal.
pub(super) fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write;
    bytes.iter().fold(String::with_capacity(bytes.len() * 2), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// SHA-256 of some bytes, in hexadecimal.
pub(super) fn sha256_hex(bytes: &[u8]) -> String {
    hex(ring::digest::digest(&ring::digest::SHA256, bytes).as_ref())
}

/// SHA-256 of a certificate, in hexadecimal.
pub(super) fn fingerprint(certificate: &CertificateDer<'_>) -> String {
    sha256_hex(certificate)
}

/// The certificates in a PEM text.
pub(super) fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
        .collect::<Result<_, _>>()
        .map_err(|e| format!("not a certificate in PEM form ({e})"))?;
    if all.is_empty() { Err("holds no certificate".into()) } else { Ok(all) }
}

pub(super) fn crypto_error(error: rcgen::Error) -> IdentityError {
    IdentityError::Crypto(error.to_string())
}
