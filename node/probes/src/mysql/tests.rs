//! Tests against mock MySQL servers. Real ones are tested in `tests/real.rs`.
#![allow(clippy::unwrap_used)]

use tasuki_core::config::Value;

use super::*;
use crate::dialogue::mock::{self, LIMIT, outcome, seen, serve, text};

const NUMBER: &[u8] = b"abcdefghijklmnopqrst";

fn hello(can: CapabilityFlags) -> Vec<u8> {
    let can = can.bits().to_le_bytes();
    let facts = [0, can[0], can[1], 45, 2, 0, can[2], can[3], 21];
    let parts = [&b"\x0A8.4.0\0\x07\0\0\0"[..], &NUMBER[..8], &facts, &[0; 10], &NUMBER[8..], b"\0"];
    packet(0, &[parts.concat(), b"caching_sha2_password\0".to_vec()].concat())
}

fn refusal(number: u8, code: u16, message: &str) -> Vec<u8> {
    packet(number, &[&[0xFF][..], &code.to_le_bytes(), message.as_bytes()].concat())
}

fn switch(plugin: &str) -> Vec<u8> {
    packet(2, &[&[0xFE][..], plugin.as_bytes(), &[0], NUMBER, &[0]].concat())
}

const DONE: &[u8] = &[7, 0, 0, 2, 0, 0, 0, 2, 0, 0, 0];

#[tokio::test]
async fn a_server_that_refuses_us_is_well_and_one_that_is_full_is_not() {
    let message = "#28000Access denied for user 'tasuki'@'localhost' (using password: NO)";
    let well = serve(hello(BASELINE), move |_| refusal(2, 1045, message)).await;
    assert_eq!(seen("mysql", well.at, &[], LIMIT).await, Ok(()));
    let far = serve(refusal(0, 1130, "Host '10.1.0.85' is not allowed to connect"), |_| "").await;
    assert_eq!(seen("mysql", far.at, &[], LIMIT).await, Ok(()));
    let full = serve(refusal(0, 1040, "#08004Too many connections"), |_| "").await;
    let why = seen("mysql", full.at, &[], LIMIT).await.unwrap_err();
    assert_eq!(why, format!("the greeting of {}: \"ERROR 1040 (08004): Too many connections\"", full.at));
    let why = seen("mysql", well.at, &[("user", text("watch"))], LIMIT).await.unwrap_err();
    assert!(why.starts_with(&format!("the login at {}: \"ERROR 1045 (28000): Access", well.at)), "{why}");
}

#[tokio::test]
async fn a_query_has_to_be_answered_without_an_error() {
    let end = |number| packet(number, &[0xFE, 0, 0, 2, 0]);
    let server = serve(hello(BASELINE), move |asked| match asked {
        b"\x09\0\0\0\x03SELECT 1" => {
            [packet(1, &[1]), packet(2, &[3; 30]), end(3), packet(4, b"\x011"), end(5)].concat()
        }
        b"\x05\0\0\0\x03DO 1" => packet(1, &DONE[4..]),
        b"\x05\0\0\0\x03DO 2" => {
            [packet(1, &[1]), packet(2, &[3; 30]), end(3), refusal(4, 1317, "Stopped")].concat()
        }
        b"\x05\0\0\0\x03DO 3" => packet(1, b"\xFB/etc/shadow"),
        _ => DONE.to_vec(),
    })
    .await;
    let ask = |query: &str| [("user", text("watch")), ("query", text(query))];
    for query in ["SELECT 1", "DO 1"] {
        assert_eq!(seen("mysql", server.at, &ask(query), LIMIT).await, Ok(()));
    }
    let why = seen("mysql", server.at, &ask("DO 2"), LIMIT).await.unwrap_err();
    assert_eq!(why, format!("the query at {}: \"ERROR 1317: Stopped\"", server.at));
    let why = seen("mysql", server.at, &ask("DO 3"), LIMIT).await.unwrap_err();
    assert!(why.ends_with("the server requested a local file"), "{why}");
    // Any number of rows is accepted.
    let endless = serve(hello(BASELINE), move |asked| match asked {
        [_, _, _, 0, 3, ..] => {
            [packet(1, &[1]), packet(2, &[3; 30]), end(3), packet(4, &[b'x'; 4096]).repeat(1000)].concat()
        }
        _ => DONE.to_vec(),
    })
    .await;
    assert_eq!(seen("mysql", endless.at, &ask("SELECT 1"), LIMIT).await, Ok(()));
}

