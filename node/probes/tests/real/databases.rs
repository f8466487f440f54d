//! The database probes against PostgreSQL, PgBouncer, MariaDB and MySQL.

use super::*;

/// SASLprep turns it into ASCII.
const WIDE_PASSWORD: &str = "ｐｅｎｃｉｌ";

type Keys<'a> = Vec<(&'a str, &'a str)>;

fn with<'a>(keys: &[(&'a str, &'a str)], more: &[(&'a str, &'a str)]) -> Keys<'a> {
    [keys, more].concat()
}

/// Writes a self-signed certificate without names, and its key. Before version 3.2, `openssl x509` makes one of
/// X.509 version 1; `openssl req -x509` makes a CA certificate.
fn self_signed(dir: &Path, version_1: bool, owner: Option<&User>) -> [String; 2] {
    let [own, key, request] =
        ["self.pem", "self.key", "self.csr"].map(|name| format!("{}/{name}", dir.display()));
    let openssl = |arguments: &[&str]| run(Path::new("openssl"), arguments, owner);
    let new = ["req", "-new", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=db", "-keyout", &key];
    if version_1 {
        openssl(&[&new[..], &["-out", &request]].concat());
        openssl(&["x509", "-req", "-in", &request, "-signkey", &key, "-out", &own]);
    } else {
        openssl(&[&new[..], &["-x509", "-out", &own]].concat());
    }
    [own, key]
}

fn dir_of(user: &User) -> TempDir {
    let directory = dir();
    chown(directory.path(), Some(user.uid.as_raw()), Some(user.gid.as_raw())).unwrap();
    directory
}

/// Starts PostgreSQL with the superuser `watch`, and a certificate for `db.example` from `ca.pem`.
async fn postgresql() -> Option<(Server, User)> {
    let initdb = program("initdb", "postgresql")?;
    let user = User::from_name("postgres").unwrap().unwrap();
    let (directory, port) = (dir_of(&user), free_port());
    let [_, own, key] = certificates(directory.path(), Some(&user));
    let (data, password) = (file(&directory, "data"), file(&directory, "password"));
    fs::write(&password, PASSWORD).unwrap();
    let login = ["-U", "watch", "--auth-local=scram-sha-256", &format!("--pwfile={password}")];
    let rest = ["-D", &data, "--auth-host=scram-sha-256", "--no-sync", "-E", "UTF8", "--locale=C"];
    run(&initdb, &[&login[..], &rest].concat(), Some(&user));
    // `md5` means SCRAM for a user with such a password.
    fs::write(
        format!("{data}/pg_hba.conf"),
        "local all local peer\nlocal all all md5\nhost all all all md5\n",
    )
    .unwrap();
    let settings = [
        "listen_addresses=127.0.0.1".to_owned(),
        format!("port={port}"),
        format!("unix_socket_directories={}", directory.path().display()),
        "max_connections=10".to_owned(),
        "ssl=on".to_owned(),
        format!("ssl_cert_file={own}"),
        format!("ssl_key_file={key}"),
    ];
    let mut arguments = vec!["-D", data.as_str()];
    arguments.extend(settings.iter().flat_map(|setting| ["-c", setting.as_str()]));
    let server = Server::start(&initdb.with_file_name("postgres"), directory, port, &arguments, Some(&user));
    server.is_well("postgresql", &[]).await;
    Some((server, user))
}

fn file(dir: &TempDir, name: &str) -> String {
    dir.path().join(name).display().to_string()
}

#[tokio::test]
async fn postgresql_takes_log_ins_and_queries() {
    const KIND: &str = "postgresql";
    let Some((server, _)) = postgresql().await else { return };
    let (ca, socket) = (file(&server.dir, "ca.pem"), file(&server.dir, &format!(".s.PGSQL.{}", server.port)));
    let known = [("user", "watch"), ("password", PASSWORD), ("database", "postgres")];
    let users = format!(
        "CREATE USER wide PASSWORD '{WIDE_PASSWORD}'; SET password_encryption = md5; \
         CREATE USER old PASSWORD '{PASSWORD}'; CREATE USER limited CONNECTION LIMIT 0 PASSWORD '{PASSWORD}'"
    );
    for more in [
        &[("query", users.as_str())][..],
        &[("query", "SELECT repeat('x', 9000000)")],
        &[("tls", "true"), ("ca", ca.as_str()), ("host", "db.example")],
        &[("address", socket.as_str())],
        &[("user", "wide"), ("password", WIDE_PASSWORD)],
        &[("user", "old")],
    ] {
        assert_eq!(server.seen(KIND, &with(&known, more)).await, Ok(()), "{more:?}");
    }
    for (more, expected) in [
        (&[("database", "shop")][..], "does not exist"),
        (&[("password", "a wrong one")], "password authentication failed"),
        (&[("user", "limited")], "too many connections"),
        (&[("user", "local"), ("address", socket.as_str())], "Peer authentication failed"),
        (&[("user", "old"), ("query", "SELECT * FROM pg_authid")], "permission denied"),
        (&[("tls", "true"), ("ca", ca.as_str())], "not valid for 127.0.0.1"),
    ] {
        server.is_degraded(KIND, &with(&known, more), expected).await;
    }
    let failed = server.probe(KIND, &with(&known, &[("query", "SELECT 1 / 0")])).await;
    assert!(
        matches!(&failed, Err(ProbeError::Failed(why)) if why.contains("division by zero")),
        "{failed:?}"
    );
}

#[tokio::test]
async fn pgbouncer_takes_log_ins_and_queries() {
    const KIND: &str = "postgresql";
    let Some(pgbouncer) = program("pgbouncer", "pgbouncer") else { return };
    let Some((database, user)) = postgresql().await else { return };
    let (directory, port) = (dir_of(&user), free_port());
    let [own, key] = self_signed(directory.path(), false, Some(&user));
    let (users, settings) = (file(&directory, "userlist.txt"), file(&directory, "pgbouncer.ini"));
    fs::write(&users, format!("\"watch\" \"{PASSWORD}\"\n")).unwrap();
    let text = format!(
        "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
         listen_port = {port}\nunix_socket_dir =\nauth_type = md5\nauth_file = {users}\n\
         client_tls_sslmode = allow\nclient_tls_cert_file = {own}\nclient_tls_key_file = {key}\n",
        database.port
    );
    fs::write(&settings, text).unwrap();
    let server = Server::start(&pgbouncer, directory, port, &[&settings], Some(&user));
    server.is_well(KIND, &[]).await;
    let known = [("user", "watch"), ("password", PASSWORD), ("database", "postgres"), ("query", "SELECT 1")];
    assert_eq!(server.seen(KIND, &known).await, Ok(()));
    assert_eq!(server.seen(KIND, &with(&known, &[("tls", "true"), ("ca", &own)])).await, Ok(()));
    server.is_degraded(KIND, &with(&known, &[("password", "a wrong one")]), "authentication failed").await;
}

#[tokio::test]
async fn mariadb_takes_log_ins_and_queries() {
    let Some(mariadb) = program("mariadbd", "mariadb-server") else { return };
    let Some(install) = program("mariadb-install-db", "mariadb-server") else { return };
    let Some(_it_needs) = program("my_print_defaults", "mariadb-server") else { return };
    let directory = dir();
    let data = format!("--datadir={}", file(&directory, "data"));
    run(&install, &["--no-defaults", &data, "--user=root", "--skip-test-db"], None);
    let [own, key] = self_signed(directory.path(), true, None);
    let (certificate, key) = (format!("--ssl-cert={own}"), format!("--ssl-key={key}"));
    let arguments = [certificate.as_str(), &key, "--plugin-load-add=auth_ed25519"];
    let other = format!("VIA ed25519 USING PASSWORD('{PASSWORD}')");
    mysql_protocol(&mariadb, directory, &arguments, &other, &[("ca", &own)]).await;
}

/// Needs MySQL 8.4 as the first `mysqld` in the `PATH`, for example conda-forge's `mysql-server`.
#[tokio::test]
async fn mysql_takes_log_ins_and_queries() {
    let Some(mysql) = program("mysqld", "mysql-server, which Debian does not have") else { return };
    let version = Command::new(&mysql).args(["--no-defaults", "--version"]).output().unwrap().stdout;
    if String::from_utf8_lossy(&version).contains("MariaDB") {
        return println!("skipped, because mysqld is a MariaDB here");
    }
    let directory = dir();
    let data = format!("--datadir={}", file(&directory, "data"));
    run(&mysql, &["--no-defaults", &data, "--user=root", "--initialize-insecure"], None);
    // MySQL has made its own CA, and a certificate without names.
    let ca = file(&directory, "data/ca.pem");
    let other = format!("WITH sha256_password BY '{PASSWORD}'");
    let arguments = ["--mysqlx=OFF", "--log-error-verbosity=3"];
    mysql_protocol(&mysql, directory, &arguments, &other, &[("ca", &ca), ("verify", "ca")]).await;
}

/// Tests a user with the server's default plugin, and one that is `IDENTIFIED {other}`. With the keys `trust`,
/// its certificate is accepted.
async fn mysql_protocol(program: &Path, dir: TempDir, more: &[&str], other: &str, trust: &[(&str, &str)]) {
    const KIND: &str = "mysql";
    let (port, begin, socket) = (free_port(), file(&dir, "begin.sql"), file(&dir, "socket"));
    let [stranger, ..] = certificates(dir.path(), None);
    let users = format!(
        "CREATE USER watch@'%' IDENTIFIED BY '{PASSWORD}';\nCREATE USER other@'%' IDENTIFIED {other};\n\
         GRANT ALL ON *.* TO watch@'%', other@'%';\n"
    );
    fs::write(&begin, users).unwrap();
    let arguments = [
        "--no-defaults".to_owned(),
        format!("--datadir={}", file(&dir, "data")),
        format!("--port={port}"),
        format!("--socket={socket}"),
        format!("--pid-file={}", file(&dir, "pid")),
        format!("--init-file={begin}"),
        "--bind-address=127.0.0.1".to_owned(),
        "--user=root".to_owned(),
        "--character-set-server=utf8mb4".to_owned(),
    ];
    let arguments: Vec<&str> = arguments.iter().map(String::as_str).chain(more.iter().copied()).collect();
    let server = Server::start(program, dir, port, &arguments, None);
    let known = [("user", "watch"), ("password", PASSWORD), ("database", "mysql"), ("query", "SELECT 1")];
    server.is_well(KIND, &known).await;

    // Only a complete handshake ends in a refused login. An incomplete one counts towards blocking the host.
    let untrusted = with(&known, &[("tls", "true"), ("ca", &stranger)]);
    server.is_degraded(KIND, &untrusted, "the server's certificate").await;
    let began = Instant::now();
    while !fs::read_to_string(file(&server.dir, "log")).unwrap().contains("Access denied for user 'tasuki'") {
        assert!(began.elapsed() < LIMIT, "the server has not refused a login");
        sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(server.seen(KIND, &[]).await, Ok(()));

    let (secured, local) = (with(&[("tls", "true")], trust), [("address", socket.as_str())]);
    for user in ["watch", "other"] {
        for transport in [&[][..], &secured[..], &local[..]] {
            // The first login uses the server's authentication cache, and empties it for the second.
            for query in ["FLUSH PRIVILEGES", "SELECT 1"] {
                let keys = with(&with(&known, transport), &[("user", user), ("query", query)]);
                assert_eq!(server.seen(KIND, &keys).await, Ok(()), "{keys:?}");
            }
        }
        let wrong = with(&known, &[("user", user), ("password", "a wrong one")]);
        server.is_degraded(KIND, &wrong, "ERROR 1045 (28000): Access denied").await;
    }
    assert_eq!(server.seen(KIND, &with(&known, &[("query", "SELECT repeat('x', 9000000)")])).await, Ok(()));
    server.is_degraded(KIND, &with(&known, &[("query", "SELECT * FROM shop.t")]), "shop").await;
}
