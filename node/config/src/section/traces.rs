//! `[traces]`: sends a trace of each failover to an OpenTelemetry collector; see [metrics.md](observe/metrics.md#traces).

use std::{net::Ipv6Addr, sync::LazyLock};

use tasuki_core::config::TracesConfig;

use super::table::{self, Key, TEXT, key};
use crate::{problem::Code, reader::Section};

#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Key<TracesConfig>>> = LazyLock::new(|| vec![
    key!(TracesConfig.url, TEXT, "The collector's OTLP/HTTP endpoint, such as `\"http://10.1.0.5:4318\"`. Without a path, `/v1/traces` is used.")
        .required("url = \"http://HOST:4318\""),
]);

pub(crate) fn read(mut section: Section<'_>) -> Option<TracesConfig> {
    section.what = "[traces]".to_owned();
    let draft = table::read(&section, KEYS.iter(), TracesConfig { url: String::new() });
    let (has_url, config) = (draft.has("url"), draft.config);
    if has_url && !is_plain_url(&config.url) {
        // The value is not repeated, because it may contain a password.
        let message = format!("{} is not a plain HTTP or HTTPS URL", section.label("url"));
        section
            .report(Code::BadValue, &section.value_span("url"), message)
            .expected(
                "\"http://HOST:PORT\" or \"https://HOST:PORT\" with an optional path, and without a login",
            )
            .remedy("name a collector's OTLP/HTTP port; a login goes into /etc/tasuki/traces.headers");
    }
    section.finish();
    has_url.then_some(config)
}

fn is_plain_url(url: &str) -> bool {
    let Some(rest) = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://")) else {
        return false;
    };
    let (authority, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = authority.rsplit_once(':').filter(|_| !authority.ends_with(']')).unzip();
    let host = host.unwrap_or(authority);
    let has_only = |text: &str, others: &str| {
        text.chars().all(|char| char.is_ascii_alphanumeric() || others.contains(char))
    };
    let is_host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        Some(address) => address.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && has_only(host, "-_."),
    };
    let is_port = |port: &str| has_only(port, "") && port.parse::<u16>().is_ok_and(|port| port > 0);
    is_host && port.is_none_or(is_port) && has_only(path, "-_./~%")
}
