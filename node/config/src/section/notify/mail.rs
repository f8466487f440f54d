//! `[notify.mail]`: notifications by mail.

use std::{net::IpAddr, sync::LazyLock};

use tasuki_core::config::{MailNotice, MailTls};

use super::{
    filter,
    values::{FILE, refuse, validated},
};
use crate::{
    form::Input,
    reader::Section,
    section::table::{self, Codec, Key, PORT, TEXT, choice, key, string_items},
};

const TLS: [(&str, MailTls); 3] =
    [("starttls", MailTls::Starttls), ("always", MailTls::Always), ("never", MailTls::Never)];

const EXPECTED_MAILBOX: &str = "an address such as \"operators@example.com\"";

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Key<MailNotice>>> = LazyLock::new(|| vec![
    key!(MailNotice.server, HOST, "The SMTP server.").required("server = \"mail.example.com\""),
    key!(MailNotice.port, PORT, "Its port; 465 implies `tls = \"always\"`.").default("587; 465 with `tls = \"always\"`; 25 with `tls = \"never\"`"),
    key!(MailNotice.tls, choice!(TLS), "`starttls`, `always` (implicit TLS) or `never`."),
    key!(MailNotice.ca, FILE, "A file of CA certificates to use instead of the system's."),
    key!(MailNotice.from, SENDER, "The sender's address.").required("from = \"tasuki@example.com\""),
    key!(MailNotice.to, RECIPIENTS, "The recipients, one address or a list.").required("to = \"operators@example.com\""),
    key!(MailNotice.user, TEXT, "The login name.").default("no login"),
    key!(MailNotice.password_file, FILE, "A file on every server with the password of `user` on its first line, or `Bearer` and an access token for XOAUTH2."),
]);

const HOST: Codec<String> = Codec {
    input: Input::Text,
    read: |section, key| {
        validated(section, key, section.string(key), "a host name or an IP address", is_host)
    },
    write: TEXT.write,
};
const SENDER: Codec<String> = Codec {
    input: Input::Text,
    read: |section, key| validated(section, key, section.string(key), EXPECTED_MAILBOX, is_mailbox),
    write: TEXT.write,
};
const RECIPIENTS: Codec<Vec<String>> =
    Codec { input: Input::Any, read: recipients, write: |all| string_items(all) };

pub(crate) fn defaults() -> MailNotice {
    MailNotice {
        server: String::new(),
        port: None,
        tls: MailTls::default(),
        ca: None,
        from: String::new(),
        to: Vec::new(),
        user: None,
        password_file: None,
        wanted: Default::default(),
    }
}

pub(super) fn read(section: Section<'_>) -> Option<MailNotice> {
    let draft = table::read(&section, KEYS.iter(), defaults());
    let is_complete = KEYS.iter().all(|key| key.required.is_none() || draft.has(key.name));
    let mut mail = draft.config;
    if section.has_key("user") != section.has_key("password_file") {
        let (has, missing) =
            if section.has_key("user") { ("user", "password_file") } else { ("password_file", "user") };
        refuse(
            &section,
            has,
            "cannot be used alone",
            &format!("`{missing}` as well"),
            &format!("add `{missing}`"),
        );
    } else if mail.user.is_some() && mail.tls == MailTls::Never {
        let remedy = "remove `tls`, or remove `user` and `password_file`";
        refuse(&section, "user", "would send its password unencrypted", "TLS", remedy);
    }
    mail.wanted = filter::read(&section);
    section.finish();
    is_complete.then_some(mail)
}

fn recipients(section: &Section<'_>, key: &str) -> Option<Vec<String>> {
    let all = section.string_list(key, "an address in quotes, or a list of them")?;
    if all.is_empty() {
        refuse(section, key, "is empty", EXPECTED_MAILBOX, "add a recipient");
        return None;
    }
    all.into_iter().map(|one| validated(section, key, Some(one), EXPECTED_MAILBOX, is_mailbox)).collect()
}

fn is_host(text: &str) -> bool {
    let letter = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
    text.parse::<IpAddr>().is_ok() || (!text.is_empty() && text.chars().all(letter))
}

/// The address goes into a mail header and an SMTP command.
fn is_mailbox(text: &str) -> bool {
    let plain = |char: char| !char.is_control() && !char.is_whitespace() && !"<>,;\"".contains(char);
    text.split_once('@').is_some_and(|(name, host)| !name.is_empty() && !host.is_empty())
        && text.chars().all(plain)
}
