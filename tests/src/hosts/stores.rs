//! One file system per server that a test can stall, as a backup does with `fsfreeze`.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::symlink,
    path::PathBuf,
    process::Command,
};

use super::{Cluster, ClusterOptions, pgbench::succeeded};

/// In bytes; the images are sparse.
const SIZE: u64 = 256 << 20;

/// Mounted file systems. Create them before the lab, whose machines inherit the mounts, and drop them after it.
pub struct StallableStores {
    mounts: Vec<PathBuf>,
    dir: tempfile::TempDir,
}

/// Every write to these file systems blocks until this is dropped.
#[must_use = "the stall ends when it is dropped"]
pub struct StoreStall(Vec<PathBuf>);

impl StallableStores {
    /// Fails without loop devices, `mkfs.ext4` or `fsfreeze`.
    pub fn mount(servers: usize) -> io::Result<Self> {
        run(Command::new("fsfreeze").arg("--version"))?;
        let dir = tempfile::Builder::new().prefix("tasuki-stores-").tempdir()?;
        let mut stores = Self { mounts: Vec::new(), dir };
        for server in 0..servers {
            let mount = stores.dir.path().join(server.to_string());
            let image = mount.with_extension("img");
            File::create(&image)?.set_len(SIZE)?;
            fs::create_dir(&mount)?;
            run(Command::new("mkfs.ext4").args(["-q", "-F"]).arg(&image))?;
            run(Command::new("mount").args(["-o", "loop,noatime"]).arg(&image).arg(&mount))?;
            stores.mounts.push(mount);
            fs::create_dir(stores.directory(server))?;
        }
        Ok(stores)
    }

    #[must_use]
    pub fn directory(&self, server: usize) -> PathBuf {
        self.mounts[server].join("data")
    }

    /// The file under a server's file system. A change to it bypasses that file system's page cache.
    #[must_use]
    pub fn image(&self, server: usize) -> PathBuf {
        self.mounts[server].with_extension("img")
    }

    /// Starts a cluster with its data directories here. Logs and runtime directories stay elsewhere.
    pub fn start_cluster(&self, options: ClusterOptions) -> io::Result<Cluster> {
        let cluster = self.form_cluster(options)?;
        cluster.await_whole()?;
        Ok(cluster)
    }

    /// Like [`Self::start_cluster`], for a cluster that is whole only once its witness has joined.
    pub fn form_cluster(&self, options: ClusterOptions) -> io::Result<Cluster> {
        let cluster = Cluster::prepare(options)?;
        for server in 0..cluster.size() {
            fs::remove_dir(cluster.data(server))?;
            symlink(self.directory(server), cluster.data(server))?;
        }
        cluster.form()
    }

    pub fn stall(&self, servers: &[usize]) -> io::Result<StoreStall> {
        let mut stall = StoreStall(Vec::new());
        for server in servers {
            run(Command::new("fsfreeze").arg("--freeze").arg(&self.mounts[*server]))?;
            stall.0.push(self.mounts[*server].clone());
        }
        Ok(stall)
    }
}

impl Drop for StoreStall {
    fn drop(&mut self) {
        for mount in &self.0 {
            if let Err(error) = run(Command::new("fsfreeze").arg("--unfreeze").arg(mount)) {
                println!("{error}");
            }
        }
    }
}

impl Drop for StallableStores {
    fn drop(&mut self) {
        for mount in &self.mounts {
            if let Err(error) = run(Command::new("umount").arg("--lazy").arg(mount)) {
                println!("{error}");
            }
        }
    }
}

fn run(command: &mut Command) -> io::Result<()> {
    let what = format!("{command:?}");
    succeeded(&what, &command.output().map_err(|error| io::Error::other(format!("{what}: {error}")))?)
}
