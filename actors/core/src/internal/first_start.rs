//! Decides what the first start of a mirrored disk may overwrite (R58).

use crate::{
    config::{InitialCopy, MirrorDiskConfig},
    ids::{Epoch, ServerName, VolumeName},
    mirror::standing::Standing,
    registry::State,
};

/// Known content on a data area.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signature {
    /// The type of the file system, if the content is one.
    pub file_system: Option<String>,
    /// For messages, such as `swap space`.
    pub description: String,
}

impl Signature {
    /// Whether the content is a file system of the configured type. The versions of ext count as one type.
    #[must_use]
    pub fn may_mount_as(&self, configured: &str) -> bool {
        let is_ext = |name| matches!(name, "ext2" | "ext3" | "ext4");
        self.file_system
            .as_deref()
            .is_some_and(|found| found == configured || is_ext(found) && is_ext(configured))
    }
}

/// Why a new disk must not begin with this data area.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Objection<'a> {
    /// `mkfs` or the first resync would destroy this content.
    WouldDestroy(&'a Signature),
    /// Existing data is to be kept and mounted, but this content cannot be that data.
    OtherContent(&'a Signature),
    /// Existing data is to be kept and mounted, but the area has none.
    NoData,
}

/// Why the server with this content must not become the first primary of a disk that is mounted.
#[must_use]
pub fn objection_to_source<'a>(
    config: &MirrorDiskConfig,
    found: Option<&'a Signature>,
) -> Option<Objection<'a>> {
    match (config.initial, found) {
        (InitialCopy::Mkfs, Some(found)) => Some(Objection::WouldDestroy(found)),
        (InitialCopy::Copy, None) => Some(Objection::NoData),
        (InitialCopy::Copy, Some(found)) if !found.may_mount_as(&config.filesystem) => {
            Some(Objection::OtherContent(found))
        }
        _ => None,
    }
}

/// Whether an unused replica may have to stay closed, so that its content has to be examined.
#[must_use]
pub fn must_examine_replica(config: &MirrorDiskConfig, standing: Standing, was_refused: bool) -> bool {
    standing.protects_content(config, was_refused) || keeps_file_system(config, standing)
}

/// Why an unused replica with this content must stay closed.
#[must_use]
pub fn objection_to_replica<'a>(
    config: &MirrorDiskConfig,
    standing: Standing,
    was_refused: bool,
    found: &'a Signature,
) -> Option<Objection<'a>> {
    if keeps_file_system(config, standing) && !found.may_mount_as(&config.filesystem) {
        return Some(Objection::OtherContent(found));
    }
    standing.protects_content(config, was_refused).then_some(Objection::WouldDestroy(found))
}

/// Whether a replica with new metadata waits for an operator's rebuild if its data area has a signature (R52). That
/// happens on a replaced server, whose drives may have other names, and nothing proves whose data such a drive holds.
/// `initial_mkfs = "force"` makes no exception, because it was meant for the drives of the first start.
#[must_use]
pub fn asks_before_overwriting(standing: Standing) -> bool {
    standing == Standing::Member
}

/// Whether the replica is about to supply or to receive an existing file system.
fn keeps_file_system(config: &MirrorDiskConfig, standing: Standing) -> bool {
    config.initial == InitialCopy::Copy
        && config.mount.is_some()
        && matches!(standing, Standing::Unregistered | Standing::AwaitsFirstResync)
}

/// The last time that a volume was opened. Each opening raises the volume's epoch by one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LastOpening {
    pub epoch: Epoch,
    /// `None` if it has never been opened.
    pub by: Option<ServerName>,
}

impl LastOpening {
    /// A volume that is not registered yet has the epoch with which it would begin.
    #[must_use]
    pub fn of(state: &State, volume: &VolumeName) -> Self {
        match state.volumes.get(volume) {
            Some(item) => Self { epoch: item.value.epoch, by: item.value.opened_by.clone() },
            None => Self { epoch: state.retired_epoch, by: None },
        }
    }

