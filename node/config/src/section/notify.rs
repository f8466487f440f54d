//! `[notify]`: where notifications go. There are none by default; [notifications.md](observe/notifications.md) has examples.
//!
//! | key | meaning | default |
//! |---|---|---|
//! | `mail`, `webhook`, `programs` | One receiver each: `[notify.mail]`, `[notify.webhook]`, `[notify.programs]` | off |
//! | `receiver` | Up to 16 further receivers, each a `[[notify.receiver]]` | none |
//! | `ping` | `[notify.ping]`: a periodic request to a dead man's switch | off |
//! | `remind` | The interval of reminders about an open incident, at least `"1m"`; `"0s"` turns them off | `"4h"` |
//! | `web_url` | The web manager's URL, for links | the address in `[web]`; without one, messages name a command |
//!
//! | key of every receiver | meaning | default |
//! |---|---|---|
//! | `level` | Sends every incident and alert of this severity or higher: `info`, `warning` or `error` | see `kinds` |
//! | `kinds` | Sends alerts of these kinds, one or a list, and the incidents that have one | all incidents, and the kinds marked in [alerts.md](observe/alerts.md#alert-kinds) |
//!
//! | key of `[[notify.receiver]]` | meaning | default |
//! |---|---|---|
//! | `name` | Up to 32 letters, digits, `-` and `_` | required |
//! | `type` | `mail`, `webhook` or `program`, with the keys of that section; or `slack`, `teams`, `pagerduty`, `alertmanager` or `ntfy` | required |
//! | `routing_key_file` | For `pagerduty`: a file on every server with the integration key on its first line | required |
//!
//! | key of `[notify.mail]` | meaning | default |
//! |---|---|---|
//! | `server` | The SMTP server | required |
//! | `port` | Its port; 465 implies `tls = "always"` | 587; 465 with `tls = "always"`; 25 with `tls = "never"` |
//! | `tls` | `starttls`, `always` (implicit TLS) or `never` | `starttls` |
//! | `ca` | A file of CA certificates to use instead of the system's | none |
//! | `from` | The sender's address | required |
//! | `to` | The recipients, one address or a list | required |
//! | `user`, `password_file` | The login name, and a file on every server with the password on its first line | no login |
//!
//! | key of `[notify.webhook]`, the other HTTP types and `[notify.ping]` | meaning | default |
//! |---|---|---|
//! | `url` | The URL. That of `slack` and `teams` is a secret, and needs `url_file` | required, unless `url_file` is set; `pagerduty` has its own |
//! | `url_file` | For a secret URL: a file on every server with the URL on its first line | none |
//! | `ca` | A file of CA certificates to use instead of the system's | none |
//! | `proxy` | An HTTP proxy, as `"http://HOST:PORT"` | none |
//! | `headers_file` | A file on every server with one `Name: value` on each line; `Proxy-Authorization` goes to the proxy | none |
//! | `template` | For a webhook: a Jinja template that produces the JSON body | Tasuki's own format |
//! | `secret_file` | For a `template`: a file on every server whose first line is the variable `secret` | none |
//! | `interval` | For the ping: the time between requests, at least `"1s"` | `"1m"` |
//!
//! | key of `[notify.programs]` | meaning | default |
//! |---|---|---|
//! | `run` | The programs, one path or a list; they must exist on every server | required |
//! | `recipients` | Each program runs once for each of these, one word or a list | one run |
//! | `user` | The user that runs the programs | Tasuki's own |

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use tasuki_core::{
    alerts::kinds::KINDS,
    config::{
        HIDDEN, HttpEndpoint, HttpFormat, HttpReceiver, MailNotice, MailTls, Notify, NotifyChannel,
        NotifyFilter, PingNotice, ProgramNotice, Receiver, WebhookNotice,
    },
    registry::alerts::Severity,
};
use tasuki_probes::{check_template, check_template_with_secret};
use toml::Spanned;

use crate::{problem::Code, reader::Section};

