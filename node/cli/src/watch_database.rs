//! `tasuki watch-database`: probes a database in the foreground, and exits when it stops responding. Run as a
//! background program (`wait = false`) under a `pid` monitor, its exit triggers the database's recovery.

use std::{
    env,
    io::{self, Read as _, Write as _},
    net::Ipv6Addr,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixListener as StdListener, UnixStream as StdStream},
    },
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use tasuki_app::{AppError, error::Exit, wall_now};
use tasuki_core::{
    config::{TypedConfig, Value},
    monitor::{ProbeError, ProbeRequest},
};
use tasuki_probes::{BlockingSlots, probe_in_process, probe_type};
use tokio::{
    net::{UnixListener, UnixStream},
    time::{Instant, sleep_until},
};

use super::{
    args::{Options, WatchDatabaseArgs},
    output::Output,
};

/// Runs a watcher, or stops one.
pub fn run(options: &Options, arguments: WatchDatabaseArgs) -> ExitCode {
    let out = Output::new(options.json, options.color);
    let done = match arguments.stop {
        Some(wait) => stop(&out, &arguments.id, wait),
        None => watch(&out, arguments),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => out.fail(&error),
    }
}

const ORACLE: &str = "oracle";

/// The database to probe. Each query uses a new session.
#[derive(Clone, Debug, PartialEq)]
struct Database {
    kind: &'static str,
    values: Vec<(&'static str, Value)>,
}

impl Database {
    /// Parses `KIND://ADDRESS[:PORT][/DATABASE]` or `KIND:///PATH/OF/A/SOCKET`. A text without `://` is a connect
    /// identifier of Oracle.
    fn parse(connect: &str) -> Result<Self, String> {
        let expected = "expected postgresql://ADDRESS[:PORT][/DATABASE], the same with mysql://, \
                        postgresql:///PATH/OF/ITS/SOCKET, or a connect identifier of Oracle";
        let wrong = || format!("{connect:?} is not a database address; {expected}");
        let text = |text: &str| Value::String(text.to_owned());
        let Some((scheme, rest)) = connect.split_once("://") else {
            let oracle = Self { kind: ORACLE, values: vec![("database", text(connect))] };
            return if connect.is_empty() { Err(wrong()) } else { Ok(oracle) };
        };
        let kind = match scheme {
            "postgresql" | "postgres" => "postgresql",
            "mysql" | "mariadb" => "mysql",
            _ => return Err(wrong()),
        };
        if rest.starts_with('/') {
            return Ok(Self { kind, values: vec![("address", text(rest))] });
        }
        let (host_port, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (address, port) = match host_port.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((address, port)) => (address, port.strip_prefix(':')),
            None if host_port.parse::<Ipv6Addr>().is_ok() => (host_port, None),
            None => {
                host_port.split_once(':').map_or((host_port, None), |(address, port)| (address, Some(port)))
            }
        };
        if address.is_empty() {
            return Err(wrong());
        }
        let mut values = vec![("address", text(address))];
        if let Some(port) = port {
            let port: u16 = port.parse().map_err(|_| wrong())?;
            values.push(("port", Value::Integer(port.into())));
        }
        if !database.is_empty() {
            values.push(("database", text(database)));
        }
        Ok(Self { kind, values })
    }

    /// Finds `sqlplus` in `ORACLE_HOME` or in the `PATH`. Without it, a watcher would run and check nothing.
    fn find_oracle_client(&mut self, connect: &str) -> Result<(), AppError> {
        let home = env::var("ORACLE_HOME").ok().filter(|home| !home.is_empty());
        if let Some(home) = home.filter(|home| PathBuf::from(home).join("bin/sqlplus").is_file()) {
            self.values.push(("home", Value::String(home)));
        } else if !env::split_paths(&env::var_os("PATH").unwrap_or_default())
            .any(|dir| dir.join("sqlplus").is_file())
        {
            return Err(AppError::Invalid(format!(
                "{connect:?} names an Oracle database, but sqlplus is neither in $ORACLE_HOME/bin nor in the PATH; set \
                 ORACLE_HOME, or name another database with postgresql://ADDRESS or mysql://ADDRESS"
            )));
        }
        Ok(())
    }

