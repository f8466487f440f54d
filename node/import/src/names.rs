//! Turns the names of a source into valid and unique names.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

const MAX_LEN: usize = 63;

/// A namespace of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Server,
    Group,
    Resource,
    Monitor,
    Fence,
}

impl Kind {
    pub(crate) fn noun(self) -> &'static str {
        match self {
            Self::Server => "server",
            Self::Group => "group",
            Self::Resource => "resource",
            Self::Monitor => "monitor",
            Self::Fence => "fence",
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Names {
    /// By the name in the source.
    pub(crate) given: BTreeMap<(Kind, String), String>,
    /// In lower case, as the configuration compares them.
    taken: BTreeSet<(Kind, String)>,
    /// The last number that was tried after each stem, so that many equal names take linear time.
    numbers: BTreeMap<(Kind, String), usize>,
}

impl Names {
    /// A name that neither `kind` nor `also` has yet.
    pub(crate) fn fresh(&mut self, kind: Kind, also: Kind, wanted: &str) -> String {
        let stem = valid(kind, wanted);
        let number = self.numbers.entry((kind, stem.to_ascii_lowercase())).or_insert(1);
        let mut name = stem.clone();
        // As a recovery target, `cluster` means all groups.
        while [kind, also].iter().any(|kind| self.taken.contains(&(*kind, name.to_ascii_lowercase())))
            || name == "cluster" && matches!(kind, Kind::Group | Kind::Resource)
        {
            *number += 1;
            let suffix = format!("-{number}");
            name = format!("{}{suffix}", &stem[..stem.len().min(MAX_LEN - suffix.len())]);
        }
        self.taken.insert((kind, name.to_ascii_lowercase()));
        name
    }
}

/// The nearest valid name. That of a server is a host name without its domain.
pub(crate) fn valid(kind: Kind, raw: &str) -> String {
    let is_host = kind == Kind::Server;
    let raw = match is_host && raw.parse::<IpAddr>().is_err() {
        true => raw.split('.').next().unwrap_or_default().to_ascii_lowercase(),
        false => raw.to_owned(),
    };
    let allowed = |c: char| c.is_ascii_alphanumeric() || c == '_' && !is_host;
    let plain: String = raw.chars().map(|c| if allowed(c) { c } else { '-' }).collect();
    let plain = plain.trim_start_matches('-');
    match plain[..plain.len().min(MAX_LEN)].trim_end_matches('-') {
        "" => kind.noun().to_owned(),
        name => name.to_owned(),
    }
}
