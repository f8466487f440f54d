//! Writes the `[notify]` sections.

use std::path::PathBuf;

use tasuki_core::config::{MailTls, Notify, NotifyFilter};

use super::{
    sheet::TomlSection,
    text::{keyword_for, string_list},
};
use crate::section::notify::TLS;

pub(super) fn to_sections(notify: &Notify) -> Vec<TomlSection> {
    let mut sheets = Vec::new();
    if let Some(mail) = &notify.mail {
        let mut sheet = TomlSection::new("[notify.mail]");
        sheet.text("server", &mail.server);
        if let Some(port) = mail.port {
            sheet.pair("port", port.to_string());
        }
        if mail.tls != MailTls::default() {
            sheet.text("tls", keyword_for(&TLS, mail.tls));
        }
        path(&mut sheet, "ca", mail.ca.as_ref());
        sheet.text("from", &mail.from);
        sheet.pair("to", string_list(mail.to.iter().map(String::as_str)));
        sheet.optional_text("user", mail.user.as_deref().unwrap_or_default());
        path(&mut sheet, "password_file", mail.password_file.as_ref());
        write_filter(&mut sheet, &mail.wanted);
        sheets.push(sheet);
    }
    if let Some(webhook) = &notify.webhook {
        let mut sheet = TomlSection::new("[notify.webhook]");
        sheet.optional_text("url", webhook.url.as_deref().unwrap_or_default());
        path(&mut sheet, "url_file", webhook.url_file.as_ref());
        path(&mut sheet, "ca", webhook.ca.as_ref());
        write_filter(&mut sheet, &webhook.wanted);
        sheets.push(sheet);
    }
    if let Some(programs) = &notify.programs {
        let mut sheet = TomlSection::new("[notify.programs]");
        let run: Vec<String> = programs.run.iter().map(|path| path.display().to_string()).collect();
        sheet.pair("run", string_list(run.iter().map(String::as_str)));
        sheet.pair_unless_default(
            "[]",
            "recipients",
            string_list(programs.recipients.iter().map(String::as_str)),
        );
        sheet.optional_text("user", programs.user.as_deref().unwrap_or_default());
        write_filter(&mut sheet, &programs.wanted);
        sheets.push(sheet);
    }
    sheets
}

fn path(sheet: &mut TomlSection, key: &str, path: Option<&PathBuf>) {
    if let Some(path) = path {
        sheet.text(key, &path.display().to_string());
    }
}

fn write_filter(sheet: &mut TomlSection, write_filter: &NotifyFilter) {
    if let Some(level) = write_filter.level {
        sheet.text("level", level.word());
    }
    sheet.pair_unless_default("[]", "kinds", string_list(write_filter.kinds.iter().map(String::as_str)));
}
