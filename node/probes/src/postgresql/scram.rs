//! The client side of SCRAM-SHA-256 (RFC 5802, RFC 7677).

use std::num::NonZeroU32;

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use ring::{
    digest::{SHA256, digest},
    hmac,
    pbkdf2::{PBKDF2_HMAC_SHA256, derive},
    rand::{SecureRandom as _, SystemRandom},
};
use tokio::task::spawn_blocking;

pub(super) const MECHANISM: &[u8] = b"SCRAM-SHA-256";

/// Maximum iterations that a server may demand: about a second of CPU time.
const MAX_ROUNDS: u32 = 1 << 20;

pub(super) struct Client {
    /// `client-first-message-bare`: an empty user name (the server has it already) and our nonce.
    first_bare: String,
}

impl Client {
    pub(super) fn new() -> Result<Self, String> {
        let mut number = [0; 18];
        SystemRandom::new().fill(&mut number).map_err(|_| "cannot generate random numbers")?;
        Ok(Self { first_bare: format!("n=,r={}", BASE64.encode(number)) })
    }

    pub(super) fn first_message(&self) -> String {
        format!("n,,{}", self.first_bare)
    }

    /// Returns the client's final message, and the server's expected one.
    pub(super) async fn final_message(
        self,
        asked: String,
        password: Vec<u8>,
    ) -> Result<(String, String), String> {
        // Key derivation is slow by design.
        let answered = spawn_blocking(move || compute_final_message(&self.first_bare, &asked, &password));
        answered.await.map_err(|error| error.to_string())?
    }
}

fn compute_final_message(first: &str, asked: &str, password: &[u8]) -> Result<(String, String), String> {
    let invalid_challenge = || "invalid SCRAM challenge".to_owned();
    let field = |name: &str| {
        asked.split(',').find_map(|field| field.strip_prefix(name)).ok_or_else(invalid_challenge)
    };
    let (number, rounds) = (field("r=")?, field("i=")?.parse().ok().and_then(NonZeroU32::new));
    let salt = BASE64.decode(field("s=")?).map_err(|_| invalid_challenge())?;
    let own = first.split_once(",r=").map_or("", |(_, own)| own);
    let rounds = rounds.filter(|rounds| rounds.get() <= MAX_ROUNDS).ok_or_else(invalid_challenge)?;
    if !number.starts_with(own) || number.len() == own.len() {
        return Err(invalid_challenge());
    }
    let mut salted = [0; 32];
    derive(PBKDF2_HMAC_SHA256, rounds, &salt, password, &mut salted);
    let sign = |key: &[u8], text: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text);
    let last = format!("c=biws,r={number}");
    let all = format!("{first},{asked},{last}");
    let key = sign(&salted, b"Client Key");
    let signature = sign(digest(&SHA256, key.as_ref()).as_ref(), all.as_bytes());
    let proof: Vec<u8> =
        key.as_ref().iter().zip(signature.as_ref()).map(|(key, other)| key ^ other).collect();
    let expected = sign(sign(&salted, b"Server Key").as_ref(), all.as_bytes());
    Ok((format!("{last},p={}", BASE64.encode(proof)), format!("v={}", BASE64.encode(expected))))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const FIRST: &str = "n=user,r=rOprNGfwEbeRWgbNEkqO";
    const NUMBER: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

    /// The example of RFC 7677.
    #[test]
    fn it_counts_as_the_standard_does() {
        let asked = format!("r={NUMBER},s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096");
        let (answer, expected) = compute_final_message(FIRST, &asked, b"pencil").unwrap();
        assert_eq!(answer, format!("c=biws,r={NUMBER},p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="));
        assert_eq!(expected, "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    }

    #[test]
    fn a_server_that_asks_for_something_else_gets_nothing() {
        let salt = "s=W22ZaJ0SNY7soEsUEjb6gQ==";
        let wrong = [
            String::new(),
            format!("r={NUMBER},{salt},i=0"),
            format!("r={NUMBER},{salt},i=4000000000"),
            format!("r={NUMBER},s=?,i=4096"),
            format!("r=somebodyelses,{salt},i=4096"),
            format!("r=rOprNGfwEbeRWgbNEkqO,{salt},i=4096"),
        ];
        for asked in wrong {
            assert!(compute_final_message(FIRST, &asked, b"pencil").is_err(), "{asked}");
        }
    }
}
