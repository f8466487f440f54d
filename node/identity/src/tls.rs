//! The cluster's TLS configurations, with mutual authentication (mTLS), and explanations of TLS errors.

use std::{error::Error, net::SocketAddr, sync::Arc, time::Duration};

use tasuki_core::ids::ServerName;
use tokio_rustls::rustls::{
    self,
    AlertDescription::{BadCertificate, CertificateExpired, DecryptError, UnknownCA},
    CertificateError, ConfigBuilder, WantsVerifier,
    crypto::{CryptoProvider, ring},
    server::{NoServerSessionStorage, ResolvesServerCert},
    sign::SingleCertAndKey,
};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity as PemIdentity};

use super::{
    Credentials, Identity, IdentityError, RevocationCheck,
    client_verifier::{ClientVerifier, ExportAccess},
    pki::{certificates, fingerprint},
};

/// The name under which a server's certificate is checked, whatever address it was reached at.
#[must_use]
pub fn server_domain(server: &ServerName) -> String {
    format!("{server}.server.tasuki")
}

/// The algorithms of all TLS connections.
#[expect(deprecated, reason = "ring has no post-quantum key exchange; decision 002 says why it stays")]
pub(super) fn provider() -> CryptoProvider {
    ring::default_provider()
}

/// Makes [`provider`] the default of the process, which tonic's clients use.
pub(super) fn install_provider() {
    // An error means that a provider is already installed.
    let _ = provider().install_default();
}

fn server_builder() -> ConfigBuilder<rustls::ServerConfig, WantsVerifier> {
    let builder = rustls::ServerConfig::builder_with_provider(provider().into());
    builder.with_safe_default_protocol_versions().expect("ring supports the default versions of TLS")
}

/// A configuration for HTTPS, without client certificates.
pub(super) fn web_config(certificate: Arc<dyn ResolvesServerCert>) -> Arc<rustls::ServerConfig> {
    let mut config = server_builder().with_no_client_auth().with_cert_resolver(certificate);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(config)
}

impl Identity {
    /// The configuration for the gRPC port. A client certificate is optional here and verified if present;
    /// the service refuses calls without one, so that it can explain why (only a join needs none). Rebuild it
    /// when the trusted CAs change, because it advertises their names.
    #[must_use]
    pub fn server_tls(&self) -> Arc<rustls::ServerConfig> {
        let hints = self.keys.current_ring().client_verifier.root_hint_subjects().to_vec();
        let mut config =
            self.server_config_with(ClientVerifier { keys: self.keys.clone(), hints, exports: None });
        config.alpn_protocols = vec![b"h2".to_vec()];
        Arc::new(config)
    }

    /// The configuration for volume exports over TCP. It requires a valid certificate of a server or an
    /// administrator of this cluster.
    #[must_use]
    pub fn export_tls(&self, registered: RevocationCheck) -> Arc<rustls::ServerConfig> {
        let exports = Some(ExportAccess { lineage: self.lineage().clone(), registered });
        Arc::new(self.server_config_with(ClientVerifier {
            keys: self.keys.clone(),
            hints: Vec::new(),
            exports,
        }))
    }

    /// Session resumption is off, so that every connection's certificate is verified.
    fn server_config_with(&self, clients: ClientVerifier) -> rustls::ServerConfig {
        let config = server_builder().with_client_cert_verifier(Arc::new(clients));
        let mut config = config.with_cert_resolver(Arc::new(self.keys.clone()));
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config
    }

    /// A configuration for HTTPS with the member certificate. See also [`crate::WebCertificate`].
    #[must_use]
    pub fn web_tls(&self) -> Arc<rustls::ServerConfig> {
        web_config(Arc::new(self.keys.clone()))
    }

    /// The SHA-256 fingerprint of this server's certificate, as a browser shows it.
    #[must_use]
    pub fn certificate_fingerprint(&self) -> String {
        let own = certificates(&self.active_pki().server_pem).unwrap_or_default();
        own.first().map(fingerprint).unwrap_or_default()
    }

    /// An mTLS endpoint for a member. The timeout `timeout` applies to the connection and again to the
    /// handshake, because a suspended process still accepts connections.
    ///
    /// # Errors
    /// If this server's own keys cannot be used.
    pub fn way_to(
        &self,
        to: &ServerName,
        at: SocketAddr,
        timeout: Duration,
    ) -> Result<Endpoint, IdentityError> {
        let used = self.active_pki();
        let shown = ClientTlsConfig::new()
            .identity(PemIdentity::from_pem(&used.server_pem, &used.server_key))
            .timeout(timeout);
        let wrong = |error: tonic::transport::Error| IdentityError::Crypto(root_cause(&error));
        let endpoint = Endpoint::from_shared(format!("https://{at}")).map_err(wrong)?;
        self.keys.answering()?.configure_endpoint(endpoint.connect_timeout(timeout), to, shown).map_err(wrong)
    }

