//! A witness's directory. It has one subdirectory for each cluster, laid out like a server's data directory.
//!
//! ```text
//! DIR/lock                     held by the witness process
//! DIR/<cluster>/identity/      the witness's identity in that cluster
//! DIR/<cluster>/bootstrap.json the configuration at the join, or a later one
//! DIR/<cluster>/registry/      a voter's store
//! DIR/<cluster>/tie_break.record
//! ```
//!
//! Names that begin with a dot are being created or removed.

use std::{
    fs::{self, File, OpenOptions},
    io,
    net::SocketAddr,
    os::unix::fs::{MetadataExt as _, lchown},
    path::{Path, PathBuf},
};

use nix::fcntl::{Flock, FlockArg};
use tasuki_core::{
    config::{Role, ServerConfig},
    ids::Lineage,
};
use tasuki_identity::{Identity, Token, identity_folder};
use tasuki_system::layout::make_private;

use super::WitnessError;
use crate::bootstrap::Bootstrap;

/// The default directory.
pub const DEFAULT_DIRECTORY: &str = "/var/lib/tasuki-witness";

/// A witness's directory.
#[derive(Clone, Debug)]
pub struct WitnessDirectory(PathBuf);

/// The witness's membership in one cluster.
#[derive(Clone, Debug)]
pub struct Membership {
    pub folder: PathBuf,
    pub identity: Identity,
    pub bootstrap: Bootstrap,
}

impl Membership {
    /// Loads a membership from its directory.
    ///
    /// # Errors
    /// When the directory is corrupt, or other users can read its keys.
    pub fn load(dir: &Path) -> Result<Self, WitnessError> {
        let identity = Identity::load(dir)?;
        let path = Bootstrap::path(dir);
        let missing = || io::Error::new(io::ErrorKind::NotFound, "there is none; leave and join again");
        let bootstrap = Bootstrap::load(dir).and_then(|found| found.ok_or_else(missing));
        let bootstrap = bootstrap.map_err(WitnessError::files(path))?;
        Ok(Self { folder: dir.to_owned(), identity, bootstrap })
    }

    /// The witness's entry in the configuration.
    #[must_use]
    pub fn config(&self) -> Option<&ServerConfig> {
        self.bootstrap.config().servers.get(self.identity.server())
    }

    #[must_use]
    pub fn role(&self) -> Role {
        self.config().map_or_else(Role::default, |config| config.role)
    }

    /// Where it listens.
    #[must_use]
    pub fn sockets(&self) -> Vec<SocketAddr> {
        let Some((config, port)) = self.config().and_then(|config| Some((config, config.role.port()?)))
        else {
            return Vec::new();
        };
        let mut sockets: Vec<SocketAddr> =
            config.addresses.values().map(|address| SocketAddr::new(*address, port)).collect();
        sockets.sort();
        sockets.dedup();
        sockets
    }
}

impl WitnessDirectory {
    /// The directory need not exist yet.
    ///
    /// # Errors
    /// When it is a server's data directory.
    pub fn new(path: &Path) -> Result<Self, WitnessError> {
        if identity_folder(path).exists() {
            return Err(WitnessError::ServersFolder(path.to_owned()));
        }
        Ok(Self(path.to_owned()))
    }

    #[must_use]
    pub fn place(&self) -> &Path {
        &self.0
    }

