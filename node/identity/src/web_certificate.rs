//! The certificate that browsers see: the operator's own, or else one that this server issues to itself.
//!
//! The issued one has its own key, is valid only for TLS servers, and has no name below `.tasuki`. It therefore
//! authenticates no member or operator, whatever names the web manager is given.

use std::{
    collections::BTreeSet,
    fmt, fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use serde::{Deserialize, Serialize};
use tasuki_core::{registry::member_certificates::GOOD_FOR, time::WallTime};
use tokio_rustls::rustls::{
    self,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use super::{Identity, dates::not_after, directory::IdentityDirectory, pki, tls::provider};

/// Keeps the issued certificate, so that a restart does not change the fingerprint that a browser has accepted.
const ISSUED_FILE: &str = "web.json";
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The paths of the operator's own certificate chain and key, both PEM.
#[derive(Clone, Debug)]
pub struct CertificateFiles {
    pub chain: PathBuf,
    pub key: PathBuf,
    /// Whether it is an error if neither exists.
    pub required: bool,
}

/// The content of [`ISSUED_FILE`].
#[derive(Serialize, Deserialize)]
struct IssuedRecord {
    /// The fingerprint of the CA.
    authority: String,
    names: BTreeSet<String>,
    chain: String,
    key: String,
}

#[derive(Default)]
struct Sources {
    issued: Option<(IssuedRecord, Arc<CertifiedKey>)>,
    /// The last valid content of the operator's files. It stays in use while they are being replaced.
    own: Option<([String; 2], Arc<CertifiedKey>)>,
}

/// The web manager's current certificate.
pub struct WebCertificate {
    identity: Identity,
    directory: PathBuf,
    files: CertificateFiles,
    /// Locked during file access, so handshakes do not use it.
    sources: Mutex<Sources>,
    presented: Mutex<Option<Arc<CertifiedKey>>>,
    problem: Mutex<Option<String>>,
}

impl fmt::Debug for WebCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebCertificate").field("files", &self.files).finish_non_exhaustive()
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl WebCertificate {
    /// Presents the member certificate until the first [`Self::refresh`].
    #[must_use]
    pub fn new(identity: Identity, data: &Path, files: CertificateFiles) -> Self {
        let (sources, presented, problem) = Default::default();
        Self { identity, directory: super::identity_folder(data), files, sources, presented, problem }
    }

    /// The TLS configuration, without client certificates.
    #[must_use]
    pub fn tls(self: Arc<Self>) -> Arc<rustls::ServerConfig> {
        super::tls::web_config(self)
    }

    /// Rereads the operator's files. Without them, issues a certificate for these host names and addresses, unless
    /// the last one still fits. Returns the [`Self::problem`] if it is new. Blocks on the disk.
    pub fn refresh(&self, names: &BTreeSet<String>, now: WallTime) -> Option<String> {
        let mut sources = lock(&self.sources);
        let own = self.load_own(&mut sources, now).map_err(|why| {
            let instead =
                if sources.own.is_some() { "the previous one" } else { "one from the cluster's CA" };
            format!("TSK-1935: the web manager cannot use your certificate, and presents {instead}: {why}")
        });
        let issued = match sources.own {
            Some(_) => Ok(()),
            None => self.issue(&mut sources, names, now),
        };
        let issued =
            issued.map_err(|why| format!("TSK-1935: the web manager cannot renew its certificate: {why}"));
        let own_key = sources.own.as_ref().map(|(_, key)| key);
        *lock(&self.presented) = own_key.or(sources.issued.as_ref().map(|(_, key)| key)).cloned();
        let problem = own.and(issued).err();
        let before = std::mem::replace(&mut *lock(&self.problem), problem.clone());
        problem.filter(|problem| before.as_ref() != Some(problem))
    }

    /// Why the last refresh failed, with its error code.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        lock(&self.problem).clone()
    }

    /// The SHA-256 fingerprint, as a browser shows it.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let presented = lock(&self.presented).clone();
        let own = presented.and_then(|key| key.cert.first().map(pki::fingerprint));
        own.unwrap_or_else(|| self.identity.certificate_fingerprint())
    }

    fn load_own(&self, sources: &mut Sources, now: WallTime) -> Result<(), String> {
        let CertificateFiles { chain, key, required } = &self.files;
        if !required && [chain, key].iter().all(|path| path.symlink_metadata().is_err()) {
            sources.own = None;
            return Ok(());
        }
        let content = [read(chain, 0)?, read(key, 0o004)?];
        let certified = match &sources.own {
            Some((known, certified)) if *known == content => certified.clone(),
            _ => certified_key(&content[0], &content[1])
                .map_err(|why| format!("{} with {}: {why}", chain.display(), key.display()))?,
        };
        if let Some(end) = expiry(&certified).filter(|end| *end <= now) {
            return Err(format!("{} expired at {end}", chain.display()));
        }
        sources.own = Some((content, certified));
        Ok(())
    }

    fn issue(&self, sources: &mut Sources, names: &BTreeSet<String>, now: WallTime) -> Result<(), String> {
        let (pki, directory) = (self.identity.active_pki(), IdentityDirectory::of(&self.directory));
        if sources.issued.is_none() {
            // A damaged file is replaced.
            let stored: Option<IssuedRecord> = directory.read_json(ISSUED_FILE).ok().flatten();
            sources.issued = stored.and_then(|stored| {
                let certified = certified_key(&stored.chain, &stored.key).ok()?;
                Some((stored, certified))
            });
        }
        let lifetime_ms = GOOD_FOR.as_secs() * 1000;
        let fits = sources.issued.as_ref().is_some_and(|(record, certified)| {
            let lasts = expiry(certified).is_some_and(|end| end.0 > now.0.saturating_add(lifetime_ms / 3));
            lasts && record.authority == pki.fingerprint && record.names == *names
        });
        if fits {
            return Ok(());
        }
        let (identity, end) = (&self.identity, WallTime(now.0.saturating_add(lifetime_ms)));
        let issued = pki.issue_web(identity.cluster(), identity.lineage(), identity.server(), names, end);
        let pki::Credentials { certificate: chain, key } = issued.map_err(|error| error.to_string())?;
        let certified = certified_key(&chain, &key)?;
        let record = IssuedRecord { authority: pki.fingerprint.clone(), names: names.clone(), chain, key };
        let stored = directory.write_json(ISSUED_FILE, &record);
        sources.issued = Some((record, certified));
        stored.map_err(|error| error.to_string())
    }
}