    /// The configuration of [`Self::way_to`], for a caller that speaks HTTP/2 itself. It must connect to the name that
    /// [`server_domain`] gives.
    ///
    /// # Errors
    /// If this server's own keys cannot be used.
    #[doc(hidden)]
    pub fn member_tls(&self) -> Result<Arc<rustls::ClientConfig>, IdentityError> {
        let builder = rustls::ClientConfig::builder_with_provider(provider().into())
            .with_safe_default_protocol_versions()
            .map_err(|error| IdentityError::Crypto(error.to_string()))?;
        let own = SingleCertAndKey::from(self.keys.current_ring().certified_key.clone());
        let mut config = builder
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self.keys.answering()?))
            .with_client_cert_resolver(Arc::new(own));
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Arc::new(config))
    }

    /// A client configuration that enforces validity dates, as third-party clients do. Members never call
    /// each other with it.
    #[must_use]
    pub fn client_tls(&self, to: &ServerName) -> ClientTlsConfig {
        install_provider();
        let (keys, used) = (self.keys.current_ring(), self.active_pki());
        ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(keys.authorities()))
            .identity(PemIdentity::from_pem(&used.server_pem, &used.server_key))
            .domain_name(server_domain(to))
    }
}

impl Credentials {
    /// For an operator's calls. `ca_pem` is the cluster's authority; the server is checked by the
    /// address it is called at, or by `domain` (see [`server_domain`]) where that is known.
    #[must_use]
    pub fn client_tls(&self, ca_pem: &str, domain: Option<&str>) -> ClientTlsConfig {
        install_provider();
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(ca_pem))
            .identity(PemIdentity::from_pem(&self.certificate, &self.key));
        match domain {
            Some(domain) => tls.domain_name(domain),
            None => tls,
        }
    }
}

/// The message of an error's root cause.
fn root_cause(error: &dyn Error) -> String {
    let mut last = error;
    while let Some(source) = last.source() {
        last = source;
    }
    last.to_string()
}

/// Explains a failed connection to an operator, if TLS caused the failure.
#[must_use]
pub fn explain_tls(error: &(dyn Error + 'static)) -> Option<String> {
    let mut next = Some(error);
    while let Some(error) = next {
        let io = error.downcast_ref::<std::io::Error>();
        // tokio wraps what rustls says into an `io::Error`, whose `source` skips it.
        let inner = io.and_then(std::io::Error::get_ref).and_then(|e| e.downcast_ref::<rustls::Error>());
        if let Some(tls) = inner.or_else(|| error.downcast_ref::<rustls::Error>()) {
            return Some(explain(tls));
        }
        // An alert that comes after the handshake (TLS 1.3 refuses clients late) passes through
        // HTTP/2, which keeps nothing but its text.
        if let Some(alert) =
            io.map(ToString::to_string).and_then(|t| Some(t.split_once(ALERT_PREFIX)?.1.to_owned()))
        {
            let known = [UnknownCA, DecryptError, BadCertificate, CertificateExpired];
            let found = known.into_iter().find(|a| alert.starts_with(&format!("{a:?}")));
            return Some(match found {
                Some(found) => explain(&rustls::Error::AlertReceived(found)),
                None => format!("TLS: {ALERT_PREFIX}{alert} (TSK-1111)"),
            });
        }
        next = error.source();
    }
    None
}

/// The prefix of rustls's message for a TLS alert.
const ALERT_PREFIX: &str = "received fatal alert: ";

fn explain(error: &rustls::Error) -> String {
    let text = match error {
        rustls::Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        ) => "its certificate belongs to another cluster",
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => "another server of the cluster answers there",
        rustls::Error::InvalidCertificate(CertificateError::InvalidPurposeContext { .. }) => {
            "its certificate is not a server's"
        }
        rustls::Error::InvalidCertificate(CertificateError::Revoked) => {
            "its key was revoked: that server has a new key, or was removed"
        }
        rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => {
            "its certificate has expired by this machine's clock: check both clocks; a running server renews its own"
        }
        rustls::Error::AlertReceived(UnknownCA | DecryptError | BadCertificate) => {
            "it says that our certificate belongs to another cluster"
        }
        rustls::Error::AlertReceived(CertificateExpired) => "it says that our certificate has expired",
        rustls::Error::InvalidMessage(_) => "the peer does not speak TLS",
        other => return format!("TLS: {other} (TSK-1111)"),
    };
    format!("{text} (TSK-1111)")
}