    /// Whether nobody has used the volume since `marked`, the epoch at which the server `me` last set out to create its
    /// file system. The only opening since then may be the one of that attempt.
    #[must_use]
    pub fn is_unused_since(&self, marked: Epoch, me: &ServerName) -> bool {
        self.epoch == marked || self.epoch == marked.next() && self.by.as_ref() == Some(me)
    }
}

/// Whether a start creates the file system on a volume that is proven to be unused, and has this content. A signature
/// can be that of a half-made file system, but also of data that an operator has put there since the failed start.
#[must_use]
pub fn formats_unused_volume(initial: InitialCopy, found: Option<&Signature>) -> bool {
    found.is_none() || initial == InitialCopy::MkfsAnyway
}

#[cfg(test)]
mod tests {
    use super::{InitialCopy::*, Standing::*, *};

    fn file_system(name: &str) -> Signature {
        Signature { file_system: Some(name.to_owned()), description: format!("a file system ({name})") }
    }

    fn swap() -> Signature {
        Signature { file_system: None, description: "swap space".to_owned() }
    }

    fn config(initial: InitialCopy, filesystem: &str) -> MirrorDiskConfig {
        let (mount, filesystem) = (Some("/srv".into()), filesystem.to_owned());
        MirrorDiskConfig {
            initial,
            mount,
            filesystem,
            ..MirrorDiskConfig::of("/dev/a".into(), "/dev/b".into())
        }
    }

    #[test]
    fn r58_only_the_configured_kind_of_file_system_is_the_source_of_data_that_is_kept() {
        for (configured, found, is_source) in [
            ("ext4", file_system("ext4"), true),
            ("ext4", file_system("ext3"), true),
            ("xfs", file_system("xfs"), true),
            ("ext4", file_system("xfs"), false),
            ("xfs", file_system("vfat"), false),
            ("reiserfs", file_system("btrfs"), false),
            ("ext4", swap(), false),
        ] {
            let objection = objection_to_source(&config(Copy, configured), Some(&found));
            assert_eq!(objection, (!is_source).then_some(Objection::OtherContent(&found)), "{configured}");
        }
        assert_eq!(objection_to_source(&config(Copy, "ext4"), None), Some(Objection::NoData));
    }

    #[test]
    fn r58_kept_data_overwrites_an_older_copy_but_no_other_content() {
        let (keep, older_copy, swap) = (config(Copy, "ext4"), file_system("ext4"), swap());
        for standing in [Unregistered, AwaitsFirstResync] {
            assert!(must_examine_replica(&keep, standing, false));
            assert_eq!(
                objection_to_replica(&keep, standing, false, &swap),
                Some(Objection::OtherContent(&swap))
            );
            assert_eq!(objection_to_replica(&keep, standing, false, &older_copy), None);
        }
        assert_eq!(objection_to_replica(&keep, Member, false, &swap), None, "it has been a replica");
        let raw = MirrorDiskConfig { mount: None, ..keep };
        assert_eq!(
            objection_to_replica(&raw, Unregistered, false, &swap),
            None,
            "a raw disk can hold anything"
        );
        assert_eq!(objection_to_replica(&config(MkfsAnyway, "ext4"), Unregistered, true, &swap), None);
    }

    #[test]
    fn r58_a_volume_is_unused_only_if_no_other_server_can_have_opened_it() {
        let is_unused = |epoch, by: Option<&str>| {
            LastOpening { epoch: Epoch(epoch), by: by.map(Into::into) }
                .is_unused_since(Epoch(4), &"kiki".into())
        };
        assert!(is_unused(4, None) && is_unused(4, Some("kiki")) && is_unused(5, Some("kiki")));
        assert!(!is_unused(5, Some("lala")));
        assert!(!is_unused(6, Some("kiki")), "the opening in between may have been lala's");
    }
}
