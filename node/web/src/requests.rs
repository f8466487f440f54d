//! Parses HTTP requests, and rejects those with a wrong host, a foreign origin or an oversized body.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use axum::{
    body::{Body, to_bytes},
    http::{HeaderMap, StatusCode, Uri, header, request::Parts},
};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

use super::language::t;

/// In bytes; far above the size of any ordinary form.
pub const MAX_FORM_BYTES: usize = 16 << 10;
/// The timeout for reading a form.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// The status and message for a rejected request.
#[derive(Debug, PartialEq, Eq)]
pub struct HttpRejection(pub StatusCode, pub String);

/// The fields of a form or a query string.
pub type Fields = BTreeMap<String, String>;

/// Percent-encodes a URL component.
#[must_use]
pub fn quoted(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

fn percent_decoded(text: &str) -> String {
    percent_decode(text.as_bytes()).decode_utf8_lossy().into_owned()
}

/// Parses `a=b&c=d`. The last value of a repeated name wins.
#[must_use]
pub fn fields(text: &str) -> Fields {
    pairs(text).into_iter().collect()
}

/// Parses `a=b&c=d`, keeping the order and repeated names.
#[must_use]
pub fn pairs(text: &str) -> Vec<(String, String)> {
    let pairs = text.split('&').filter(|pair| !pair.is_empty());
    pairs
        .map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (percent_decoded(&name.replace('+', " ")), percent_decoded(&value.replace('+', " ")))
        })
        .collect()
}

/// The decoded segments of a path.
#[must_use]
pub fn segments(path: &str) -> Vec<String> {
    path.split('/').filter(|part| !part.is_empty()).map(percent_decoded).collect()
}

/// The requested host and port, in lower case.
#[must_use]
pub fn host(uri: &Uri, headers: &HeaderMap) -> Option<String> {
    let host_header = headers.get(header::HOST).and_then(|value| value.to_str().ok());
    uri.authority()
        .map(ToString::to_string)
        .or_else(|| host_header.map(str::to_owned))
        .map(|host| host.to_lowercase())
}

/// Strips the port from a host.
#[must_use]
pub fn name_of(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or(rest),
        None => host.split(':').next().unwrap_or(host),
    }
}

/// Checks the requested host, against DNS rebinding.
///
/// # Errors
/// If it is not an IP address, `localhost` or a name that `known` accepts.
pub fn check_host(host: Option<&str>, known: impl Fn(&str) -> bool) -> Result<(), HttpRejection> {
    let name = host.map(name_of).unwrap_or_default();
    if name.parse::<IpAddr>().is_ok() || name == "localhost" || known(name) {
        return Ok(());
    }
    let text = t!(
        "Unknown host name {name}. Use the server's address, or add the name to TASUKI_WEB on every server.",
        name = format!("{name:?}")
    );
    Err(HttpRejection(StatusCode::MISDIRECTED_REQUEST, text))
}

/// Checks that a form is same-origin, against CSRF. `own` are the requested host and that of the public URL.
///
/// A reverse proxy replaces the host. Then the browser's `Sec-Fetch-Site`, which no page can set, must confirm that the
/// form is same-origin, and the origin must pass the host check.
///
/// # Errors
/// If the origin is another site, or the browser does not send it.
pub fn check_origin(
    headers: &HeaderMap,
    own: &[&str],
    known: impl Fn(&str) -> bool,
) -> Result<(), HttpRejection> {
    let header_value = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let is_same_origin = header_value("sec-fetch-site") == Some("same-origin");
    let origin = header_value("origin").map(str::to_lowercase);
    let is_own = match origin.as_deref().map(|origin| origin.strip_prefix("https://")) {
        Some(Some(host)) => own.contains(&host) || is_same_origin && check_host(Some(host), known).is_ok(),
        Some(None) => false,
        None => is_same_origin,
    };
    if is_own {
        return Ok(());
    }
    let text = t!(
        "The request came from {from}, not from https://{host}: nothing was done. Behind a reverse proxy, set \
         TASUKI_WEB_URL to its https URL on every server. (TSK-1936)",
        from = origin.as_deref().unwrap_or(t!("an unknown origin")),
        host = own.first().copied().unwrap_or_default()
    );
    Err(HttpRejection(StatusCode::FORBIDDEN, text))
}

