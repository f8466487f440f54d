//! Writes the `[notify]` sections.

use std::path::PathBuf;

use tasuki_core::config::{MailTls, Notify, NotifyFilter};

use super::{
    sheet::TomlSection,
    text::{keyword_for, string_list},
};
use crate::section::notify::TLS;

pub(super) fn to_sections(notify: &Notify) -> Vec<TomlSection> {
    let mut sections = Vec::new();
    if let Some(mail) = &notify.mail {
        let mut section = TomlSection::new("[notify.mail]");
        section.text("server", &mail.server);
        if let Some(port) = mail.port {
            section.pair("port", port.to_string());
        }
        if mail.tls != MailTls::default() {
            section.text("tls", keyword_for(&TLS, mail.tls));
        }
        path(&mut section, "ca", mail.ca.as_ref());
        section.text("from", &mail.from);
        section.pair("to", string_list(mail.to.iter().map(String::as_str)));
        section.optional_text("user", mail.user.as_deref().unwrap_or_default());
        path(&mut section, "password_file", mail.password_file.as_ref());
        write_filter(&mut section, &mail.wanted);
        sections.push(section);
    }
    if let Some(webhook) = &notify.webhook {
        let mut section = TomlSection::new("[notify.webhook]");
        section.optional_text("url", webhook.url.as_deref().unwrap_or_default());
        path(&mut section, "url_file", webhook.url_file.as_ref());
        path(&mut section, "ca", webhook.ca.as_ref());
        write_filter(&mut section, &webhook.wanted);
        sections.push(section);
    }
    if let Some(programs) = &notify.programs {
        let mut section = TomlSection::new("[notify.programs]");
        let run: Vec<String> = programs.run.iter().map(|path| path.display().to_string()).collect();
        section.pair("run", string_list(run.iter().map(String::as_str)));
        section.pair_unless_default(
            "[]",
            "recipients",
            string_list(programs.recipients.iter().map(String::as_str)),
        );
        section.optional_text("user", programs.user.as_deref().unwrap_or_default());
        write_filter(&mut section, &programs.wanted);
        sections.push(section);
    }
    sections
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
