//! `mail`: sends an alert by SMTP. It runs like a probe, but is not a monitor type.

use std::sync::{Arc, Mutex, PoisonError};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use tasuki_core::{
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
};

use crate::{
    dialogue::{self, Dialogue, Ports, ReplySyntax, numeric_replies},
    rights::Rights,
    slots::BlockingSlots,
    table::ProbeType,
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "mail",
    doc: "a mail server accepts a message",
    keys: &[],
    check: |_| Ok(()),
    rights: Rights::Few,
    run: |probe_request, places| Box::pin(send(probe_request, places)),
};

const PORTS: Ports = (25, 465);
/// Bytes per line of the base64 body.
const BODY_LINE_BYTES: usize = 57;
/// Bytes per encoded word of a header.
const ENCODED_WORD_BYTES: usize = 42;
const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];

/// Returns the server's final reply.
async fn send(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let final_reply = Arc::new(Mutex::new(String::new()));
    let (mail, reply_slot) = (request.what.clone(), final_reply.clone());
    dialogue::run_dialogue(&request, &slots, PORTS, |dialogue| async move {
        let answer = deliver(dialogue, &mail).await?;
        *reply_slot.lock().unwrap_or_else(PoisonError::into_inner) = answer;
        Ok(())
    })
    .await?;
    let first_line = final_reply.lock().unwrap_or_else(PoisonError::into_inner).clone();
    Ok(ProbeOutput { code: 0, first_line })
}

async fn deliver(dialogue: Dialogue, mail: &TypedConfig) -> Result<String, ProbeError> {
    const REPLY_250: ReplySyntax = numeric_replies(|line| line.starts_with("250"));
    let hello = format!("EHLO {}", hostname());
    let in_plain = mail.flag("starttls");
    let mut dialogue = if in_plain { dialogue } else { dialogue.start_tls().await? };
    dialogue.read_greeting(numeric_replies(|line| line.starts_with("220"))).await?;
    dialogue.check_command(&hello, REPLY_250).await?;
    if in_plain {
        dialogue.check_command("STARTTLS", numeric_replies(|line| line.starts_with("220"))).await?;
        dialogue = dialogue.start_tls().await?;
        dialogue.check_command(&hello, REPLY_250).await?;
    }
    let user = mail.text("user");
    if !user.is_empty() {
        if !dialogue.is_private() {
            let why = "the password would be sent unencrypted".to_owned();
            return Err(ProbeError::NotRun(why));
        }
        let secret = STANDARD.encode(format!("\0{user}\0{}", mail.text("password")));
        dialogue
            .check_command(&format!("AUTH PLAIN {secret}"), numeric_replies(|line| line.starts_with("235")))
            .await?;
    }
    dialogue.check_command(&format!("MAIL FROM:<{}>", mail.text("from")), REPLY_250).await?;
    let (mut refused, mut taken) = (None, false);
    for to in mail.names("to") {
        let syntax = numeric_replies(|line| line.starts_with("25"));
        match dialogue.check_command(&format!("RCPT TO:<{to}>"), syntax).await {
            Ok(()) => taken = true,
            // Still deliver to the other recipients.
            Err(why) => refused = refused.or(Some(format!("{to}: {why}"))),
        }
    }
    if !taken {
        return Err(ProbeError::Failed(refused.unwrap_or_else(|| "there are no recipients".to_owned())));
    }
    dialogue.check_command("DATA", numeric_replies(|line| line.starts_with("354"))).await?;
    let answer = dialogue.send_command("the mail", encode_message(mail).as_bytes(), REPLY_250).await?;
    dialogue.quit("QUIT\r\n");
    Ok(match refused {
        Some(refused) => format!("{answer}, but not for {refused}"),
        None => answer,
    })
}

/// This machine's host name.
fn hostname() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let name = name.trim().to_owned();
    let is_name =
        !name.is_empty() && name.chars().all(|char| char.is_ascii_alphanumeric() || "-.".contains(char));
    if is_name { name } else { "localhost".to_owned() }
}

/// The message in wire format, with the final dot. Subject and body cannot inject a command or a header.
fn encode_message(mail: &TypedConfig) -> String {
    let from = mail.text("from");
    let to: Vec<String> = mail.names("to").map(|to| format!("<{to}>")).collect();
    let host = from.rsplit_once('@').map_or("localhost", |(_, host)| host);
    let mut text = format!(
        "From: Tasuki <{from}>\r\nTo: {}\r\nSubject: {}\r\nMessage-ID: <{}.tasuki@{host}>\r\n",
        to.join(",\r\n "),
        encode_header(mail.text("subject")),
        mail.text("id"),
    );
    if let Some(date) = format_date(mail.text("date")) {
        text += &format!("Date: {date}\r\n");
    }
    text += "MIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n\
             Content-Transfer-Encoding: base64\r\nAuto-Submitted: auto-generated\r\n\r\n";
    for line in mail.text("text").as_bytes().chunks(BODY_LINE_BYTES) {
        text += &STANDARD.encode(line);
        text += "\r\n";
    }
    text + ".\r\n"
}

