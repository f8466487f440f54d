//! Tests of the `dns` probe against mock name servers.

#![allow(clippy::unwrap_used)]

use tokio::{task::JoinHandle, time::Instant};

use super::*;
use crate::dialogue::mock::{LIMIT, SHORT, probe_request, seen, text};

const HEAD: usize = 12;

/// Stops on drop.
struct Mock(SocketAddr, JoinHandle<()>);

impl Drop for Mock {
    fn drop(&mut self) {
        self.1.abort();
    }
}

/// A name server that replies to each query with the packets from `answer`, in order.
async fn serve(answer: impl Fn(&[u8]) -> Vec<Vec<u8>> + Send + 'static) -> Mock {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let at = socket.local_addr().unwrap();
    let task = tokio::spawn(async move {
        let mut packet = [0; 512];
        loop {
            let (length, from) = socket.recv_from(&mut packet).await.unwrap();
            for answer in answer(&packet[..length]) {
                let _who_asked_may_be_gone = socket.send_to(&answer, from).await;
            }
        }
    });
    Mock(at, task)
}

/// A reply with this response code and these records.
fn answer(asked: &[u8], code: u8, records: &[(u16, &[u8])]) -> Vec<u8> {
    let mut answer = asked.to_vec();
    (answer[2], answer[3]) = (0x81, 0x80 | code);
    answer[7] = u8::try_from(records.len()).unwrap();
    for (kind, data) in records {
        answer.extend([0xC0, 12]); // pointer to the name at offset 12
        answer.extend(kind.to_be_bytes());
        answer.extend([0, 1, 0, 0, 0, 60]);
        answer.extend(u16::try_from(data.len()).unwrap().to_be_bytes());
        answer.extend(*data);
    }
    answer
}

const ALIAS: (u16, &[u8]) = (5, &[3, b'w', b'w', b'w', 0xC0, 12]);

fn ask<'a>(own: &[(&'a str, &str)]) -> Vec<(&'a str, tasuki_core::config::Value)> {
    let all = [("ask", "shop.example.com")];
    all.iter().chain(own).map(|(key, value)| (*key, text(value))).collect()
}

