//! `[notify]`: alert notifications by mail, by webhook and through programs. All are off by default.
//!
//! | key | meaning | default |
//! |---|---|---|
//! | `mail`, `webhook`, `programs` | One section each: `[notify.mail]`, `[notify.webhook]`, `[notify.programs]` | off |
//!
//! | key of all three | meaning | default |
//! |---|---|---|
//! | `level` | Sends every alert of this severity or higher: `info`, `warning` or `error` | see `kinds` |
//! | `kinds` | Sends alerts of these kinds, one or a list | see the table in [alerts.md](alerts.md) |
//!
//! | key of `[notify.mail]` | meaning | default |
//! |---|---|---|
//! | `server` | The SMTP server | required |
//! | `port` | Its port | 587; 465 with `tls = "always"`; 25 with `tls = "never"` |
//! | `tls` | `starttls`, `always` (implicit TLS) or `never` | `starttls` |
//! | `ca` | A file of CA certificates to use instead of the system's | none |
//! | `from` | The sender's address | required |
//! | `to` | The recipients, one address or a list | required |
//! | `user`, `password_file` | The login name, and a file on every server with the password on its first line | no login |
//!
//! | key of `[notify.webhook]` | meaning | default |
//! |---|---|---|
//! | `url` | The URL to `POST` alerts to, as JSON | required, unless `url_file` is set |
//! | `url_file` | For a secret URL: a file on every server with the URL on its first line | none |
//! | `ca` | A file of CA certificates to use instead of the system's | none |
//!
//! | key of `[notify.programs]` | meaning | default |
//! |---|---|---|
//! | `run` | The programs, one path or a list; they must exist on every server | required |
//! | `recipients` | Each program runs once for each of these, one word or a list | one run |
//! | `user` | The user that runs the programs | Tasuki's own |

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use tasuki_core::{
    alerts::kinds::KINDS,
    config::{MailNotice, MailTls, Notify, NotifyFilter, ProgramNotice, WebhookNotice},
    registry::alerts::Severity,
};
use toml::Spanned;

use crate::{problem::Code, reader::Section};

pub(crate) const TLS: [(&str, MailTls); 3] =
    [("starttls", MailTls::Starttls), ("always", MailTls::Always), ("never", MailTls::Never)];

pub(crate) fn read(mut section: Section<'_>) -> Notify {
    section.what = "[notify]".to_owned();
    let part = |key: &str| {
        let mut part = section.table(key, &format!("a section [notify.{key}]"))?;
        part.what = format!("[notify.{key}]");
        Some(part)
    };
    let notify = Notify {
        mail: part("mail").and_then(mail),
        webhook: part("webhook").and_then(webhook),
        programs: part("programs").and_then(programs),
    };
    section.finish();
    notify
}

fn read_filter(section: &Section<'_>) -> NotifyFilter {
    let levels = Severity::ALL.map(|level| (level.word(), level));
    let kinds: Vec<(&str, &str)> = KINDS.iter().map(|kind| (kind.word, kind.word)).collect();
    NotifyFilter {
        level: section.choice("level", &levels).map(Spanned::into_inner),
        kinds: section.choices("kinds", &kinds).unwrap_or_default().into_iter().map(str::to_owned).collect(),
    }
}

fn mail(section: Section<'_>) -> Option<MailNotice> {
    section.require("server", "server = \"mail.example.com\"");
    section.require("from", "from = \"tasuki@example.com\"");
    section.require("to", "to = \"operators@example.com\"");
    let host = |text: &str| {
        let letter = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
        text.parse::<IpAddr>().is_ok() || (!text.is_empty() && text.chars().all(letter))
    };
    let server =
        validated(&section, "server", section.string("server"), "a host name or an IP address", host);
    let address = "an address such as \"operators@example.com\"";
    let from = validated(&section, "from", section.string("from"), address, is_mailbox);
    let to: Option<Vec<String>> =
        section.string_list("to", "an address in quotes, or a list of them").and_then(|all| {
            all.into_iter().map(|one| validated(&section, "to", Some(one), address, is_mailbox)).collect()
        });
    if to.as_ref().is_some_and(Vec::is_empty) {
        refuse(&section, "to", "is empty", address, "add a recipient");
    }
    let (user, password_file) = (section.string("user"), absolute_path(&section, "password_file"));
    let tls = section.choice("tls", &TLS).map(Spanned::into_inner).unwrap_or_default();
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
    } else if user.is_some() && tls == MailTls::Never {
        let remedy = "remove `tls`, or remove `user` and `password_file`";
        refuse(&section, "user", "would send its password unencrypted", "TLS", remedy);
    }
    let port = section.integer("port", 1..=u32::from(u16::MAX));
    let port = port.and_then(|port| u16::try_from(port.into_inner()).ok());
    let (ca, wanted) = (absolute_path(&section, "ca"), read_filter(&section));
    section.finish();
    Some(MailNotice {
        server: server?,
        port,
        tls,
        ca,
        from: from?,
        to: to.filter(|to| !to.is_empty())?,
        user: user.map(Spanned::into_inner),
        password_file,
        wanted,
    })
}

