//! `tasuki watch-database` against a minimal mock of PostgreSQL.

use std::{
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    path::Path,
    process::{Child, Command, Output, Stdio},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
};

/// A database that accepts any login and reports its queries.
struct Database {
    connect: String,
    asked: mpsc::Receiver<String>,
    well: Arc<AtomicBool>,
}

impl Database {
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let connect = format!("postgresql://{}", listener.local_addr().unwrap());
        let (hand_on, asked) = mpsc::channel();
        let well = Arc::new(AtomicBool::new(true));
        let is_well = well.clone();
        thread::spawn(move || {
            for client in listener.incoming() {
                if is_well.load(Ordering::SeqCst) {
                    let _the_client_may_go = serve(&mut client.unwrap(), &hand_on);
                }
            }
        });
        Self { connect, asked, well }
    }
}

fn serve(client: &mut TcpStream, hand_on: &mpsc::Sender<String>) -> std::io::Result<()> {
    let ready = b"Z\0\0\0\x05I";
    let take = |client: &mut TcpStream| -> std::io::Result<Vec<u8>> {
        let mut length = [0; 4];
        client.read_exact(&mut length)?;
        let mut body = vec![0; u32::from_be_bytes(length) as usize - 4];
        client.read_exact(&mut body)?;
        Ok(body)
    };
    take(client)?;
    client.write_all(&[&b"R\0\0\0\x08\0\0\0\0"[..], ready].concat())?;
    loop {
        let mut kind = [0];
        client.read_exact(&mut kind)?;
        let query = take(client)?;
        if kind == *b"Q" {
            let _the_test_may_be_over = hand_on.send(String::from_utf8_lossy(&query).into_owned());
            client.write_all(&[&b"C\0\0\0\x0DSELECT 1\0"[..], ready].concat())?;
        }
    }
}

