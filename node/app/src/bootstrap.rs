//! The settings that a node needs before it has a registry. `cluster init` and `cluster join` write them, and
//! the node reads them at its first start.

use std::{
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::ClusterConfig,
    format::{Mark, Marked},
    ids::{RaftId, ServerName},
};
use tasuki_files::internal::AtomicFile;

/// How a node starts for the first time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum Bootstrap {
    /// Creates the registry with this initial content.
    Found {
        #[serde(deserialize_with = "tasuki_storage::json::deserialize")]
        config: ClusterConfig,
        /// The configuration file as the operator wrote it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    },
    /// Joins an existing registry.
    Join {
        raft_id: RaftId,
        /// The configuration at that time.
        #[serde(deserialize_with = "tasuki_storage::json::deserialize")]
        config: ClusterConfig,
        /// The members at that time, itself included.
        members: Vec<Member>,
    },
}

/// A member and its endpoints.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub server: ServerName,
    pub raft_id: RaftId,
    /// Its addresses, best first.
    pub addresses: Vec<IpAddr>,
    /// Its gRPC port.
    pub port: u16,
}

impl Bootstrap {
    /// The file's path in the data directory.
    #[must_use]
    pub fn path(data: &Path) -> PathBuf {
        data.join("bootstrap.json")
    }

    /// The configuration that the node starts with.
    #[must_use]
    pub fn config(&self) -> &ClusterConfig {
        match self {
            Self::Found { config, .. } | Self::Join { config, .. } => config,
        }
    }

    /// The operator's configuration file, on the founder only.
    #[must_use]
    pub fn text(&self) -> Option<&str> {
        match self {
            Self::Found { text, .. } => text.as_deref(),
            Self::Join { .. } => None,
        }
    }

    /// Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// When the file cannot be read or parsed.
    pub fn load(data: &Path) -> io::Result<Option<Self>> {
        match fs::read(Self::path(data)) {
            Ok(bytes) => {
                let _known: Mark = serde_json::from_slice(&bytes)?;
                Ok(Some(serde_json::from_slice(&bytes)?))
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes the file atomically.
    ///
    /// # Errors
    /// When the directory cannot be written.
    pub fn save(&self, data: &Path) -> io::Result<()> {
        let path = Self::path(data);
        // The file contains passwords.
        let file = AtomicFile::new(&path).via(path.with_extension("json.new")).private();
        file.write(&serde_json::to_vec_pretty(&Marked::new(self))?)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::PermissionsExt as _;

    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn files_of_older_programs_open_and_newer_ones_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let text = include_str!("../../config/tests/three_servers.toml");
        let config = tasuki_config::parse(text, "three-servers.toml").unwrap().config;
        let made = Bootstrap::Found { config, text: Some(text.to_owned()) };
        made.save(dir.path()).unwrap();
        let path = Bootstrap::path(dir.path());
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let mut written: Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        assert_eq!((&written["format"], &written["kind"]), (&json!(1), &json!("found")));
        assert_eq!(Bootstrap::load(dir.path()).unwrap().as_ref(), Some(&made));
        // Versions that predate the format marker must still parse it.
        assert_eq!(serde_json::from_value::<Bootstrap>(written.clone()).unwrap(), made);
        written.as_object_mut().unwrap().remove("format");
        fs::write(&path, written.to_string()).unwrap();
        assert_eq!(Bootstrap::load(dir.path()).unwrap(), Some(made));
        written["format"] = json!(2);
        fs::write(&path, written.to_string()).unwrap();
        let refused = Bootstrap::load(dir.path()).unwrap_err().to_string();
        assert!(refused.contains("a newer version of Tasuki wrote it, in format 2"), "{refused}");
    }
}
