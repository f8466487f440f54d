//! TLS for probes. Certificates are verified against the system's certificate authorities, or those in a
//! configured file.

use std::sync::Arc;

use tasuki_core::monitor::ProbeError;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::Duration,
};
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        ClientConfig, RootCertStore,
        crypto::ring,
        pki_types::{CertificateDer, ServerName, pem::PemObject as _},
    },
};

use crate::slots::BlockingSlots;

/// Reads the CA certificates again for each probe, since they can be replaced while Tasuki runs.
pub(crate) async fn connector(
    ca: Option<String>,
    slots: &BlockingSlots,
    limit: Duration,
) -> Result<TlsConnector, ProbeError> {
    let what = format!("reading {}", ca.as_deref().unwrap_or("the system's certificates"));
    let trusted =
        slots.run(&what, limit, move || load_roots(ca.as_deref())).await?.map_err(ProbeError::NotRun)?;
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| ProbeError::NotRun(error.to_string()))?;
    let config = builder.with_root_certificates(trusted).with_no_client_auth();
    Ok(TlsConnector::from(Arc::new(config)))
}

fn load_roots(ca: Option<&str>) -> Result<RootCertStore, String> {
    let mut trusted = RootCertStore::empty();
    let Some(ca) = ca else {
        let found = rustls_native_certs::load_native_certs();
        // Skip certificates of unsupported kinds.
        trusted.add_parsable_certificates(found.certs);
        let why = || found.errors.first().map_or_else(String::new, |error| format!(": {error}"));
        let empty = trusted.is_empty();
        return if empty { Err(format!("this server has no CA certificates{}", why())) } else { Ok(trusted) };
    };
    let wrong = |error: &dyn std::fmt::Display| format!("{ca} cannot be used: {error}");
    for certificate in CertificateDer::pem_file_iter(ca).map_err(|error| wrong(&error))? {
        trusted.add(certificate.map_err(|error| wrong(&error))?).map_err(|error| wrong(&error))?;
    }
    if trusted.is_empty() { Err(wrong(&"it contains no certificate")) } else { Ok(trusted) }
}

pub(crate) async fn handshake<S: AsyncRead + AsyncWrite + Unpin>(
    tls: &TlsConnector,
    name: &str,
    stream: S,
) -> Result<TlsStream<S>, String> {
    let name = ServerName::try_from(name.to_owned()).map_err(|error| error.to_string())?;
    tls.connect(name, stream).await.map_err(|error| error.to_string())
}