fn webhook(section: Section<'_>) -> Option<WebhookNotice> {
    let is_url = |url: &str| {
        let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
        let host = rest.and_then(|rest| rest.split('/').next());
        // Credentials before an `@` would be visible to every user.
        host.is_some_and(|host| !host.is_empty() && !host.contains('@'))
            && url.chars().all(|char| char.is_ascii_graphic())
    };
    let expected = "a URL such as \"https://example.com/alerts\"";
    let url = validated(&section, "url", section.string("url"), expected, is_url);
    let url_file = absolute_path(&section, "url_file");
    match (section.has_key("url"), section.has_key("url_file")) {
        (false, false) => section.require("url", "url = \"https://example.com/alerts\""),
        (true, true) => {
            refuse(&section, "url_file", "conflicts with `url`", "one of them", "remove one of them");
        }
        _ => {}
    }
    if section.has_key("ca") && url.as_ref().is_some_and(|url| url.starts_with("http://")) {
        refuse(&section, "ca", "is never used: `url` begins with `http://`", "`https://`", "remove `ca`");
    }
    let notice =
        WebhookNotice { url, url_file, ca: absolute_path(&section, "ca"), wanted: read_filter(&section) };
    section.finish();
    (notice.url.is_some() != notice.url_file.is_some()).then_some(notice)
}

fn programs(section: Section<'_>) -> Option<ProgramNotice> {
    section.require("run", "run = \"/etc/tasuki/alert\"");
    let run = section.string_list("run", "a path in quotes, or a list of them").unwrap_or_default();
    let run: Option<Vec<PathBuf>> = run
        .into_iter()
        .map(|path| {
            validated(&section, "run", Some(path), EXPECTED_ABSOLUTE_PATH, is_absolute_path).map(Into::into)
        })
        .collect();
    if section.has_key("run") && run.as_ref().is_some_and(Vec::is_empty) {
        refuse(&section, "run", "names no program", EXPECTED_ABSOLUTE_PATH, "add the program");
    }
    let recipients =
        section.string_list("recipients", "a word in quotes, or a list of them").unwrap_or_default();
    let notice = ProgramNotice {
        run: run.unwrap_or_default(),
        recipients: recipients.into_iter().map(Spanned::into_inner).collect(),
        user: section.string("user").map(Spanned::into_inner),
        wanted: read_filter(&section),
    };
    section.finish();
    (!notice.run.is_empty()).then_some(notice)
}

const EXPECTED_ABSOLUTE_PATH: &str = "an absolute path, the same on every server";

fn is_absolute_path(path: &str) -> bool {
    Path::new(path).is_absolute() && !path.chars().any(char::is_control)
}

/// The address goes into a mail header and an SMTP command.
fn is_mailbox(text: &str) -> bool {
    let plain = |char: char| !char.is_control() && !char.is_whitespace() && !"<>,;\"".contains(char);
    text.split_once('@').is_some_and(|(name, host)| !name.is_empty() && !host.is_empty())
        && text.chars().all(plain)
}

fn absolute_path(section: &Section<'_>, key: &str) -> Option<PathBuf> {
    validated(section, key, section.string(key), EXPECTED_ABSOLUTE_PATH, is_absolute_path).map(PathBuf::from)
}

/// The text, if `is_right` accepts it; reports it otherwise.
fn validated(
    section: &Section<'_>,
    key: &str,
    text: Option<Spanned<String>>,
    expected: &str,
    is_right: impl Fn(&str) -> bool,
) -> Option<String> {
    let text = text?;
    if is_right(text.get_ref()) {
        return Some(text.into_inner());
    }
    let problem = section
        .reading
        .problem(Code::BadValue, &text.span(), format!("{} is invalid", section.label(key)))
        .found(format!("{:?}", text.get_ref()))
        .expected(expected)
        .remedy(format!("write {expected}"));
    section.reading.add(problem);
    None
}

fn refuse(section: &Section<'_>, key: &str, why: &str, expected: &str, remedy: &str) {
    let message = format!("{} {why}", section.label(key));
    let problem = section.reading.problem(Code::BadValue, &section.key_span(key), message);
    section.reading.add(problem.found(format!("`{key}`")).expected(expected).remedy(remedy));
}
