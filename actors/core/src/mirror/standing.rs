//! Decides whether a data area that Tasuki has never written may be overwritten (R52, R58).

use serde::{Deserialize, Serialize};

use crate::{
    config::{InitialCopy, MirrorDiskConfig},
    ids::{Generation, GroupName, ServerName, VolumeName},
    registry::State,
};

/// What the registry knows of a replica when it is opened. It is serialized by name for the mirror process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Standing {
    /// The volume has never had a primary, so any replica may become the first.
    Unregistered,
    /// Another replica was the first primary, and this one has never been up to date.
    AwaitsFirstResync,
    /// Its server [joins the volume](State::is_newcomer).
    Newcomer,
    /// It is up to date, or may have been.
    Member,
}

impl Standing {
    #[must_use]
    pub fn of(state: &State, group: &GroupName, volume: &VolumeName, server: &ServerName) -> Self {
        match state.volumes.get(volume).map(|item| &item.value) {
            _ if state.is_newcomer(group, volume, server) => Self::Newcomer,
            None => Self::Unregistered,
            // The second generation begins when a replica first stops being up to date.
            Some(facts) if facts.generation == Generation(1) && !facts.good.contains(server) => {
                Self::AwaitsFirstResync
            }
            Some(_) => Self::Member,
        }
    }

    /// Whether an unused replica must stay closed if its data area has a file system or other known content.
    ///
    /// A configuration that asks for a new file system expects empty areas. Once a replica `was_refused`,
    /// `initial_mkfs = false` opens it only while it can still become the first primary. Later, the operator who wants
    /// to keep its data would have it overwritten by the other replica's.
    #[must_use]
    pub fn protects_content(self, config: &MirrorDiskConfig, was_refused: bool) -> bool {
        let expects_empty_areas = config.initial == InitialCopy::Mkfs && config.mount.is_some();
        match self {
            _ if config.initial == InitialCopy::MkfsAnyway => false,
            Self::Unregistered => expects_empty_areas,
            Self::AwaitsFirstResync => expects_empty_areas || was_refused,
            Self::Member => was_refused,
            // R52 has a stricter check.
            Self::Newcomer => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{InitialCopy::*, Standing::*, *};

    fn protected(initial: InitialCopy, mount: Option<&str>, was_refused: bool) -> Vec<Standing> {
        let config = MirrorDiskConfig {
            initial,
            mount: mount.map(Into::into),
            ..MirrorDiskConfig::of("/dev/data".into(), "/dev/metadata".into())
        };
        let all = [Unregistered, AwaitsFirstResync, Newcomer, Member];
        all.into_iter().filter(|standing| standing.protects_content(&config, was_refused)).collect()
    }

    #[test]
    fn r58_content_is_protected_until_the_first_resync_of_a_new_file_system() {
        assert_eq!(protected(Mkfs, Some("/srv"), false), [Unregistered, AwaitsFirstResync]);
        assert_eq!(protected(Mkfs, None, false), [], "a raw disk keeps the first primary's data");
        assert_eq!(protected(Copy, Some("/srv"), false), [], "both may have the data already");
        assert_eq!(protected(KnownEqual, Some("/srv"), false), []);
    }

    #[test]
    fn r58_only_force_lifts_a_refusal_once_another_replica_is_the_source() {
        assert_eq!(protected(Copy, Some("/srv"), true), [AwaitsFirstResync, Member]);
        assert_eq!(protected(MkfsAnyway, Some("/srv"), true), []);
    }
}
