//! Converts between domain types and protobuf messages. [`messages!`] lists each field once, beside the calls
//! that carry it, and generates both directions.

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use tasuki_core::{
    config::ClusterConfig,
    ids::{
        Epoch, FenceName, Fingerprint, Generation, GroupName, Incarnation, Lineage, MonitorName, NetworkName,
        PoolName, RaftId, ResourceName, Revision, ServerName, Term, TypeName, VolumeName,
    },
    registry::{Author, Key, Level, state::Target},
    time::{Timestamp, WallTime},
};
use tasuki_storage::json::Json;

/// A message with a missing or invalid field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the message has a missing or invalid {0}")]
pub struct Malformed(pub &'static str);

type Result<T> = std::result::Result<T, Malformed>;

/// A domain type that is encoded as `M`.
pub trait OnWire<M>: Sized {
    /// Encodes the value.
    fn into_wire(self) -> M;

    /// Decodes the value.
    ///
    /// # Errors
    /// If a field is missing or invalid.
    fn from_wire(message: M) -> Result<Self>;
}

/// Maps structs to messages: `Ours = Theirs { same, names; ours = theirs }`.
macro_rules! messages {
    ($($ours:ty = $wire:ident { $($same:ident),* $(; $($field:ident = $theirs:ident),*)? })*) => {$(const _: () = {
        use $crate::wire;
        use $crate::server::convert::{Malformed, OnWire};

        impl OnWire<wire::$wire> for $ours {
            fn into_wire(self) -> wire::$wire {
                let Self { $($same,)* $($($field,)*)? } = self;
                wire::$wire {
                    $($same: OnWire::into_wire($same),)*
                    $($($theirs: OnWire::into_wire($field),)*)?
                }
            }

            fn from_wire(message: wire::$wire) -> std::result::Result<Self, Malformed> {
                let wire::$wire { $($same,)* $($($theirs,)*)? } = message;
                Ok(Self {
                    $($same: OnWire::from_wire($same)?,)*
                    $($($field: OnWire::from_wire($theirs)?,)*)?
                })
            }
        }

        // A nested message is optional in protobuf.
        impl OnWire<Option<wire::$wire>> for $ours {
            fn into_wire(self) -> Option<wire::$wire> {
                Some(self.into_wire())
            }

            fn from_wire(message: Option<wire::$wire>) -> std::result::Result<Self, Malformed> {
                OnWire::from_wire(message.ok_or(Malformed(stringify!($wire)))?)
            }
        }
    };)*};
}

/// Like [`messages!`], for structs that are not exhaustive.
macro_rules! open_messages {
    ($($ours:ty = $wire:ident { $($same:ident),* $(; $($field:ident = $theirs:ident),*)? })*) => {$(const _: () = {
        use $crate::wire;
        use $crate::server::convert::{Malformed, OnWire};

        impl OnWire<wire::$wire> for $ours {
            fn into_wire(self) -> wire::$wire {
                wire::$wire {
                    $($same: OnWire::into_wire(self.$same),)*
                    $($($theirs: OnWire::into_wire(self.$field),)*)?
                }
            }

            fn from_wire(message: wire::$wire) -> std::result::Result<Self, Malformed> {
                let wire::$wire { $($same,)* $($($theirs,)*)? } = message;
                let mut ours = Self::default();
                $(ours.$same = OnWire::from_wire($same)?;)*
                $($(ours.$field = OnWire::from_wire($theirs)?;)*)?
                Ok(ours)
            }
        }
    };)*};
}

/// Maps a single value or a tuple to a message.
macro_rules! wrapped {
    ($($ours:ty = $wire:ident { $($field:ident),* })*) => {$(const _: () = {
        use $crate::wire;
        use $crate::server::convert::{Malformed, OnWire};

        #[allow(unused_parens)]
        impl OnWire<wire::$wire> for $ours {
            fn into_wire(self) -> wire::$wire {
                let ($($field),*) = self;
                wire::$wire { $($field: OnWire::into_wire($field)),* }
            }

            fn from_wire(message: wire::$wire) -> std::result::Result<Self, Malformed> {
                let wire::$wire { $($field),* } = message;
                let ours = ($(OnWire::from_wire($field)?),*);
                Ok(ours)
            }
        }
    };)*};
}

/// Maps enums to protobuf enums with the same variant names.
macro_rules! words {
    ($($ours:ident = $wire:ident { $($word:ident),* })*) => {$(const _: () = {
        use $crate::wire;
        use $crate::server::convert::{Malformed, OnWire};

        impl OnWire<i32> for $ours {
            fn into_wire(self) -> i32 {
                (match self { $(Self::$word => wire::$wire::$word),* }) as i32
            }

            fn from_wire(number: i32) -> std::result::Result<Self, Malformed> {
                match wire::$wire::try_from(number) {
                    $(Ok(wire::$wire::$word) => Ok(Self::$word),)*
                    _ => Err(Malformed(stringify!($ours))),
                }
            }
        }
    };)*};
}

/// Maps enums to strings, spelled as in JSON.
macro_rules! spelled {
    ($($ours:ty),*) => {$(const _: () = {
        use $crate::server::convert::{Malformed, OnWire, read_word, spell};

        impl OnWire<String> for $ours {
            fn into_wire(self) -> String {
                spell(&self)
            }

            fn from_wire(word: String) -> std::result::Result<Self, Malformed> {
                read_word(word, stringify!($ours))
            }
        }
    };)*};
}

/// Maps `None` to the protobuf default, `""` or 0.
macro_rules! or_nothing {
    ($wire:ty: $($ours:ty),*) => {$(const _: () = {
        use $crate::server::convert::{Malformed, OnWire};

        impl OnWire<$wire> for Option<$ours> {
            fn into_wire(self) -> $wire {
                self.map(OnWire::into_wire).unwrap_or_default()
            }

            fn from_wire(message: $wire) -> std::result::Result<Self, Malformed> {
                if message == <$wire>::default() {
                    return Ok(None);
                }
                OnWire::from_wire(message).map(Some)
            }
        }
    };)*};
}

pub(super) fn spell(variant: &impl Serialize) -> String {
    match serde_json::to_value(variant) {
        Ok(serde_json::Value::String(variant)) => variant,
        _ => String::new(), // only unit variants are passed
    }
}

pub(super) fn read_word<T: DeserializeOwned>(name: String, what: &'static str) -> Result<T> {
    serde_json::from_value(serde_json::Value::String(name)).map_err(|_| Malformed(what))
}

macro_rules! same {
    ($($type:ty),*) => {$(
        impl OnWire<Self> for $type {
            fn into_wire(self) -> Self {
                self
            }

            fn from_wire(message: Self) -> Result<Self> {
                Ok(message)
            }
        }
    )*};
}
same!(String, bool, u8, u32, u64, i64);

impl<T: OnWire<M>, M> OnWire<Vec<M>> for Vec<T> {
    fn into_wire(self) -> Vec<M> {
        self.into_iter().map(T::into_wire).collect()
    }

    fn from_wire(all: Vec<M>) -> Result<Self> {
        all.into_iter().map(T::from_wire).collect()
    }
}

impl<T: OnWire<M> + Ord, M> OnWire<Vec<M>> for BTreeSet<T> {
    fn into_wire(self) -> Vec<M> {
        self.into_iter().map(T::into_wire).collect()
    }

    fn from_wire(all: Vec<M>) -> Result<Self> {
        all.into_iter().map(T::from_wire).collect()
    }
}

impl<T: OnWire<M>, M> OnWire<Option<M>> for Option<T> {
    fn into_wire(self) -> Option<M> {
        self.map(T::into_wire)
    }

    fn from_wire(message: Option<M>) -> Result<Self> {
        message.map(T::from_wire).transpose()
    }
}

macro_rules! names {
    ($($name:ident),*) => {
        $(impl OnWire<String> for $name {
            fn into_wire(self) -> String {
                self.as_str().to_owned()
            }

            fn from_wire(name: String) -> Result<Self> {
                Ok(Self::new(name))
            }
        })*
        or_nothing!(String: $($name),*);
    };
}
names!(
    FenceName,
    Fingerprint,
    GroupName,
    Lineage,
    MonitorName,
    NetworkName,
    PoolName,
    ResourceName,
    ServerName,
    TypeName,
    VolumeName
);
or_nothing!(String: String, PathBuf);

macro_rules! numbers {
    ($($number:ident),*) => {
        $(impl OnWire<u64> for $number {
            fn into_wire(self) -> u64 {
                self.0
            }

            fn from_wire(number: u64) -> Result<Self> {
                Ok(Self(number))
            }
        })*
        or_nothing!(u64: $($number),*);
    };
}
numbers!(Epoch, Generation, Incarnation, RaftId, Revision, Term, Timestamp, WallTime);

macro_rules! narrow {
    ($($type:ident),*) => {$(
        impl OnWire<u32> for $type {
            fn into_wire(self) -> u32 {
                self.into()
            }

            fn from_wire(number: u32) -> Result<Self> {
                Self::try_from(number).map_err(|_| Malformed("number"))
            }
        }
    )*};
}
narrow!(u8, u16);

/// A peer that predates feature levels sends 0, which means the base level.
impl OnWire<u32> for Level {
    fn into_wire(self) -> u32 {
        self.0
    }

    fn from_wire(number: u32) -> Result<Self> {
        Ok(Self(number).max(Self::BASE))
    }
}
or_nothing!(u32: Level);

/// A limit; 0 means the default.
impl OnWire<u32> for Option<usize> {
    fn into_wire(self) -> u32 {
        self.map_or(0, |number| u32::try_from(number).unwrap_or(u32::MAX))
    }

    fn from_wire(number: u32) -> Result<Self> {
        Ok(usize::try_from(number).ok().filter(|number| *number > 0))
    }
}

/// Whole seconds, at least 1, because 0 means the default.
impl OnWire<u64> for Option<Duration> {
    fn into_wire(self) -> u64 {
        self.map_or(0, |span| span.as_secs().max(1))
    }

    fn from_wire(seconds: u64) -> Result<Self> {
        Ok((seconds > 0).then(|| Duration::from_secs(seconds)))
    }
}

impl OnWire<bool> for Target {
    fn into_wire(self) -> bool {
        self == Self::Online
    }

    fn from_wire(wanted_online: bool) -> Result<Self> {
        Ok(if wanted_online { Self::Online } else { Self::Offline })
    }
}

impl OnWire<String> for PathBuf {
    fn into_wire(self) -> String {
        self.display().to_string()
    }

    fn from_wire(path: String) -> Result<Self> {
        Ok(path.into())
    }
}

macro_rules! printed {
    ($($type:ty),*) => {$(
        impl OnWire<String> for $type {
            fn into_wire(self) -> String {
                self.to_string()
            }

            fn from_wire(text: String) -> Result<Self> {
                text.parse().map_err(|_| Malformed(stringify!($type)))
            }
        }
    )*};
}
printed!(IpAddr, Key, serde_json::Value);

impl OnWire<String> for Author {
    fn into_wire(self) -> String {
        self.to_string()
    }

    fn from_wire(text: String) -> Result<Self> {
        match text.split_once(' ') {
            Some(("leader", server)) => Ok(Self::Leader(server.into())),
            Some(("server", server)) => Ok(Self::Server(server.into())),
            Some(("operator", name)) => Ok(Self::Operator(name.to_owned())),
            _ => Err(Malformed("author")),
        }
    }
}

/// As JSON.
impl OnWire<String> for ClusterConfig {
    fn into_wire(self) -> String {
        // Cannot fail: the registry stores it as JSON.
        self.to_json().unwrap_or_default()
    }

    fn from_wire(json: String) -> Result<Self> {
        Self::from_json(json.as_bytes()).map_err(|_| Malformed("configuration"))
    }
}
