//! Tells a health port's process, through files beside the lease, that its group's database does not commit, or is a
//! standby cluster.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use tasuki_core::{
    ids::ServerName, internal::patroni_paths::ports_of_standby_clusters, registry::State,
    types::HealthPortConfig,
};
use tokio::sync::watch;

fn directory(lease_file: &Path) -> PathBuf {
    lease_file.with_file_name("closed-health-ports")
}

/// The file that exists while a port is closed.
pub(super) fn marker(lease_file: &Path, port: HealthPortConfig) -> PathBuf {
    let address = port.listen.map(|address| format!("-{address}")).unwrap_or_default();
    directory(lease_file).join(format!("{}{address}", port.port))
}

/// The file that exists while the port of `closed_marker` belongs to a standby cluster.
pub(super) fn standby_marker(closed_marker: &Path) -> PathBuf {
    format!("{}-standby", closed_marker.display()).into()
}

/// Runs until the node ends.
pub(super) async fn follow(
    mut registry: watch::Receiver<Arc<State>>,
    server: ServerName,
    lease_file: PathBuf,
) {
    let mut written = None;
    loop {
        let markers = markers(&registry.borrow_and_update(), &server, &lease_file);
        if written.as_ref() != Some(&markers) {
            match write(&lease_file, &markers) {
                Ok(()) => written = Some(markers),
                Err(error) => {
                    tracing::warn!(%error, "cannot tell the health ports whether their databases commit")
                }
            }
        }
        if registry.changed().await.is_err() {
            return;
        }
    }
}

fn markers(state: &State, server: &ServerName, lease_file: &Path) -> BTreeSet<PathBuf> {
    let closed = HealthPortConfig::obstructed(state, server).into_iter().map(|port| marker(lease_file, port));
    let standby = ports_of_standby_clusters(state, server).into_iter();
    closed.chain(standby.map(|port| standby_marker(&marker(lease_file, port)))).collect()
}

fn write(lease_file: &Path, wanted: &BTreeSet<PathBuf>) -> io::Result<()> {
    let existing =
        fs::read_dir(directory(lease_file)).into_iter().flatten().flatten().map(|entry| entry.path());
    existing.filter(|path| !wanted.contains(path)).try_for_each(fs::remove_file)?;
    wanted
        .iter()
        .try_for_each(|path| fs::create_dir_all(directory(lease_file)).and_then(|()| fs::write(path, "")))
}
