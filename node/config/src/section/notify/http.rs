//! `[notify.webhook]` and `[notify.ping]`: requests over HTTP. The HTTP types of `[[notify.receiver]]` have these keys too.

use std::{sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{HIDDEN, HttpEndpoint, HttpFormat, HttpReceiver, PingNotice},
    registry::Level,
};
use tasuki_probes::{check_template, check_template_with_secret};

use super::{
    filter,
    values::{FILE, is_url, refuse, validated},
};
use crate::{
    form::Input,
    problem::Code,
    reader::Section,
    section::table::{self, Codec, Key, TEXT, TIME, key},
    write::TomlSection,
};

const PAGERDUTY_URL: &str = "https://events.pagerduty.com/v2/enqueue";
/// The kind of a webhook that has a template.
const TEMPLATED: &str = "templated";

/// The keys that receivers and the ping share.
#[rustfmt::skip]
pub(crate) static ENDPOINT_KEYS: LazyLock<Vec<Key<HttpEndpoint>>> = LazyLock::new(|| vec![
    key!(HttpEndpoint.url, URL, "The URL. That of `slack` and `teams` is a secret, and needs `url_file`.").default("required, unless `url_file` is set; `pagerduty` has its own"),
    key!(HttpEndpoint.url_file, FILE, "For a secret URL: a file on every server with the URL on its first line."),
    key!(HttpEndpoint.ca, FILE, "A file of CA certificates to use instead of the system's."),
    key!(HttpEndpoint.proxy, PROXY, "An HTTP proxy, as `\"http://HOST:PORT\"`.").since(Level::INCIDENTS),
    key!(HttpEndpoint.headers_file, FILE, "A file on every server with one `Name: value` on each line; `Proxy-Authorization` goes to the proxy.").since(Level::INCIDENTS),
]);

#[rustfmt::skip]
pub(crate) static RECEIVER_KEYS: LazyLock<Vec<Key<HttpReceiver>>> = LazyLock::new(|| vec![
    key!(HttpReceiver.routing_key_file, FILE, "For `pagerduty`: a file on every server with the integration key on its first line.")
        .only_for(&["pagerduty"]).required("routing_key_file = \"/etc/tasuki/pagerduty.key\""),
    key!(HttpReceiver.routing_key_file as "secret_file", FILE, "For a `template`: a file on every server whose first line is the variable `secret`.")
        .only_for(&[TEMPLATED]).since(Level::PAGING),
    key!(HttpReceiver.template, TEMPLATE, "For a webhook: a Jinja template that produces the JSON body.")
        .only_for(&["webhook", TEMPLATED]).default("Tasuki's own format").since(Level::INCIDENTS),
]);

#[rustfmt::skip]
pub(crate) static PING_KEYS: LazyLock<Vec<Key<PingNotice>>> = LazyLock::new(|| vec![
    key!(PingNotice.interval, TIME, "For the ping: the time between requests, at least `1s`."),
]);

const URL: Codec<String> = Codec { input: Input::Text, read: url, write: TEXT.write };
const PROXY: Codec<String> = Codec { input: Input::Text, read: proxy, write: TEXT.write };
const TEMPLATE: Codec<String> = Codec { input: Input::Text, read: template, write: TEXT.write };

fn receiver_keys(format: HttpFormat, has_template: bool) -> impl Iterator<Item = &'static Key<HttpReceiver>> {
    let kind = if format == HttpFormat::Webhook && has_template { TEMPLATED } else { format.word() };
    RECEIVER_KEYS.iter().filter(move |key| key.applies_to(kind))
}

fn defaults(format: HttpFormat) -> HttpReceiver {
    let url = (format == HttpFormat::Pagerduty).then(|| PAGERDUTY_URL.to_owned());
    HttpReceiver { format, endpoint: HttpEndpoint { url, ..Default::default() }, ..Default::default() }
}

pub(crate) fn ping_defaults() -> PingNotice {
    PingNotice { endpoint: HttpEndpoint::default(), interval: Duration::from_secs(60) }
}

