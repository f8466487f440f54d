//! Password hashing: PBKDF2 with HMAC-SHA-256 and a random salt, stored as
//! `$pbkdf2-sha256$i=ROUNDS$SALT$DIGEST` so that the iteration count can be raised later.

use std::{num::NonZeroU32, sync::LazyLock};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD as BASE64};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};

use super::{IdentityError, pki::random};

/// Costs a few tenths of a second for each check, and for each guess of an attacker.
const ROUNDS: u32 = 600_000;
/// The highest iteration count accepted in a stored hash.
const MAX_ROUNDS: u32 = 10_000_000;
const ALGORITHM_ID: &str = "pbkdf2-sha256";
const DIGEST_LEN: usize = 32;

/// A dummy hash, so that an unknown user takes as long to reject as a wrong password.
static DUMMY_HASH: LazyLock<String> = LazyLock::new(|| encode_digest(ROUNDS, &[0; 16], &[0; DIGEST_LEN]));

fn encode_digest(rounds: u32, salt: &[u8], digest: &[u8]) -> String {
    format!("${ALGORITHM_ID}$i={rounds}${}${}", BASE64.encode(salt), BASE64.encode(digest))
}

/// Hashes a password. Takes a few tenths of a second of CPU time.
///
/// # Errors
/// If the system's random number generator fails.
pub fn digest_of(password: &str) -> Result<String, IdentityError> {
    let (salt, mut digest) = (random::<16>()?, [0; DIGEST_LEN]);
    let rounds = NonZeroU32::new(ROUNDS).unwrap_or(NonZeroU32::MAX);
    pbkdf2::derive(PBKDF2_HMAC_SHA256, rounds, &salt, password.as_bytes(), &mut digest);
    Ok(encode_digest(ROUNDS, &salt, &digest))
}

/// Verifies a password. Without a digest it returns `false`, and takes just as long.
#[must_use]
pub fn verify_password(password: &str, digest: Option<&str>) -> bool {
    let fits = matches_digest(password, digest.unwrap_or(&DUMMY_HASH));
    fits == Some(true) && digest.is_some()
}

/// `None` if the digest is malformed or unsupported.
fn matches_digest(password: &str, digest: &str) -> Option<bool> {
    let mut parts = digest.strip_prefix('$')?.split('$');
    let (kind, rounds) = (parts.next()?, parts.next()?.strip_prefix("i=")?.parse::<NonZeroU32>().ok()?);
    let (salt, digest) = (BASE64.decode(parts.next()?).ok()?, BASE64.decode(parts.next()?).ok()?);
    if kind != ALGORITHM_ID || rounds.get() > MAX_ROUNDS || digest.len() < DIGEST_LEN {
        return None;
    }
    Some(pbkdf2::verify(PBKDF2_HMAC_SHA256, rounds, &salt, password.as_bytes(), &digest).is_ok())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_the_password_fits_and_two_digests_of_it_differ() {
        let password = "a sash over both shoulders";
        let (one, other) = (digest_of(password).unwrap(), digest_of(password).unwrap());
        assert!(
            one != other && one.starts_with("$pbkdf2-sha256$i=600000$") && !one.contains("sash"),
            "{one}"
        );
        assert!(verify_password(password, Some(&one)));
        assert!(!verify_password("a sash over one shoulder", Some(&one)) && !verify_password(password, None));
    }

    #[test]
    fn it_is_the_usual_digest() {
        // A test vector from RFC 7914, section 11.
        let digest = "55ac046e56e3089fec1691c22544b605f94185216dde0465e68b9d57c20dacbc";
        let bytes: Vec<u8> =
            (0..64).step_by(2).map(|at| u8::from_str_radix(&digest[at..at + 2], 16).unwrap()).collect();
        assert_eq!(matches_digest("passwd", &encode_digest(1, b"salt", &bytes)), Some(true));
        assert_eq!(matches_digest("passwd", &encode_digest(2, b"salt", &bytes)), Some(false));
    }

    #[test]
    fn an_invalid_digest_matches_nothing() {
        let no_rounds = "$pbkdf2-sha256$i=0$AAAA$AAAA";
        let too_many = encode_digest(u32::MAX, &[0; 16], &[0; DIGEST_LEN]);
        for wrong in ["", "$", "x", "$scrypt$i=1$AAAA$AAAA", no_rounds, "$pbkdf2-sha256$i=1$AAAA$", &too_many]
        {
            assert!(!verify_password("", Some(wrong)), "{wrong}");
        }
    }
}
