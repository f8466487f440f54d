#![allow(clippy::unwrap_used)]

use std::{
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use tasuki_core::config::Value;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::{
    dialogue::{
        Stream,
        mock::{LIMIT, probe_request, text, tls_identity},
    },
    table::probe_in_process,
};

const PASSWORD: &str = "hunter2-horse";
const TOKEN: &str = "ya29.a0FreshAccessToken";

/// Serves one connection. Like Microsoft 365, it offers `AUTH LOGIN` and `AUTH XOAUTH2`.
struct MailServer {
    at: SocketAddr,
    received: Arc<Mutex<String>>,
    /// Its self-signed certificate, which is for another name.
    ca: tempfile::NamedTempFile,
}

#[derive(Clone, Copy, PartialEq)]
enum Tls {
    Refused,
    Starttls,
    Implicit,
}

impl MailServer {
    async fn start(tls: Tls) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (acceptor, ca) = tls_identity();
        let server = Self { at: listener.local_addr().unwrap(), received: Arc::default(), ca };
        let received = server.received.clone();
        tokio::spawn(async move { talk(listener.accept().await?.0, tls, acceptor, received).await });
        server
    }

    fn received(&self) -> String {
        self.received.lock().unwrap().clone()
    }

    async fn send(&self, more: &[(&'static str, Value)]) -> Result<Receipt, String> {
        self.send_for(more).await
    }

    async fn send_for<T: serde::de::DeserializeOwned>(
        &self,
        more: &[(&'static str, Value)],
    ) -> Result<T, String> {
        let usual = [
            ("from", text("tasuki@example.com")),
            ("to", text("mei@example.com full@example.com gone@example.com")),
            ("recipients", text("mei@example.com")),
            ("subject", text("[shop] =?utf-8?q?x?= ist zurück\r\nBcc: x@example.com")),
            ("text", text(".\nQUIT\nlala is lost\n")),
            ("id", text("7.1")),
            ("thread", text("tasuki/shop/incident/7")),
            ("date", Value::Integer(1_798_099_750_111)),
        ];
        let request = probe_request("mail", self.at, &[&usual[..], more].concat(), LIMIT);
        let sent =
            probe_in_process(request, BlockingSlots::default()).await.map_err(|error| error.to_string())?;
        Ok(serde_json::from_str(&sent.first_line).unwrap())
    }

    async fn log_in(&self, starttls: bool, password: &str) -> Result<Receipt, String> {
        self.send(&[
            ("tls", Value::Boolean(true)),
            ("starttls", Value::Boolean(starttls)),
            ("ca", text(self.ca.path().to_str().unwrap())),
            ("user", text("tasuki")),
            ("password", text(password)),
        ])
        .await
    }
}

async fn talk(
    stream: TcpStream,
    tls: Tls,
    acceptor: TlsAcceptor,
    received: Arc<Mutex<String>>,
) -> std::io::Result<()> {
    let stream: Box<dyn Stream> =
        if tls == Tls::Implicit { Box::new(acceptor.accept(stream).await?) } else { Box::new(stream) };
    let mut stream = BufReader::new(stream);
    let xoauth2 =
        format!("AUTH XOAUTH2 {}", STANDARD.encode(format!("user=tasuki\x01auth=Bearer {TOKEN}\x01\x01")));
    let mut refused_token = String::new();
    let (mut answer, mut in_data) = ("220 mail.example".to_owned(), false);
    loop {
        if !answer.is_empty() {
            stream.write_all(format!("{answer}\r\n").as_bytes()).await?;
            stream.flush().await?;
        }
        if answer == "220 go ahead" {
            let secured: Box<dyn Stream> = Box::new(acceptor.accept(stream.into_inner()).await?);
            stream = BufReader::new(secured);
        }
        let mut line = String::new();
        if stream.read_line(&mut line).await? == 0 {
            return Ok(());
        }
        received.lock().unwrap().push_str(&line);
        let repeated = format!("535 5.7.3 {} is wrong", line.trim_end());
        let next = match line.trim_end() {
            "." if received.lock().unwrap().contains("lottery") => "554 5.7.1 content rejected",
            "." if received.lock().unwrap().contains("one too many") => "550 5.4.5 daily limit exceeded",
            "." => "250 2.0.0 Ok: queued as 4F2A",
            _ if in_data => "",
            line if answer == "334 UGFzc3dvcmQ6" && line == STANDARD.encode(PASSWORD) => "235 2.7.0 Ok",
            _ if answer == "334 UGFzc3dvcmQ6" => repeated.as_str(),
            _ if answer == "334 VXNlcm5hbWU6" => "334 UGFzc3dvcmQ6",
            line if line == xoauth2 => "235 2.7.0 Accepted",
            line if line.starts_with("AUTH XOAUTH2 ") => {
                refused_token = format!("535 5.7.8 {} has expired", &line[..line.len() - 6]);
                "334 e30="
            }
            "" if answer == "334 e30=" => refused_token.as_str(),
            "MAIL FROM:<stranger@example.com>" => "530 5.7.0 Authentication required",
            "AUTH LOGIN" => "334 VXNlcm5hbWU6",
            line if line.starts_with("AUTH") => "504 5.7.4 Unrecognized authentication type",
            line if line.starts_with("EHLO") => "250-mail.example\r\n250-STARTTLS\r\n250 AUTH LOGIN XOAUTH2",
            "STARTTLS" if tls == Tls::Starttls => "220 go ahead",
            "STARTTLS" => "454 not now",
            "RCPT TO:<full@example.com>" => "450 4.2.0 try again later",
            "RCPT TO:<gone@example.com>" => "550 5.1.1 no such user",
            line if line.matches('@').count() > 1 || !line.is_ascii() => "501 5.1.3 bad syntax",
            "DATA" => "354 go on",
            _ => "250 Ok",
        };
        in_data = next.is_empty() || next.starts_with("354");
        answer = next.to_owned();
    }
}

#[tokio::test]
async fn a_mail_arrives_whole_and_no_text_of_it_is_a_command_or_a_header() {
    let server = MailServer::start(Tls::Refused).await;
    assert_eq!(server.send(&[]).await.unwrap().response, "250 2.0.0 Ok: queued as 4F2A");
    let received = server.received();
    let (head, body) = received.split_once("DATA\r\n").unwrap().1.split_once("\r\n\r\n").unwrap();
    assert!(
        head.contains("24 Dec 2026 08:09:10 +0000\r\n") && head.contains("<7-1.tasuki@example.com>"),
        "{head}"
    );
    assert!(!head.contains("\nBcc") && !head.contains("=?utf-8?q?x"), "{head}");
    assert!(body.starts_with("..\r\nQUIT\r\nlala is lost\r\n"), "{body:?}");
    assert!(!received.replace("\r\n", "").contains('\n'), "{received:?}");
}

#[tokio::test]
async fn an_address_outside_the_standard_is_submitted() {
    for to in ["mei.@example.com mei@example.com", "mei.@example.com"] {
        let server = MailServer::start(Tls::Refused).await;
        let receipt = server.send(&[("to", text(to)), ("recipients", text(to))]).await.unwrap();
        assert_eq!(receipt.problems(), None);
        assert!(server.received().contains("RCPT TO:<mei.@example.com>\r\n"));
    }
}

#[tokio::test]
async fn deferred_and_refused_recipients_are_named() {
    let all = [("recipients", text("full@example.com gone@example.com mei@example.com"))];
    let receipt = MailServer::start(Tls::Refused).await.send(&all).await.unwrap();
    assert!(
        receipt.deferred["full@example.com"].contains("450") && receipt.deferred.len() == 1,
        "{receipt:?}"
    );
    assert!(receipt.refused[0].starts_with("gone@") && receipt.refused[0].contains("550"), "{receipt:?}");
    assert!(!receipt.nobody_accepted);
    let server = MailServer::start(Tls::Refused).await;
    assert!(server.send(&[("recipients", text("full@example.com"))]).await.unwrap().nobody_accepted);
    assert!(!server.received().contains("DATA"));
}

#[tokio::test]
async fn a_mail_that_is_refused_for_good_is_no_error_to_retry() {
    let receipt = MailServer::start(Tls::Refused).await.send(&[("text", text("lottery"))]).await.unwrap();
    assert!(matches!(&receipt.refused[..], [why] if why.contains("554")), "{receipt:?}");
}

#[tokio::test]
async fn a_refusal_that_may_not_be_about_the_mail_does_not_give_it_up() {
    let stranger = [("from", text("stranger@example.com"))];
    let why = MailServer::start(Tls::Refused).await.send(&stranger).await.unwrap_err();
    assert!(why.contains("to MAIL") && why.contains("530"), "{why}");
    let over_quota = [("text", text("one too many"))];
    let rejection: Rejection = MailServer::start(Tls::Refused).await.send_for(&over_quota).await.unwrap();
    assert!(rejection.answer.contains("5.4.5"), "{rejection:?}");
}

#[tokio::test]
async fn a_malformed_recipient_does_not_keep_the_mail_from_the_others() {
    for bad in ["a@b@example.com", "zoë@exämple.com", "a(b@[example", "a@[10.0.0.1]", "a\\:@-"] {
        for to in [format!("{bad} mei@example.com"), format!("mei@example.com {bad}")] {
            let server = MailServer::start(Tls::Refused).await;
            let receipt = server.send(&[("to", text(&to)), ("recipients", text(&to))]).await.unwrap();
            assert!(receipt.response.contains("queued"), "{to}: {receipt:?}");
            assert!(server.received().contains("RCPT TO:<mei@example.com>\r\n"), "{to}");
        }
    }
}

#[tokio::test]
async fn an_access_token_logs_in_with_xoauth2_and_is_never_reported() {
    let bearer = format!("Bearer {TOKEN}");
    for tls in [Tls::Starttls, Tls::Implicit] {
        let server = MailServer::start(tls).await;
        assert_eq!(server.log_in(tls == Tls::Starttls, &bearer).await.unwrap().problems(), None);
        assert!(server.received().contains("AUTH XOAUTH2 ") && !server.received().contains("AUTH LOGIN"));
    }
    let server = MailServer::start(Tls::Starttls).await;
    let why = server.log_in(true, "Bearer ya29.a0StaleAccessToken").await.unwrap_err();
    assert!(why.contains("5.7.8 AUTH XOAUTH2 *** has expired"), "{why}");

    let server = MailServer::start(Tls::Starttls).await;
    let why = server.send(&[("user", text("tasuki")), ("password", text(&bearer))]).await.unwrap_err();
    assert!(why.contains("sent unencrypted"), "{why}");
    let why = server.log_in(true, "Bearer ").await.unwrap_err();
    assert!(why.contains("has no access token") && server.received().is_empty(), "{why}");
}

#[tokio::test]
async fn a_server_that_offers_only_auth_login_accepts_the_password() {
    for tls in [Tls::Starttls, Tls::Implicit] {
        let server = MailServer::start(tls).await;
        assert_eq!(server.log_in(tls == Tls::Starttls, PASSWORD).await.unwrap().problems(), None);
        assert!(server.received().contains("AUTH LOGIN\r\n"));
    }
}

#[tokio::test]
async fn a_password_is_never_reported_nor_sent_without_trusted_tls() {
    let why = MailServer::start(Tls::Starttls).await.log_in(true, "a-wrong-one").await.unwrap_err();
    assert!(why.contains("535") && !why.contains(&STANDARD.encode("a-wrong-one")[..8]), "{why}");

    let server = MailServer::start(Tls::Refused).await;
    let why = server.send(&[("user", text("tasuki")), ("password", text(PASSWORD))]).await.unwrap_err();
    assert!(why.contains("sent unencrypted"), "{why}");
    let why = server.log_in(true, PASSWORD).await.unwrap_err();
    assert!(
        why.contains("to STARTTLS") && why.contains("454") && !server.received().contains("AUTH"),
        "{why}"
    );

    let mut server = MailServer::start(Tls::Starttls).await;
    server.ca = tls_identity().1;
    let why = server.log_in(true, PASSWORD).await.unwrap_err();
    assert!(why.contains("certificate") && !server.received().contains("AUTH"), "{why}");
}

#[test]
fn ehlo_has_a_full_name_or_an_address() {
    let name = |host, local: &str| own_name(host, local.parse().unwrap()).to_string();
    assert_eq!(name("kiki.example.com", "10.1.0.85"), "kiki.example.com");
    assert_eq!(
        (name("kiki", "10.1.0.85"), name("a b.c", "::1")),
        ("[10.1.0.85]".to_owned(), "[IPv6:::1]".to_owned())
    );
}
