//! Writes the `[notify]` sections.

use std::path::PathBuf;

use tasuki_core::config::{MailTls, Notify, NotifyFilter};

use super::{
    sheet::TomlSection,
    text::{texts, word},
};
use crate::section::notify::TLS;

pub(super) fn sheets(notify: &Notify) -> Vec<TomlSection> {
    let mut sheets = Vec::new();
    if let Some(mail) = &notify.mail {
        let mut sheet = TomlSection::new("[notify.mail]");
        sheet.text("server", &mail.server);
        if let Some(port) = mail.port {
            sheet.pair("port", port.to_string());
        }
        if mail.tls != MailTls::default() {
            sheet.text("tls", word(&TLS, mail.tls));
        }
        path(&mut sheet, "ca", mail.ca.as_ref());
        sheet.text("from", &mail.from);
        sheet.pair("to", texts(mail.to.iter().map(String::as_str)));
        sheet.optional_text("user", mail.user.as_deref().unwrap_or_default());
        path(&mut sheet, "password_file", mail.password_file.as_ref());
        wanted(&mut sheet, &mail.wanted);
        sheets.push(sheet);
    }
    if let Some(webhook) = &notify.webhook {
        let mut sheet = TomlSection::new("[notify.webhook]");
        sheet.optional_text("url", webhook.url.as_deref().unwrap_or_default());
        path(&mut sheet, "url_file", webhook.url_file.as_ref());
        path(&mut sheet, "ca", webhook.ca.as_ref());
        wanted(&mut sheet, &webhook.wanted);
        sheets.push(sheet);
    }
    if let Some(programs) = &notify.programs {
        let mut sheet = TomlSection::new("[notify.programs]");
        let run: Vec<String> = programs.run.iter().map(|path| path.display().to_string()).collect();
        sheet.pair("run", texts(run.iter().map(String::as_str)));
        sheet.unless("[]", "recipients", texts(programs.recipients.iter().map(String::as_str)));
        sheet.optional_text("user", programs.user.as_deref().unwrap_or_default());
        wanted(&mut sheet, &programs.wanted);
        sheets.push(sheet);
    }
    sheets
}

fn path(sheet: &mut TomlSection, key: &str, path: Option<&PathBuf>) {
    if let Some(path) = path {
        sheet.text(key, &path.display().to_string());
    }
}

fn wanted(sheet: &mut TomlSection, wanted: &NotifyFilter) {
    if let Some(level) = wanted.level {
        sheet.text("level", level.word());
    }
    sheet.unless("[]", "kinds", texts(wanted.kinds.iter().map(String::as_str)));
}
