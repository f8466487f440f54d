//! `mail`: sends a notification by SMTP. It runs like a probe, but is not a monitor type. The result is a
//! [`Receipt`], which names the recipients that the server did not accept, or a [`Rejection`].

mod secured;

use std::{
    error::Error as _,
    net::IpAddr,
    time::{Duration, UNIX_EPOCH},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use lettre::{
    Address, Message,
    address::Envelope,
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue},
    },
    transport::smtp::{
        Error as SmtpError,
        authentication::{Credentials, Mechanism},
        client::AsyncSmtpConnection,
        commands::{Auth, Data, Mail, Rcpt, Starttls},
        extension::{ClientId, Extension, MailParameter},
    },
};
use tasuki_core::{
    alerts::requests::Receipt,
    config::TypedConfig,
    internal::delivery::rejection::{Blame, Rejection},
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
};
use tasuki_system::running_timeout::within;
use tokio::net::TcpStream;

use self::secured::SecuredStream;
use crate::{
    addresses,
    current_step::CurrentStep,
    dialogue::{self, Server, quote_reply},
    password::hide,
    post::output,
    rights::Rights,
    slots::BlockingSlots,
    sockets,
    table::ProbeType,
    tls::{Connector, Trust},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "mail",
    doc: "a mail server accepts a message",
    keys: &[],
    check: |_| Ok(()),
    rights: Rights::UNPRIVILEGED,
    run: |request, slots| Box::pin(send(request, slots)),
};

/// How long the server has to answer `QUIT`.
const QUIT_TIMEOUT: Duration = Duration::from_secs(1);
/// A part of a secret that a server repeats is hidden if it has this many characters.
const MIN_HIDDEN_PART: usize = 8;

/// Everything before the connection: checks the settings, and reads the certificates.
pub(crate) async fn prepare(
    request: &ProbeRequest,
    slots: &BlockingSlots,
) -> Result<(Server, Option<Connector>), ProbeError> {
    let (mail, limit) = (&request.what, request.limit);
    let server = Server::remote(mail, (25, 465)).map_err(dialogue::invalid_setting)?;
    if access_token(mail) == Some("") {
        let file = mail.text("password_file");
        return Err(ProbeError::NotRun(format!("{file} has no access token after `Bearer`")));
    }
    let tls = if mail.flag("tls") {
        let trust = Trust::of(mail).map_err(dialogue::invalid_setting)?;
        Some(Connector::load(&trust, &server.address, slots, limit).await?)
    } else if mail.text("user").is_empty() {
        None
    } else {
        return Err(ProbeError::NotRun("the password would be sent unencrypted".to_owned()));
    };
    Ok((server, tls))
}

/// The OAuth 2.0 access token, if the password file has `Bearer TOKEN` in place of a password.
fn access_token(mail: &TypedConfig) -> Option<&str> {
    mail.text("password").strip_prefix("Bearer ").map(str::trim)
}

async fn send(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let (mail, limit) = (&request.what, request.limit);
    let (server, tls) = prepare(&request, &slots).await?;
    let session = Session { mail, at: server.endpoint(), doing: CurrentStep::default() };
    let steps = async {
        let connecting = addresses::connect(&server.address, server.port, limit);
        let (stream, attempt) =
            session.doing.step(format!("connecting to {}", session.at), connecting).await?;
        let mut connection = session.greet(stream, tls).await?;
        let answer = session.deliver(&mut connection).await;
        tokio::spawn(within(QUIT_TIMEOUT, async move { connection.abort().await }));
        match answer? {
            Ok(receipt) => {
                if !receipt.nobody_accepted {
                    attempt.succeed();
                }
                output(&receipt)
            }
            Err(rejection) => output(&rejection),
        }
    };
    session.doing.with_timeout(limit, steps).await
}

/// One connection's settings and current step.
struct Session<'a> {
    mail: &'a TypedConfig,
    /// The server, for messages.
    at: String,
    doing: CurrentStep,
}