pub(crate) const TLS: [(&str, MailTls); 3] =
    [("starttls", MailTls::Starttls), ("always", MailTls::Always), ("never", MailTls::Never)];

pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(60);
pub(crate) const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
const MAX_RECEIVERS: usize = 16;
const MAX_NAME_LEN: usize = 32;

pub(crate) fn read(mut section: Section<'_>) -> Notify {
    section.what = "[notify]".to_owned();
    let part = |key: &str| {
        let mut part = section.table(key, &format!("a section [notify.{key}]"))?;
        part.what = format!("[notify.{key}]");
        Some(part)
    };
    let mut notify = Notify { mail: part("mail").and_then(mail), ..Notify::default() };
    if let Some(webhook) = part("webhook").and_then(|section| http(section, HttpFormat::Webhook)) {
        // Only the keys that are older than feature level 15 fit the section's own form in the registry.
        match webhook {
            HttpReceiver {
                endpoint: HttpEndpoint { url, url_file, ca, proxy: None, headers_file: None },
                template: None,
                wanted,
                ..
            } => notify.webhook = Some(WebhookNotice { url, url_file, ca, wanted }),
            webhook => {
                notify.receivers.insert(NotifyChannel::Webhook.word().to_owned(), Receiver::Http(webhook));
            }
        }
    }
    notify.programs = part("programs").and_then(programs);
    for one in section.tables("receiver", "[[notify.receiver]]") {
        let named = receiver(one, &notify);
        notify.receivers.extend(named);
    }
    if notify.receivers.len() > MAX_RECEIVERS {
        refuse(
            &section,
            "receiver",
            "has too many sections",
            &format!("at most {MAX_RECEIVERS}"),
            "remove some",
        );
    }
    notify.ping = part("ping").and_then(ping);
    notify.remind = section.duration("remind").map(Spanned::into_inner);
    if notify.remind.is_some_and(|remind| !remind.is_zero() && remind < Duration::from_secs(60)) {
        refuse(
            &section,
            "remind",
            "is too short",
            "at least \"1m\"",
            "raise it, or write \"0s\" for no reminders",
        );
    }
    let is_base = |url: &str| is_url(url) && !url.contains(['?', '#', '|', '<', '>']) && url.len() <= 200;
    let expected = "a URL such as \"https://cluster.example.com:29003\"";
    let web_url = validated(&section, "web_url", section.string("web_url"), expected, is_base);
    notify.web_url = web_url.map(|url| url.trim_end_matches('/').to_owned());
    section.finish();
    notify
}

