//! The local registry, like Oracle's OLR: the definitions of this server's components, and a copy of the
//! profile. Each server has exactly one, in a checksummed file whose path is in a location file.
//!
//! ```text
//! DATA/olr.loc                                       the location file
//! DATA/local/kiki.olr                                the local registry
//! DATA/local/kiki/backup_20261122_080312.olr         a backup
//! ```
//!
//! It is backed up when the server founds or joins a cluster, and on request. If it is corrupt, the node
//! refuses to start.

mod backup;
mod error;
mod stack;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tasuki_core::{ids::ServerName, time::WallTime};
use tasuki_files::internal::AtomicFile;

pub(crate) use self::backup::format_timestamp;
pub use self::{
    backup::{Backup, backups, restore},
    error::LocalError,
    stack::{StackResource, stack},
};

const MAGIC: &str = "tasuki-local-registry";
const FORMAT: u32 = 1;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    pub server: ServerName,
    /// The server's components.
    pub resources: Vec<StackResource>,
    /// The profile with its signature.
    #[serde(default)]
    pub profile: Option<Value>,
}

/// An open local registry.
#[derive(Clone, Debug)]
pub struct LocalRegistry {
    path: PathBuf,
    content: Content,
}

impl LocalRegistry {
    /// Creates the local registry of a server that founds or joins a cluster, and its first backup.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn create(
        data: &Path,
        server: &ServerName,
        profile: Option<&str>,
        now: WallTime,
    ) -> Result<Self, LocalError> {
        // The location file must hold absolute paths.
        let io = |source| LocalError::Files { place: data.to_owned(), source };
        let data = &std::path::absolute(data).map_err(io)?;
        let path = default_path(data, server);
        let mut made = Self {
            content: Content { server: server.clone(), resources: stack(), profile: None },
            path: path.clone(),
        };
        made.content.profile = profile.and_then(|text| serde_json::from_str(text).ok());
        let io = |source| LocalError::Files { place: path.clone(), source };
        fs::create_dir_all(data.join("local")).map_err(io)?;
        made.save()?;
        let location = location_file(data);
        let lines = format!("olrconfig_loc={}\ntasuki_home={}\n", path.display(), data.display());
        write_atomically(&location, lines.as_bytes())
            .map_err(|source| LocalError::Files { place: location, source })?;
        made.backup(data, now)?;
        Ok(made)
    }

    /// Opens the local registry. Creates it if neither it nor a location file exists.
    ///
    /// # Errors
    /// When it is corrupt, missing, another server's, or unreadable.
    pub fn open(data: &Path, server: &ServerName, now: WallTime) -> Result<Self, LocalError> {
        let path = match configured_path(data, server)? {
            Some(path) => path,
            None if default_path(data, server).exists() => default_path(data, server),
            None => return Self::create(data, server, None, now),
        };
        let content = match fs::read(&path) {
            Ok(bytes) => decode(&bytes, server).map_err(|why| damaged_error(data, server, &path, why))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(damaged_error(data, server, &path, "it is missing".to_owned()));
            }
            Err(source) => return Err(LocalError::Files { place: path, source }),
        };
        Ok(Self { path, content })
    }

    #[must_use]
    pub fn place(&self) -> &Path {
        &self.path
    }

    #[must_use]
    pub fn content(&self) -> &Content {
        &self.content
    }

    /// Its copy of the profile, signed.
    #[must_use]
    pub fn profile(&self) -> Option<String> {
        self.content.profile.as_ref().map(ToString::to_string)
    }

    /// Stores a new profile.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn set_profile(&mut self, signed: &str) -> Result<(), LocalError> {
        let value = serde_json::from_str(signed).ok();
        if self.content.profile == value {
            return Ok(());
        }
        self.content.profile = value;
        self.save()
    }

    pub fn backup(&self, data: &Path, now: WallTime) -> Result<Backup, LocalError> {
        backup::create(data, &self.content.server, &encode(&self.content), now)
    }

    fn save(&self) -> Result<(), LocalError> {
        write_atomically(&self.path, &encode(&self.content))
            .map_err(|source| LocalError::Files { place: self.path.clone(), source })
    }
}

/// The file format: a header line with the checksum of the rest.
fn encode(content: &Content) -> Vec<u8> {
    let body = serde_json::to_string_pretty(content).unwrap_or_default() + "\n";
    format!("{MAGIC} {FORMAT} {}\n{body}", checksum(body.as_bytes())).into_bytes()
}

/// Parses and verifies a file.
fn decode(bytes: &[u8], server: &ServerName) -> Result<Content, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "it is not text".to_owned())?;
    let (head, body) = text.split_once('\n').ok_or("its first line is missing")?;
    let fields: Vec<&str> = head.split(' ').collect();
    let &[MAGIC, format, sum] = fields.as_slice() else {
        return Err("its first line is not that of a local registry".to_owned());
    };
    if format != FORMAT.to_string() {
        return Err(format!("it has format {format}, and this version knows format {FORMAT}"));
    }
    if checksum(body.as_bytes()) != sum {
        return Err("its content does not match its checksum".to_owned());
    }
    let content: Content = serde_json::from_str(body).map_err(|error| error.to_string())?;
    if content.server != *server {
        return Err(format!("it belongs to server {}, not to {server}", content.server));
    }
    Ok(content)
}

/// `sha256:…`, of these bytes.
pub(crate) fn checksum(bytes: &[u8]) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().iter().fold("sha256:".to_owned(), |text, byte| text + &format!("{byte:02x}"))
}

fn damaged_error(data: &Path, server: &ServerName, path: &Path, why: String) -> LocalError {
    let newest = backups(data, server).ok().and_then(|all| all.into_iter().next());
    LocalError::Damaged { place: path.to_owned(), why, newest: newest.map(|backup| backup.path) }
}

/// The file that holds the local registry's path.
#[must_use]
pub fn location_file(data: &Path) -> PathBuf {
    data.join("olr.loc")
}

fn default_path(data: &Path, server: &ServerName) -> PathBuf {
    data.join("local").join(format!("{server}.olr"))
}

/// The path in the location file; `None` if there is no such file.
fn configured_path(data: &Path, server: &ServerName) -> Result<Option<PathBuf>, LocalError> {
    let location = location_file(data);
    match fs::read_to_string(&location) {
        Ok(text) => match text.lines().find_map(|line| line.strip_prefix("olrconfig_loc=")) {
            Some(path) if !path.trim().is_empty() => Ok(Some(PathBuf::from(path.trim()))),
            _ => Err(damaged_error(data, server, &location, "it has no line olrconfig_loc=PATH".to_owned())),
        },
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(LocalError::Files { place: location, source }),
    }
}

/// Replaces a private file atomically and durably.
pub(crate) fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    AtomicFile::new(path).private().write(content)
}

#[cfg(test)]
mod tests;
