//! Tests the probes against real servers from Debian's packages. Each runs on loopback, in a temporary
//! directory.
#![allow(clippy::unwrap_used)]

#[path = "real/databases.rs"]
mod databases;

use std::{
    collections::BTreeMap,
    env, fs,
    io::Write as _,
    net::TcpListener,
    os::unix::{fs::chown, process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::{Pid, User, geteuid},
};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tasuki_core::{
    config::{TypedConfig, Value},
    monitor::{ProbeError, ProbeRequest},
};
use tasuki_probes::{BlockingSlots, probe_in_process, probe_type};
use tempfile::TempDir;
use tokio::time::sleep;

const LIMIT: Duration = Duration::from_secs(10);
/// Enough for a slow machine to start a database.
const STARTED: Duration = Duration::from_secs(120);
const PASSWORD: &str = "pencil & päper";

/// Finds the program in Debian's locations. Prints a notice if it is not installed.
fn program(name: &str, package: &str) -> Option<PathBuf> {
    let usual = env::var_os("PATH").unwrap_or_default();
    let search_dirs = env::split_paths(&usual).chain(["/usr/sbin".into()]);
    let databases = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let search_dirs = databases.map(|version| version.path().join("bin")).chain(search_dirs);
    let found = search_dirs.map(|dir| dir.join(name)).find(|file| file.is_file());
    let why = match found {
        None => format!("{name} is not installed (package {package})"),
        Some(_) if !geteuid().is_root() => format!("only root can start {name} for a test"),
        found => return found,
    };
    println!("skipped, because {why}");
    None
}

/// A server process, stopped on drop.
struct Server {
    child: Child,
    port: u16,
    dir: TempDir,
}

impl Drop for Server {
    fn drop(&mut self) {
        let pid = Pid::from_raw(self.child.id().try_into().unwrap());
        let _it_may_have_ended = kill(pid, Signal::SIGTERM);
        let began = Instant::now();
        while began.elapsed() < LIMIT && self.child.try_wait().is_ok_and(|ended| ended.is_none()) {
            std::thread::sleep(Duration::from_millis(20));
        }
        let _either_way = (self.child.kill(), self.child.wait());
    }
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

impl Server {
    fn start(program: &Path, dir: TempDir, port: u16, arguments: &[&str], user: Option<&User>) -> Self {
        let log = fs::File::create(dir.path().join("log")).unwrap();
        let mut command = Command::new(program);
        command.args(arguments).current_dir(dir.path()).stdin(Stdio::null());
        command.stdout(log.try_clone().unwrap()).stderr(log);
        if let Some(user) = user {
            command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
        }
        Self { child: command.spawn().unwrap(), port, dir }
    }

    async fn seen(&self, kind: &str, own: &[(&str, &str)]) -> Result<(), String> {
        self.probe(kind, own).await.map_err(|error| error.to_string())
    }

    async fn is_degraded(&self, kind: &str, own: &[(&str, &str)], expected: &str) {
        let found = self.probe(kind, own).await;
        assert!(
            matches!(&found, Err(ProbeError::Degraded(why)) if why.contains(expected)),
            "{own:?}: {found:?}"
        );
    }

    async fn probe(&self, kind: &str, own: &[(&str, &str)]) -> Result<(), ProbeError> {
        let usual = probe_type(kind).unwrap().keys.iter();
        let usual = usual.filter_map(|key| Some((key.name.to_owned(), key.default.value()?)));
        let endpoint = [
            ("address".to_owned(), Value::String("127.0.0.1".to_owned())),
            ("port".to_owned(), Value::Integer(self.port.into())),
        ];
        let value = |text: &str| match text {
            "true" => Value::Boolean(true),
            _ => Value::String(text.to_owned()),
        };
        let own = own.iter().map(|(key, text)| ((*key).to_owned(), value(text)));
        let values = usual.chain(endpoint).chain(own).collect();
        let what = TypedConfig { name: kind.into(), values, per_server: BTreeMap::new() };
        let request = ProbeRequest { what, program: None, limit: LIMIT, for_lease: false };
        probe_in_process(request, BlockingSlots::default()).await.map(drop)
    }

    /// Waits until the probe succeeds. On timeout, fails with the last error and the server's log.
    async fn is_well(&self, kind: &str, own: &[(&str, &str)]) {
        let began = Instant::now();
        while let Err(why) = self.seen(kind, own).await {
            let log = fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
            assert!(began.elapsed() < STARTED, "{kind}: {why}\n{log}");
            sleep(Duration::from_millis(100)).await;
        }
    }
}

fn dir() -> TempDir {
    let dir = tempfile::Builder::new().prefix("looks-").tempdir_in("/tmp").unwrap();
    open_to_all(dir.path());
    dir
}

fn open_to_all(path: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[tokio::test]
async fn exim_takes_commands() {
    let Some(exim) = program("exim4", "exim4-daemon-light") else { return };
    let (directory, port) = (dir(), free_port());
    let path = directory.path().display();
    let settings = format!(
        "primary_hostname = mail.example\nlocal_interfaces = 127.0.0.1\ndaemon_smtp_ports = {port}\n\
         spool_directory = {path}\nlog_file_path = {path}/%slog\npid_file_path = {path}/pid\n\
         keep_environment =\n"
    );
    let user = User::from_name("Debian-exim").unwrap().unwrap();
    chown(directory.path(), Some(user.uid.as_raw()), None).unwrap(); // it keeps its logs there
    let file = directory.path().join("exim.conf");
    fs::write(&file, settings).unwrap();
    let server = Server::start(&exim, directory, port, &["-bdf", "-C", file.to_str().unwrap()], None);
    server.is_well("smtp", &[]).await;
    server.is_well("tcp", &[("contains", "220 mail.example ESMTP")]).await;
}

#[tokio::test]
async fn dovecot_takes_commands() {
    let packages = "dovecot-imapd and dovecot-pop3d";
    let Some(dovecot) = program("dovecot", packages) else { return };
    if !["imap-login", "pop3-login"].iter().all(|name| Path::new("/usr/lib/dovecot").join(name).is_file()) {
        return println!("skipped, because not all of Dovecot is installed (packages {packages})");
    }
    let (directory, port, pop3) = (dir(), free_port(), free_port());
    let path = directory.path().display();
    let settings = format!(
        "base_dir = {path}/run\nstate_dir = {path}/run\nlog_path = {path}/log\nlisten = 127.0.0.1\nssl = no\n\
         protocols = imap pop3\nmail_location = maildir:{path}/mail\n\
         passdb {{\n driver = static\n args = nopassword=y\n}}\n\
         userdb {{\n driver = static\n args = uid=65534 gid=65534 home={path}\n}}\n\
         service imap-login {{\n inet_listener imap {{\n port = {port}\n }}\n inet_listener imaps {{\n port = 0\n }}\n}}\n\
         service pop3-login {{\n inet_listener pop3 {{\n port = {pop3}\n }}\n inet_listener pop3s {{\n port = 0\n }}\n}}\n"
    );
    let file = directory.path().join("dovecot.conf");
    fs::write(&file, settings).unwrap();
    let mut server = Server::start(&dovecot, directory, port, &["-F", "-c", file.to_str().unwrap()], None);
    server.is_well("imap4", &[]).await;
    server.port = pop3;
    server.is_well("pop3", &[]).await;
}

#[tokio::test]
async fn vsftpd_takes_commands() {
    let Some(vsftpd) = program("vsftpd", "vsftpd") else { return };
    let (directory, port) = (dir(), free_port());
    let path = directory.path().display();
    let settings = format!(
        "listen=YES\nlisten_address=127.0.0.1\nlisten_port={port}\nbackground=NO\nanonymous_enable=YES\n\
         anon_root={path}\nsecure_chroot_dir={path}\nxferlog_enable=NO\n"
    );
    let file = directory.path().join("vsftpd.conf");
    fs::write(&file, settings).unwrap();
    let server = Server::start(&vsftpd, directory, port, &[file.to_str().unwrap()], None);
    server.is_well("ftp", &[]).await;
}

#[tokio::test]
async fn dnsmasq_knows_a_name() {
    let Some(dnsmasq) = program("dnsmasq", "dnsmasq-base") else { return };
    let (directory, port) = (dir(), free_port());
    let at = format!("--port={port}");
    let only_here = ["--listen-address=127.0.0.1", "--bind-interfaces", "--no-resolv", "--no-hosts", &at];
    let here = ["--keep-in-foreground", "--conf-file=/dev/null", "--pid-file", "--user=root"];
    let names = ["--address=/shop.test/10.1.0.88", "--address=/shop.test/fd00::88", "--local=/test/"];
    let server = Server::start(&dnsmasq, directory, port, &[&only_here[..], &here, &names].concat(), None);
    server.is_well("dns", &[("ask", "shop.test"), ("contains", "10.1.0.88")]).await;
    server.is_well("dns", &[("ask", "Shop.Test."), ("record", "AAAA"), ("contains", "fd00::88")]).await;
    let why = server.seen("dns", &[("ask", "mail.test")]).await.unwrap_err();
    assert!(why.contains("NXDOMAIN"), "{why}");
    let why = server.seen("dns", &[("ask", "mail.example")]).await.unwrap_err();
    assert!(why.contains("REFUSED"), "{why}");
}

/// Writes a CA certificate, and a certificate and key for `db.example`, as files of `owner`.
fn certificates(dir: &Path, owner: Option<&User>) -> [String; 3] {
    let authority_key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = params.self_signed(&authority_key).unwrap();
    let key = KeyPair::generate().unwrap();
    let own = CertificateParams::new(vec!["db.example".to_owned()]).unwrap();
    let own = own.signed_by(&key, &Issuer::new(params, authority_key)).unwrap();
    [("ca.pem", authority.pem()), ("own.pem", own.pem()), ("key.pem", key.serialize_pem())].map(
        |(name, text)| {
            let file = dir.join(name);
            fs::write(&file, text).unwrap();
            if name == "key.pem" {
                use std::os::unix::fs::PermissionsExt as _;
                fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
            }
            if let Some(owner) = owner {
                chown(&file, Some(owner.uid.as_raw()), Some(owner.gid.as_raw())).unwrap();
            }
            file.display().to_string()
        },
    )
}

fn run(program: &Path, arguments: &[&str], user: Option<&User>) {
    let mut command = Command::new(program);
    command.args(arguments).current_dir("/");
    if let Some(user) = user {
        command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
    }
    let ended = command.output().unwrap();
    assert!(ended.status.success(), "{program:?}: {}", String::from_utf8_lossy(&ended.stderr));
}

#[tokio::test]
async fn slapd_takes_log_ins() {
    let Some(slapd) = program("slapd", "slapd") else { return };
    let (directory, port, secure) = (dir(), free_port(), free_port());
    let [ca, own, key] = certificates(directory.path(), None);
    let path = directory.path().display().to_string();
    let settings = format!(
        "include /etc/ldap/schema/core.schema\nmodulepath /usr/lib/ldap\nmoduleload back_mdb\npidfile {path}/pid\n\
         TLSCACertificateFile {ca}\nTLSCertificateFile {own}\nTLSCertificateKeyFile {key}\n\
         database mdb\nsuffix \"dc=example\"\nrootdn \"cn=watch,dc=example\"\nrootpw \"{PASSWORD}\"\n\
         directory {path}\n"
    );
    let file = directory.path().join("slapd.conf");
    fs::write(&file, settings).unwrap();
    let socket = format!("{path}/socket");
    let urls = [
        format!("ldap://127.0.0.1:{port}"),
        format!("ldaps://127.0.0.1:{secure}"),
        format!("ldapi://{}", socket.replace('/', "%2F")),
    ];
    let arguments = ["-d", "0", "-h", &urls.join(" "), "-f", file.to_str().unwrap()];
    let mut server = Server::start(&slapd, directory, port, &arguments, None);
    server.is_well("ldap", &[]).await;

    let known = [("user", "cn=watch,dc=example"), ("password", PASSWORD)];
    let local = [&known[..], &[("address", &*socket)]].concat();
    assert_eq!(server.seen("ldap", &local).await, Ok(()));
    let why = server.seen("ldap", &[&local[..], &[("password", "a wrong one")]].concat()).await.unwrap_err();
    assert!(why.ends_with("authentication failed (code 49)"), "{why}");
    server.port = secure;
    let secured = [&known[..], &[("tls", "true"), ("ca", &*ca), ("host", "db.example")]].concat();
    assert_eq!(server.seen("ldap", &secured).await, Ok(()));
}

#[tokio::test]
async fn ganesha_answers_empty_calls() {
    let Some(ganesha) = program("ganesha.nfsd", "nfs-ganesha") else { return };
    let (directory, port) = (dir(), free_port());
    let path = directory.path().display();
    let settings = format!(
        "NFS_CORE_PARAM {{ NFS_Port = {port}; Protocols = 4; Bind_addr = 127.0.0.1; Enable_NLM = false; \
         Enable_RQUOTA = false; Enable_UDP = false; }}\n\
         NFSV4 {{ Graceless = true; RecoveryBackend = fs; RecoveryRoot = {path}; }}\n"
    );
    let file = directory.path().join("ganesha.conf");
    fs::write(&file, settings).unwrap();
    let (log, pid) = (format!("{path}/ganesha.log"), format!("{path}/pid"));
    let arguments = ["-F", "-L", &log, "-p", &pid, "-f", file.to_str().unwrap()];
    Server::start(&ganesha, directory, port, &arguments, None).is_well("nfs", &[]).await;
}

#[tokio::test]
async fn samba_lets_us_into_a_share() {
    let Some(smbd) = program("smbd", "samba") else { return };
    let Some(smbpasswd) = program("smbpasswd", "samba-common-bin") else { return };
    let (directory, port) = (dir(), free_port());
    let path = directory.path().display();
    let own = ["private", "lock", "state", "cache", "pid", "ncalrpc"].map(|name| {
        fs::create_dir(directory.path().join(name)).unwrap();
        let key = if name == "ncalrpc" { "ncalrpc dir".to_owned() } else { format!("{name} directory") };
        format!("{key} = {path}/{name}\n")
    });
    let files = directory.path().join("files");
    fs::create_dir(&files).unwrap();
    open_to_all(&files);
    let settings = format!(
        "[global]\nserver role = standalone\nlog file = {path}/smbd.log\nsmb ports = {port}\n\
         interfaces = 127.0.0.1\nbind interfaces only = yes\ndisable spoolss = yes\nload printers = no\n{}\
         [files]\npath = {path}/files\n[open]\npath = {path}/files\nguest ok = yes\n",
        own.concat()
    );
    let file = directory.path().join("smb.conf");
    fs::write(&file, settings).unwrap();
    let settings = file.to_str().unwrap();
    let mut known = Command::new(smbpasswd);
    let known = known.args(["-c", settings, "-s", "-a", "root"]).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut known = known.spawn().unwrap();
    writeln!(known.stdin.take().unwrap(), "{PASSWORD}\n{PASSWORD}").unwrap();
    assert!(known.wait().unwrap().success());
    // In its own process group, which it kills when it exits.
    let arguments = ["--foreground", "-s", settings];
    let server = Server::start(&smbd, directory, port, &arguments, None);
    server.is_well("samba", &[]).await;

    let Some(_it_enters) = program("smbclient", "smbclient") else { return };
    assert_eq!(server.seen("samba", &[("share", "open")]).await, Ok(()));
    let user = [("share", "files"), ("user", "root"), ("password", PASSWORD)];
    assert_eq!(server.seen("samba", &user).await, Ok(()));
    let wrong = [&user[..], &[("password", "a wrong one")]].concat();
    server.is_degraded("samba", &wrong, "NT_STATUS_LOGON_FAILURE").await;
    let why = server.seen("samba", &[("share", "none")]).await.unwrap_err();
    assert!(why.contains("NT_STATUS_BAD_NETWORK_NAME"), "{why}");
}
