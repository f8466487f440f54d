//! `[notify]`: where notifications go. There are none by default; [notifications.md](observe/notifications.md) has examples.

pub(crate) mod filter;
pub(crate) mod http;
pub(crate) mod mail;
pub(crate) mod programs;
pub(crate) mod receiver;
mod values;

use std::{sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{HttpEndpoint, HttpFormat, HttpReceiver, Notify, NotifyChannel, Receiver, WebhookNotice},
    registry::Level,
};

use self::values::{is_url, refuse, validated};
use super::table::{self, Codec, Key, TEXT, TIME, key};
use crate::{draft::SectionDraft, form::Input, reader::Section, write::TomlSection};

const MAX_RECEIVERS: usize = 16;

type Row = Key<Notify>;

#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::stored("mail", Input::Any, "The receiver `[notify.mail]`.", |section, key| mail::read(part(section, key)?), |to, mail| to.config.mail = Some(mail)).since(Level::SHARED),
    Row::stored("webhook", Input::Any, "The receiver `[notify.webhook]`.", |section, key| http::read(part(section, key)?, HttpFormat::Webhook), store_webhook).since(Level::SHARED),
    Row::stored("programs", Input::Any, "The receiver `[notify.programs]`.", |section, key| programs::read(part(section, key)?), |to, programs| to.config.programs = Some(programs)).since(Level::SHARED),
    Row::new("receiver", Input::Any, "Up to 16 further receivers, each a `[[notify.receiver]]`.", receivers).since(Level::INCIDENTS),
    Row::stored("ping", Input::Any, "`[notify.ping]`: a periodic request to a dead man's switch.", |section, key| http::read_ping(part(section, key)?), |to, ping| to.config.ping = Some(ping)).since(Level::INCIDENTS),
    key!(Notify.remind, TIME, "The interval of reminders about an open incident, at least `1m`; `0s` turns them off.").default("`4h`").since(Level::INCIDENTS),
    key!(Notify.web_url, WEB_URL, "The web manager's URL, for links.").default("the address in `[web]`; without one, messages name a command").since(Level::INCIDENTS),
]);

const WEB_URL: Codec<String> = Codec { input: Input::Text, read: web_url, write: TEXT.write };

pub(crate) fn read(mut section: Section<'_>) -> Notify {
    section.what = "[notify]".to_owned();
    let notify = table::read(&section, KEYS.iter(), Notify::default()).config;
    if notify.remind.is_some_and(|remind| !remind.is_zero() && remind < Duration::from_secs(60)) {
        let remedy = "raise it, or write \"0s\" for no reminders";
        refuse(&section, "remind", "is too short", "at least \"1m\"", remedy);
    }
    section.finish();
    notify
}

fn part<'a>(section: &Section<'a>, key: &str) -> Option<Section<'a>> {
    let mut part = section.table(key, &format!("a section [notify.{key}]"))?;
    part.what = format!("[notify.{key}]");
    Some(part)
}

/// Only the keys that are older than feature level 15 fit the section's own form in the registry.
fn store_webhook(to: &mut SectionDraft<Notify>, webhook: HttpReceiver) {
    match webhook {
        HttpReceiver {
            endpoint: HttpEndpoint { url, url_file, ca, proxy: None, headers_file: None },
            template: None,
            wanted,
            ..
        } => to.config.webhook = Some(WebhookNotice { url, url_file, ca, wanted }),
        webhook => {
            to.config.receivers.insert(NotifyChannel::Webhook.word().to_owned(), Receiver::Http(webhook));
        }
    }
}

fn receivers(section: &Section<'_>, key: &str, to: &mut SectionDraft<Notify>) -> Option<()> {
    for one in section.tables(key, "[[notify.receiver]]") {
        let named = receiver::read(one, &to.config);
        to.config.receivers.extend(named);
    }
    if to.config.receivers.len() > MAX_RECEIVERS {
        refuse(section, key, "has too many sections", &format!("at most {MAX_RECEIVERS}"), "remove some");
    }
    Some(())
}

pub(crate) fn write(notify: &Notify) -> Vec<TomlSection> {
    let mut general = TomlSection::new("[notify]");
    table::write(&mut general, KEYS.iter(), notify, Some(&Notify::default()));
    let mut sections = if general.lines.is_empty() { Vec::new() } else { vec![general] };
    for name in notify.names() {
        let own_name = notify.receivers.contains_key(name).then_some(name);
        sections.extend(notify.receiver(name).map(|it| receiver::write(own_name, &it)));
    }
    sections.extend(notify.ping.as_ref().map(http::write_ping));
    sections
}

fn web_url(section: &Section<'_>, key: &str) -> Option<String> {
    let is_base = |url: &str| is_url(url) && !url.contains(['?', '#', '|', '<', '>']) && url.len() <= 200;
    let expected = "a URL such as \"https://cluster.example.com:29003\"";
    let url = validated(section, key, section.string(key), expected, is_base)?;
    Some(url.trim_end_matches('/').to_owned())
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
