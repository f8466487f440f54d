//! The OCF actions.

use std::{
    ffi::OsString,
    fs::{self, DirBuilder},
    io::{self, Write as _},
    os::unix::{
        fs::{DirBuilderExt as _, MetadataExt as _, lchown},
        process::CommandExt as _,
    },
    path::Path,
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use nix::sys::{
    signal::{SIGKILL, kill, killpg},
    stat::{Mode, umask},
};
use tasuki_core::{
    monitor::{ProbeOutput, Program},
    postgresql::{hba, settings},
    types::{POSTGRESQL_AGENT, REASON, postgresql_metadata},
};

use crate::{
    Error, Result, fail, files,
    parameters::{Environment, Parameters},
    postgres::{InData, Marker, Postgres},
    promote::{lead, promote},
    registry::Registry,
    rehearsal,
    runtime::{FAILED, Runtime},
    supervisor, until,
};

/// The hidden command of the binary that calls [`run`] with the arguments after it.
pub const POSTGRESQL_COMMAND: &str = "__postgresql";

const SUCCESS: u8 = 0;
const ERROR: u8 = 1;
const INVALID_PARAMETER: u8 = 2;
const UNIMPLEMENTED: u8 = 3;
const NOT_RUNNING: u8 = 7;
const PROMOTED: u8 = 8;
const FAILED_PROMOTED: u8 = 9;

const SUPERVISOR_TIMEOUT: Duration = Duration::from_secs(10);
const PROGRAMS: [&str; 8] =
    ["postgres", "pg_ctl", "initdb", "psql", "pg_basebackup", "pg_rewind", "pg_controldata", "pg_waldump"];

/// Runs the action that the first argument names.
pub fn run(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let action = arguments.next().and_then(|action| action.into_string().ok()).unwrap_or_default();
    let variables = std::env::vars_os().map(|(name, value)| (name.into_string(), value.into_string()));
    let environment = variables.filter_map(|(name, value)| name.ok().zip(value.ok())).collect();
    umask(Mode::from_bits_truncate(0o077));
    ExitCode::from(perform(&action, &environment).unwrap_or_else(|error| {
        let _nothing_may_read_it = writeln!(io::stderr(), "{REASON}{error}");
        if matches!(error, Error::Unfit(_)) { INVALID_PARAMETER } else { ERROR }
    }))
}

/// Answers the agent's frequent calls without a process: notifications, and the check of a healthy server. It reads
/// nothing from the database's disk. `None` for any other call.
#[must_use]
pub fn answer_in_process(program: &Program) -> Option<ProbeOutput> {
    let [agent, action] = program.command.as_slice() else { return None };
    match (agent.as_str(), action.as_str()) {
        // The supervisor watches the registry.
        (POSTGRESQL_AGENT, "notify") => Some(ProbeOutput { code: SUCCESS.into(), first_line: String::new() }),
        (POSTGRESQL_AGENT, "monitor") => {
            let runtime = Runtime::open(&program.environment).ok()?;
            let (started, status) = (runtime.started()?, runtime.status());
            let is_healthy =
                runtime.supervisor().is_some() && started.is_running() && !status.starts_with(FAILED);
            let code = if started.is_primary || runtime.is_leading() { PROMOTED } else { SUCCESS }.into();
            is_healthy.then(|| ProbeOutput { code, first_line: format!("ocf-status:{status}") })
        }
        _ => None,
    }
}

fn perform(action: &str, environment: &Environment) -> Result<u8> {
    let perform: fn(&Call<'_>) -> Result<u8> = match action {
        "meta-data" => {
            return Ok(io::stdout().write_all(postgresql_metadata().as_bytes()).map(|()| SUCCESS)?);
        }
        "notify" => return Ok(SUCCESS),
        "validate-all" => return validate(&Parameters::read(environment)?, environment).map(|()| SUCCESS),
        "rehearse" => {
            |call| rehearsal::run(call.parameters, call.runtime, call.environment).map(|()| SUCCESS)
        }
        "monitor" => |call| call.monitor(),
        "start" => |call| call.start().map(|()| SUCCESS),
        "stop" => |call| call.stop().map(|()| SUCCESS),
        "promote" => |call| call.promote().map(|()| SUCCESS),
        "demote" => |call| call.demote().map(|()| SUCCESS),
        "reload-agent" => |call| call.replace_supervisor().map(|()| SUCCESS),
        "upgrade" => |call| call.upgrade().map(|()| SUCCESS),
        "supervise" => {
            |call| supervisor::run(call.parameters, call.runtime, call.environment).map(|()| SUCCESS)
        }
        _ => return Ok(UNIMPLEMENTED),
    };
    perform(&Call {
        parameters: &Parameters::read(environment)?,
        runtime: &Runtime::open(environment)?,
        environment,
    })
}

struct Call<'a> {
    parameters: &'a Parameters,
    runtime: &'a Runtime,
    environment: &'a Environment,
}

