//! Finds mount points of different groups that are nested.
//!
//! Groups move independently. A stop of the outer disk takes the inner one from its users, and a start hides it.

use std::{fmt, path::Path};

use super::GroupConfig;
use crate::ids::GroupName;

/// Two mount points on one server, each with its group.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct NestedMount<'a> {
    pub outer: (&'a GroupName, &'a Path),
    pub inner: (&'a GroupName, &'a Path),
}

impl NestedMount<'_> {
    /// Standalone resources are left out, because their dependencies can order them.
    pub fn all<'a>(groups: impl Iterator<Item = (&'a GroupName, &'a GroupConfig)>) -> Vec<NestedMount<'a>> {
        let mut points = Vec::new();
        for (name, group) in groups.filter(|(_, group)| group.instance.is_none()) {
            let own = group.resources.values().filter_map(|resource| resource.kind.mount_point());
            points.extend(own.map(|point| (point, name, &group.servers)));
        }
        // Paths sort by component, so those below a directory follow it directly.
        points.sort();
        let mut found = Vec::new();
        for (index, &(outer, group, servers)) in points.iter().enumerate() {
            for &(inner, other, others) in points[index..].iter().take_while(|it| it.0.starts_with(outer)) {
                if inner != outer && other != group && others.iter().any(|server| servers.contains(server)) {
                    found.push(NestedMount { outer: (group, outer), inner: (other, inner) });
                }
            }
        }
        found
    }
}

impl fmt::Display for NestedMount<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ((group, outer), (other, inner)) = (self.outer, self.inner);
        let (outer, inner) = (outer.display(), inner.display());
        write!(f, "the mount point {inner} of group {other} is below {outer} of group {group}")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::config::{MirrorDiskConfig, ResourceConfig, ResourceKind};

    /// Each disk is given as its group, that group's server, and its mount point.
    fn nested(disks: &[(&str, &str, &str)]) -> Vec<String> {
        let mut groups = BTreeMap::<GroupName, GroupConfig>::new();
        for &(group, server, mount) in disks {
            let disk = MirrorDiskConfig {
                mount: Some(mount.into()),
                ..MirrorDiskConfig::of("/d".into(), "/m".into())
            };
            let group = groups.entry(group.into()).or_default();
            group.servers = vec![server.into()];
            group.resources.insert(mount.into(), ResourceConfig::of(ResourceKind::MirrorDisk(disk)));
        }
        NestedMount::all(groups.iter()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_another_group_on_the_same_server_is_in_the_way() {
        let mut disks = vec![
            ("db", "kiki", "/srv/db"),
            ("db", "kiki", "/srv/db/wal"),
            ("beside", "kiki", "/srv/db-old"),
            ("elsewhere", "lala", "/srv/db/backup"),
        ];
        assert_eq!(nested(&disks), [""; 0]);
        disks.push(("logs", "kiki", "/srv/db/var/log"));
        assert_eq!(
            nested(&disks),
            ["the mount point /srv/db/var/log of group logs is below /srv/db of group db"]
        );
    }
}
