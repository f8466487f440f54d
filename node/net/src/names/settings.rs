//! The settings of this server's DNS server, which is off by default.

use std::{
    env,
    net::{IpAddr, SocketAddr},
};

use super::zone::Zone;

/// Enables the DNS server. Set in `/etc/default/tasuki`, for example.
pub const VARIABLE: &str = "TASUKI_DNS";
const PORT: u16 = 53;
/// The keyword that also publishes the names in `.local`.
const MDNS_KEYWORD: &str = "mdns";

/// The zone and the endpoints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NameSettings {
    pub(super) zone: Zone,
    /// The port on the zone's addresses.
    pub(super) port: u16,
    /// Also publish the names with multicast DNS, in `.local`.
    pub(super) mdns: bool,
}

impl NameSettings {
    /// Reads the settings from the environment; `None` if DNS is off.
    ///
    /// # Errors
    /// When a part is invalid or missing.
    pub fn of_this_server() -> Result<Option<Self>, String> {
        match env::var(VARIABLE) {
            Ok(text) => Self::parse(&text),
            Err(env::VarError::NotPresent) => Ok(None),
            Err(error) => Err(format!("{VARIABLE}: {error}")),
        }
    }

    /// Where to listen.
    pub(super) fn listen_addresses(&self) -> impl Iterator<Item = SocketAddr> {
        self.zone.at.iter().map(|address| SocketAddr::new(*address, self.port))
    }

    /// Parses the variable's value.
    ///
    /// # Errors
    /// As for [`NameSettings::of_this_server`].
    pub fn parse(text: &str) -> Result<Option<Self>, String> {
        let parts: Vec<&str> = text.split([',', ' ', '\t']).filter(|part| !part.is_empty()).collect();
        if matches!(parts[..], [] | ["off"]) {
            return Ok(None);
        }
        let mut settings =
            Self { zone: Zone { labels: Vec::new(), at: Vec::new() }, port: PORT, mdns: false };
        for part in parts {
            if let Ok(address) = part.parse::<IpAddr>() {
                if address.is_unspecified() {
                    return Err(invalid_setting(&format!(
                        "{part} is the wildcard address, where other name servers listen too"
                    )));
                }
                settings.zone.at.push(address);
            } else if part.bytes().all(|byte| byte.is_ascii_digit()) {
                let port = part.parse().ok().filter(|port| *port > 0);
                settings.port = port.ok_or_else(|| invalid_setting(&format!("{part} is not a port")))?;
            } else if part == MDNS_KEYWORD {
                settings.mdns = true;
            } else if !settings.zone.labels.is_empty() {
                return Err(invalid_setting(&format!("{part:?} is one name too many")));
            } else {
                settings.zone.labels =
                    labels(part).ok_or_else(|| invalid_setting(&format!("{part:?} is not a DNS name")))?;
            }
        }
        if settings.zone.labels.is_empty() {
            return Err(invalid_setting("the name is missing for the cluster's zone"));
        }
        if settings.zone.at.is_empty() {
            return Err(invalid_setting("the address is missing for the DNS server"));
        }
        Ok(Some(settings))
    }
}

fn labels(name: &str) -> Option<Vec<String>> {
    let name = name.strip_suffix('.').unwrap_or(name).to_ascii_lowercase();
    let fits = |label: &str| {
        (1..64).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    (name.len() < 190 && name.split('.').all(fits)).then(|| name.split('.').map(str::to_owned).collect())
}

fn invalid_setting(why: &str) -> String {
    format!(
        "{VARIABLE}: {why}; write a subdomain and the address that answers for it, which may be a floating IP address: \
         `ha.example.com 192.0.2.53`"
    )
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn it_needs_a_name_and_an_address_of_its_own() {
        for off in ["", " ", "off"] {
            assert_eq!(NameSettings::parse(off), Ok(None));
        }
        let settings = NameSettings::parse("HA.example.com. 192.0.2.53 2001:db8::53 5353").unwrap().unwrap();
        assert_eq!(settings.zone.labels, ["ha", "example", "com"]);
        assert_eq!((settings.zone.at.len(), settings.port, settings.mdns), (2, 5353, false));
        assert!(NameSettings::parse("ha.example.com 192.0.2.53 mdns").unwrap().unwrap().mdns);
        for (wrong, part) in [
            ("on", "the address is missing"),
            ("192.0.2.53", "the name is missing"),
            ("mdns 192.0.2.53", "the name is missing"),
            ("ha.example.com 0.0.0.0", "is the wildcard address"),
            ("ha.example.com ::", "is the wildcard address"),
            ("ha.example.com other.example.com 192.0.2.53", "one name too many"),
            ("ha..com 192.0.2.53", "is not a DNS name"),
            ("ha.example.com 192.0.2.53 0", "is not a port"),
            ("ha.example.com 192.0.2.53:53", "one name too many"),
        ] {
            let why = NameSettings::parse(wrong).unwrap_err();
            assert!(why.contains(part) && why.contains(VARIABLE), "{wrong}: {why}");
        }
    }
}
