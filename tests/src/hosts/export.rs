//! Third-party clients of a mirrored disk's NBD export.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Output,
};

use super::Cluster;
use crate::network::Network;

/// The `export_port` of the tests.
pub const EXPORT_PORT: u16 = 10809;

/// Issues a client certificate into a directory with the layout that GnuTLS expects.
pub fn certificate(cluster: &Cluster, server: usize, role: &str) -> io::Result<PathBuf> {
    let dir = cluster.lab().folder().join(format!("certificate-{role}"));
    let out = dir.display().to_string();
    cluster.must(server, &["cluster", "certificate", "probe", "--role", role, "--out", &out])?;
    for (from, to) in
        [("ca.pem", "ca-cert.pem"), ("probe.pem", "client-cert.pem"), ("probe.key", "client-key.pem")]
    {
        fs::copy(dir.join(from), dir.join(to))?;
    }
    Ok(dir)
}

/// Runs one of QEMU's tools on the secondary, against the export of `primary`.
pub fn qemu(cluster: &Cluster, primary: usize, disk: &str, keys: &Path, argv: &[&str]) -> io::Result<Output> {
    let credentials = format!("tls-creds-x509,id=tls,endpoint=client,sanity-check=no,dir={}", keys.display());
    let host = Network::Interconnect.address(primary);
    let image = format!("driver=nbd,host={host},port={EXPORT_PORT},export={disk},tls-creds=tls");
    cluster.lab().run(1 - primary, &[argv, &["--object", &credentials, "--image-opts", &image]].concat())
}