#[tokio::test]
async fn errors_are_classified_by_their_code() {
    let user = [("user", text("watch")), ("query", text("DO 1"))];
    for (code, anonymous, with_user) in [
        (1524, "healthy", "degraded"), // the plugin that MySQL has picked for an unknown user is not loaded
        (1045, "healthy", "degraded"),
        (1040, "degraded", "degraded"),
        (1053, "failed", "failed"),
    ] {
        let server = serve(hello(BASELINE), move |_| refusal(2, code, "#HY000text")).await;
        let found = (outcome("mysql", server.at, &[]).await, outcome("mysql", server.at, &user).await);
        assert_eq!(found, (anonymous, with_user), "{code}");
    }
    for code in [1040, 1129] {
        let server = serve(refusal(0, code, "text"), |_| "").await;
        assert_eq!(outcome("mysql", server.at, &[]).await, "degraded", "{code}");
    }
    for (code, message, expected) in [(1142, "#42000denied", "degraded"), (1030, "#HY000engine", "failed")] {
        let answer =
            move |asked: &[u8]| if asked[3] == 0 { refusal(1, code, message) } else { DONE.to_vec() };
        let server = serve(hello(BASELINE), answer).await;
        assert_eq!(outcome("mysql", server.at, &user).await, expected, "{code}");
    }
}

/// The password is neither sent over an unencrypted connection nor shown in messages.
#[tokio::test]
async fn a_plugin_that_cannot_be_used_gets_an_empty_answer() {
    let own = [("user", text("watch")), ("password", text("pencil"))];
    for (plugin, expected) in [("mysql_clear_password", "`tls = true`"), ("dialog", "not supported")] {
        let answer =
            move |asked: &[u8]| if asked[3] == 1 { switch(plugin) } else { refusal(5, 1045, "denied") };
        let server = serve(hello(BASELINE), answer).await;
        let why = seen("mysql", server.at, &own, LIMIT).await.unwrap_err();
        assert!(why.contains(expected) && !why.contains("pencil"), "{why}");
        assert!(server.received().ends_with(&packet(3, b"")));
        assert_eq!(outcome("mysql", server.at, &own).await, "not run");
    }
    let native = serve(hello(BASELINE), |asked| match asked[3] {
        1 => switch("mysql_native_password"),
        _ => [&DONE[..3], &[4], &DONE[4..]].concat(),
    })
    .await;
    assert_eq!(seen("mysql", native.at, &own, LIMIT).await, Ok(()));
}

#[tokio::test]
async fn tls_is_asked_for_first_and_not_done_without() {
    let tls = [("tls", Value::Boolean(true))];
    let without = serve(hello(BASELINE), |_| refusal(2, 1045, "denied")).await;
    let user = [tls[0].clone(), ("user", text("watch")), ("password", text("pencil"))];
    let why = seen("mysql", without.at, &user, LIMIT).await.unwrap_err();
    assert!(without.received().ends_with(b"tasuki\0\0caching_sha2_password\0"), "it ends the handshake");
    assert_eq!(why, format!("the TLS request to {}: the server does not support TLS", without.at));
    let with = serve(hello(BASELINE | CapabilityFlags::CLIENT_SSL), |_| "but no TLS").await;
    let why = seen("mysql", with.at, &tls, LIMIT).await.unwrap_err();
    assert!(why.starts_with(&format!("TLS with {}", with.at)), "{why}");
}

#[tokio::test]
async fn who_is_absent_silent_or_endless_is_told() {
    mock::sick("mysql", &[]).await;
}

#[test]
fn a_malformed_public_key_is_an_obstacle() {
    let mut exchange = Exchange::new(&AuthPlugin::Sha256Password, NUMBER, b"pencil", false, false);
    assert_eq!(exchange.respond(NUMBER), Some(vec![1]), "it asks for the key");
    assert_eq!(
        exchange.respond(b"-----BEGIN PUBLIC KEY-----\nMH8=\n-----END PUBLIC KEY-----"),
        Some(Vec::new())
    );
    assert!(exchange.obstacle().unwrap().ends_with("sent an invalid challenge"));
}