impl Call<'_> {
    fn with_postgres<T: Send>(&self, work: impl FnOnce(&mut Postgres<'_>) -> Result<T> + Send) -> Result<T> {
        self.parameters.as_user(|| work(&mut Postgres::new(self.parameters, self.runtime)))
    }

    fn start(&self) -> Result<()> {
        if self.runtime.supervisor().is_some() {
            return Ok(());
        }
        let parameters = self.parameters;
        self.runtime.set_leading(false)?;
        validate(parameters, self.environment)?;
        for (directory, mode) in [(&parameters.directory, 0o700), (&parameters.socket_directory, 0o755)] {
            create_directory(parameters, directory, mode).map_err(files::at(directory))?;
        }
        let password = parameters.password()?;
        self.with_postgres(|postgres| {
            // An operator has restored a backup in place of the inconsistent data.
            if postgres.file(InData::RecoverySignal).exists() {
                files::remove(&postgres.marker(Marker::Rewinding))?;
            }
            postgres.check_no_foreign_server()?;
            let log = parameters.directory.join("log");
            fs::create_dir_all(&log).map_err(files::at(&log))?;
            postgres.set_password(&password)?;
            postgres.stop(parameters.shutdown_time())
        })?;
        // The data may have been replaced since these were reported.
        let mut registry = Registry::for_action(parameters, self.environment)?;
        registry.set_score(None)?;
        registry.set_wal_end(None)?;
        if !parameters.upstream.is_empty() {
            registry.set_report(None)?;
        }
        self.runtime.set_status("starting")?;
        self.spawn_supervisor()
    }

    fn spawn_supervisor(&self) -> Result<()> {
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("tasuki")
            .args([POSTGRESQL_COMMAND, "supervise", &self.parameters.resource])
            .current_dir("/");
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        until(SUPERVISOR_TIMEOUT, || {
            self.runtime.supervisor().is_some() || !matches!(child.try_wait(), Ok(None))
        });
        if self.runtime.supervisor().is_some() { Ok(()) } else { fail("its supervisor did not start") }
    }

    /// With any base backup or rewind that it runs.
    fn kill_supervisor(&self) {
        if let Some(pid) = self.runtime.supervisor() {
            let _either_may_be_gone = (kill(pid, SIGKILL), killpg(pid, SIGKILL));
            until(SUPERVISOR_TIMEOUT, || self.runtime.supervisor().is_none());
        }
    }

    /// Starts a supervisor with this call's program and parameters. PostgreSQL runs on.
    fn replace_supervisor(&self) -> Result<()> {
        let _handover = self.runtime.handover()?;
        if self.runtime.supervisor().is_none() {
            return fail("its instance is not running");
        }
        // Only a base backup takes longer, and the next supervisor repeats it.
        let _between_rounds = self.runtime.exclusive_within(SUPERVISOR_TIMEOUT);
        self.kill_supervisor();
        self.spawn_supervisor()
    }

    /// Replaces the supervisor of another version.
    fn upgrade(&self) -> Result<()> {
        let program =
            |process: &str| fs::metadata(format!("/proc/{process}/exe")).ok().map(|it| (it.dev(), it.ino()));
        match self.runtime.supervisor() {
            Some(pid) if program(&pid.to_string()) != program("self") => self.replace_supervisor(),
            _ => Ok(()),
        }
    }

    fn stop(&self) -> Result<()> {
        self.kill_supervisor();
        self.runtime.set_leading(false)?;
        self.with_postgres(|postgres| postgres.stop(self.parameters.shutdown_time()))
    }

    fn monitor(&self) -> Result<u8> {
        let is_supervised = {
            let _handover = self.runtime.handover()?;
            self.runtime.supervisor().is_some()
        };
        self.with_postgres(|postgres| {
            let (status, mut is_primary) = (self.runtime.status(), postgres.is_primary());
            let failure = if !is_supervised {
                if !postgres.has_live_processes() || postgres.is_foreign() {
                    writeln!(io::stdout(), "{}", status.strip_prefix(FAILED).unwrap_or_default())?;
                    return Ok(NOT_RUNNING);
                }
                Some("PostgreSQL runs without the agent's supervisor (TSK-1966)".to_owned())
            } else if postgres.marker(Marker::Promoting).exists() {
                is_primary = true;
                Some("its promotion has not finished (TSK-1966)".to_owned())
            } else if is_primary && postgres.postmaster().is_none() {
                Some(postgres.exit_reason())
            } else {
                status.strip_prefix(FAILED).map(str::to_owned)
            };
            is_primary |= self.runtime.is_leading();
            let (line, code) = match failure {
                Some(why) => (why, if is_primary { FAILED_PROMOTED } else { ERROR }),
                None => (format!("ocf-status:{status}"), if is_primary { PROMOTED } else { SUCCESS }),
            };
            writeln!(io::stdout(), "{line}")?;
            Ok(code)
        })
    }

    fn promote(&self) -> Result<()> {
        let Some(epoch) = self.environment.get("TASUKI_EPOCH").and_then(|epoch| epoch.parse().ok()) else {
            return fail("the cluster has named no epoch");
        };
        // A leader takes and gives up its role without the lock, which its supervisor holds throughout a copy.
        if self.with_postgres(|postgres| Ok(postgres.follows_upstream()))?
            && self.runtime.supervisor().is_some()
        {
            let mut registry = Registry::for_action(self.parameters, self.environment)?;
            if self.with_postgres(|postgres| lead(postgres, &mut registry))? {
                return Ok(());
            }
        }
        let Some(_lock) = self.runtime.exclusive_within(SUPERVISOR_TIMEOUT) else {
            return fail(format!("its instance is busy: {}", self.runtime.status()));
        };
        if self.runtime.supervisor().is_none() {
            return fail("its instance is not running");
        }
        let mut registry = Registry::for_action(self.parameters, self.environment)?;
        self.with_postgres(|postgres| promote(postgres, &mut registry, epoch))?;
        Ok(self.runtime.set_status("promoted")?)
    }

    /// The supervisor starts it again, as a standby. The leader of a standby cluster keeps running.
    fn demote(&self) -> Result<()> {
        if self.runtime.is_leading() {
            self.runtime.set_leading(false)?;
            if !self.with_postgres(|postgres| Ok(postgres.is_primary()))? {
                return Ok(());
            }
        }
        let _lock = self.runtime.exclusive()?;
        self.with_postgres(|postgres| postgres.stop(self.parameters.shutdown_time()))?;
        Ok(self.runtime.set_status("demoted")?)
    }
}