impl Session<'_> {
    /// Reads the greeting, starts TLS and sends `EHLO`.
    async fn greet(
        &self,
        stream: TcpStream,
        tls: Option<Connector>,
    ) -> Result<AsyncSmtpConnection, ProbeError> {
        let failed = |error: std::io::Error| sockets::classify(&error);
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let name = own_name(host.trim(), stream.local_addr().map_err(failed)?.ip());
        let Some(tls) = tls else {
            return self
                .step("EHLO", AsyncSmtpConnection::connect_with_transport(Box::new(stream), &name))
                .await;
        };
        let (socket, upgrades) = (stream.into_std().map_err(failed)?, self.mail.flag("starttls"));
        if upgrades {
            // Dropping this connection discards whatever else the server has sent in plain text.
            let copy = socket.try_clone().and_then(TcpStream::from_std).map_err(failed)?;
            let mut plain =
                self.step("EHLO", AsyncSmtpConnection::connect_with_transport(Box::new(copy), &name)).await?;
            self.step("STARTTLS", plain.command(Starttls)).await?;
        }
        let handshake = tls.handshake(TcpStream::from_std(socket).map_err(failed)?);
        let secured = self.doing.step(format!("TLS with {}", self.at), handshake).await?;
        let secured = Box::new(SecuredStream::new(secured, upgrades));
        self.step("EHLO", AsyncSmtpConnection::connect_with_transport(secured, &name)).await
    }

    async fn log_in(&self, connection: &mut AsyncSmtpConnection) -> Result<(), ProbeError> {
        let credentials =
            |secret: &str| Credentials::new(self.mail.text("user").to_owned(), secret.to_owned());
        let Some(token) = access_token(self.mail) else {
            let login = credentials(self.mail.text("password"));
            return self
                .step("AUTH", connection.auth(&[Mechanism::Plain, Mechanism::Login], &login))
                .await
                .map(drop);
        };
        if !connection.server_info().supports_auth_mechanism(Mechanism::Xoauth2) {
            return Err(format!("{} does not offer XOAUTH2, which an access token needs", self.at).into());
        }
        let exchange = async {
            let mut answer =
                connection.command(Auth::new(Mechanism::Xoauth2, credentials(token), None)?).await?;
            // A challenge means that the token is refused. The reason follows an empty response.
            if answer.has_code(334) {
                answer = connection.command("\r\n").await?;
            }
            Ok(answer)
        };
        self.step("AUTH XOAUTH2", exchange).await.map(drop)
    }

    /// Logs in and submits the mail to the recipients that the server accepts. The server sees the content only in
    /// the last step, so no earlier reply can be a verdict on this mail.
    async fn deliver(
        &self,
        connection: &mut AsyncSmtpConnection,
    ) -> Result<Result<Receipt, Rejection>, ProbeError> {
        let mail = self.mail;
        let text = compose(mail)?;
        if !mail.text("user").is_empty() {
            self.log_in(connection).await?;
        }
        let is_ascii = mail.text("from").is_ascii() && mail.text("to").is_ascii();
        let uses_utf8 = !is_ascii && connection.server_info().supports_feature(Extension::SmtpUtfEight);
        let parameters = Vec::from_iter(uses_utf8.then_some(MailParameter::SmtpUtfEight));
        let from = address(mail.text("from"))?;
        let mut receipt = Receipt { nobody_accepted: true, ..Receipt::default() };
        self.step("MAIL", connection.command(Mail::new(Some(from), parameters))).await?;
        for to in mail.text("recipients").split(' ') {
            // Servers accept more addresses than the standard does. The configuration allows none that could end
            // the command.
            let (user, domain) = to.rsplit_once('@').unwrap_or((to, ""));
            let command = Rcpt::new(Address::new_dangerous(user, domain), Vec::new());
            match self.ask("RCPT", connection.command(command)).await? {
                Ok(_) => receipt.nobody_accepted = false,
                Err(error) if error.is_transient() => {
                    receipt.deferred.insert(to.to_owned(), self.quote(&error));
                }
                Err(error) => receipt.refused.push(format!("{to} was refused: {}", self.quote(&error))),
            }
        }
        if receipt.nobody_accepted {
            return Ok(Ok(receipt));
        }
        self.step("DATA", connection.command(Data)).await?;
        match self.ask("the mail", connection.message(&text)).await? {
            Ok(answer) => {
                let line = answer.first_line().unwrap_or_default().replace(char::is_control, " ");
                receipt.response =
                    format!("{} {}", answer.code(), line.chars().take(200).collect::<String>());
            }
            Err(error) => {
                let reply = error.source().map(ToString::to_string).unwrap_or_default();
                let answer = format!("the mail was refused: {}", self.quote(&error));
                if Blame::of_mail_reply(error.is_permanent(), &reply) != Blame::Message {
                    return Ok(Err(Rejection { answer }));
                }
                receipt.refused.push(answer);
            }
        }
        Ok(Ok(receipt))
    }

    /// A step whose negative reply, the inner error, is for the caller to judge.
    async fn ask<T>(
        &self,
        command: &str,
        work: impl Future<Output = Result<T, SmtpError>>,
    ) -> Result<Result<T, SmtpError>, ProbeError> {
        let answered = async {
            match work.await {
                Err(error) if error.status().is_none() => Err(error),
                answer => Ok(answer),
            }
        };
        self.step(command, answered).await
    }

    async fn step<T>(
        &self,
        command: &str,
        work: impl Future<Output = Result<T, SmtpError>>,
    ) -> Result<T, ProbeError> {
        let quoted = async { work.await.map_err(|error| self.quote(&error)) };
        self.doing.step(format!("the response from {} to {command}", self.at), quoted).await
    }

    /// An error's text without the password or token, which a server may repeat. It may also cut a long token short.
    fn quote(&self, error: &SmtpError) -> String {
        let (user, password, text) = (self.mail.text("user"), self.mail.text("password"), error.to_string());
        let sent = match access_token(self.mail) {
            Some(token) => {
                vec![token.to_owned(), STANDARD.encode(format!("user={user}\x01auth=Bearer {token}\x01\x01"))]
            }
            None => vec![
                password.to_owned(),
                STANDARD.encode(format!("\0{user}\0{password}")),
                STANDARD.encode(password),
            ],
        };
        let is_part =
            |word: &&str| word.len() >= MIN_HIDDEN_PART && sent.iter().any(|secret| secret.contains(*word));
        let parts = text.split(|char: char| !char.is_alphanumeric()).filter(is_part);
        let secrets: Vec<&str> = sent.iter().map(String::as_str).chain(parts).collect();
        quote_reply(hide(&text, &secrets).as_bytes())
    }
}

