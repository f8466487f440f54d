//! Closes the health ports of a group whose database does not commit. A file beside the lease tells the port's process.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use tasuki_core::{ids::ServerName, registry::State, types::HealthPortConfig};
use tokio::sync::watch;

fn directory(lease_file: &Path) -> PathBuf {
    lease_file.with_file_name("closed-health-ports")
}

/// The file that exists while a port is closed.
pub(super) fn marker(lease_file: &Path, port: HealthPortConfig) -> PathBuf {
    let address = port.listen.map(|address| format!("-{address}")).unwrap_or_default();
    directory(lease_file).join(format!("{}{address}", port.port))
}

/// Runs until the node ends.
pub(super) async fn follow(
    mut registry: watch::Receiver<Arc<State>>,
    server: ServerName,
    lease_file: PathBuf,
) {
    let mut written = None;
    loop {
        let ports = HealthPortConfig::obstructed(&registry.borrow_and_update(), &server);
        if written.as_ref() != Some(&ports) {
            match write(&lease_file, &ports) {
                Ok(()) => written = Some(ports),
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

fn write(lease_file: &Path, ports: &BTreeSet<HealthPortConfig>) -> io::Result<()> {
    let wanted: BTreeSet<PathBuf> = ports.iter().map(|port| marker(lease_file, *port)).collect();
    let existing =
        fs::read_dir(directory(lease_file)).into_iter().flatten().flatten().map(|entry| entry.path());
    existing.filter(|path| !wanted.contains(path)).try_for_each(fs::remove_file)?;
    wanted
        .iter()
        .try_for_each(|path| fs::create_dir_all(directory(lease_file)).and_then(|()| fs::write(path, "")))
}
