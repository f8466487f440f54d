//! `mail`: sends a notification by SMTP. It runs like a probe, but is not a monitor type. The result is a
//! [`Receipt`], which names the recipients that the server did not accept.

mod secured;

use std::{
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
        commands::{Data, Mail, Rcpt, Starttls},
        extension::{ClientId, Extension, MailParameter},
    },
};
use tasuki_core::{
    alerts::requests::Receipt,
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
};
use tasuki_system::running_timeout::within;
use tokio::net::TcpStream;

use self::secured::SecuredStream;
use crate::{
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

/// Everything before the connection: checks the settings, and reads the certificates.
pub(crate) async fn prepare(
    request: &ProbeRequest,
    slots: &BlockingSlots,
) -> Result<(Server, Option<Connector>), ProbeError> {
    let (mail, limit) = (&request.what, request.limit);
    let server = Server::remote(mail, (25, 465)).map_err(dialogue::invalid_setting)?;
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

async fn send(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let (mail, limit) = (&request.what, request.limit);
    let (server, tls) = prepare(&request, &slots).await?;
    let session = Session { mail, at: server.endpoint(), doing: CurrentStep::default() };
    let steps = async {
        let connecting = async {
            let addresses = sockets::resolve(&server.address, server.port, limit).await?;
            TcpStream::connect(&addresses[..]).await.map_err(|error| sockets::classify(&error))
        };
        let stream = session.doing.step(format!("connecting to {}", session.at), connecting).await?;
        let mut connection = session.greet(stream, tls).await?;
        let receipt = session.deliver(&mut connection).await;
        tokio::spawn(within(QUIT_TIMEOUT, async move { connection.abort().await }));
        receipt
    };
    output(&session.doing.with_timeout(limit, steps).await?)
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

    /// Logs in and submits the mail to the recipients that the server accepts.
    async fn deliver(&self, connection: &mut AsyncSmtpConnection) -> Result<Receipt, ProbeError> {
        let mail = self.mail;
        let text = compose(mail)?;
        if !mail.text("user").is_empty() {
            let login = Credentials::new(mail.text("user").to_owned(), mail.text("password").to_owned());
            self.step("AUTH", connection.auth(&[Mechanism::Plain, Mechanism::Login], &login)).await?;
        }
        let is_ascii = mail.text("from").is_ascii() && mail.text("to").is_ascii();
        let uses_utf8 = !is_ascii && connection.server_info().supports_feature(Extension::SmtpUtfEight);
        let parameters = Vec::from_iter(uses_utf8.then_some(MailParameter::SmtpUtfEight));
        let from = address(mail.text("from"))?;
        let mut receipt = Receipt { nobody_accepted: true, ..Receipt::default() };
        if let Err(why) = self.submit("MAIL", connection.command(Mail::new(Some(from), parameters))).await? {
            return Ok(Receipt { refused: vec![why], ..receipt });
        }
        for to in mail.text("recipients").split(' ') {
            // Servers accept more addresses than the standard does. The configuration allows none that could end
            // the command.
            let (user, domain) = to.rsplit_once('@').unwrap_or((to, ""));
            let command = Rcpt::new(Address::new_dangerous(user, domain), Vec::new());
            let asking = async {
                match connection.command(command).await {
                    Err(error) if error.status().is_none() => Err(error),
                    answer => Ok(answer),
                }
            };
            match self.step("RCPT", asking).await? {
                Ok(_) => receipt.nobody_accepted = false,
                Err(error) if error.is_transient() => {
                    receipt.deferred.insert(to.to_owned(), self.quote(&error));
                }
                Err(error) => receipt.refused.push(format!("{to} was refused: {}", self.quote(&error))),
            }
        }
        if receipt.nobody_accepted {
            return Ok(receipt);
        }
        let answer = match self.submit("DATA", connection.command(Data)).await? {
            Ok(_) => self.submit("the mail", connection.message(&text)).await?,
            refused => refused,
        };
        match answer {
            Ok(answer) => {
                let line = answer.first_line().unwrap_or_default().replace(char::is_control, " ");
                receipt.response =
                    format!("{} {}", answer.code(), line.chars().take(200).collect::<String>());
            }
            Err(why) => receipt.refused.push(why),
        }
        Ok(receipt)
    }

    /// A step that concerns this mail alone. The inner error is a permanent refusal, which a retry would not change.
    async fn submit<T>(
        &self,
        command: &str,
        work: impl Future<Output = Result<T, SmtpError>>,
    ) -> Result<Result<T, String>, ProbeError> {
        let classified = async {
            match work.await {
                Err(error) if error.is_permanent() => {
                    Ok(Err(format!("the mail was refused: {}", self.quote(&error))))
                }
                answer => answer.map(Ok),
            }
        };
        self.step(command, classified).await
    }

    async fn step<T>(
        &self,
        command: &str,
        work: impl Future<Output = Result<T, SmtpError>>,
    ) -> Result<T, ProbeError> {
        let quoted = async { work.await.map_err(|error| self.quote(&error)) };
        self.doing.step(format!("the response from {} to {command}", self.at), quoted).await
    }

    /// An error's text without the password, which a server may repeat.
    fn quote(&self, error: &SmtpError) -> String {
        let (user, password) = (self.mail.text("user"), self.mail.text("password"));
        let (plain, login) = (STANDARD.encode(format!("\0{user}\0{password}")), STANDARD.encode(password));
        let secrets = [password, plain.as_str(), login.as_str()];
        quote_reply(hide(&error.to_string(), &secrets).as_bytes())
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
