//! The JSON codecs of the registry's large types.
//!
//! serde generates a codec again in each crate that calls it, and for each kind of input. For [`State`], that is about
//! 2 MiB of code, and two minutes of an optimised build. These functions are not generic, so all crates share one.
//!
//! A field on a cold path uses them with `#[serde(with = "tasuki_storage::json")]`.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::{Result, Value};
use tasuki_core::{
    config::{ClusterConfig, GroupConfig, profile::Profile},
    placement::{
        forecast::ClusterSnapshot,
        record::{RecordedDecision, RecordedInput},
    },
    registry::State,
};

/// The errors are those of `serde_json`.
pub trait Json: Sized {
    fn from_json(json: &[u8]) -> Result<Self>;

    fn to_json(&self) -> Result<String>;

    fn from_json_value(value: &Value) -> Result<Self> {
        Self::from_json(&serde_json::to_vec(value)?)
    }

    fn to_json_value(&self) -> Result<Value> {
        serde_json::from_str(&self.to_json()?)
    }
}

macro_rules! codecs {
    ($($type:ty),*) => {$(
        impl Json for $type {
            #[inline(never)]
            fn from_json(json: &[u8]) -> Result<Self> {
                serde_json::from_slice(json)
            }

            #[inline(never)]
            fn to_json(&self) -> Result<String> {
                serde_json::to_string(self)
            }
        }
    )*};
}

codecs!(
    State,
    Box<State>,
    ClusterConfig,
    GroupConfig,
    Profile,
    ClusterSnapshot,
    RecordedInput,
    Vec<RecordedDecision>
);

pub fn serialize<S: Serializer>(field: &impl Json, serializer: S) -> std::result::Result<S::Ok, S::Error> {
    field.to_json_value().map_err(ser::Error::custom)?.serialize(serializer)
}

pub fn deserialize<'de, T: Json, D: Deserializer<'de>>(deserializer: D) -> std::result::Result<T, D::Error> {
    T::from_json_value(&Value::deserialize(deserializer)?).map_err(de::Error::custom)
}
