//! The agent's parameters, from its OCF environment.

use std::{
    collections::BTreeMap,
    ffi::CString,
    fs::File,
    io::{self, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    str::FromStr,
    thread,
    time::Duration,
};

use nix::unistd::{User, getgrouplist};
use rustix::{
    process::{Gid, Uid, geteuid},
    thread::{set_thread_groups, set_thread_res_gid, set_thread_res_uid},
};
use tasuki_core::{
    ids::ServerName,
    internal::upstream::Outside,
    postgresql::{
        hba::is_subnet,
        settings::{SLOT_PREFIX, standby_slot},
        synchronous::Policy,
    },
    types::postgresql_parameters,
};

use crate::{Error, Result, files};

pub(crate) type Environment = BTreeMap<String, String>;

#[derive(Clone, Debug)]
pub(crate) struct Parameters {
    pub resource: String,
    pub server: ServerName,
    /// The number of instances.
    pub servers: usize,
    /// The timeout of this action.
    pub timeout: Duration,
    pub bindir: PathBuf,
    pub network: String,
    pub password_file: PathBuf,
    pub directory: PathBuf,
    pub data: PathBuf,
    pub config_directory: PathBuf,
    pub socket_directory: PathBuf,
    pub port: u16,
    pub user: User,
    pub initdb_options: Vec<String>,
    /// Lines for postgresql.conf.
    pub settings: String,
    pub pg_hba: String,
    pub clients: Vec<String>,
    pub sslmode: String,
    pub sslrootcert: Option<PathBuf>,
    pub policy: Policy,
    pub max_delay: Duration,
    pub disk_timeout: Duration,
    pub slots: Vec<String>,
    pub logical_slots: Vec<LogicalSlot>,
    pub create_standby: String,
    pub restore_backup: String,
    pub upstream: Outside,
    pub upstream_slot: String,
    /// For a login to an outside server: the name that its certificate must have.
    pub host_name: Option<String>,
    pub read_port: Option<u16>,
    pub read_max_lag_bytes: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct LogicalSlot {
    pub name: String,
    pub database: String,
    pub plugin: String,
}

impl LogicalSlot {
    fn parse(text: &str) -> Option<Self> {
        let is_plain =
            |word: &str| !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "_-".contains(c));
        let [name, database, plugin] = text.split(':').collect::<Vec<_>>()[..] else { return None };
        let is_valid = is_slot(name) && is_plain(database) && is_plain(plugin);
        is_valid.then(|| Self {
            name: name.to_owned(),
            database: database.to_owned(),
            plugin: plugin.to_owned(),
        })
    }
}

/// The values by name, with their defaults.
struct Values(BTreeMap<String, String>);

impl Values {
    fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn words(&self, name: &str) -> Vec<String> {
        self.text(name).split_whitespace().map(str::to_owned).collect()
    }

    fn invalid(&self, name: &str, expected: &str) -> Error {
        Error::Unfit(format!("{name} is {:?}, but must be {expected}", self.text(name)))
    }

    fn number<T: FromStr + Default + PartialEq>(&self, name: &str) -> Result<T> {
        let number = self.text(name).parse().ok().filter(|number| *number != T::default());
        number.ok_or_else(|| self.invalid(name, "a positive number"))
    }

    fn path(&self, name: &str) -> Result<PathBuf> {
        let text = self.text(name);
        match is_plain_path(text) {
            true => Ok(Path::new(text).components().collect()),
            false => Err(self.invalid(name, "an absolute path of letters, digits and `_./+-`")),
        }
    }

    fn optional<T>(&self, name: &str, read: impl Fn(&Self, &str) -> Result<T>) -> Result<Option<T>> {
        (!self.text(name).is_empty()).then(|| read(self, name)).transpose()
    }

    fn checked_words(&self, name: &str, expected: &str, is_valid: fn(&str) -> bool) -> Result<Vec<String>> {
        let words = self.words(name);
        if words.iter().all(|word| is_valid(word)) { Ok(words) } else { Err(self.invalid(name, expected)) }
    }

    fn policy(&self) -> Result<Policy> {
        let mut policy = Policy::default();
        let required = self.text("require_standby").parse();
        policy.require_standby = required.map_err(|_| self.invalid("require_standby", "true or false"))?;
        policy.limit = self.optional("synchronous_standbys", Self::number)?;
        policy.asynchronous = self.words("asynchronous").into_iter().map(ServerName::new).collect();
        policy.max_lag_bytes = u64::from(self.number::<u32>("max_lag_mb")?) << 20;
        Ok(policy)
    }
}

impl Parameters {
    pub fn read(environment: &Environment) -> Result<Self> {
        let variable = |name: &str| environment.get(name).map_or("", String::as_str);
        let meta = |name: &str| variable(&format!("OCF_RESKEY_CRM_meta_{name}"));
        let values = postgresql_parameters().map(|parameter| {
            let given = environment.get(&format!("OCF_RESKEY_{}", parameter.name)).cloned();
            let missing = || Error::Unfit(format!("the parameter {} is missing", parameter.name));
            Ok((parameter.name.clone(), given.or(parameter.default.clone()).ok_or_else(missing)?))
        });
        let values = Values(values.collect::<Result<_>>()?);
        let resource = variable("OCF_RESOURCE_INSTANCE").to_owned();
        let directory = values.optional("directory", Values::path)?;
        let directory = directory.unwrap_or_else(|| Path::new("/var/lib/postgresql").join(&resource));
        let data = values.optional("data_directory", Values::path)?.unwrap_or_else(|| directory.join("data"));
        let user = User::from_name(values.text("user")).ok().flatten();
        let no_user =
            || Error::Unfit(format!("there is no user {}; install PostgreSQL", values.text("user")));
        let is_logical = |text: &str| LogicalSlot::parse(text).is_some();
        let logical_slots =
            values.checked_words("logical_slots", "slots such as cdc:shop:pgoutput", is_logical)?;
        let sslmode = values.text("sslmode");
        if !["disable", "prefer", "require", "verify-ca", "verify-full"].contains(&sslmode) {
            return Err(values.invalid("sslmode", "disable, prefer, require, verify-ca or verify-full"));
        }
        Ok(Self {
            server: Some(meta("on_node"))
                .filter(|name| !name.is_empty())
                .unwrap_or(variable("TASUKI_SERVER"))
                .into(),
            servers: meta("clone_max").parse().unwrap_or(usize::from(u8::MAX)),
            timeout: Duration::from_millis(meta("timeout").parse().unwrap_or(120_000)),
            bindir: values.path("bindir")?,
            network: values.text("network").to_owned(),
            password_file: values.path("password_file")?,
            config_directory: values
                .optional("config_directory", Values::path)?
                .unwrap_or_else(|| data.clone()),
            socket_directory: values.path("socket_directory")?,
            port: values.number("port")?,
            user: user.ok_or_else(no_user)?,
            initdb_options: values.words("initdb_options"),
            settings: values.text("settings").to_owned(),
            pg_hba: values.text("pg_hba").to_owned(),
            clients: values.checked_words("clients", "subnets such as 10.1.0.0/24", is_subnet)?,
            sslmode: sslmode.to_owned(),
            sslrootcert: values.optional("sslrootcert", Values::path)?,
            policy: values.policy()?,
            max_delay: Duration::from_millis(values.number::<u32>("max_delay_ms")?.into()),
            disk_timeout: Duration::from_millis(values.number::<u32>("disk_timeout_ms")?.into()),
            slots: values.checked_words("slots", "names of lower-case letters, digits and `_`", is_slot)?,
            logical_slots: logical_slots.iter().filter_map(|text| LogicalSlot::parse(text)).collect(),
            create_standby: values.text("create_standby").to_owned(),
            restore_backup: match values.text("restore_backup") {
                "" => values.text("create_standby").to_owned(),
                command => command.to_owned(),
            },
            upstream: Outside::parse(values.text("upstream"))
                .ok_or_else(|| values.invalid("upstream", Outside::SYNTAX))?,
            upstream_slot: values.text("upstream_slot").to_owned(),
            host_name: None,
            read_port: values.optional("read_port", Values::number)?,
            read_max_lag_bytes: u64::from(values.number::<u32>("read_max_lag_mb")?) << 20,
            resource,
            directory,
            data,
        })
    }

    pub fn password(&self) -> Result<String> {
        let (path, mut text) = (self.password_file.display(), String::new());
        let unreadable =
            |error: io::Error| Error::Unfit(format!("cannot read password_file {path}: {error}"));
        let mut file = File::open(&self.password_file).map_err(unreadable)?;
        if file.metadata()?.mode() & 0o007 != 0 {
            return Err(Error::Unfit(format!("every user has access to {path}; run chmod 600 on it")));
        }
        file.read_to_string(&mut text).map_err(unreadable)?;
        match text.trim() {
            line if !line.is_empty() && line.chars().all(|c| matches!(c, ' '..='~')) => Ok(line.to_owned()),
            _ => Err(Error::Unfit(format!("{path} must hold one line of ASCII, the password"))),
        }
    }

    /// The same for another data directory, which has its own configuration files if this one has.
    pub fn with_data(&self, data: PathBuf) -> Self {
        let config_directory =
            if self.config_directory == self.data { &data } else { &self.config_directory };
        Self { config_directory: config_directory.clone(), data, ..self.clone() }
    }

    /// The same for logging in to a server where no slot must be created.
    pub fn without_slot(&self) -> Self {
        Self { logical_slots: Vec::new(), ..self.clone() }
    }

    pub fn has_tablespaces(&self) -> bool {
        let links = self.data.join("pg_tblspc");
        files::names(&links).iter().any(|id| links.join(id).is_symlink())
    }

    /// The slot through which this server streams, if it needs one.
    pub fn standby_slot(&self) -> Option<String> {
        (!self.logical_slots.is_empty()).then(|| standby_slot(&self.server))
    }

    /// The time for a clean shutdown, which leaves enough for an immediate one.
    pub fn shutdown_time(&self) -> Duration {
        self.timeout * 3 / 4
    }

    /// Runs `work` on a thread that has only the rights of the database's user, like everything that it starts. Root
    /// must not follow links in that user's directories.
    pub fn as_user<T: Send>(&self, work: impl FnOnce() -> Result<T> + Send) -> Result<T> {
        let dropped = || {
            let (uid, gid) = (Uid::from_raw(self.user.uid.as_raw()), Gid::from_raw(self.user.gid.as_raw()));
            if geteuid() != uid {
                let name = CString::new(self.user.name.as_str()).map_err(io::Error::from)?;
                let groups = getgrouplist(&name, self.user.gid).map_err(io::Error::from)?;
                let groups: Vec<Gid> =
                    groups.into_iter().map(|group| Gid::from_raw(group.as_raw())).collect();
                set_thread_groups(&groups)
                    .and_then(|()| set_thread_res_gid(gid, gid, gid))
                    .and_then(|()| set_thread_res_uid(uid, uid, uid))
                    .map_err(io::Error::from)?;
            }
            work()
        };
        thread::scope(|scope| scope.spawn(dropped).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// `pg_ctl` passes paths through a shell.
pub(crate) fn is_plain_path(text: &str) -> bool {
    text.starts_with('/') && text.chars().all(|c| c.is_alphanumeric() || "_./+-".contains(c))
}

fn is_slot(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    (1..64).contains(&name.len()) && name.chars().all(is_plain) && !name.starts_with(SLOT_PREFIX)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn read(more: &[(&str, &str)]) -> Result<Parameters> {
        let required =
            [("bindir", "/bin"), ("network", "lan"), ("password_file", "/etc/secret"), ("user", "root")];
        let all = required
            .iter()
            .chain(more)
            .map(|(name, value)| (format!("OCF_RESKEY_{name}"), (*value).to_owned()));
        Parameters::read(&all.chain([("OCF_RESOURCE_INSTANCE".to_owned(), "pg".to_owned())]).collect())
    }

    #[test]
    fn the_defaults_are_those_of_earlier_versions() {
        let found = read(&[]).unwrap();
        assert_eq!(found.data, Path::new("/var/lib/postgresql/pg/data"));
        assert_eq!((found.port, found.max_delay), (5432, Duration::from_secs(2)));
        assert_eq!((found.policy.max_lag_bytes, found.policy.require_standby), (256 << 20, false));
    }

    #[test]
    fn a_value_that_would_reach_a_shell_or_a_query_is_refused_by_name() {
        for (name, value) in [
            ("directory", "/srv/my db"),
            ("bindir", "bin"),
            ("clients", "10.1.0.0/33"),
            ("clients", "all"),
            ("slots", "a'b"),
            ("logical_slots", "cdc:host=other:pgoutput"),
            ("sslmode", "require user=x"),
            ("max_delay_ms", "0"),
            ("port", "70000"),
            ("require_standby", "yes"),
        ] {
            let error = read(&[(name, value)]).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{name} is {value:?}")), "{error}");
        }
    }
}