/// Reads a form.
///
/// # Errors
/// If the body is not a form, is too large, or times out.
pub async fn form(head: &Parts, body: Body) -> Result<Fields, HttpRejection> {
    text(head, body, MAX_FORM_BYTES).await.map(|text| fields(&text))
}

/// Like [`form`], but returns the raw body and takes a size limit.
///
/// # Errors
/// If the body is not a form, is too large, or times out.
pub async fn text(head: &Parts, body: Body, largest: usize) -> Result<String, HttpRejection> {
    let kind =
        head.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if !kind.starts_with("application/x-www-form-urlencoded") {
        let text = t!("The content type must be application/x-www-form-urlencoded.").to_owned();
        return Err(HttpRejection(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    match tokio::time::timeout(FORM_TIMEOUT, to_bytes(body, largest)).await {
        Ok(Ok(bytes)) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Ok(Err(_)) => {
            let text = t!("The form is larger than {largest} bytes, or incomplete.", largest);
            Err(HttpRejection(StatusCode::PAYLOAD_TOO_LARGE, text))
        }
        Err(_) => {
            let text = t!("The form did not arrive within {seconds} s.", seconds = FORM_TIMEOUT.as_secs());
            Err(HttpRejection(StatusCode::REQUEST_TIMEOUT, text))
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn names_come_back_as_they_were() {
        for name in ["web", "db#1", "a&b=c d+e", "<b>", "%41", "名前", "a/b"] {
            assert_eq!(fields(&format!("x=1&group={}", quoted(name)))["group"], name);
            assert_eq!(segments(&format!("/group/{}", quoted(name))), ["group", name]);
        }
        assert_eq!(
            fields("because=because+of+me&&to"),
            [("because", "because of me"), ("to", "")].map(|(a, b)| (a.to_owned(), b.to_owned())).into()
        );
    }

    #[test]
    fn a_server_answers_to_its_own_names_only() {
        let known = |name: &str| name == "kiki";
        for right in ["192.0.2.1:29003", "[2001:db8::1]:29003", "kiki:29003", "kiki", "localhost:1"] {
            assert!(check_host(Some(right), known).is_ok(), "{right}");
        }
        for wrong in [None, Some("example.com"), Some("kiki.example.com:29003"), Some("")] {
            assert_eq!(check_host(wrong, known).unwrap_err().0, StatusCode::MISDIRECTED_REQUEST, "{wrong:?}");
        }
    }

    #[test]
    fn forms_of_other_sites_are_refused() {
        let headers = |all: &[(&'static str, &str)]| -> HeaderMap {
            all.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
        };
        let check = |headers: &HeaderMap| {
            check_origin(headers, &["192.0.2.1:29003", "ha.example"], |name| name == "proxy")
        };
        for right in [
            headers(&[("origin", "https://192.0.2.1:29003")]),
            headers(&[("origin", "https://ha.example")]),
            headers(&[("sec-fetch-site", "same-origin")]),
            headers(&[("origin", "https://proxy:8443"), ("sec-fetch-site", "same-origin")]),
            headers(&[("origin", "https://192.0.2.9"), ("sec-fetch-site", "same-origin")]),
        ] {
            assert_eq!(check(&right), Ok(()), "{right:?}");
        }
        for wrong in [
            headers(&[]),
            headers(&[("origin", "null")]),
            headers(&[("origin", "http://192.0.2.1:29003")]),
            headers(&[("origin", "https://192.0.2.1")]),
            headers(&[("origin", "https://evil.example"), ("sec-fetch-site", "same-origin")]),
            headers(&[("sec-fetch-site", "same-site")]),
            headers(&[("origin", "https://ha.example:8443")]),
            headers(&[("origin", "https://proxy")]),
            headers(&[("origin", "https://proxy:8443"), ("sec-fetch-site", "same-site")]),
            headers(&[("origin", "https://192.0.2.9"), ("sec-fetch-site", "cross-site")]),
            headers(&[("origin", "http://proxy"), ("sec-fetch-site", "same-origin")]),
        ] {
            assert_eq!(check(&wrong).unwrap_err().0, StatusCode::FORBIDDEN, "{wrong:?}");
        }
    }
}