    /// The queries that write `beat` to the watcher's row and read it back.
    fn queries(&self, table: &str, id: &str, beat: u64) -> Vec<String> {
        let made = format!("CREATE TABLE IF NOT EXISTS {table} (id VARCHAR(64) PRIMARY KEY, beat BIGINT)");
        let read = format!("SELECT beat FROM {table} WHERE id = '{id}'");
        match self.kind {
            // One request, and so one transaction.
            "postgresql" => vec![format!(
                "{made}; DELETE FROM {table} WHERE id = '{id}'; INSERT INTO {table} VALUES ('{id}', {beat}); {read}"
            )],
            // One block, and so one login. ORA-00955 means that the table exists.
            ORACLE => vec![format!(
                "DECLARE stored NUMBER; BEGIN \
                 BEGIN EXECUTE IMMEDIATE 'CREATE TABLE {table} (id VARCHAR2(64) PRIMARY KEY, beat NUMBER)'; \
                 EXCEPTION WHEN OTHERS THEN IF SQLCODE != -955 THEN RAISE; END IF; END; \
                 EXECUTE IMMEDIATE 'DELETE FROM {table} WHERE id = :1' USING '{id}'; \
                 EXECUTE IMMEDIATE 'INSERT INTO {table} VALUES (:1, :2)' USING '{id}', {beat}; COMMIT; \
                 EXECUTE IMMEDIATE 'SELECT beat FROM {table} WHERE id = :1' INTO stored USING '{id}'; END;"
            )],
            _ => vec![made, format!("REPLACE INTO {table} VALUES ('{id}', {beat})"), read],
        }
    }

    fn probe_request(&self, user: &str, password: &str, query: String, limit: Duration) -> ProbeRequest {
        let given = [("user", user.to_owned()), ("password", password.to_owned()), ("query", query)];
        let given = given.into_iter().map(|(key, text)| (key, Value::String(text)));
        let values = self.values.iter().cloned().chain(given).map(|(key, value)| (key.to_owned(), value));
        let what =
            TypedConfig { name: self.kind.into(), values: values.collect(), per_server: Default::default() };
        ProbeRequest { what, program: None, limit, for_lease: false }
    }
}

/// Checks that a name is safe to put into a query unquoted.
fn validate_identifier(what: &str, name: &str, also: &[char]) -> Result<(), AppError> {
    let fits = |c: char| c.is_ascii_alphanumeric() || c == '_' || also.contains(&c);
    if !name.is_empty() && name.len() <= 64 && name.chars().all(fits) {
        return Ok(());
    }
    let also: String = also.iter().map(|c| format!(" `{c}`")).collect();
    Err(AppError::Invalid(format!("{name:?} is not a valid {what}: at most 64 letters, digits, `_`{also}")))
}

fn watch(out: &Output, arguments: WatchDatabaseArgs) -> Result<(), AppError> {
    let WatchDatabaseArgs { id, connect, user, password, table, interval, retries, reply, .. } = arguments;
    validate_identifier("watcher name", &id, &['-', '.'])?;
    validate_identifier("table name", &table, &['.'])?;
    let connect = connect.unwrap_or_default();
    let mut database = Database::parse(&connect).map_err(AppError::Invalid)?;
    // Oracle's defaults are those of CLUSTERPRO's `clp_ora10mon`.
    let (default_user, default_password) = match database.kind {
        "postgresql" => ("postgres", ""),
        ORACLE => ("sys", "change_on_install"),
        _ => ("root", ""),
    };
    let user = user.unwrap_or_else(|| default_user.to_owned());
    let password = password.unwrap_or_else(|| default_password.to_owned());
    if database.kind == ORACLE {
        database.find_oracle_client(&connect)?;
        if password.contains(|letter: char| letter == '"' || letter.is_control()) {
            let message = "an Oracle password cannot contain a quotation mark or a control character";
            return Err(AppError::Invalid(message.to_owned()));
        }
    }
    let request = |query| database.probe_request(&user, &password, query, Duration::from_secs(reply.into()));
    let mut settings = request(String::new()).what;
    if database.kind == ORACLE {
        // A monitor's password comes from a file, which the validation expects beside a user.
        settings.values.insert("password_file".to_owned(), Value::String("-p".to_owned()));
    }
    let of = probe_type(database.kind).map(|probe| (probe.check)(&settings));
    if let Some(Err(fault)) = of {
        return Err(AppError::Invalid(format!("{} of {connect:?} {}", fault.key, fault.why)));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| AppError::Failed(format!("cannot start: {error}")))?;
    let watched = async {
        let stop_listener = StopListener::open(&id)?;
        let probe_loop = async {
            let mut bad = 0;
            loop {
                let next = Instant::now() + Duration::from_secs(interval.into());
                let mut found = Ok(());
                for query in database.queries(&table, &id, wall_now().0) {
                    found = probe_in_process(request(query), BlockingSlots::default()).await.map(drop);
                    if found.is_err() {
                        break;
                    }
                }
                match found {
                    Ok(()) => bad = 0,
                    Err(ProbeError::Degraded(why) | ProbeError::NotRun(why)) => {
                        bad = 0;
                        out.say(&format!("{id}: {why} (degraded, not counted)"));
                    }
                    Err(error) => {
                        bad += 1;
                        out.say(&format!("{id}: {error} ({bad} of {})", retries + 1));
                        if bad > retries {
                            return unresponsive_error(&id, &error);
                        }
                    }
                }
                sleep_until(next).await;
            }
        };
        tokio::select! {
            error = probe_loop => Err(error),
            // Keep the connection open: `--stop` detects the exit when it closes.
            who = stop_listener.accept_trusted() => { std::mem::forget(who); Ok(()) }
        }
    };
    let done = runtime.block_on(watched);
    runtime.shutdown_background();
    done
}

fn unresponsive_error(id: &str, error: &ProbeError) -> AppError {
    AppError::Coded {
        code: "TSK-1795".to_owned(),
        message: format!("{id}: the database is not responding: {error}"),
        remedy: "check the database and its log; the watcher has exited so that a `pid` monitor notices"
            .to_owned(),
        exit: Exit::Failed,
    }
}

/// The abstract socket on which a watcher receives `--stop`. There is one per name, and it disappears with
/// the process.
struct StopListener(UnixListener);

fn address(id: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("tasuki-watch-database/{id}"))
}

