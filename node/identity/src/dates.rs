//! Validity dates of certificates. They are enforced for operators. In members' certificates they serve only
//! ordinary TLS clients, such as browsers, `grpcurl` or `tasuki` on a laptop. Members check each other's keys
//! against the registry instead, so a wrong clock or a long outage locks no server out.

use std::time::Duration;

use tasuki_core::time::WallTime;
use tokio_rustls::rustls::pki_types::{CertificateDer, UnixTime};

/// The time at which members' certificates are verified, 2000-01-02: all of them are valid then.
pub(super) fn fixed_verification_time() -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(946_771_200))
}

/// A certificate's `notAfter`.
pub(super) fn not_after(certificate: &CertificateDer<'_>) -> Option<WallTime> {
    let (_, whole, _) = split_der_element(certificate)?;
    let (_, mut rest, _) = split_der_element(whole)?;
    // Skips the version, serial number, algorithm and issuer.
    for _ in 0..4 {
        rest = split_der_element(rest)?.2;
    }
    let (_, dates, _) = split_der_element(rest)?;
    let (kind, end, _) = split_der_element(split_der_element(dates)?.2)?;
    let digits = std::str::from_utf8(end).ok()?.strip_suffix('Z')?;
    // A year before 2050 has two digits.
    let text = if kind == UTC_TIME { format!("20{digits}") } else { digits.to_owned() };
    let number = |from: usize, to: usize| text.get(from..to)?.parse::<u64>().ok();
    let date = WallTime::of_date(number(0, 4)?, number(4, 6)?, number(6, 8)?);
    let seconds = number(8, 10)? * 3600 + number(10, 12)? * 60 + number(12, 14)?;
    Some(WallTime(date.0 + seconds * 1000))
}

/// The DER tag of `UTCTime`, which has a two-digit year.
const UTC_TIME: u8 = 0x17;

/// Splits the first DER element into its tag, its content and the remaining input.
fn split_der_element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let [kind, first, rest @ ..] = der else { return None };
    let (length, rest) = match first.checked_sub(0x80) {
        None => (usize::from(*first), rest),
        Some(digits @ 0..=4) => {
            let (digits, rest) = rest.split_at_checked(usize::from(digits))?;
            (digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit)), rest)
        }
        Some(_) => return None,
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((*kind, content, rest))
}
