//! What a PostgreSQL [standby cluster](super::standby_cluster) follows.

use std::{fmt, net::Ipv6Addr};

/// The value of the key `upstream`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outside {
    /// Every server reads the WAL with `restore_command`.
    Archive,
    /// The servers of which one is normally the primary.
    Hosts(Vec<Host>),
}

impl Outside {
    pub const SYNTAX: &str = "`archive`, or hosts such as `10.1.0.1 db.example.org:5433 [fd00::1]:5433`";

    /// `None` if the text is invalid. An empty text has no hosts.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["archive"] => Some(Self::Archive),
            ref words if words.contains(&"archive") => None,
            ref words => words.iter().map(|word| Host::parse(word)).collect::<Option<_>>().map(Self::Hosts),
        }
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self, Self::Hosts(hosts) if hosts.is_empty())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Host {
    /// A name or an address.
    pub name: String,
    /// `None` for the resource's own port.
    pub port: Option<u16>,
}

impl Host {
    fn parse(text: &str) -> Option<Self> {
        let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
        let (name, port) = match text.rsplit_once(':') {
            Some((name, port)) if !is_ipv6(text) => (name, Some(port.parse().ok().filter(|port| *port > 0)?)),
            _ => (text, None),
        };
        let name = name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name);
        let is_name =
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c));
        (is_name || is_ipv6(name)).then(|| Self { name: name.to_owned(), port })
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.name, self.port) {
            (name, None) => f.write_str(name),
            (name, Some(port)) if name.contains(':') => write!(f, "[{name}]:{port}"),
            (name, Some(port)) => write!(f, "{name}:{port}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_upstream_is_the_archive_or_a_list_of_hosts() {
        let hosts = "10.1.0.1 db.example.org:5433 fd00::1 [fd00::1]:5433 archive:5432";
        let Some(Outside::Hosts(parsed)) = Outside::parse(hosts) else { panic!() };
        assert_eq!(parsed.iter().map(Host::to_string).collect::<Vec<_>>().join(" "), hosts);
        assert_eq!(Outside::parse(" archive "), Some(Outside::Archive));
        for text in ["host=db port=5432", "db:0", "db:70000", "db:", ":5432", "a,b", "archive db", "db'"] {
            assert_eq!(Outside::parse(text), None, "{text}");
        }
    }
}