impl StopListener {
    fn open(id: &str) -> Result<Self, AppError> {
        let opened = address(id).and_then(|address| StdListener::bind_addr(&address)).and_then(|listener| {
            listener.set_nonblocking(true)?;
            UnixListener::from_std(listener)
        });
        opened.map(Self).map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => AppError::Coded {
                code: "TSK-1796".to_owned(),
                message: format!("a watcher named {id} is already running"),
                remedy: format!("use another name, or stop it with `tasuki watch-database {id} --stop`"),
                exit: Exit::Refused,
            },
            _ => AppError::Failed(format!("cannot listen for `--stop`: {error}")),
        })
    }

    /// Waits for a connection from the same user or root.
    async fn accept_trusted(&self) -> UnixStream {
        loop {
            if let Ok((who, _)) = self.0.accept().await
                && who.peer_cred().is_ok_and(|who| [0, nix::unistd::geteuid().as_raw()].contains(&who.uid()))
            {
                return who;
            }
        }
    }
}

/// Stops a watcher. It is no error if none is running, so that stop scripts are idempotent.
fn stop(out: &Output, id: &str, wait: u32) -> Result<(), AppError> {
    validate_identifier("watcher name", id, &['-', '.'])?;
    let mut stream = match address(id).and_then(|address| StdStream::connect_addr(&address)) {
        Ok(stream) => stream,
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            out.say(&format!("no watcher named {id} is running"));
            return Ok(());
        }
        Err(error) => return Err(AppError::Failed(format!("cannot stop {id}: {error}"))),
    };
    let asked = stream.write_all(b"end\n");
    if wait == 0 {
        // The connection alone ends the watcher, which may have exited before the write.
        let error = asked.err().filter(|error| error.kind() != io::ErrorKind::BrokenPipe);
        return error.map_or(Ok(()), |error| Err(AppError::Failed(format!("cannot stop {id}: {error}"))));
    }
    let limit = stream.set_read_timeout(Some(Duration::from_secs(wait.into())));
    match limit.and_then(|()| stream.read(&mut [0])) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(AppError::TookTooLong(format!("{id} did not exit within {wait} s")))
        }
        _ => Ok(()), // the watcher has closed the connection
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_is_named_by_its_address() {
        let text = |text: &str| Value::String(text.to_owned());
        for (connect, kind, values) in [
            ("postgresql://db.example.com", "postgresql", vec![("address", text("db.example.com"))]),
            (
                "mariadb://10.1.0.88:3307/shop",
                "mysql",
                vec![
                    ("address", text("10.1.0.88")),
                    ("port", Value::Integer(3307)),
                    ("database", text("shop")),
                ],
            ),
            (
                "postgres://[fd01::1]:5433",
                "postgresql",
                vec![("address", text("fd01::1")), ("port", Value::Integer(5433))],
            ),
            ("orcl", "oracle", vec![("database", text("orcl"))]),
            ("//10.1.0.88/ORCL", "oracle", vec![("database", text("//10.1.0.88/ORCL"))]),
            ("mysql://fd01::1/a", "mysql", vec![("address", text("fd01::1")), ("database", text("a"))]),
            ("mysql:///run/mysqld/mysqld.sock", "mysql", vec![("address", text("/run/mysqld/mysqld.sock"))]),
        ] {
            assert_eq!(Database::parse(connect), Ok(Database { kind, values }), "{connect}");
        }
        for wrong in ["", "oracle://db", "mysql://", "mysql://a:b", "mysql://a:99999"] {
            assert!(Database::parse(wrong).is_err_and(|why| why.contains("postgresql://")), "{wrong}");
        }
    }

    #[test]
    fn names_that_would_end_a_query_are_refused() {
        for (table, fits) in [("watch", true), ("monitoring.watch", true), ("a; DROP", false), ("", false)] {
            assert_eq!(validate_identifier("table name", table, &['.']).is_ok(), fits, "{table}");
        }
    }
}
