//! A client for each service, outside the cluster. Databases are used through their own command-line clients.

use std::{
    io::{self, BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use crate::{
    cluster::Cluster,
    history::Event,
    layout::{Protocol, Service},
    run::Stop,
};

/// A request that takes longer has failed, and a write may or may not have been stored.
pub const TIMEOUT: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a failure, which starts another client program.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const READ_ALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The line that ends every answer of a database.
const DONE: &str = "done";

/// Sends requests until the run stops, and records each.
pub fn run(cluster: &Cluster, service: &Service, stop: &Stop) -> io::Result<()> {
    cluster.enter_client_network()?;
    let mut session = None;
    for number in 1.. {
        let began = cluster.history.now();
        let error = request(service, &mut session, number).err().map(|error| error.to_string());
        let pause = if error.is_some() { RETRY_INTERVAL } else { INTERVAL };
        cluster.history.record(Event::Request { group: service.group.clone(), number, began, error });
        if stop.wait(pause) {
            break;
        }
    }
    Ok(())
}

/// Reads every stored number, and records them. The calling thread must be in the client's network.
pub fn read_rows(cluster: &Cluster, service: &Service) -> io::Result<()> {
    let began = cluster.history.now();
    let query = match service.protocol {
        Protocol::Redis => "SMEMBERS ledger",
        _ => "SELECT number FROM ledger;",
    };
    let lines = Session::open(service)?.ask(query, READ_ALL_TIMEOUT)?;
    let numbers = lines.iter().filter(|line| !line.is_empty());
    let numbers = numbers.map(|line| line.parse().map_err(|_| io::Error::other(line.clone())));
    let numbers = numbers.collect::<io::Result<_>>()?;
    cluster.history.record(Event::Rows { group: service.group.clone(), began, numbers });
    Ok(())
}

fn request(service: &Service, session: &mut Option<Session>, number: u64) -> io::Result<()> {
    let (statement, expected): (String, &[&str]) = match service.protocol {
        Protocol::Http { port } => return get(SocketAddr::from((service.address, port)), "/").map(drop),
        Protocol::Redis => (format!("SADD ledger {number}"), &["1"]),
        Protocol::Postgres | Protocol::MariaDb => (format!("INSERT INTO ledger VALUES ({number});"), &[]),
    };
    let mut open = session.take().map_or_else(|| Session::open(service), Ok)?;
    // A warning is no acknowledgement: PostgreSQL sends one for a commit that no standby has confirmed.
    let lines = open.ask(&statement, TIMEOUT)?;
    if lines != expected {
        return Err(io::Error::other(lines.join(" ")));
    }
    *session = Some(open);
    Ok(())
}

/// The body of a page, on a new connection. Any status but 200 is an error.
pub fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.split(' ').nth(1) == Some("200") => Ok(body.to_owned()),
        _ => Err(io::Error::other(response.lines().next().unwrap_or("closed without a response").to_owned())),
    }
}

/// A running client program, which is killed on drop.
struct Session {
    child: Child,
    lines: Receiver<String>,
    /// The statement that prints [`DONE`].
    marker: String,
}

impl Session {
    fn open(service: &Service) -> io::Result<Self> {
        let host = service.address;
        let (line, marker) = match service.protocol {
            Protocol::Postgres => (
                format!(
                    "/usr/lib/postgresql/15/bin/psql -XAtq -v ON_ERROR_STOP=1 postgresql://shop:secret@{host}/shop"
                ),
                format!("\\echo {DONE}"),
            ),
            Protocol::MariaDb => (
                format!(
                    "mariadb --no-defaults --batch --unbuffered --skip-column-names -h{host} -ushop -psecret shop"
                ),
                format!("SELECT '{DONE}';"),
            ),
            Protocol::Redis => (format!("redis-cli -h {host}"), format!("ECHO {DONE}")),
            Protocol::Http { .. } => return Err(io::Error::other("an HTTP service stores nothing")),
        };
        let (reader, writer) = io::pipe()?;
        let mut words = line.split(' ');
        let mut command = Command::new(words.next().unwrap_or_default());
        let child =
            command.args(words).stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer).spawn()?;
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || {
            BufReader::new(reader).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { child, lines, marker })
    }

    /// The lines that the program prints for a statement, its errors among them.
    fn ask(&mut self, statement: &str, timeout: Duration) -> io::Result<Vec<String>> {
        if let Some(input) = &mut self.child.stdin {
            // If the program has ended, its last lines say why.
            let _ended = input.write_all(format!("{statement}\n{}\n", self.marker).as_bytes());
        }
        let mut lines = Vec::new();
        loop {
            match self.lines.recv_timeout(timeout) {
                Ok(line) if line == DONE => return Ok(lines),
                Ok(line) => lines.push(line),
                Err(_) if lines.is_empty() => return Err(io::Error::other("no answer in time")),
                Err(_) => return Err(io::Error::other(lines.join(" "))),
            }
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _it_may_have_ended = self.child.kill().and_then(|()| self.child.wait());
    }
}
