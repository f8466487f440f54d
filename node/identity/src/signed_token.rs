//! Tokens that a server signs with its own key and every member accepts, such as web sessions. Each is bound
//! to one purpose. No secret is shared, so the tokens of a removed server become invalid.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD as BASE64};
use rcgen::{KeyPair, SigningKey as _};
use tasuki_core::{ids::Lineage, registry::State};
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

use super::{Caller, Identity, IdentityError, caller_from_certificates, check_certificate, keys::Keys, pki};

/// Domain separation from what TLS signs with the same key. Changing it invalidates all tokens.
const DOMAIN_SEPARATOR: &str = "what a server of a Tasuki cluster vouches for: ";

/// Signs and verifies tokens.
pub struct TokenSigner {
    lineage: Lineage,
    keys: Keys,
}

impl fmt::Debug for TokenSigner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Voucher").field("lineage", &self.lineage).finish_non_exhaustive()
    }
}

impl Identity {
    /// A signer and verifier that uses this server's current keys.
    ///
    /// # Errors
    /// If the server's key cannot be parsed.
    pub fn voucher(&self) -> Result<TokenSigner, IdentityError> {
        KeyPair::from_pem(&self.active_pki().server_key).map_err(pki::crypto_error)?;
        Ok(TokenSigner { lineage: self.lineage().clone(), keys: self.keys.clone() })
    }
}

impl TokenSigner {
    /// Signs `content` for one purpose. The token is not encrypted.
    ///
    /// # Errors
    /// If the key cannot be used.
    pub fn vouch(&self, purpose: &str, content: &[u8]) -> Result<String, IdentityError> {
        let used = self.keys.current_ring().key_sets.used().clone();
        let key = KeyPair::from_pem(&used.server_key).map_err(pki::crypto_error)?;
        let signature = key.sign(&self.signed_bytes(purpose, content)).map_err(pki::crypto_error)?;
        let certificate = pki::certificates(&used.server_pem).map_err(IdentityError::Crypto)?.remove(0);
        let parts: [&[u8]; 3] = [content, &signature, &certificate];
        Ok(parts.map(|part| BASE64.encode(part)).join("."))
    }

    /// Returns a token's content, if a server of this cluster signed it for this purpose.
    ///
    /// # Errors
    /// If the token is malformed, or its signature or signer is invalid.
    pub fn vouched(&self, purpose: &str, text: &str, registry: &State) -> Result<Vec<u8>, String> {
        let parts: Option<Vec<Vec<u8>>> = text.split('.').map(|part| BASE64.decode(part).ok()).collect();
        let Some([content, signature, certificate]) = parts.as_deref() else {
            return Err("it does not have three parts".to_owned());
        };
        let certificate = CertificateDer::from(certificate.as_slice());
        let parsed = webpki::EndEntityCert::try_from(&certificate).map_err(|error| error.to_string())?;
        let message = self.signed_bytes(purpose, content);
        parsed
            .verify_signature(webpki::ring::ECDSA_P256_SHA256, &message, signature)
            .map_err(|_| "the signature does not match the content".to_owned())?;
        let signed = self.keys.current_ring().check(&certificate, &[], UnixTime::now());
        signed.map_err(|error| error.to_string())?;
        let chain = [certificate.clone()];
        let by = caller_from_certificates(&chain, &self.lineage).map_err(|error| error.to_string())?;
        let key = pki::key_fingerprint(&certificate).ok_or("its certificate has no key")?;
        match &by {
            Caller::Server(server) if registry.speaks_for_others(server) => {
                check_certificate(&by, &key, registry).map_err(|error| error.to_string())?;
            }
            other => return Err(format!("{other} may not sign tokens")),
        }
        Ok(content.clone())
    }

    fn signed_bytes(&self, purpose: &str, content: &[u8]) -> Vec<u8> {
        [
            DOMAIN_SEPARATOR.as_bytes(),
            purpose.as_bytes(),
            b"\0",
            self.lineage.as_str().as_bytes(),
            b"\0",
            content,
        ]
        .concat()
    }
}
