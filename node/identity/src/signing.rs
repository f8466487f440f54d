//! Signatures by the cluster's CA on data other than certificates. Every server holds the CA key, and
//! verification needs only the CA certificate.

use rcgen::{KeyPair, SigningKey};

use super::{Identity, IdentityError, pki};

impl Identity {
    /// Signs `content` with the CA key.
    ///
    /// # Errors
    /// If the CA key cannot be used.
    pub fn sign(&self, content: &[u8]) -> Result<String, IdentityError> {
        let key = KeyPair::from_pem(&self.active_pki().ca_key).map_err(pki::crypto_error)?;
        Ok(pki::hex(&key.sign(content).map_err(pki::crypto_error)?))
    }

    /// Verifies a signature by one of the trusted CAs.
    ///
    /// # Errors
    /// If the signature is malformed or does not match.
    pub fn verify(&self, content: &[u8], signature: &str) -> Result<(), String> {
        let signature = decode_hex(signature).ok_or("the signature is not hexadecimal")?;
        for authority in pki::certificates(&self.ca_pem())? {
            let authority = webpki::EndEntityCert::try_from(&authority).map_err(|error| error.to_string())?;
            if authority.verify_signature(webpki::ring::ECDSA_P256_SHA256, content, &signature).is_ok() {
                return Ok(());
            }
        }
        Err("the signature does not match the content".to_owned())
    }
}

fn decode_hex(hex: &str) -> Option<Vec<u8>> {
    let digits = hex.as_bytes();
    if !digits.len().is_multiple_of(2) {
        return None;
    }
    let pairs = digits.as_chunks::<2>().0.iter();
    pairs.map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok()).collect()
}
