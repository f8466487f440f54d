//! Writes the `[notify]` sections.

use std::path::PathBuf;

use tasuki_core::config::{HttpEndpoint, HttpFormat, MailTls, Notify, NotifyFilter, Receiver};

use super::{
    text::{keyword_for, string_list, time},
    toml_section::TomlSection,
};
use crate::section::notify::{PAGERDUTY_URL, PING_INTERVAL, TLS};

pub(super) fn to_sections(notify: &Notify) -> Vec<TomlSection> {
    let mut general = TomlSection::new("[notify]");
    if let Some(remind) = notify.remind {
        general.pair("remind", time(remind));
    }
    general.optional_text("web_url", notify.web_url.as_deref().unwrap_or_default());
    let mut sections = if general.lines.is_empty() { Vec::new() } else { vec![general] };
    for name in notify.names() {
        let Some(receiver) = notify.receiver(name) else { continue };
        let (kind, header) = match &receiver {
            Receiver::Mail(_) => ("mail", "[notify.mail]"),
            Receiver::Program(_) => ("program", "[notify.programs]"),
            Receiver::Http(http) => (http.format.word(), "[notify.webhook]"),
        };
        let mut section = if notify.receivers.contains_key(name) {
            let mut section = TomlSection::named("[[notify.receiver]]", name);
            section.text("type", kind);
            section
        } else {
            TomlSection::new(header)
        };
        write_receiver(&mut section, &receiver);
        sections.push(section);
    }
    if let Some(ping) = &notify.ping {
        let mut section = TomlSection::new("[notify.ping]");
        write_endpoint(&mut section, &ping.endpoint, None);
        section.time_unless_default(PING_INTERVAL, "interval", ping.interval);
        sections.push(section);
    }
    sections
}

fn write_receiver(section: &mut TomlSection, receiver: &Receiver) {
    match receiver {
        Receiver::Mail(mail) => {
            section.text("server", &mail.server);
            if let Some(port) = mail.port {
                section.pair("port", port.to_string());
            }
            if mail.tls != MailTls::default() {
                section.text("tls", keyword_for(&TLS, mail.tls));
            }
            path(section, "ca", mail.ca.as_ref());
            section.text("from", &mail.from);
            section.pair("to", string_list(mail.to.iter().map(String::as_str)));
            section.optional_text("user", mail.user.as_deref().unwrap_or_default());
            path(section, "password_file", mail.password_file.as_ref());
        }
        Receiver::Http(http) => {
            write_endpoint(
                section,
                &http.endpoint,
                (http.format == HttpFormat::Pagerduty).then_some(PAGERDUTY_URL),
            );
            let key = if http.format == HttpFormat::Pagerduty { "routing_key_file" } else { "secret_file" };
            path(section, key, http.routing_key_file.as_ref());
            section.optional_text("template", http.template.as_deref().unwrap_or_default());
        }
        Receiver::Program(programs) => {
            let run: Vec<String> = programs.run.iter().map(|path| path.display().to_string()).collect();
            section.pair("run", string_list(run.iter().map(String::as_str)));
            section.pair_unless_default(
                "[]",
                "recipients",
                string_list(programs.recipients.iter().map(String::as_str)),
            );
            section.optional_text("user", programs.user.as_deref().unwrap_or_default());
        }
    }
    write_filter(section, receiver.wanted());
}

fn write_endpoint(section: &mut TomlSection, endpoint: &HttpEndpoint, default_url: Option<&str>) {
    let url = endpoint.url.as_deref().filter(|url| Some(*url) != default_url);
    section.optional_text("url", url.unwrap_or_default());
    path(section, "url_file", endpoint.url_file.as_ref());
    path(section, "ca", endpoint.ca.as_ref());
    section.optional_text("proxy", endpoint.proxy.as_deref().unwrap_or_default());
    path(section, "headers_file", endpoint.headers_file.as_ref());
}

fn path(section: &mut TomlSection, key: &str, path: Option<&PathBuf>) {
    if let Some(path) = path {
        section.text(key, &path.display().to_string());
    }
}

fn write_filter(section: &mut TomlSection, write_filter: &NotifyFilter) {
    if let Some(level) = write_filter.level {
        section.text("level", level.word());
    }
    section.pair_unless_default("[]", "kinds", string_list(write_filter.kinds.iter().map(String::as_str)));
}
