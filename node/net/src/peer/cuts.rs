//! Simulated link failures, for `tasuki lab cut`, `tasuki drill` and tests.
//!
//! Only a node that was started with [`CUTS_VARIABLE`] reads the file. A line `PEER NETWORK` cuts this
//! server's path to PEER on NETWORK in both directions: calls get no reply, and datagrams are dropped. `*`
//! matches every peer or network, and `#` begins a comment. A missing file cuts nothing.

use std::{
    collections::BTreeMap,
    fs,
    net::IpAddr,
    os::unix::fs::MetadataExt,
    path::PathBuf,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use tasuki_core::{
    config::ClusterConfig,
    ids::{NetworkName, ServerName},
    time::Timestamp,
};
pub use tasuki_system::layout::CUTS_VARIABLE;

/// The minimum interval between checks of the file.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Which paths are cut. Shared by calls and datagrams.
#[derive(Debug)]
pub struct Cuts {
    file: Option<PathBuf>,
    state: Mutex<State>,
    /// The end of a drill's cut, on the boot clock; zero if there never was one.
    all_until: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    last_checked: Option<Instant>,
    /// Inode, size and mtime in seconds and nanoseconds. The inode reveals a replacement within one clock
    /// tick.
    version: Option<(u64, u64, i64, i64)>,
    rules: Vec<(String, String)>,
    /// The network of each heartbeat address.
    networks: BTreeMap<IpAddr, NetworkName>,
    /// The same from the configuration, for networks without heartbeats.
    configured: BTreeMap<IpAddr, NetworkName>,
}

impl Cuts {
    /// Without a file.
    #[must_use]
    pub fn none() -> Arc<Self> {
        Arc::new(Self { file: None, state: Mutex::default(), all_until: AtomicU64::new(0) })
    }

    /// Follows the file as it changes.
    #[must_use]
    pub fn from_file(file: PathBuf) -> Arc<Self> {
        Arc::new(Self { file: Some(file), state: Mutex::default(), all_until: AtomicU64::new(0) })
    }

    /// Follows the file in [`CUTS_VARIABLE`], if that is set.
    #[must_use]
    pub fn from_environment() -> Arc<Self> {
        match std::env::var_os(CUTS_VARIABLE).filter(|_| cfg!(feature = "lab")) {
            Some(file) => Self::from_file(file.into()),
            None => Self::none(),
        }
    }

    /// Cuts every path for calls and datagrams until `end`, with or without a file.
    pub fn cut_all_until(&self, end: Timestamp) {
        self.all_until.store(end.0, Ordering::Relaxed);
    }

    fn cuts_all(&self) -> bool {
        let end = Timestamp(self.all_until.load(Ordering::Relaxed));
        end > Timestamp(0) && tasuki_system::clock::now() < end
    }

    /// Whether a file is followed. Replication streams are cut only then.
    #[must_use]
    pub fn may_cut(&self) -> bool {
        self.file.is_some()
    }

    /// Sets the network of each address, this server's and its peers'.
    pub fn set_addresses(&self, addresses: impl IntoIterator<Item = (IpAddr, NetworkName)>) {
        if self.file.is_some() {
            self.state.lock().unwrap_or_else(PoisonError::into_inner).networks =
                addresses.into_iter().collect();
        }
    }

    /// Sets the network of each configured address.
    pub fn set_configured(&self, config: &ClusterConfig) {
        if self.file.is_some() {
            let all = config.servers.values().flat_map(|server| &server.addresses);
            self.state.lock().unwrap_or_else(PoisonError::into_inner).configured =
                all.map(|(network, address)| (*address, network.clone())).collect();
        }
    }

    /// Whether the path to `peer` on `network` is cut.
    #[must_use]
    pub fn is_cut(&self, peer: &ServerName, network: &NetworkName) -> bool {
        self.cuts_all() || self.file.is_some() && self.refreshed_state().blocks(peer, Some(network))
    }

    /// Whether the path to `peer` is cut on the network that `address` belongs to.
    #[must_use]
    pub fn is_cut_at(&self, peer: &ServerName, address: IpAddr) -> bool {
        if self.cuts_all() {
            return true;
        }
        if self.file.is_none() {
            return false;
        }
        let state = self.refreshed_state();
        state.blocks(peer, state.networks.get(&address).or_else(|| state.configured.get(&address)))
    }

    fn refreshed_state(&self) -> std::sync::MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.last_checked.is_some_and(|at| at.elapsed() < CHECK_INTERVAL) {
            return state;
        }
        state.last_checked = Some(Instant::now());
        let Some(file) = &self.file else { return state };
        let version = fs::metadata(file).ok().map(|m| (m.ino(), m.size(), m.mtime(), m.mtime_nsec()));
        if version != state.version {
            state.version = version;
            state.rules = parse(&fs::read_to_string(file).unwrap_or_default());
            tracing::warn!(file = %file.display(), paths = state.rules.len(), "simulated link cuts are in effect");
        }
        state
    }
}

impl State {
    fn blocks(&self, peer: &ServerName, network: Option<&NetworkName>) -> bool {
        self.rules.iter().any(|(p, n)| {
            (p == "*" || p == peer.as_str()) && (n == "*" || network.is_some_and(|name| n == name.as_str()))
        })
    }
}

fn parse(text: &str) -> Vec<(String, String)> {
    text.lines()
        .filter_map(|line| {
            let mut fields = line.split('#').next()?.split_whitespace();
            Some((fields.next()?.to_owned(), fields.next()?.to_owned()))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_what_the_file_names_is_cut() {
        let lines = parse("# cables\nkiki public\nlala *  # all of them\nbroken\n\n* mirror\n");
        let state = State { rules: lines, ..State::default() };
        let cut = |peer: &str, network: &str| state.blocks(&peer.into(), Some(&network.into()));
        assert!(cut("kiki", "public") && cut("lala", "private") && cut("mimi", "mirror"));
        assert!(!cut("kiki", "private") && !cut("broken", "public"));
        assert!(state.blocks(&"lala".into(), None) && !state.blocks(&"kiki".into(), None));
    }

    #[test]
    fn a_changed_file_is_read_again() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cuts");
        let cuts = Cuts::from_file(file.clone());
        let address: IpAddr = "10.1.0.2".parse().unwrap();
        cuts.set_addresses([(address, "public".into())]);
        let soon = |expected: bool| {
            let end = Instant::now() + Duration::from_secs(5);
            while cuts.is_cut_at(&"kiki".into(), address) != expected {
                assert!(Instant::now() < end);
                std::thread::yield_now();
            }
        };
        soon(false);
        fs::write(&file, "kiki public\n").unwrap();
        soon(true);
        assert!(cuts.is_cut(&"kiki".into(), &"public".into()));
        fs::remove_file(&file).unwrap();
        soon(false);
        assert!(!Cuts::none().is_cut(&"kiki".into(), &"public".into()));
    }
}