/// The name for `EHLO`: RFC 5321 asks for a fully qualified name, or else an address literal.
fn own_name(host: &str, local: IpAddr) -> ClientId {
    let is_label = |label: &str| {
        !label.is_empty() && label.chars().all(|char| char.is_ascii_alphanumeric() || char == '-')
    };
    match local {
        _ if host.contains('.') && host.split('.').all(is_label) => ClientId::Domain(host.to_owned()),
        IpAddr::V4(local) => ClientId::Ipv4(local),
        IpAddr::V6(local) => ClientId::Ipv6(local),
    }
}

fn address(text: &str) -> Result<Address, ProbeError> {
    text.parse().map_err(|error| ProbeError::NotRun(format!("{text} is not a mail address: {error}")))
}

/// The message in wire format. A resent mail has the same id, so duplicates can be recognised.
fn compose(mail: &TypedConfig) -> Result<Vec<u8>, ProbeError> {
    let from = address(mail.text("from"))?;
    let id = |text: &str| {
        let plain: String =
            text.chars().map(|char| if char.is_ascii_alphanumeric() { char } else { '-' }).collect();
        format!("<{plain}.tasuki@{}>", from.domain())
    };
    let date = mail.number("date").and_then(|millis| u64::try_from(millis).ok()).unwrap_or_default();
    let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
    // It is not sent, but without one the builder requires a recipient in the header.
    let envelope = Envelope::new(None, vec![from.clone()]);
    let mut message = Message::builder()
        .envelope(envelope.map_err(|error| ProbeError::NotRun(error.to_string()))?)
        .from(Mailbox::new(Some("Tasuki".to_owned()), from.clone()))
        // A mail client would decode an encoded word in a program's output.
        .subject(mail.text("subject").replace(char::is_control, " ").replace("=?", "= ?"))
        .date(UNIX_EPOCH + Duration::from_millis(date))
        .message_id(Some(id(mail.text("id"))))
        .references(id(mail.text("thread")))
        .header(ContentType::TEXT_PLAIN)
        .raw_header(HeaderValue::new(automatic, "auto-generated".to_owned()));
    for to in mail.names("to").filter_map(|to| address(to).ok()) {
        message = message.to(Mailbox::new(None, to));
    }
    let message = message.body(mail.text("text").to_owned());
    message.map(|message| message.formatted()).map_err(|error| ProbeError::NotRun(error.to_string()))
}

#[cfg(test)]
mod tests;