#[tokio::test]
async fn a_name_has_the_addresses_that_it_should() {
    let server = serve(|asked| {
        assert_eq!(&asked[2..HEAD], [1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
        let addresses: &[(u16, &[u8])] = match asked.ends_with(b"\x04shop\x07example\x03com\0\0\x01\0\x01") {
            true => &[ALIAS, (1, &[10, 1, 0, 88]), (1, &[10, 1, 0, 89])],
            false => &[ALIAS],
        };
        vec![answer(asked, 0, addresses)]
    })
    .await;
    assert_eq!(seen("dns", server.0, &ask(&[]), LIMIT).await, Ok(()));
    assert_eq!(seen("dns", server.0, &ask(&[("contains", "10.1.0.89")]), LIMIT).await, Ok(()));
    let why = seen("dns", server.0, &ask(&[("contains", "10.1.0.1")]), LIMIT).await.unwrap_err();
    assert_eq!(why, format!("the response from {}: 10.1.0.88, 10.1.0.89 without 10.1.0.1", server.0));
    let why = seen("dns", server.0, &ask(&[("record", "AAAA")]), LIMIT).await.unwrap_err();
    assert_eq!(why, format!("the response from {}: the name has no AAAA record", server.0));
}

#[tokio::test]
async fn a_refusal_is_reported_by_its_dns_name() {
    for (code, expected) in [(2, "SERVFAIL"), (3, "NXDOMAIN"), (5, "REFUSED"), (9, "error 9")] {
        let server = serve(move |asked| vec![answer(asked, code, &[])]).await;
        let why = seen("dns", server.0, &ask(&[]), LIMIT).await.unwrap_err();
        assert!(why.starts_with(&format!("the response from {}: {expected}", server.0)), "{why}");
        let outcome = crate::dialogue::mock::outcome("dns", server.0, &ask(&[])).await;
        assert_eq!(outcome, if matches!(code, 2 | 5) { "degraded" } else { "failed" });
    }
    let short = serve(|asked| vec![[&asked[..2], &[0x81, 0x81, 0, 0, 0, 0, 0, 0, 0, 0]].concat()]).await;
    let why = seen("dns", short.0, &ask(&[]), LIMIT).await.unwrap_err();
    assert!(why.contains("FORMERR"), "{why}");
}

#[tokio::test]
async fn a_silent_absent_or_unrelated_server_is_reported() {
    let silent = serve(|_| Vec::new()).await;
    let late = |at| format!("the response from {at} took longer than {SHORT:?}");
    assert_eq!(seen("dns", silent.0, &ask(&[]), SHORT).await.unwrap_err(), late(silent.0));
    let strange = serve(|_| vec![b"no DNS, but an echo".to_vec(); 3]).await;
    let why = seen("dns", strange.0, &ask(&[]), SHORT).await.unwrap_err();
    assert_eq!(why, format!("{}, after \"no DNS, but an echo\"", late(strange.0)));
    let gone = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let why = seen("dns", gone, &ask(&[]), LIMIT).await.unwrap_err();
    assert!(why.contains("refused"), "{why}");
}

/// Spoofed replies are ignored, and a lost query is retransmitted.
#[tokio::test]
async fn only_the_answer_to_the_question_counts() {
    let asked_before = std::sync::atomic::AtomicBool::new(false);
    let server = serve(move |asked| {
        let good = answer(asked, 0, &[(1, &[10, 1, 0, 88])]);
        let mut other_id = answer(asked, 3, &[]);
        other_id[0] ^= 1;
        let mut other_name = answer(asked, 3, &[]);
        other_name[HEAD + 1] = b'x';
        match asked_before.swap(true, std::sync::atomic::Ordering::Relaxed) {
            false => vec![other_id, other_name],
            true => vec![good],
        }
    })
    .await;
    let began = Instant::now();
    assert_eq!(seen("dns", server.0, &ask(&[]), LIMIT).await, Ok(()));
    assert!(began.elapsed() >= RETRANSMIT_INTERVAL);
}

#[test]
fn an_answer_that_is_damaged_anywhere_is_read_without_harm() {
    let what = probe_request("dns", ([127, 0, 0, 1], 53).into(), &ask(&[]), LIMIT).what;
    let asked = Question::of(&what).unwrap().message(7);
    let packet = asked.to_vec().unwrap();
    let whole = answer(&packet, 0, &[ALIAS, (1, &[10, 1, 0, 88]), (28, &[1; 16])]);
    assert_eq!(parse_response(&whole, &asked).unwrap().addresses.len(), 2);
    for end in 0..whole.len() {
        assert_eq!(parse_response(&whole[..end], &asked), None, "{end}");
        let mut cut = whole[..end].to_vec();
        if end > HEAD + packet.len() {
            cut[2] |= 2; // the TC (truncated) flag
            assert!(parse_response(&cut, &asked).unwrap().truncated);
        }
        for damage in [1, 0x3F, 0x80, 0xFF] {
            let mut damaged = whole.clone();
            damaged[end] ^= damage;
            let _whatever_it_says = parse_response(&damaged, &asked);
        }
    }
}

#[test]
fn settings_that_cannot_be_used_are_refused_before_anybody_looks() {
    let fault = |own: &[(&str, &str)]| {
        let what = probe_request("dns", ([10, 1, 0, 1], 53).into(), &ask(own), LIMIT).what;
        Question::of(&what).map(drop).map_err(|fault| fault.key)
    };
    let long = "a".repeat(64);
    for name in ["", "a..b", "bücher.example", "a b", ".", &long, &"a.".repeat(130)] {
        assert_eq!(fault(&[("ask", name)]), Err("ask"), "{name}");
    }
    assert_eq!(fault(&[("ask", "_ldap._tcp.example.com.")]), Ok(()));
    assert_eq!(fault(&[("contains", "10.1.0")]), Err("contains"));
    assert_eq!(fault(&[("contains", "::1")]), Err("contains"));
    assert_eq!(fault(&[("contains", "::1"), ("record", "AAAA")]), Ok(()));
}
