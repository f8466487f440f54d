//! Tests against mock PostgreSQL servers. A real one is tested in `tests/real.rs`.
#![allow(clippy::unwrap_used)]

use tasuki_core::config::Value;

use crate::dialogue::mock::{self, LIMIT, outcome, seen, serve, text};

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[kind][..], &u32::try_from(body.len() + 4).unwrap().to_be_bytes(), body].concat()
}

fn refusal(severity: &str, code: &str, error_text: &str) -> Vec<u8> {
    message(b'E', format!("S{severity}\0V{severity}\0C{code}\0M{error_text}\0\0").as_bytes())
}

fn auth_request(method: u32, more: &[u8]) -> Vec<u8> {
    message(b'R', &[&method.to_be_bytes()[..], more].concat())
}

fn ready() -> Vec<u8> {
    [auth_request(0, b""), message(b'S', b"server_version\x0015\0"), message(b'Z', b"I")].concat()
}

#[tokio::test]
async fn a_server_that_asks_who_we_are_is_well_and_one_that_starts_is_not() {
    for well in
        [auth_request(10, b"SCRAM-SHA-256\0\0"), refusal("FATAL", "28000", "role \"tasuki\" does not exist")]
    {
        let server = serve("", move |_| well.clone()).await;
        assert_eq!(seen("postgresql", server.at, &[], LIMIT).await, Ok(()));
        server.expect_received(b"\0\0\0\x2D\0\x03\0\0user\0tasuki\0application_name\0tasuki\0\0").await;
    }
    for (code, error_text) in
        [("57P03", "the database system is starting up"), ("53300", "sorry, too many clients")]
    {
        let server = serve("", move |_| refusal("FATAL", code, error_text)).await;
        let why = seen("postgresql", server.at, &[], LIMIT).await.unwrap_err();
        assert_eq!(why, format!("the login at {}: \"FATAL: {error_text}\"", server.at));
    }
}

#[tokio::test]
async fn errors_are_classified_by_their_sqlstate() {
    let user = [("user", text("watch")), ("query", text("SELECT 1"))];
    for (code, anonymous, with_user) in [
        ("53300", "degraded", "degraded"),
        ("28P01", "healthy", "degraded"),
        ("08P01", "healthy", "degraded"), // PgBouncer's only code
        ("57P03", "failed", "failed"),
    ] {
        let server = serve("", move |_| refusal("FATAL", code, "text")).await;
        let found =
            (outcome("postgresql", server.at, &[]).await, outcome("postgresql", server.at, &user).await);
        assert_eq!(found, (anonymous, with_user), "{code}");
    }
    for (code, expected) in
        [("42501", "degraded"), ("55P03", "degraded"), ("22012", "failed"), ("58030", "failed")]
    {
        let answer =
            move |asked: &[u8]| if asked[0] == b'Q' { refusal("ERROR", code, "text") } else { ready() };
        let server = serve("", answer).await;
        assert_eq!(outcome("postgresql", server.at, &user).await, expected, "{code}");
    }
    let kerberos = serve("", |_| auth_request(7, b"")).await;
    assert_eq!(outcome("postgresql", kerberos.at, &user).await, "not run");
}

#[tokio::test]
async fn a_read_only_data_file_is_a_failure_unlike_a_missing_grant() {
    for (source, expected) in [("md.c", "failed"), ("postinit.c", "degraded")] {
        let error = message(b'E', format!("SFATAL\0C42501\0Mtext\0F{source}\0\0").as_bytes());
        let server = serve("", move |_| error.clone()).await;
        assert_eq!(outcome("postgresql", server.at, &[("user", text("watch"))]).await, expected, "{source}");
    }
}

#[tokio::test]
async fn a_query_has_to_be_answered_without_an_error() {
    let server = serve("", |asked| match asked {
        b"Q\0\0\0\x0DSELECT 1\0" => [
            message(b'T', &[0; 9]),
            message(b'D', &[0; 9]),
            message(b'C', b"SELECT 1\0"),
            message(b'Z', b"I"),
        ]
        .concat(),
        [b'Q', ..] => [refusal("ERROR", "42P01", "no such table"), message(b'Z', b"I")].concat(),
        _ => ready(),
    })
    .await;
    let ask = |query: &str| [("user", text("watch")), ("query", text(query))];
    assert_eq!(seen("postgresql", server.at, &ask("SELECT 1"), LIMIT).await, Ok(()));
    let why = seen("postgresql", server.at, &ask("SELECT 2"), LIMIT).await.unwrap_err();
    assert_eq!(why, format!("the query at {}: \"ERROR: no such table\"", server.at));
    // Any number of rows is accepted.
    let endless = serve("", |asked| match asked {
        [b'Q', ..] => message(b'D', &[b'x'; 4096]).repeat(1000),
        _ => ready(),
    })
    .await;
    assert_eq!(seen("postgresql", endless.at, &ask("SELECT 1"), LIMIT).await, Ok(()));
}

/// The password is neither sent over an unencrypted connection nor shown in messages.
#[tokio::test]
async fn the_password_is_not_told() {
    let own = [("user", text("watch")), ("password", text("pencil"))];
    for (method, expected) in [(3, "`tls = true`"), (7, "not supported")] {
        let server = serve("", move |_| auth_request(method, &[0; 4])).await;
        let why = seen("postgresql", server.at, &own, LIMIT).await.unwrap_err();
        assert!(why.contains(expected) && !why.contains("pencil"), "{why}");
        server.expect_received(b"\0\0\0\x2C\0\x03\0\0user\0watch\0application_name\0tasuki\0\0").await;
    }
    let server = serve("", |_| auth_request(3, b"")).await;
    let why = seen("postgresql", server.at, &own[..1], LIMIT).await.unwrap_err();
    assert!(why.ends_with("there is no `password_file`"), "{why}");
}

#[tokio::test]
async fn tls_is_asked_for_first_and_not_done_without() {
    let tls = [("tls", Value::Boolean(true))];
    let without = serve("", |_| "N").await;
    let why = seen("postgresql", without.at, &tls, LIMIT).await.unwrap_err();
    assert_eq!(why, format!("the TLS request to {}: the server does not support TLS", without.at));
    without.expect_received(b"\0\0\0\x08\x04\xD2\x16\x2F").await;
    // Data before the TLS handshake is unauthenticated.
    let mixed = serve("", |_| "SZ").await;
    let why = seen("postgresql", mixed.at, &tls, LIMIT).await.unwrap_err();
    assert!(why.starts_with(&format!("TLS with {}", mixed.at)), "{why}");
}

#[tokio::test]
async fn who_is_absent_silent_or_endless_is_told() {
    mock::sick("postgresql", &[]).await;
}