/// Leaves an existing one as it is.
fn create_directory(parameters: &Parameters, directory: &Path, mode: u32) -> io::Result<()> {
    if directory.exists() {
        return Ok(());
    }
    let mask = umask(Mode::from_bits_truncate(0o022));
    let created = fs::create_dir_all(directory.parent().unwrap_or(directory))
        .and_then(|()| DirBuilder::new().mode(mode).create(directory));
    umask(mask);
    created.and_then(|()| {
        lchown(directory, Some(parameters.user.uid.as_raw()), Some(parameters.user.gid.as_raw()))
    })
}

fn validate(parameters: &Parameters, environment: &Environment) -> Result<()> {
    let unfit = |why: String| Err(Error::Unfit(why));
    if environment.get("OCF_RESKEY_CRM_meta_promotable").is_none_or(|value| value != "true") {
        return unfit("the resource needs promotable = true".to_owned());
    }
    if let Some(missing) =
        PROGRAMS.iter().map(|name| parameters.bindir.join(name)).find(|path| !path.exists())
    {
        return unfit(format!("there is no {}; install PostgreSQL, or correct bindir", missing.display()));
    }
    parameters.password()?;
    if let Some(mistake) = hba::mistake(&parameters.pg_hba) {
        return unfit(format!("in pg_hba, {mistake}"));
    }
    let Parameters { directory, data, config_directory, .. } = parameters;
    if directory.join("PG_VERSION").exists() {
        return unfit(format!(
            "{} is itself a database, which belongs in {}",
            directory.display(),
            data.display()
        ));
    }
    let device = |path: &Path| fs::metadata(path).ok().map(|found| found.dev());
    if data.is_symlink()
        || device(data).zip(device(directory)).is_some_and(|(data, directory)| data != directory)
    {
        return unfit(format!(
            "{} cannot be replaced; mount or link {} instead",
            data.display(),
            directory.display()
        ));
    }
    let entries = files::names(data);
    let is_of_database = |name: &String| ["PG_VERSION", "global", "tasuki.origin"].contains(&name.as_str());
    if !entries.is_empty() && !entries.iter().any(is_of_database) {
        return unfit(format!("{} has files, but no database; move them away", data.display()));
    }
    let has_config = config_directory.join("postgresql.conf").exists();
    // An interrupted rewind may have removed it, and a new copy brings it back.
    let has_database = data.join("PG_VERSION").exists() && !Marker::Rewinding.path(parameters).exists();
    if !has_config && (config_directory != data || has_database) {
        return unfit(format!("{} has no postgresql.conf; set config_directory", config_directory.display()));
    }
    validate_settings(parameters)
}

/// A setting that PostgreSQL refuses would prevent its next start on every server.
fn validate_settings(parameters: &Parameters) -> Result<()> {
    let mut allowed = Vec::new();
    let lines = parameters.settings.lines().filter_map(|line| line.split_once('='));
    for (name, value) in lines.map(|(name, value)| (name.trim(), settings::unquoted(value))) {
        if let Some(why) = settings::refusal(name, &value) {
            return Err(Error::Unfit(format!("the setting {name} is refused: {why}")));
        }
        allowed.push(format!("{name}={value}"));
    }
    if parameters.settings.is_empty() && parameters.logical_slots.is_empty() {
        return Ok(());
    }
    let version = parameters
        .as_user(|| parameters.try_settings(allowed))
        .map_err(|error| Error::Unfit(error.to_string()))?;
    match parameters.logical_slots.is_empty() || version >= 17 {
        true => Ok(()),
        false => Err(Error::Unfit("logical_slots needs PostgreSQL 17 or newer".to_owned())),
    }
}
