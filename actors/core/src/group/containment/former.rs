//! Public items that Tasuki does not use, kept for the programs that do. A match is no proof of ownership.

use std::{
    collections::BTreeSet,
    ffi::{OsStr, OsString},
    net::SocketAddr,
    path::{Path, PathBuf},
};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Holding {
    Listener(SocketAddr),
    UnixListener(PathBuf),
    PidFile(PathBuf),
    Mount { path: PathBuf, command: String },
}

#[derive(Clone, Debug, Default)]
pub struct Fingerprint(BTreeSet<(OsString, Holding)>);

fn name_of(executable: &Path) -> &OsStr {
    executable.file_name().unwrap_or_default()
}

impl Fingerprint {
    const MAX_HOLDINGS: usize = 256;

    pub fn learn(&mut self, executable: &Path, holdings: impl IntoIterator<Item = Holding>) {
        let room = Self::MAX_HOLDINGS.saturating_sub(self.0.len());
        self.0
            .extend(holdings.into_iter().take(room).map(|holding| (name_of(executable).to_owned(), holding)));
    }

    #[must_use]
    pub fn knows(&self, executable: &Path) -> bool {
        self.0.iter().any(|(known, _)| known == name_of(executable))
    }

    pub fn pid_files(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().filter_map(|(_, holding)| match holding {
            Holding::PidFile(path) => Some(path.as_path()),
            _ => None,
        })
    }

    pub fn recognises(
        &self,
        executable: &Path,
        holdings: impl IntoIterator<Item = Holding>,
    ) -> Option<Holding> {
        holdings
            .into_iter()
            .find(|holding| self.0.contains(&(name_of(executable).to_owned(), holding.clone())))
    }
}

impl std::fmt::Display for Holding {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Listener(address) => write!(f, "listens on {address}"),
            Self::UnixListener(path) => write!(f, "listens on {}", path.display()),
            Self::PidFile(path) => write!(f, "is named by {}", path.display()),
            Self::Mount { path, .. } => write!(f, "has its command line and uses {}", path.display()),
        }
    }
}
