//! The identity directory: its files, their permissions, and crash-safe updates.
//!
//! `identity.json` is written last: a directory without it holds no identity, whatever else is there.

use std::{
    fs, io,
    os::unix::fs::{DirBuilderExt, MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use rcgen::KeyPair;
use serde::{Serialize, de::DeserializeOwned};
use tasuki_core::{
    ids::{Incarnation, ServerName},
    registry::keys::{MemberKeySets, Stage},
};
use tasuki_files::internal::AtomicFile;
use tasuki_system::layout::make_private;

use super::{
    Identity, IdentityError, IdentityRecord, Role,
    caller::{Caller, caller_and_lineage},
    keys::Keys,
    pki::{self, Credentials, Pki},
    renewal::PendingRenewal,
    rotation::SecondKeySet,
};

const IDENTITY_FILE: &str = "identity.json";
const INCARNATION_FILE: &str = "incarnation";
const CA_PEM: &str = "ca.pem";
const CA_KEY: &str = "ca.key";
const SERVER_PEM: &str = "server.pem";
const SERVER_KEY: &str = "server.key";
const LINK_KEY: &str = "link.key";
/// The token id and private key of a join in progress.
const PENDING_JOIN_FILE: &str = "joining.key";
/// This server's next key and certificates, while they are being installed.
const PENDING_RENEWAL_FILE: &str = "renewed.json";
/// The second key set, during a key rotation.
const SECOND_KEYS_FILE: &str = "second.json";
const ADMIN_PEM: &str = "admin.pem";
const ADMIN_KEY: &str = "admin.key";

/// The identity directory inside a data directory.
#[must_use]
pub fn identity_folder(data: &Path) -> PathBuf {
    data.join("identity")
}

/// Durably increments the node's incarnation, and returns it.
///
/// # Errors
/// If there is no identity, or the counter cannot be read or written.
pub fn next_incarnation(data: &Path) -> Result<Incarnation, IdentityError> {
    let dir = IdentityDirectory::open(data)?;
    let text = dir.read_text(INCARNATION_FILE)?;
    let last: u64 =
        text.trim().parse().map_err(|_| dir.damaged(INCARNATION_FILE, "it is not a number".into()))?;
    let next = Incarnation(last).next();
    dir.write(INCARNATION_FILE, format!("{next}\n").as_bytes())?;
    Ok(next)
}

pub(super) struct IdentityDirectory {
    path: PathBuf,
}

impl IdentityDirectory {
    /// Creates the directory for a new identity.
    pub fn create(data: &Path) -> Result<Self, IdentityError> {
        let dir = Self { path: identity_folder(data) };
        let files = |source| IdentityError::Files { place: dir.path.clone(), source };
        if dir.path.join(IDENTITY_FILE).try_exists().map_err(files)? {
            let holds = dir.read_record().map_or_else(
                |_| "a server".into(),
                |facts| format!("server {} of cluster {}", facts.server, facts.cluster),
            );
            return Err(IdentityError::Exists { place: dir.path, holds });
        }
        make_private(data).map_err(files)?;
        match fs::DirBuilder::new().mode(0o700).create(&dir.path) {
            Err(e) if e.kind() != io::ErrorKind::AlreadyExists => Err(files(e)),
            _ => Ok(dir),
        }
    }

    /// Creates an empty output directory for an operator's certificate.
    pub fn empty(path: &Path) -> Result<Self, IdentityError> {
        let files = |source| IdentityError::Files { place: path.to_owned(), source };
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path).map_err(files)?;
        if fs::read_dir(path).map_err(files)?.next().is_some() {
            return Err(IdentityError::NotEmpty { place: path.to_owned() });
        }
        Ok(Self { path: path.to_owned() })
    }

    /// An operator's existing certificate directory.
    pub fn of(path: &Path) -> Self {
        Self { path: path.to_owned() }
    }

    /// Writes the CA certificate, with which a client verifies servers.
    pub fn write_authority(&self, ca_pem: &str) -> Result<(), IdentityError> {
        self.write(CA_PEM, ca_pem.as_bytes())
    }

    /// Opens the directory of an existing identity.
    pub fn open(data: &Path) -> Result<Self, IdentityError> {
        let path = identity_folder(data);
        match fs::metadata(path.join(IDENTITY_FILE)) {
            Ok(_) => Ok(Self { path }),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Err(IdentityError::Missing { place: path }),
            Err(source) => Err(IdentityError::Files { place: path, source }),
        }
    }

    pub fn store(&self, identity: &Identity, last: Incarnation) -> Result<(), IdentityError> {
        let (facts, held) = (&identity.record, identity.keys.current_ring().key_sets.clone());
        self.write_key_set(&held.first)?;
        self.write_second_key_set(held.second.as_ref())?;
        self.write(INCARNATION_FILE, format!("{last}\n").as_bytes())?;
        self.write_json(IDENTITY_FILE, facts)?;
        self.remove(PENDING_JOIN_FILE)
    }

    fn write_key_set(&self, pki: &Pki) -> Result<(), IdentityError> {
        self.write(CA_PEM, pki.ca_pem.as_bytes())?;
        self.write(CA_KEY, pki.ca_key.as_bytes())?;
        self.write(SERVER_PEM, pki.server_pem.as_bytes())?;
        self.write(SERVER_KEY, pki.server_key.as_bytes())?;
        self.write(LINK_KEY, &pki.link_key)
    }

    fn write_second_key_set(&self, second: Option<&(Arc<Pki>, Stage)>) -> Result<(), IdentityError> {
        let Some((pki, stage)) = second else { return self.remove(SECOND_KEYS_FILE) };
        self.write_json(SECOND_KEYS_FILE, &SecondKeySet::new(pki, *stage))
    }

    /// Stores changed key sets. The first set spans several files, so for crash safety it is first written
    /// whole to `second.json`, marked [`Stage::Alone`].
    pub fn store_keys(&self, held: &MemberKeySets<Arc<Pki>>) -> Result<(), IdentityError> {
        let kept = self.read_text(CA_PEM).ok().filter(|pem| *pem == held.first.ca_pem);
        if kept.is_none() {
            self.write_second_key_set(Some(&(held.first.clone(), Stage::Alone)))?;
            self.write_key_set(&held.first)?;
            self.renew_admin(&held.first)?;
        }
        self.write_second_key_set(held.second.as_ref())
    }

    /// Stores this server's new key and certificates. They span several files, so for crash safety they are
    /// first written whole to `renewed.json`.
    pub fn store_renewed(&self, renewed: &PendingRenewal) -> Result<(), IdentityError> {
        self.write_json(PENDING_RENEWAL_FILE, renewed)?;
        self.finish_renewal()
    }

    /// Completes a pending [`IdentityDirectory::store_renewed`], if there is one.
    fn finish_renewal(&self) -> Result<(), IdentityError> {
        let Some(renewed) = self.read_json::<PendingRenewal>(PENDING_RENEWAL_FILE)? else { return Ok(()) };
        let wrong = |why| self.damaged(PENDING_RENEWAL_FILE, why);
        let server_pem = renewed.by(&self.read_text(CA_PEM)?).map_err(wrong)?;
        if let Some(mut second) = self.read_json::<SecondKeySet>(SECOND_KEYS_FILE)? {
            second.offer.server_pem = renewed.by(&second.offer.ca_pem).map_err(wrong)?.to_owned();
            self.write_json(SECOND_KEYS_FILE, &second)?;
        }
        self.write(SERVER_PEM, server_pem.as_bytes())?;
        self.write(SERVER_KEY, renewed.server_key.as_bytes())?;
        self.remove(PENDING_RENEWAL_FILE)
    }

    pub fn write_json(&self, name: &str, content: &impl Serialize) -> Result<(), IdentityError> {
        let mut json = serde_json::to_vec_pretty(content).map_err(|e| self.damaged(name, e.to_string()))?;
        json.push(b'\n');
        self.write(name, &json)
    }

    /// Reads an optional file, which must be accessible only to its owner.
    pub fn read_json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, IdentityError> {
        let text = match fs::read(self.path.join(name)) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => return Err(IdentityError::Files { place: self.path.join(name), source }),
        };
        self.check_mode(name, 0o077)?;
        serde_json::from_slice(&text).map(Some).map_err(|e| self.damaged(name, e.to_string()))
    }

    /// Reissues the founder's administrator certificate for the same key.
    fn renew_admin(&self, pki: &Pki) -> Result<(), IdentityError> {
        let Some(key) = self.read_text(ADMIN_KEY).ok().and_then(|pem| KeyPair::from_pem(&pem).ok()) else {
            return Ok(());
        };
        let facts = self.read_record()?;
        let (name, role, end) = ("admin", Role::Admin, pki::expiry_after(pki::MAX_OPERATOR_VALIDITY));
        let certificate = pki.certify(&facts.cluster, &facts.lineage, name, role, end, &key)?;
        self.write(ADMIN_PEM, certificate.as_bytes())
    }

    fn read_second_key_set(&self, server_key: &str) -> Result<Option<(Arc<Pki>, Stage)>, IdentityError> {
        let Some(second) = self.read_json::<SecondKeySet>(SECOND_KEYS_FILE)? else { return Ok(None) };
        let stage = second.stage;
        let pki = second.offer.into_pki(server_key).map_err(|why| self.damaged(SECOND_KEYS_FILE, why))?;
        Ok(Some((Arc::new(pki), stage)))
    }

    fn remove(&self, name: &str) -> Result<(), IdentityError> {
        match fs::remove_file(self.path.join(name)) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(IdentityError::Files { place: self.path.join(name), source })
            }
            _ => Ok(()),
        }
    }

    /// Stores the key of a join until it completes.
    pub fn begin_with(&self, token: &str, key: &KeyPair) -> Result<(), IdentityError> {
        self.write(PENDING_JOIN_FILE, format!("{token}\n{}", key.serialize_pem()).as_bytes())
    }

    /// The key of an earlier join attempt with this token, if any.
    pub fn begun_with(&self, token: &str) -> Option<KeyPair> {
        let text = self.read_text(PENDING_JOIN_FILE).ok()?;
        let (of, key) = text.split_once('\n')?;
        KeyPair::from_pem(key).ok().filter(|_| of == token)
    }

    pub fn write_credentials(&self, name: &str, issued: &Credentials) -> Result<(), IdentityError> {
        self.write(&format!("{name}.pem"), issued.certificate.as_bytes())?;
        self.write(&format!("{name}.key"), issued.key.as_bytes())
    }

    pub fn load(&self) -> Result<Identity, IdentityError> {
        for (name, forbidden) in [("", 0o022), (CA_KEY, 0o077), (SERVER_KEY, 0o077), (LINK_KEY, 0o077)] {
            self.check_mode(name, forbidden)?;
        }
        let facts = self.read_record()?;
        self.finish_renewal()?;
        let server_key = self.read_text(SERVER_KEY)?;
        let mut second = self.read_second_key_set(&server_key)?;
        if let Some((alone, Stage::Alone)) = second.take_if(|(_, stage)| *stage == Stage::Alone) {
            // A crash interrupted the replacement of the first set.
            self.store_keys(&MemberKeySets { first: alone, second: None })?;
        }
        let link_key = <[u8; 32]>::try_from(self.read(LINK_KEY)?)
            .map_err(|bytes| self.damaged(LINK_KEY, format!("it has {} bytes instead of 32", bytes.len())))?;
        let ca_pem = self.read_text(CA_PEM)?;
        let ca = self.certificates(CA_PEM, &ca_pem)?.remove(0);
        let pki = Pki {
            fingerprint: pki::fingerprint(&ca),
            ca_pem,
            ca_key: self.read_text(CA_KEY)?,
            server_pem: self.read_text(SERVER_PEM)?,
            server_key,
            link_key,
        };
        self.check_parts(&facts, &pki)?;
        if let Some((pki, _)) = &second {
            self.check_parts(&facts, pki)?;
        }
        Ok(Identity { record: facts, keys: Keys::new(MemberKeySets { first: Arc::new(pki), second })? })
    }

    /// Detects files mixed from two identities, which would otherwise cause a puzzling TLS error later.
    pub fn check_parts(&self, facts: &IdentityRecord, pki: &Pki) -> Result<(), IdentityError> {
        let chain = self.certificates(SERVER_PEM, &pki.server_pem)?;
        let (holder, lineage) = caller_and_lineage(&chain[0]).map_err(|e| self.damaged(SERVER_PEM, e))?;
        if lineage != facts.lineage {
            return Err(self.damaged(
                SERVER_PEM,
                format!("its cluster ID is {lineage}, but {IDENTITY_FILE} says {}", facts.lineage),
            ));
        }
        if holder != Caller::Server(facts.server.clone()) {
            return Err(self.damaged(
                SERVER_PEM,
                format!("it belongs to {holder}, {IDENTITY_FILE} says {}", facts.server),
            ));
        }
        let ca = self.certificates(CA_PEM, &pki.ca_pem)?;
        if chain.get(1) != ca.first() {
            return Err(self.damaged(SERVER_PEM, format!("it was not issued by the authority in {CA_PEM}")));
        }
        for (name, key, certificate) in
            [(SERVER_KEY, &pki.server_key, &chain[0]), (CA_KEY, &pki.ca_key, &ca[0])]
        {
            if name == CA_KEY && key.is_empty() {
                continue; // a witness does not hold it
            }
            let key = KeyPair::from_pem(key).map_err(|e| self.damaged(name, e.to_string()))?;
            let parsed = webpki::EndEntityCert::try_from(certificate)
                .map_err(|e| self.damaged(name, e.to_string()))?;
            if !parsed.subject_public_key_info().ends_with(key.public_key_raw()) {
                return Err(self.damaged(name, "the key does not match its certificate".into()));
            }
        }
        Ok(())
    }

    fn read_record(&self) -> Result<IdentityRecord, IdentityError> {
        serde_json::from_slice(&self.read(IDENTITY_FILE)?)
            .map_err(|e| self.damaged(IDENTITY_FILE, e.to_string()))
    }

    fn certificates(
        &self,
        name: &str,
        pem: &str,
    ) -> Result<Vec<tokio_rustls::rustls::pki_types::CertificateDer<'static>>, IdentityError> {
        pki::certificates(pem).map_err(|e| self.damaged(name, e))
    }

    fn check_mode(&self, name: &str, forbidden: u32) -> Result<(), IdentityError> {
        let path = if name.is_empty() { self.path.clone() } else { self.path.join(name) };
        match fs::metadata(&path) {
            Ok(found) if found.mode() & forbidden != 0 => {
                Err(IdentityError::Exposed { place: path, mode: found.mode() & 0o7777 })
            }
            Ok(_) => Ok(()),
            Err(source) => Err(IdentityError::Files { place: path, source }),
        }
    }

    fn read(&self, name: &str) -> Result<Vec<u8>, IdentityError> {
        let path = self.path.join(name);
        fs::read(&path).map_err(|source| IdentityError::Files { place: path, source })
    }

    fn read_text(&self, name: &str) -> Result<String, IdentityError> {
        String::from_utf8(self.read(name)?).map_err(|_| self.damaged(name, "it is not text".into()))
    }

    /// Replaces a file atomically and durably.
    pub fn write(&self, name: &str, content: &[u8]) -> Result<(), IdentityError> {
        let path = self.path.join(name);
        let file = AtomicFile::new(&path).via(self.path.join(format!(".{name}.new"))).private();
        file.write(content).map_err(|source| IdentityError::Files { place: path.clone(), source })
    }

    fn damaged(&self, name: &str, why: String) -> IdentityError {
        IdentityError::Damaged { place: self.path.join(name), why }
    }
}

/// Checks that a server name is valid in a certificate.
pub(super) fn check_server_name(server: &ServerName) -> Result<(), IdentityError> {
    pki::check_label("server", server.as_str())
}
