//! Identifies the sections of a file.

use std::{fmt, str::FromStr};

/// A kind of section that has a form.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SectionKind {
    /// `[cluster]`
    Cluster,
    /// `[[network]]`
    Network,
    /// `[[server]]`
    Server,
    /// `[[heartbeat]]`
    Heartbeat,
    /// `[[witness]]`
    Witness,
    /// `[votes]`
    Votes,
    /// `[web]`
    Web,
    /// `[[fence]]`
    Fence,
    /// `[[pool]]`
    Pool,
    /// `[[group]]`
    Group,
    /// `[[group.resource]]`
    Member,
    /// `[[resource]]`
    Resource,
    /// `[[monitor]]`
    Monitor,
}

impl SectionKind {
    /// Every kind.
    pub const ALL: [Self; 13] = [
        Self::Cluster,
        Self::Network,
        Self::Server,
        Self::Heartbeat,
        Self::Witness,
        Self::Votes,
        Self::Web,
        Self::Fence,
        Self::Pool,
        Self::Group,
        Self::Member,
        Self::Resource,
        Self::Monitor,
    ];

    /// Its key in the file; for a member, the key inside its group.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Network => "network",
            Self::Server => "server",
            Self::Heartbeat => "heartbeat",
            Self::Witness => "witness",
            Self::Votes => "votes",
            Self::Web => "web",
            Self::Fence => "fence",
            Self::Pool => "pool",
            Self::Group => "group",
            Self::Member | Self::Resource => "resource",
            Self::Monitor => "monitor",
        }
    }

    /// There is one such section at most.
    #[must_use]
    pub fn is_single(self) -> bool {
        matches!(self, Self::Cluster | Self::Votes | Self::Web)
    }

    /// Its TOML header, with brackets.
    #[must_use]
    pub fn header(self) -> String {
        match self {
            Self::Member => "[[group.resource]]".to_owned(),
            single if single.is_single() => format!("[{}]", single.word()),
            several => format!("[[{}]]", several.word()),
        }
    }

    /// Its name in the text form of a [`SectionRef`].
    fn path_keyword(self) -> &'static str {
        if self == Self::Member { "member" } else { self.word() }
    }
}

/// One section: `server/1` is the second server, `member/0/2` the third resource of the first group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SectionRef {
    /// Its kind.
    pub part: SectionKind,
    /// For a member, the index of its group.
    pub group: usize,
    /// The index among the sections of its kind.
    pub number: usize,
}

impl SectionRef {
    /// A top-level section.
    #[must_use]
    pub fn of(part: SectionKind, number: usize) -> Self {
        Self { part, group: 0, number }
    }
}

impl fmt::Display for SectionRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.part {
            SectionKind::Member => write!(f, "{}/{}/{}", self.part.path_keyword(), self.group, self.number),
            part => write!(f, "{}/{}", part.path_keyword(), self.number),
        }
    }
}

impl FromStr for SectionRef {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let mut segments = text.split('/');
        let sign = segments.next().unwrap_or_default();
        let part = SectionKind::ALL.into_iter().find(|part| part.path_keyword() == sign).ok_or(())?;
        let mut number = || segments.next().and_then(|segment| segment.parse().ok()).ok_or(());
        let group = if part == SectionKind::Member { number()? } else { 0 };
        Ok(Self { part, group, number: number()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_read_as_it_is_written() {
        for part in SectionKind::ALL {
            let section_ref =
                SectionRef { part, group: if part == SectionKind::Member { 3 } else { 0 }, number: 12 };
            assert_eq!(section_ref.to_string().parse(), Ok(section_ref));
        }
        for wrong in ["", "server", "server/x", "member/1", "rack/1"] {
            assert_eq!(wrong.parse::<SectionRef>(), Err(()), "{wrong}");
        }
    }
}