fn program(name: &Path, args: &[&str]) -> Command {
    let mut command = Command::new(name);
    command.args(args).env_clear().stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn tasuki(args: &[&str]) -> Output {
    program(Path::new(env!("CARGO_BIN_EXE_tasuki")), args).output().unwrap()
}

/// Starts it under the name and with the arguments that scripts use.
fn watch(dir: &Path, id: &str, database: &Database) -> Child {
    let link = dir.join("clp_ora10mon");
    if !link.exists() {
        std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_tasuki"), &link).unwrap();
    }
    let args = [id, "-d", &database.connect, "-u", "system", "-p", "x", "-t", "beats", "-i", "1", "-c", "1"];
    program(&link, &args).spawn().unwrap()
}

#[test]
fn a_watch_writes_and_reads_until_the_database_is_gone_or_it_is_stopped() {
    let dir = tempfile::tempdir().unwrap();
    let database = Database::start();
    let id = format!("watch-{}", std::process::id());
    let watching = watch(dir.path(), &id, &database);
    let first = database.asked.recv().unwrap();
    for part in ["CREATE TABLE IF NOT EXISTS beats", "INSERT INTO beats", "SELECT beat FROM beats"] {
        assert!(first.contains(part) && first.contains(&id), "{first}");
    }
    let again = watch(dir.path(), &id, &database).wait_with_output().unwrap();
    assert!(String::from_utf8_lossy(&again.stderr).contains("TSK-1796"), "{again:?}");
    assert_eq!(again.status.code(), Some(4));
    assert_ne!(database.asked.recv().unwrap(), first, "another beat");

    let stopped = tasuki(&["watch-database", &id, "--stop", "20"]);
    assert!(stopped.status.success(), "{stopped:?}");
    let ended = watching.wait_with_output().unwrap();
    assert!(ended.status.success() && ended.stderr.is_empty(), "{ended:?}");
    let not_running = tasuki(&["watch-database", &id, "--stop"]);
    assert!(not_running.status.success(), "a stop script must not fail for that: {not_running:?}");

    let watching = watch(dir.path(), &id, &database);
    while !database.asked.recv().unwrap().contains("INSERT") {}
    database.well.store(false, Ordering::SeqCst);
    let ended = watching.wait_with_output().unwrap();
    let stderr = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert_eq!(ended.status.code(), Some(1), "{stderr}");
    assert!(
        stderr.contains("(1 of 2)") && stderr.contains("(2 of 2)") && stderr.contains("TSK-1795"),
        "{stderr}"
    );
}

#[test]
fn an_invalid_database_name_is_reported_at_once() {
    for (args, expected) in [
        (&["watch-database", "w", "-d", "orcl"][..], "postgresql://"),
        (&["watch-database", "w; DROP", "-d", "mysql://a"], "watcher name"),
        (&["watch-database", "w", "-d", "mysql://a", "-i", "0"], "1..=10000"),
        (&["watch-database", "w"], "--connect"),
    ] {
        let done = tasuki(args);
        let error = String::from_utf8_lossy(&done.stderr).into_owned();
        assert!(done.status.code() == Some(2) && error.contains(expected), "{args:?}: {error}");
    }
}

#[test]
fn a_watch_outlasts_a_database_at_its_connection_limit() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let connect = format!("postgresql://{}", listener.local_addr().unwrap());
    let id = format!("full-{}", std::process::id());
    let args = ["watch-database", &id, "-d", &connect, "-i", "1", "-c", "1"];
    let mut watching = program(Path::new(env!("CARGO_BIN_EXE_tasuki")), &args).spawn().unwrap();
    thread::spawn(move || {
        for client in listener.incoming() {
            let mut client = client.unwrap();
            let _the_client_may_go = client.write_all(b"E\0\0\0\x0CC53300\0\0");
            let _until_it_goes = client.read_to_end(&mut Vec::new());
        }
    });
    let lines = std::io::BufRead::lines(std::io::BufReader::new(watching.stderr.take().unwrap()));
    let lines: Vec<String> = lines.take(3).map(Result::unwrap).collect();
    watching.kill().unwrap();
    watching.wait().unwrap();
    assert!(lines.len() == 3 && lines.iter().all(|line| line.ends_with("not counted)")), "{lines:?}");
}

#[test]
fn oracle_is_watched_through_its_client_with_the_line_of_the_manual() {
    use std::{fs, os::unix::fs::PermissionsExt as _};
    let home = tempfile::tempdir().unwrap();
    let (client, link) = (home.path().join("bin/sqlplus"), home.path().join("clp_ora10mon"));
    fs::create_dir(home.path().join("bin")).unwrap();
    // It answers once, and is then down.
    let script = "#!/bin/sh\ncd \"$ORACLE_HOME\"\n[ -e asked ] && exec echo 'ORA-01034: ORACLE not available'\n\
                  cat >asked\necho tasuki finds it well\n";
    fs::write(&client, script).unwrap();
    fs::set_permissions(&client, fs::Permissions::from_mode(0o755)).unwrap();
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_tasuki"), &link).unwrap();
    let id = format!("orawatch-{}", std::process::id());
    let args = [&id, "-d", "oracle", "-u", "system", "-p", "miracle", "-i", "1", "-c", "1"];
    let ended = program(&link, &args).env("ORACLE_HOME", home.path()).output().unwrap();
    let stderr = String::from_utf8_lossy(&ended.stderr).into_owned();
    assert!(ended.status.code() == Some(1) && stderr.contains("ORA-01034"), "{stderr}");
    assert_eq!(stderr.matches(" of 2)").count(), 2, "{stderr}");
    let asked = fs::read_to_string(home.path().join("asked")).unwrap();
    for part in
        ["CONNECT system/\"miracle\"@oracle\n", "INSERT INTO tasuki_watch", "SELECT beat", "END;\n/\n"]
    {
        assert!(asked.contains(part), "{asked}");
    }
}