impl ResolvesServerCert for WebCertificate {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let presented = lock(&self.presented).clone();
        presented.or_else(|| self.identity.keys.resolve(hello))
    }
}

fn expiry(certified: &CertifiedKey) -> Option<WallTime> {
    certified.cert.first().and_then(not_after)
}

/// Reads a small file that has none of the `forbidden` permissions.
fn read(path: &Path, forbidden: u32) -> Result<String, String> {
    let shown = path.display();
    let metadata = fs::metadata(path).map_err(|error| format!("{shown}: {error}"))?;
    if !metadata.is_file() || metadata.len() > MAX_FILE_BYTES {
        return Err(format!("{shown} is not a PEM file of at most 1 MiB"));
    }
    if metadata.permissions().mode() & forbidden != 0 {
        return Err(format!("every user can read {shown}; run `chmod o-r` on it"));
    }
    String::from_utf8(fs::read(path).map_err(|error| format!("{shown}: {error}"))?)
        .map_err(|_| format!("{shown} is not in PEM form"))
}

fn certified_key(chain: &str, key: &str) -> Result<Arc<CertifiedKey>, String> {
    let chain = pki::certificates(chain).map_err(|_| "the first file holds no certificate in PEM form")?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
        .map_err(|_| "the second file holds no unencrypted private key in PEM form")?;
    match CertifiedKey::from_der(chain, key, &provider()) {
        Ok(certified) => Ok(Arc::new(certified)),
        Err(rustls::Error::InconsistentKeys(_)) => {
            Err("the key does not belong to the first certificate".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}