    /// The clusters' directories, by name. Empty if the witness's directory does not exist.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn clusters(&self) -> Result<Vec<PathBuf>, WitnessError> {
        let entries = match fs::read_dir(&self.0) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(WitnessError::files(&self.0)(error)),
        };
        let mut found = Vec::new();
        for entry in entries {
            let entry = entry.map_err(WitnessError::files(&self.0))?;
            let hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
            if !hidden && identity_folder(&entry.path()).exists() {
                found.push(entry.path());
            }
        }
        found.sort();
        Ok(found)
    }

    /// Refuses a second membership in the cluster that issued a token.
    ///
    /// # Errors
    /// When there is one already.
    pub fn is_new(&self, token: &Token) -> Result<(), WitnessError> {
        for dir in self.clusters()? {
            let Ok(identity) = Identity::load(&dir) else { continue };
            if token.is_of(&identity.ca_fingerprint()) {
                return Err(WitnessError::Member {
                    folder: self.0.clone(),
                    cluster: identity.cluster().to_owned(),
                    name: identity.server().to_string(),
                });
            }
        }
        Ok(())
    }

    /// A staging directory for a join. It keeps the key of an earlier attempt with the same token.
    ///
    /// # Errors
    /// When it cannot be created.
    pub fn begin(&self, token: &Token) -> Result<PathBuf, WitnessError> {
        let path = self.0.join(format!(".joining-{}", token.id));
        if Identity::load(&path).is_ok() {
            // An earlier attempt was admitted but not completed: start again with a new identity (R23).
            fs::remove_dir_all(&path).map_err(WitnessError::files(&path))?;
        }
        let made = make_private(&self.0).and_then(|()| make_private(&path));
        made.map_err(WitnessError::files(&path))?;
        Ok(path)
    }

    /// Completes a membership, and gives it to the owner of the witness's directory: root runs the join, but
    /// the service may run as another user.
    ///
    /// # Errors
    /// When the directory's owner or name cannot be changed.
    pub fn finish(&self, begun: &Path, cluster: &str, lineage: &Lineage) -> Result<PathBuf, WitnessError> {
        let short = self.0.join(cluster);
        // Another cluster may have the same name.
        let path = if short.exists() { self.0.join(format!("{cluster}-{lineage}")) } else { short };
        let done = fs::metadata(&self.0)
            .and_then(|owner| chown_recursively(begun, owner.uid(), owner.gid()))
            .and_then(|()| fs::rename(begun, &path))
            .and_then(|()| File::open(&self.0)?.sync_all());
        done.map_err(WitnessError::files(&path))?;
        Ok(path)
    }

    /// Finds a cluster's directory by the cluster's name or its own.
    ///
    /// # Errors
    /// When there is none.
    pub fn find(&self, cluster: &str) -> Result<PathBuf, WitnessError> {
        let named = |dir: &PathBuf| {
            dir.file_name().is_some_and(|name| name == cluster)
                || Identity::load(dir).is_ok_and(|identity| identity.cluster() == cluster)
        };
        let missing = || WitnessError::NoCluster { folder: self.0.clone(), cluster: cluster.to_owned() };
        self.clusters()?.into_iter().find(named).ok_or_else(missing)
    }

    /// Deletes a membership and its files. A running witness process stops serving it automatically.
    ///
    /// # Errors
    /// When it cannot be removed.
    pub fn remove(&self, dir: &Path) -> Result<(), WitnessError> {
        let name = dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let away = self.0.join(format!(".left-{name}-{}", std::process::id()));
        let removed = fs::rename(dir, &away)
            .and_then(|()| File::open(&self.0)?.sync_all())
            .and_then(|()| fs::remove_dir_all(&away));
        removed.map_err(WitnessError::files(dir))
    }

    /// Locks the directory against other processes until the result is dropped.
    ///
    /// # Errors
    /// When another process holds the lock, or the directory cannot be written.
    pub fn lock(&self) -> Result<Flock<File>, WitnessError> {
        let path = self.0.join("lock");
        let opened = make_private(&self.0)
            .and_then(|()| OpenOptions::new().write(true).create(true).truncate(false).open(&path));
        let file = opened.map_err(WitnessError::files(&path))?;
        Flock::lock(file, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| match errno {
            nix::errno::Errno::EWOULDBLOCK => WitnessError::Running(self.0.clone()),
            other => WitnessError::files(path)(other.into()),
        })
    }

    /// Whether a process serves it now.
    #[must_use]
    pub fn is_served(&self) -> bool {
        self.0.exists() && matches!(self.lock(), Err(WitnessError::Running(_)))
    }
}

/// Changes ownership recursively, skipping files that already have it.
fn chown_recursively(path: &Path, uid: u32, gid: u32) -> io::Result<()> {
    let now = fs::symlink_metadata(path)?;
    if now.is_dir() {
        for entry in fs::read_dir(path)? {
            chown_recursively(&entry?.path(), uid, gid)?;
        }
    }
    if (now.uid(), now.gid()) == (uid, gid) { Ok(()) } else { lchown(path, Some(uid), Some(gid)) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const NOBODY: u32 = 65_534;

    #[test]
    fn files_joined_by_root_belong_to_the_witness_user() {
        let directory = tempfile::tempdir().unwrap();
        if lchown(directory.path(), Some(NOBODY), Some(NOBODY)).is_err() {
            println!("skipped, because only root can give a folder away");
            return;
        }
        let witness = WitnessDirectory::new(directory.path()).unwrap();
        let begun = directory.path().join(".joining-t");
        fs::create_dir_all(begun.join("identity")).unwrap();
        fs::write(begun.join("identity/server.key"), "secret").unwrap();
        let dir = witness.finish(&begun, "demo", &Lineage::new("l1")).unwrap();
        for path in [dir.clone(), dir.join("identity"), dir.join("identity/server.key")] {
            let owner = fs::metadata(&path).unwrap();
            assert_eq!((owner.uid(), owner.gid()), (NOBODY, NOBODY), "{}", path.display());
        }
        assert!(!begun.exists());
    }
}