pub(super) fn read(section: Section<'_>, format: HttpFormat) -> Option<HttpReceiver> {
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
    let mut receiver = defaults(format);
    let endpoint = endpoint(&section, receiver.endpoint.url.take());
    receiver = table::read(&section, receiver_keys(format, section.has_key("template")), receiver).config;
    receiver.wanted = filter::read(&section);
    section.finish();
    Some(HttpReceiver { endpoint: endpoint?, ..receiver })
}

pub(super) fn write(section: &mut TomlSection, receiver: &HttpReceiver) {
    let defaults = defaults(receiver.format);
    table::write(section, ENDPOINT_KEYS.iter(), &receiver.endpoint, Some(&defaults.endpoint));
    let keys = receiver_keys(receiver.format, receiver.template.is_some());
    table::write(section, keys, receiver, Some(&defaults));
}

pub(super) fn read_ping(section: Section<'_>) -> Option<PingNotice> {
    let endpoint = endpoint(&section, None);
    let ping = table::read(&section, PING_KEYS.iter(), ping_defaults()).config;
    if ping.interval < Duration::from_secs(1) {
        refuse(&section, "interval", "is too short", "at least \"1s\"", "raise it");
    }
    section.finish();
    Some(PingNotice { endpoint: endpoint?, ..ping })
}

pub(super) fn write_ping(ping: &PingNotice) -> TomlSection {
    let (mut section, defaults) = (TomlSection::new("[notify.ping]"), ping_defaults());
    table::write(&mut section, ENDPOINT_KEYS.iter(), &ping.endpoint, Some(&defaults.endpoint));
    table::write(&mut section, PING_KEYS.iter(), ping, Some(&defaults));
    section
}

fn endpoint(section: &Section<'_>, default_url: Option<String>) -> Option<HttpEndpoint> {
    let mut endpoint = table::read(section, ENDPOINT_KEYS.iter(), HttpEndpoint::default()).config;
    match (section.has_key("url"), section.has_key("url_file")) {
        (false, false) if default_url.is_some() => endpoint.url = default_url,
        (false, false) => {
            section
                .require("url", "url = \"https://example.com/alerts\", or `url_file` if the URL is a secret");
        }
        (true, true) => {
            refuse(section, "url_file", "conflicts with `url`", "one of them", "remove one of them")
        }
        _ => {}
    }
    if endpoint.url.as_ref().is_some_and(|url| url.ends_with(&format!("/{HIDDEN}"))) {
        let remedy = "get the file with `tasuki config show` as an administrator";
        refuse(section, "url", "has a redacted path", "the whole URL", remedy);
    }
    if section.has_key("ca") && endpoint.url.as_ref().is_some_and(|url| url.starts_with("http://")) {
        refuse(section, "ca", "is never used: `url` begins with `http://`", "`https://`", "remove `ca`");
    }
    (endpoint.url.is_some() != endpoint.url_file.is_some()).then_some(endpoint)
}

fn url(section: &Section<'_>, key: &str) -> Option<String> {
    validated(section, key, section.string(key), "a URL such as \"https://example.com/alerts\"", is_url)
}

fn proxy(section: &Section<'_>, key: &str) -> Option<String> {
    let is_proxy = |url: &str| {
        let address = url.strip_prefix("http://").map(|rest| rest.strip_suffix('/').unwrap_or(rest));
        let port =
            address.and_then(|address| address.rsplit_once(':')).filter(|(host, _)| !host.contains('/'));
        is_url(url) && port.is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
    };
    let expected = "a proxy such as \"http://proxy.example.com:3128\", with its login in `headers_file`";
    validated(section, key, section.string(key), expected, is_proxy)
}

fn template(section: &Section<'_>, key: &str) -> Option<String> {
    let template = section.string(key)?;
    let check = if section.has_key("secret_file") { check_template_with_secret } else { check_template };
    let Err(why) = check(template.get_ref()) else {
        return Some(template.into_inner());
    };
    section.report(Code::BadTemplate, &section.key_span(key), format!("{} {why}", section.label(key)))
        .found("`template`")
        .expected("a template such as '{\"content\": {{ subject }}}'")
        .remedy("write each {{ value }} without quotes around it; docs/observe/notifications.md lists the variables");
    None
}
