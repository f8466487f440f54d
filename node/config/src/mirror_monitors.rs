//! The two monitors that every mirrored disk gets without a section in the file, such as `mdw1` and `mdnw1`.
//!
//! In a new cluster, they are numbered in the order of the disks' names. Afterwards each keeps its number, because alert
//! rules, suspensions and scripts name it.

use std::collections::BTreeMap;

use tasuki_core::{
    config::{ClusterConfig, GroupConfig, MonitorConfig, MonitorKind, mirror_monitors},
    ids::{GroupName, MonitorName},
};

type Monitors = BTreeMap<MonitorName, MonitorConfig>;

/// Adds the automatic monitors, under the names that they have in the `stored` configuration.
pub(crate) fn add(
    monitors: &mut Monitors,
    groups: &BTreeMap<GroupName, GroupConfig>,
    stored: Option<&ClusterConfig>,
) {
    for monitor in mirror_monitors(groups, monitors).into_values() {
        let mut former = stored.into_iter().flat_map(|stored| &stored.monitors);
        let former = former.find(|(name, it)| {
            checks_the_same(it, &monitor)
                && has_automatic_name(name, &it.kind)
                && !monitors.contains_key(*name)
        });
        if let Some((name, _)) = former {
            monitors.insert(name.clone(), monitor);
        }
    }
    monitors.extend(mirror_monitors(groups, monitors));
}

/// The monitors that need no section, because [`add`] brings them back.
pub(crate) fn automatic(config: &ClusterConfig) -> Vec<&MonitorName> {
    let only_match = |usual: MonitorConfig| {
        let mut same = config.monitors.iter().filter(|(_, it)| checks_the_same(it, &usual));
        let (name, monitor) = same.next()?;
        (same.next().is_none() && *monitor == usual && has_automatic_name(name, &usual.kind)).then_some(name)
    };
    mirror_monitors(&config.groups, &Monitors::new()).into_values().filter_map(only_match).collect()
}

fn checks_the_same(one: &MonitorConfig, other: &MonitorConfig) -> bool {
    one.kind == other.kind && one.target == other.target
}

fn has_automatic_name(name: &MonitorName, kind: &MonitorKind) -> bool {
    let prefix = if *kind == MonitorKind::Mirror { "mdw" } else { "mdnw" };
    name.as_str().strip_prefix(prefix).is_some_and(|number| number.parse::<u32>().is_ok())
}
