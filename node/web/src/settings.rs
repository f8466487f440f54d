//! Whether and where this server runs the web manager. It is off unless `TASUKI_WEB` or `[web]` enables it,
//! so that an upgrade opens no port.

use std::{
    env,
    net::{IpAddr, Ipv4Addr},
};

pub use tasuki_app::web::VARIABLE;
use tasuki_core::{
    config::{ClusterConfig, NetworkUse},
    ids::{NetworkName, ServerName},
    registry::State,
};

use super::{listen::base_url, requests::name_of};

/// The default port.
pub const PORT: u16 = 29003;

/// The settings from `TASUKI_WEB`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WebSettings {
    /// The port, on every address of this server.
    pub port: u16,
    /// Additional addresses, which may float: they work as soon as the server has them.
    pub addresses: Vec<IpAddr>,
    /// Accepted host names, besides the servers' names.
    pub names: Vec<String>,
    /// `TASUKI_WEB` enables it. Otherwise it runs only while the configuration gives it a floating address.
    pub always: bool,
}

impl Default for WebSettings {
    fn default() -> Self {
        Self { port: PORT, addresses: Vec::new(), names: Vec::new(), always: true }
    }
}

impl WebSettings {
    /// Reads the environment; `None` if the web manager is off.
    ///
    /// # Errors
    /// If the variable is invalid.
    pub fn of_this_server() -> Result<Option<Self>, String> {
        match env::var(VARIABLE) {
            Ok(text) => Self::parse(&text),
            Err(env::VarError::NotPresent) => Self::parse(""),
            Err(error) => Err(format!("{VARIABLE}: {error}")),
        }
    }

    /// The base URL for links: the server's address on a public network, if it has one.
    #[must_use]
    pub fn place(&self, config: &ClusterConfig, me: &ServerName) -> String {
        let own = config.servers.get(me).map(|server| &server.addresses);
        let public = |network: &NetworkName| {
            config.settings.networks.get(network).is_some_and(|one| one.uses.contains(&NetworkUse::Public))
        };
        let address =
            own.and_then(|own| own.iter().find(|(network, _)| public(network)).or(own.iter().next()));
        base_url(address.map_or(IpAddr::V4(Ipv4Addr::LOCALHOST), |(_, address)| *address), self.port)
    }

    /// The addresses to listen on; none while the web manager is off.
    pub(super) fn listen_addresses(&self, state: &State, me: &ServerName) -> Vec<IpAddr> {
        let floating = state.web_address();
        if floating.is_none() && !self.always {
            return Vec::new();
        }
        let own = state.servers.get(me).map(|server| &server.config.value.addresses);
        let mut all: Vec<IpAddr> = own.into_iter().flat_map(|own| own.values().copied()).collect();
        all.extend(self.addresses.iter().copied().chain(floating));
        all.sort();
        all.dedup();
        all
    }

    fn parse(text: &str) -> Result<Option<Self>, String> {
        let parts: Vec<&str> = text.split([',', ' ', '\t']).filter(|part| !part.is_empty()).collect();
        if parts == ["off"] {
            return Ok(None);
        }
        let mut settings = Self { always: !parts.is_empty(), ..Self::default() };
        for part in parts {
            if part == "on" {
            } else if let Ok(address) = part.parse() {
                settings.addresses.push(address);
            } else if part.bytes().all(|byte| byte.is_ascii_digit()) {
                settings.port =
                    part.parse().ok().filter(|port| *port > 0).ok_or_else(|| invalid_part_message(part))?;
            } else if is_host_name(part) && part != "off" {
                settings.names.push(part.to_lowercase());
            } else {
                return Err(invalid_part_message(part));
            }
        }
        Ok(Some(settings))
    }
}

/// The host and port of `https://HOST[:PORT]`, written as a browser does.
pub fn parse_url(url: &str) -> Option<String> {
    let url = url.to_lowercase();
    let host = url.strip_prefix("https://")?.trim_end_matches('/');
    let name = name_of(host);
    let shown = match name.parse() {
        Ok(IpAddr::V6(_)) => format!("[{name}]"),
        _ => is_host_name(name).then(|| name.to_owned())?,
    };
    match host.strip_prefix(&shown)? {
        "" | ":443" => Some(shown),
        port => Some(format!("{shown}:{}", port.strip_prefix(':')?.parse::<u16>().ok()?)),
    }
}

fn is_host_name(part: &str) -> bool {
    let label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    part.len() < 254 && part.split('.').all(label)
}

fn invalid_part_message(part: &str) -> String {
    format!(
        "{VARIABLE}: {part:?} is invalid; use on, off, or a port, addresses and names: \
         `29003 192.0.2.10 cluster.example.com`"
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_web_interface_is_off_until_enabled() {
        assert_eq!(WebSettings::parse("off"), Ok(None));
        for unsaid in ["", "  "] {
            assert!(!WebSettings::parse(unsaid).unwrap().unwrap().always, "{unsaid:?}");
        }
        assert_eq!(WebSettings::parse("on"), Ok(Some(WebSettings::default())));
    }

    #[test]
    fn the_public_url_is_an_https_origin() {
        for (url, host) in [
            ("https://HA.example.com/", "ha.example.com"),
            ("https://ha.example.com:443", "ha.example.com"),
            ("https://192.0.2.1:8443", "192.0.2.1:8443"),
            ("https://[2001:db8::1]:8443", "[2001:db8::1]:8443"),
        ] {
            assert_eq!(parse_url(url).as_deref(), Some(host));
        }
        for wrong in [
            "ha",
            "http://ha",
            "https://",
            "https://ha/tasuki",
            "https://ha:1/x",
            "https://a@ha",
            "https://[ha]",
        ] {
            assert_eq!(parse_url(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn ports_addresses_and_names_stand_in_any_order() {
        let settings =
            WebSettings::parse("192.0.2.10, Cluster.example.com 443 2001:db8::10").unwrap().unwrap();
        assert_eq!(settings.port, 443);
        assert_eq!(settings.addresses.len(), 2);
        assert_eq!(settings.names, ["cluster.example.com"]);
        for wrong in ["0", "99999", "on off", "a/b", "https://x", "192.0.2.10:443"] {
            let why = WebSettings::parse(wrong).unwrap_err();
            assert!(why.contains(VARIABLE) && why.contains("is invalid"), "{why}");
        }
    }
}
