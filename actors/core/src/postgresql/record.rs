//! The record of the servers that have every acknowledged commit.
//!
//! It is stored as an agent attribute, so that members of every version read and write the same one. Each record has an
//! attribute of its own, and a write that arrives late therefore replaces nothing.

use std::collections::BTreeSet;

use super::{fields, join, wal::Position};
use crate::ids::ServerName;

/// The newest record is the one with the greatest [`Record::order`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Record {
    /// The role's ownership epoch, so that a late write of a former primary is never the newest.
    pub epoch: u64,
    pub sequence: u64,
    /// The sequence of the record that began the primary's promotion.
    pub term: u64,
    /// Shared by all replicas of one history. Creating the database or forcing a promotion begins another.
    pub origin: String,
    /// The origin that a forced promotion gave up.
    pub replaces: Option<String>,
    pub primary: ServerName,
    /// The synchronous standbys.
    pub standbys: BTreeSet<ServerName>,
    /// PostgreSQL's system identifier. This and the following are absent from records of earlier versions.
    pub system: Option<u64>,
    /// The timeline that is reserved for this term.
    pub timeline: Option<u32>,
    /// A recent position that every named server has flushed.
    pub position: Option<Position>,
    /// It was restored from a backup of the registry, so it says nothing about the commits since.
    pub is_from_backup: bool,
    /// One entry for each forced recovery of the cluster since this origin began.
    pub forgotten: Vec<ForgottenTerms>,
}

/// Identifies the term of one primary, also across a forced recovery of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TermId {
    epoch: u64,
    term: u64,
}

impl TermId {
    /// Parses the result of [`TermId::encode`].
    #[must_use]
    pub fn decode(text: &str) -> Option<Self> {
        pair(text.trim()).map(|(epoch, term)| Self { epoch, term })
    }

    #[must_use]
    pub fn encode(self) -> String {
        format!("{}:{}", self.epoch, self.term)
    }
}

/// The terms that other servers may have begun while the survivor of a forced recovery was cut off. The recovered
/// cluster does not know their timelines, and may use the same numbers again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForgottenTerms {
    /// The last term that the survivor knew.
    after_term: u64,
    /// The recovered cluster uses only higher epochs.
    last_epoch: u64,
}

/// Parses `1:2`.
fn pair(text: &str) -> Option<(u64, u64)> {
    let (first, second) = text.split_once(':')?;
    Some((first.parse().ok()?, second.parse().ok()?))
}

impl Record {
    #[must_use]
    pub fn term_id(&self) -> TermId {
        TermId { epoch: self.epoch, term: self.term }
    }

    /// The record after a forced recovery of the cluster, whose epochs continue above `last_epoch`.
    #[must_use]
    pub(crate) fn after_recovery(mut self, last_epoch: u64) -> Self {
        self.forgotten.push(ForgottenTerms { after_term: self.term, last_epoch });
        self
    }

    pub(super) fn has_forgotten(&self, id: TermId) -> bool {
        self.forgotten.iter().any(|terms| id.term > terms.after_term && id.epoch <= terms.last_epoch)
    }

    #[must_use]
    pub fn order(&self) -> (u64, u64) {
        (self.epoch, self.sequence)
    }

    /// The servers that have every acknowledged commit.
    pub fn holders(&self) -> impl Iterator<Item = &ServerName> {
        std::iter::once(&self.primary).chain(&self.standbys)
    }

    #[must_use]
    pub fn names(&self, server: &ServerName) -> bool {
        self.holders().any(|holder| holder == server)
    }

    /// Whether a commit of this term has been recorded.
    #[must_use]
    pub fn is_confirmed(&self) -> bool {
        self.position.map(|position| position.timeline) == self.timeline
    }

    /// The name of its attribute.
    #[must_use]
    pub fn name(&self, resource: &str) -> String {
        format!("{resource}-sync:{}:{}", self.epoch, self.sequence)
    }

    /// The value of its attribute.
    #[must_use]
    pub fn encode(&self) -> String {
        let Self { primary, term, origin, .. } = self;
        let forgotten = self.forgotten.iter().map(|it| format!("{}:{}", it.after_term, it.last_epoch));
        let optional = [
            (!self.forgotten.is_empty()).then(|| format!(" forgotten={}", join(forgotten, ","))),
            self.replaces.as_ref().map(|origin| format!(" replaces={origin}")),
            self.system.map(|system| format!(" system={system}")),
            self.timeline.map(|timeline| format!(" timeline={timeline}")),
            self.position.map(|position| format!(" position={}", position.encode())),
            self.is_from_backup.then(|| " source=backup".to_owned()),
        ];
        let optional: String = optional.into_iter().flatten().collect();
        format!(
            "primary={primary} standbys={} term={term} origin={origin}{optional}",
            join(&self.standbys, ",")
        )
    }

    /// The resource and the record in an attribute; `None` if it is another attribute.
    #[must_use]
    pub fn decode<'a>(name: &'a str, value: &str) -> Option<(&'a str, Self)> {
        let (resource, order) = name.rsplit_once("-sync:")?;
        let (epoch, sequence) = pair(order)?;
        let fields = fields(value);
        let standbys = fields.get("standbys")?.split(',').filter(|name| !name.is_empty());
        let forgotten = fields.get("forgotten").into_iter().flat_map(|list| list.split(',')).filter_map(pair);
        let record = Self {
            epoch,
            sequence,
            term: fields.get("term")?.parse().ok()?,
            origin: (*fields.get("origin")?).to_owned(),
            replaces: fields.get("replaces").map(|origin| (*origin).to_owned()),
            primary: (*fields.get("primary")?).into(),
            standbys: standbys.map(ServerName::from).collect(),
            system: fields.get("system").and_then(|number| number.parse().ok()),
            timeline: fields.get("timeline").and_then(|number| number.parse().ok()),
            position: fields.get("position").and_then(|position| Position::decode(position)),
            is_from_backup: fields.get("source") == Some(&"backup"),
            forgotten: forgotten
                .map(|(after_term, last_epoch)| ForgottenTerms { after_term, last_epoch })
                .collect(),
        };
        Some((resource, record))
    }
}

/// What an operator asks of one server's replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Promote it, and lose the commits that it lacks.
    Promote,
    /// Replace it with a copy of the primary, and lose the commits that only it has.
    Rebuild,
}

impl Request {
    /// The name of the per-server attribute, which the replica's supervisor deletes.
    #[must_use]
    pub fn name(resource: &str) -> String {
        format!("{resource}-request")
    }

    #[must_use]
    pub fn encode(self) -> &'static str {
        match self {
            Self::Promote => "promote",
            Self::Rebuild => "rebuild",
        }
    }

    #[must_use]
    pub fn decode(value: &str) -> Option<Self> {
        [Self::Promote, Self::Rebuild].into_iter().find(|request| request.encode() == value)
    }
}

/// The attribute whose change asks the primary for a checkpoint.
#[must_use]
pub fn checkpoint_name(resource: &str) -> String {
    format!("{resource}-checkpoint")
}

/// The attribute that names the destination of a planned move, until the primary has made that standby synchronous.
#[must_use]
pub fn destination_name(resource: &str) -> String {
    format!("{resource}-destination")
}

/// The per-server attribute with the end of a replica's WAL. It exists only while that replica stands still, because the
/// primary reports the positions of those that stream.
#[must_use]
pub fn wal_end_name(resource: &str) -> String {
    format!("{resource}-wal-end")
}

/// The per-server attribute that says whether a server has a database. It exists only until the first record.
#[must_use]
pub fn data_name(resource: &str) -> String {
    format!("{resource}-data")
}