/// A header value, as RFC 2047 encoded words unless it is short and plain ASCII.
fn encode_header(text: &str) -> String {
    let is_plain =
        text.len() < 70 && !text.contains("=?") && text.chars().all(|char| (' '..='~').contains(&char));
    if is_plain {
        return text.to_owned();
    }
    let mut words = vec![String::new()];
    for char in text.chars() {
        if words.last().is_some_and(|word| word.len() + char.len_utf8() > ENCODED_WORD_BYTES) {
            words.push(String::new());
        }
        if let Some(word) = words.last_mut() {
            word.push(char);
        }
    }
    words
        .iter()
        .map(|word| format!("=?UTF-8?B?{}?=", STANDARD.encode(word)))
        .collect::<Vec<_>>()
        .join("\r\n ")
}

/// Converts `2026-11-22T01:02:03.004Z` to the format of the `Date` header.
fn format_date(time: &str) -> Option<String> {
    let (day, time) = time.split_once('T')?;
    let mut parts = day.splitn(3, '-');
    let (year, month, day) = (parts.next()?, parts.next()?, parts.next()?);
    let month = MONTHS.get(month.parse::<usize>().ok()?.checked_sub(1)?)?;
    Some(format!("{day} {month} {year} {} +0000", time.get(..8)?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::config::Value;

    use super::*;
    use crate::{
        dialogue::mock::{LIMIT, probe_request, serve, text},
        table::probe_in_process,
    };

    fn mail(more: &[(&'static str, Value)]) -> Vec<(&'static str, Value)> {
        let usual = [
            ("from", text("tasuki@example.com")),
            ("to", text("mei@example.com gone@example.com")),
            ("subject", text("[shop] lala ist zurück\r\nBcc: x@example.com")),
            ("text", text(".\r\nQUIT\r\nlala is lost\n")),
            ("id", text("7.1")),
            ("date", text("2026-12-24T08:09:10.111Z")),
        ];
        [&usual, more].concat()
    }

    fn answers(asked: &[u8]) -> &'static str {
        match asked {
            [b'E', ..] => "250-mail.example\r\n250 AUTH PLAIN\r\n",
            [b'M' | b'R', ..] if asked.windows(4).any(|part| part == b"gone") => "550 no such user\r\n",
            [b'D', b'A', b'T', b'A', ..] => "354 go on\r\n",
            [b'Q', ..] => "221 bye\r\n",
            [b'F', ..] => "250 2.0.0 Ok: queued as 4F2A\r\n",
            _ => "250 Ok\r\n",
        }
    }

    #[tokio::test]
    async fn a_mail_arrives_whole_and_no_text_of_it_is_a_command() {
        let server = serve("220 ready\r\n", answers).await;
        let sent =
            probe_in_process(probe_request("mail", server.at, &mail(&[]), LIMIT), BlockingSlots::default())
                .await
                .unwrap();
        assert!(sent.first_line.starts_with("250 2.0.0 Ok: queued as 4F2A, but not for gone@"), "{sent:?}");
        let received = String::from_utf8(server.received()).unwrap();
        let (commands, mail) = received.split_once("DATA\r\n").unwrap();
        assert!(
            commands.starts_with("EHLO ") && commands.contains("RCPT TO:<mei@example.com>\r\n"),
            "{received}"
        );
        let (head, body) = mail.split_once("\r\n\r\n").unwrap();
        assert!(head.contains("Date: 24 Dec 2026 08:09:10 +0000\r\n") && !head.contains("Bcc"), "{head}");
        let body = body.split_once("\r\n.\r\n").unwrap().0.replace("\r\n", "");
        assert_eq!(STANDARD.decode(body).unwrap(), b".\r\nQUIT\r\nlala is lost\n");
    }

    #[tokio::test]
    async fn a_password_is_never_sent_in_plain_text_nor_reported() {
        let server = serve("220 ready\r\n", answers).await;
        let log_in = [("user", text("tasuki")), ("password", text("hunter2"))];
        let request = probe_request("mail", server.at, &mail(&log_in), LIMIT);
        let why = probe_in_process(request, BlockingSlots::default()).await.unwrap_err().to_string();
        assert!(why.contains("sent unencrypted") && !why.contains("hunter2"), "{why}");
        assert!(!String::from_utf8(server.received()).unwrap().contains("AUTH"));
    }

    #[tokio::test]
    async fn a_server_without_tls_gets_no_mail_that_is_to_be_encrypted() {
        let refuses =
            |asked: &[u8]| if asked.starts_with(b"STARTTLS") { "454 not now\r\n" } else { answers(asked) };
        let server = serve("220 ready\r\n", refuses).await;
        let secure = [("tls", Value::Boolean(true)), ("starttls", Value::Boolean(true))];
        let request = probe_request("mail", server.at, &mail(&secure), LIMIT);
        let why = probe_in_process(request, BlockingSlots::default()).await.unwrap_err().to_string();
        assert!(why.ends_with("to STARTTLS: \"454 not now\""), "{why}");
    }
}
