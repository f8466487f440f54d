//! Where the configuration grows.
//!
//! [`GroupConfig`](crate::config::GroupConfig) and its siblings are public and exhaustive, so they cannot gain a field.
//! A new key is a field of one of the structs here. The keys of one section that differ from their defaults are stored
//! as JSON in [`ClusterConfig::types`], under a reserved name such as `@group:web`. They are therefore pushed, versioned
//! and backed up with the configuration, also by a program that does not know them. Code that lists the user's types
//! must take them from [`user_types`].

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::json::{RESERVED_PREFIX, to_json};
pub use crate::config::daily_window::{DailyWindow, WindowError};
use crate::{
    config::{ClusterConfig, TypeConfig, hide_passwords},
    ids::{ResourceName, TypeName},
    registry::{Item, Level},
    types::CLUSTER,
};

/// Defines the struct of each kind of section. A key is `name: Type => its feature level,`, and its default is that of
/// its type. Its name is stored, so it cannot be changed after a release.
macro_rules! added_keys {
    ($($(#[$doc:meta])* $keys:ident = $section:literal {
        $($(#[doc = $field_doc:literal])* $(#[cfg($only:meta)])? $field:ident: $type:ty => $level:expr,)*
    })*) => {
        $(
            $(#[$doc])*
            #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
            #[serde(default, deny_unknown_fields)]
            pub struct $keys {$(
                $(#[doc = $field_doc])*
                $(#[cfg($only)])?
                #[serde(skip_serializing_if = "is_default")]
                pub $field: $type,
            )*}

            impl AddedKeys for $keys {
                const SECTION: &str = $section;

                fn level(&self) -> Level {
                    let levels = [Level::BASE, $(
                        $(#[cfg($only)])?
                        if is_default(&self.$field) { Level::BASE } else { $level },
                    )*];
                    levels.into_iter().fold(Level::BASE, Level::max)
                }
            }
        )*

        /// `None` if this version does not know the kind of section, or one of the keys.
        fn stored_level(section: &str, json: &str) -> Option<Level> {
            match section {
                $($section => serde_json::from_str::<$keys>(json).ok().map(|keys| keys.level()),)*
                _ => None,
            }
        }
    };
}

added_keys! {
    /// The added keys of `[cluster]`. Their rows are `ADDED_KEYS` in `node/config/src/section/cluster.rs`.
    ClusterKeys = "cluster" {
        /// How many groups and instances may start on one server at once; zero means any number.
        max_concurrent_starts: u32 => Level::POLICIES,
    }
    /// The added keys of a `[[fence]]`. Their rows are `ADDED_KEYS` in `node/config/src/section/fence.rs`.
    FenceKeys = "fence" {
        action: PowerAction => Level::POLICIES,
    }
    /// The added keys of a `[[group]]`. Their rows are `ADDED_KEYS` in `node/config/src/section/group.rs`.
    GroupKeys = "group" {
        /// Lets this crate's tests use the mechanism.
        #[cfg(test)]
        example: u32 => Level::QUORUM_SHUTDOWN,
        /// Higher starts first.
        priority: u32 => Level::POLICIES,
        /// How long a server must have been ready for the group before the group fails back to it.
        failback_delay: Duration => Level::POLICIES,
        /// When a failback may begin; `None` means at any time.
        failback_window: Option<DailyWindow> => Level::POLICIES,
    }
    /// The added keys of a resource, in a group or standalone. Their rows are `ADDED_KEYS` in
    /// `node/config/src/section/resource.rs`.
    ResourceKeys = "resource" {
        /// The command that says whether a server is ready to start the resource.
        ready: Option<Vec<String>> => Level::REHEARSALS,
        /// `critical = false`: the member fails and recovers without its group.
        non_critical: bool => Level::POLICIES,
        /// The consecutive failures of its own health check that are tolerated.
        check_retries: u32 => Level::POLICIES,
        /// Of a mirrored disk: the replicas that a write needs. `None` means one.
        min_replicas: Option<usize> => Level::MIN_REPLICAS,
    }
}

impl ClusterKeys {
    /// The section's name in the store. It is not the cluster's name, which can change.
    pub const NAME: &str = "settings";
}

/// What a device that cuts the power does with a server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PowerAction {
    #[default]
    Off,
    /// Off, and on again once the registry has the confirmation. A device's own `reboot` would prove nothing.
    Reboot,
}

impl ResourceKeys {
    /// The keys of every resource in a configuration.
    #[must_use]
    pub fn all(config: &ClusterConfig) -> BTreeMap<ResourceName, Self> {
        let members = config.groups.values().flat_map(|group| group.resources.keys());
        members
            .chain(config.resources.keys())
            .map(|name| (name.clone(), Self::of(config, name.as_str())))
            .collect()
    }
}

/// Masks the passwords in the stored form of added keys, which is the `comment` of their entry. Other text is unchanged.
pub fn hide_secrets(comment: &mut String) {
    if let Ok(mut keys @ ResourceKeys { ready: Some(_), .. }) = serde_json::from_str(comment) {
        keys.ready.iter_mut().for_each(hide_passwords);
        *comment = to_json(&keys);
    }
}

/// The added keys of one kind of section. `name` is the section's.
pub trait AddedKeys: Default + PartialEq + Serialize + DeserializeOwned {
    const SECTION: &str;

    /// The feature level that these values need.
    fn level(&self) -> Level;

    #[must_use]
    fn of(config: &ClusterConfig, name: &str) -> Self {
        decode(config.types.get(&entry_name::<Self>(name)))
    }

    /// Like [`Self::of`], from the registry's [`types`](crate::registry::State::types).
    ///
    /// A removed group loses these keys in the same revision as its `GroupConfig`, while its owner may still be stopping
    /// it. Code that needs a key for the stop must therefore keep a copy, as the group's actor does with the configuration.
    #[must_use]
    fn in_registry(types: &BTreeMap<TypeName, Item<TypeConfig>>, name: &str) -> Self {
        decode(types.get(&entry_name::<Self>(name)).map(|item| &item.value))
    }

    /// Defaults leave no entry, so a configuration without added keys is stored as earlier versions store it.
    fn store(&self, types: &mut BTreeMap<TypeName, TypeConfig>, name: &str) {
        let name = entry_name::<Self>(name);
        if is_default(self) {
            types.remove(&name);
        } else {
            // With a real base, the entry is a valid type for an older version, whose type tree would otherwise fail.
            let entry =
                TypeConfig { comment: to_json(self), base: CLUSTER.into(), attributes: BTreeMap::new() };
            types.insert(name, entry);
        }
    }
}

/// The entries of [`ClusterConfig::types`] that are types.
pub fn user_types(types: &BTreeMap<TypeName, TypeConfig>) -> impl Iterator<Item = (&TypeName, &TypeConfig)> {
    types.iter().filter(|(name, _)| !name.as_str().starts_with(RESERVED_PREFIX))
}

/// The feature level that a configuration's added keys need.
pub(crate) fn level(types: &BTreeMap<TypeName, TypeConfig>) -> Level {
    let levels = types.iter().filter_map(|(name, entry)| {
        let (section, _) = name.as_str().strip_prefix(RESERVED_PREFIX)?.split_once(':')?;
        Some(stored_level(section, &entry.comment).unwrap_or(Level::UNKNOWN))
    });
    levels.fold(Level::BASE, Level::max)
}

fn entry_name<K: AddedKeys>(name: &str) -> TypeName {
    TypeName::new(format!("{RESERVED_PREFIX}{}:{name}", K::SECTION))
}

/// The registry refuses keys that this version cannot read, so a stored entry always decodes.
fn decode<K: AddedKeys>(entry: Option<&TypeConfig>) -> K {
    entry.and_then(|entry| serde_json::from_str(&entry.comment).ok()).unwrap_or_default()
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