/// Reads a `[[notify.receiver]]`; `notify` has the receivers before it.
fn receiver(section: Section<'_>, notify: &Notify) -> Option<(String, Receiver)> {
    #[derive(Clone, Copy)]
    enum Type {
        Mail,
        Program,
        Http(HttpFormat),
    }
    section.require("name", "name = \"on-call\"");
    section.require("type", "type = \"slack\"");
    let is_name = |name: &str| {
        let is_letter = |char: char| char.is_ascii_alphanumeric() || "-_".contains(char);
        (1..=MAX_NAME_LEN).contains(&name.len()) && name.chars().all(is_letter)
    };
    let expected = format!("a name of up to {MAX_NAME_LEN} letters, digits, `-` and `_`");
    let name = validated(&section, "name", section.string("name"), &expected, is_name);
    let is_taken =
        |name: &str| ["programs", "ping"].contains(&name) || notify.names().any(|other| other == name);
    if name.as_deref().is_some_and(is_taken) {
        refuse(&section, "name", "is that of another receiver or section", "a name of its own", "rename it");
    }
    let mut types = vec![("mail", Type::Mail), ("program", Type::Program)];
    types.extend(HttpFormat::ALL.map(|format| (format.word(), Type::Http(format))));
    let receiver = match section.choice("type", &types).map(Spanned::into_inner) {
        Some(Type::Mail) => mail(section).map(Receiver::Mail),
        Some(Type::Program) => programs(section).map(Receiver::Program),
        Some(Type::Http(format)) => http(section, format).map(Receiver::Http),
        None => {
            section.finish_missing();
            None
        }
    };
    name.zip(receiver)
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

fn http(section: Section<'_>, format: HttpFormat) -> Option<HttpReceiver> {
    let is_pagerduty = format == HttpFormat::Pagerduty;
    if matches!(format, HttpFormat::Slack | HttpFormat::Teams) && section.has_key("url") {
        let remedy = "put the URL in a file on every server, and name that as `url_file`";
        refuse(
            &section,
            "url",
            "is a secret, which every user of the cluster would see",
            "`url_file`",
            remedy,
        );
    }
    let endpoint = endpoint(&section, is_pagerduty.then_some(PAGERDUTY_URL));
    let template = if format == HttpFormat::Webhook { template(&section) } else { None };
    let routing_key_file = if is_pagerduty {
        section.require("routing_key_file", "routing_key_file = \"/etc/tasuki/pagerduty.key\"");
        absolute_path(&section, "routing_key_file")
    } else if format == HttpFormat::Webhook && section.has_key("template") {
        absolute_path(&section, "secret_file")
    } else {
        None
    };
    let wanted = read_filter(&section);
    section.finish();
    Some(HttpReceiver { format, endpoint: endpoint?, template, routing_key_file, wanted })
}

fn template(section: &Section<'_>) -> Option<String> {
    let template = section.string("template")?;
    let check = if section.has_key("secret_file") { check_template_with_secret } else { check_template };
    let Err(why) = check(template.get_ref()) else {
        return Some(template.into_inner());
    };
    let problem = section
        .reading
        .problem(
            Code::BadTemplate,
            &section.key_span("template"),
            format!("{} {why}", section.label("template")),
        )
        .found("`template`")
        .expected("a template such as '{\"content\": {{ subject }}}'")
        .remedy("write each {{ value }} without quotes around it; docs/observe/notifications.md lists the variables");
    section.reading.add(problem);
    None
}

fn ping(section: Section<'_>) -> Option<PingNotice> {
    let endpoint = endpoint(&section, None);
    let interval = section.duration("interval").map_or(PING_INTERVAL, Spanned::into_inner);
    if interval < Duration::from_secs(1) {
        refuse(&section, "interval", "is too short", "at least \"1s\"", "raise it");
    }
    section.finish();
    Some(PingNotice { endpoint: endpoint?, interval })
}

fn endpoint(section: &Section<'_>, default_url: Option<&str>) -> Option<HttpEndpoint> {
    let expected = "a URL such as \"https://example.com/alerts\"";
    let mut url = validated(section, "url", section.string("url"), expected, is_url);
    let url_file = absolute_path(section, "url_file");
    match (section.has_key("url"), section.has_key("url_file")) {
        (false, false) if default_url.is_some() => url = default_url.map(str::to_owned),
        (false, false) => {
            section
                .require("url", "url = \"https://example.com/alerts\", or `url_file` if the URL is a secret");
        }
        (true, true) => {
            refuse(section, "url_file", "conflicts with `url`", "one of them", "remove one of them")
        }
        _ => {}
    }
    if url.as_ref().is_some_and(|url| url.ends_with(&format!("/{HIDDEN}"))) {
        let remedy = "get the file with `tasuki config show` as an administrator";
        refuse(section, "url", "has a redacted path", "the whole URL", remedy);
    }
    if section.has_key("ca") && url.as_ref().is_some_and(|url| url.starts_with("http://")) {
        refuse(section, "ca", "is never used: `url` begins with `http://`", "`https://`", "remove `ca`");
    }
    let is_proxy = |url: &str| {
        let address = url.strip_prefix("http://").map(|rest| rest.strip_suffix('/').unwrap_or(rest));
        let port =
            address.and_then(|address| address.rsplit_once(':')).filter(|(host, _)| !host.contains('/'));
        is_url(url) && port.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
    };
    let expected = "a proxy such as \"http://proxy.example.com:3128\", with its login in `headers_file`";
    let endpoint = HttpEndpoint {
        url,
        url_file,
        ca: absolute_path(section, "ca"),
        proxy: validated(section, "proxy", section.string("proxy"), expected, is_proxy),
        headers_file: absolute_path(section, "headers_file"),
    };
    (endpoint.url.is_some() != endpoint.url_file.is_some()).then_some(endpoint)
}

fn is_url(url: &str) -> bool {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let host = rest.and_then(|rest| rest.split('/').next());
    // Credentials before an `@` would be visible to every user.
    host.is_some_and(|host| !host.is_empty() && !host.contains('@'))
        && url.chars().all(|char| char.is_ascii_graphic())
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

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::registry::{Level, level::of_config};

    use crate::{parse, to_toml};

    const CLUSTER: &str = "[cluster]\nname = \"shop\"\n[[network]]\nname = \"n\"\nsubnet = \"10.1.0.0/24\"\n\
        use = \"public\"\n[[server]]\nname = \"kiki\"\naddresses = { n = \"10.1.0.1\" }\n\
        [[heartbeat]]\nkind = \"lan\"\nnetwork = \"n\"\n";
    const WEBHOOK: &str = "[notify.webhook]\nurl = \"https://example.com/\"\n";

    #[test]
    fn only_the_new_keys_need_level_15() {
        for (more, is_new) in [
            ("", false),
            ("proxy = \"http://proxy:3128\"", true),
            ("headers_file = \"/etc/headers\"", true),
            ("template = '{\"content\": {{ subject }}}'", true),
            ("template = '{{ secret }}'\nsecret_file = \"/etc/token\"", true),
            ("[notify]\nremind = \"0s\"", true),
            ("[notify]\nweb_url = \"https://shop/\"", true),
            ("[notify.ping]\nurl_file = \"/etc/ping\"", true),
        ] {
            let config = parse(&format!("{CLUSTER}{WEBHOOK}{more}\n"), "a.toml").unwrap().config;
            assert_eq!(of_config(&config) >= Level::INCIDENTS, is_new, "{more}");
            assert_eq!(config.settings.notify.names().collect::<Vec<_>>(), ["webhook"]);
            assert_eq!(parse(&to_toml(&config), "b.toml").unwrap().config, config, "{more}");
        }
    }

    #[test]
    fn mistakes_are_refused_with_their_key() {
        let receiver = |name: &str, keys: &str| format!("[[notify.receiver]]\nname = \"{name}\"\n{keys}");
        let ntfy = "type = \"ntfy\"\nurl = \"https://ntfy.example/a\"\n";
        let many: String = (0..17).map(|number| receiver(&format!("r{number}"), ntfy)).collect();
        for (more, expected) in [
            ("template = '{\"content\": \"{{ subject }}\"}'".to_owned(), "does not produce JSON"),
            ("proxy = \"http://me:secret@proxy:3128\"".to_owned(), "`proxy` of [notify.webhook] is invalid"),
            ("proxy = \"socks5://proxy:1080\"".to_owned(), "`proxy` of [notify.webhook] is invalid"),
            ("template = '{{ secret }}'".to_owned(), "undefined"),
            ("[notify.ping]\nurl = \"https://example.com/***\"".to_owned(), "has a redacted path"),
            ("[notify]\nremind = \"5s\"".to_owned(), "is too short"),
            (receiver("webhook", ntfy), "is that of another receiver"),
            (receiver("programs", ntfy), "is that of another receiver"),
            (receiver("a b", ntfy), "`name` of [[notify.receiver]] a b is invalid"),
            (receiver("chat", "type = \"slack\"\nurl = \"https://example.com/x\""), "is a secret"),
            (receiver("pager", "type = \"pagerduty\""), "has no `routing_key_file`"),
            (receiver("phone", &format!("{ntfy}template = '1'")), "unknown key `template`"),
            (many, "has too many sections"),
        ] {
            let errors = parse(&format!("{CLUSTER}{WEBHOOK}{more}\n"), "a.toml").unwrap_err().to_string();
            assert!(errors.contains(expected), "{more}: {errors}");
        }
    }
}
