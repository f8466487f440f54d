//! Runs PostgreSQL's programs, and reads what they print.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    net::IpAddr,
    path::Path,
    process::{Child, Command, Stdio},
};

use tasuki_core::postgresql::{
    hba::ROLE,
    wal::{History, Lsn, Position},
};

use crate::{Error, Result, fail, files::at, parameters::Parameters};

const PATH: &str = "/usr/local/bin:/usr/bin:/bin";

impl Parameters {
    pub fn program(&self, name: &str) -> Command {
        self.command(self.bindir.join(name))
    }

    /// Its messages are in English, because they are parsed.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env_clear().env("PATH", PATH).env("HOME", &self.user.dir).current_dir("/");
        command.env("PGHOST", &self.socket_directory).env("PGPORT", self.port.to_string());
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// How libpq reaches another server. A dead link is noticed within four seconds.
    pub fn conninfo(&self, address: IpAddr) -> String {
        let Self { port, sslmode, .. } = self;
        let root = self.sslrootcert.as_ref().map(|path| format!(" sslrootcert={}", path.display()));
        let host =
            self.host_name.as_ref().map_or(address.to_string(), |name| format!("{name} hostaddr={address}"));
        format!(
            "host={host} port={port} user={ROLE} passfile={}/pgpass dbname=postgres sslmode={sslmode}{} \
             connect_timeout=2 keepalives_idle=1 keepalives_interval=1 keepalives_count=3 tcp_user_timeout=4000",
            self.directory.display(),
            root.unwrap_or_default(),
        )
    }

    /// The options that name the data and its configuration, whatever that says itself.
    pub fn locations(&self) -> [String; 2] {
        let config_file = self.config_directory.join("postgresql.conf");
        [
            format!("--data_directory={}", self.data.display()),
            format!("--config_file={}", config_file.display()),
        ]
    }

    /// The values that the configuration files give to settings.
    pub fn configured(&self, names: &[&str]) -> Result<BTreeMap<String, String>> {
        let ask = |name: &&str| {
            spawn(
                self.program("postgres")
                    .args(["-C", name, "--lc_messages=C", "-D"])
                    .arg(&self.config_directory)
                    .args(self.locations()),
            )
        };
        let children: Vec<_> = names.iter().map(ask).collect();
        let values: Vec<_> = children.into_iter().map(|child| finish("postgres", child?)).collect();
        names
            .iter()
            .zip(values)
            .map(|(name, value)| Ok(((*name).to_owned(), value?.trim().to_owned())))
            .collect()
    }

    pub fn configured_value(&self, name: &str) -> Result<String> {
        Ok(self.configured(&[name])?.remove(name).unwrap_or_default())
    }

    /// Of the programs in `bindir`.
    pub fn major_version(&self) -> Result<u32> {
        self.try_settings([])
    }

    /// Lets PostgreSQL check settings, each as `NAME=VALUE`, without a database. Returns its major version.
    pub fn try_settings(&self, settings: impl IntoIterator<Item = String>) -> Result<u32> {
        let mut postgres = self.program("postgres");
        postgres.args(["-C", "server_version_num", "-D", "/", "--config_file=/dev/null"]);
        let number = run(postgres.args(settings.into_iter().map(|setting| format!("--{setting}"))))?;
        number.trim().parse::<u32>().map(|number| number / 10_000).or_else(fail)
    }

    pub fn control(&self, data: &Path) -> Result<Control> {
        let output = run(self.program("pg_controldata").arg("-D").arg(data))?;
        let lines = output.lines().filter_map(|line| line.split_once(':'));
        Ok(Control(lines.map(|(label, value)| (label.to_owned(), value.trim().to_owned())).collect()))
    }
}

/// The output of `pg_controldata`, by label.
#[derive(Debug)]
pub(crate) struct Control(BTreeMap<String, String>);

impl Control {
    pub fn text(&self, label: &str) -> &str {
        self.0.get(label).map_or("", String::as_str)
    }

    pub fn number<T: std::str::FromStr>(&self, label: &str) -> Option<T> {
        self.text(label).parse().ok()
    }

    pub fn lsn(&self, label: &str) -> Lsn {
        Lsn::parse(self.text(label)).unwrap_or_default()
    }

    pub fn state(&self) -> &str {
        self.text("Database cluster state")
    }

    pub fn segment_bytes(&self) -> u64 {
        self.number("Bytes per WAL segment").filter(|bytes| *bytes > 0).unwrap_or(16 << 20)
    }

    /// The name of this database's directory in each tablespace.
    pub fn tablespace_directory(&self, version: u32) -> String {
        format!("PG_{version}_{}", self.text("Catalog version number"))
    }

    pub fn system(&self) -> Option<u64> {
        self.number("Database system identifier")
    }

    /// Where the record of the last checkpoint begins.
    pub fn last_checkpoint(&self) -> Position {
        let timeline = self.number("Latest checkpoint's TimeLineID").unwrap_or(1);
        Position { timeline, lsn: self.lsn("Latest checkpoint location") }
    }

    /// Whether recovery cannot get from this data to the end of a history.
    pub fn has_diverged_from(&self, history: &History) -> bool {
        // A primary has no such point, and shows timeline 0.
        let timeline = self.number("Min recovery ending loc's timeline").filter(|timeline| *timeline > 0);
        let lsn = self.lsn("Minimum recovery ending location");
        history
            .is_unreachable_from(self.last_checkpoint(), timeline.map(|timeline| Position { timeline, lsn }))
    }
}

pub(crate) fn spawn(command: &mut Command) -> Result<Child> {
    command.spawn().map_err(|error| Error::Io(at(command.get_program().as_ref())(error)))
}

/// Returns the program's output.
pub(crate) fn run(command: &mut Command) -> Result<String> {
    let name =
        Path::new(command.get_program()).file_name().unwrap_or_default().to_string_lossy().into_owned();
    finish(&name, spawn(command)?)
}

pub(crate) fn finish(name: &str, child: Child) -> Result<String> {
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    match cause(&String::from_utf8_lossy(&output.stderr)) {
        Some(cause) => fail(format!("{name}: {cause}")),
        None => fail(format!("{name} ended with {}", output.status)),
    }
}

/// The first error is the cause; the other lines are progress, hints and consequences.
fn cause(errors: &str) -> Option<&str> {
    let marks = ["error: ", "ERROR: ", "FATAL: ", "LOG: "];
    let mut lines = errors.lines().filter(|line| !line.contains("skipping missing configuration file"));
    let marked = lines.find_map(|line| marks.iter().find_map(|mark| Some(line.split_once(mark)?.1)));
    marked.or_else(|| errors.lines().rfind(|line| !line.trim().is_empty())).map(str::trim)
}
