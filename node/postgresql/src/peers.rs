//! The evidence of other servers. `psql` fetches it, so TLS and the password work as they do for the replication.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Write as _,
    net::{IpAddr, SocketAddr, TcpStream},
    path::PathBuf,
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use serde::Deserialize;
use tasuki_core::{
    ids::ServerName,
    internal::standby_cluster::Source,
    postgresql::{
        Record, Replica,
        rejoin::Upstream,
        wal::{History, Lsn, Position},
    },
};

use crate::{
    Error, Result,
    connection::{SESSION_OPTIONS, json},
    fail, files,
    parameters::Parameters,
    programs::{finish, spawn},
    registry::Members,
    until,
};

/// The timeouts for a connection and for the answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timeouts(Duration, Duration);

pub(crate) const FOR_REJOIN: Timeouts = Timeouts(Duration::from_millis(1500), Duration::from_secs(10));
const FOR_PROMOTION: Timeouts = Timeouts(Duration::from_millis(300), Duration::from_millis(1500));
/// It is usually dead or frozen, and the failover waits for these.
const FOR_FORMER_PRIMARY: Timeouts = Timeouts(Duration::from_millis(50), Duration::from_millis(400));
/// For each login of a rehearsal.
const REHEARSAL_TIMEOUT: Duration = Duration::from_millis(2500);

const LOGICAL_SLOTS: &str = "SELECT to_json(ARRAY(SELECT slot_name FROM pg_replication_slots slot \
     WHERE slot_type = 'logical' AND to_jsonb(slot) ->> 'invalidation_reason' IS NULL));";

const PHYSICAL_SLOTS: &str =
    "SELECT to_json(ARRAY(SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'physical'));";

/// A standby asks for WAL, even of a dead server, only when it has replayed its own. A former primary has done that before it
/// answers. Both are read before the position.
const SCRIPT: &str = r"
SELECT pg_is_in_recovery() AND pg_last_wal_receive_lsn() IS NULL
    AND pg_read_binary_file('tasuki.demoted', 0, 1, true) IS NULL AS is_replaying \gset
IDENTIFY_SYSTEM \gset
SELECT json_build_object(
    'system', :systemid, 'timeline', :timeline, 'lsn', :'xlogpos', 'is_primary', NOT pg_is_in_recovery(),
    'is_replaying', :'is_replaying'::boolean, 'version', current_setting('server_version_num')::int / 10000,
    'origin', encode(pg_read_binary_file('tasuki.origin', 0, 1000, true), 'escape'),
    'history', encode(pg_read_binary_file(
        'pg_wal/' || upper(lpad(to_hex(:timeline), 8, '0')) || '.history', 0, 100000000, true), 'escape'),
    'oldest', (SELECT min(right(name, 16)) FROM pg_ls_dir('pg_wal', true, false) name WHERE name ~ '^[0-9A-F]{24}$'),
    'segment_bytes', (pg_control_init()).bytes_per_wal_segment,
    'catalog_version', (pg_control_system()).catalog_version_no,
    'checkpoint_timeline', (pg_control_checkpoint()).timeline_id,
    'tablespaces', (SELECT json_object_agg(oid, pg_tablespace_location(oid)) FROM pg_tablespace
                    WHERE pg_tablespace_location(oid) LIKE '/%'));
";

/// The bytes that a base backup copies, by tablespace. The data directory has the empty name. Unlogged and temporary
/// tables are not copied. `pg_database_size` would count them, and needs a right on each database.
const SIZES: &str = r"
WITH root AS (
    SELECT '' AS space, 'base' AS path
    UNION ALL SELECT id, 'pg_tblspc/' || id || '/' || version
    FROM pg_ls_dir('pg_tblspc', true, false) id, pg_ls_dir('pg_tblspc/' || id, true, false) version
    WHERE version ~ ('^PG_[0-9]+_' || (pg_control_system()).catalog_version_no || '$')
), database AS MATERIALIZED (
    SELECT space, path || '/' || id AS path FROM root, pg_ls_dir(path, true, false) id WHERE id ~ '^[0-9]+$'
), relation AS (
    SELECT space, sum((pg_stat_file(path || '/' || file, true)).size) AS bytes
    FROM database, pg_ls_dir(path, true, false) file WHERE file ~ '^[0-9]'
    GROUP BY space, path, substring(file FROM '^[0-9]+') HAVING NOT bool_or(file ~ '_init$')
)
SELECT json_object_agg(space, bytes) FROM (SELECT space, sum(bytes) AS bytes FROM relation GROUP BY space) total;
";
/// The primary looks at every file of the database.
const SIZES_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Deserialize)]
struct Answer {
    system: u64,
    timeline: u32,
    lsn: String,
    is_primary: bool,
    is_replaying: bool,
    version: u32,
    origin: Option<String>,
    history: Option<String>,
    oldest: String,
    segment_bytes: u64,
    catalog_version: u32,
    checkpoint_timeline: u32,
    tablespaces: Option<BTreeMap<String, PathBuf>>,
}

/// Another server's PostgreSQL.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    /// The first of its addresses that answered.
    pub address: IpAddr,
    /// The parameters with which it was asked.
    login: Box<Parameters>,
    /// PostgreSQL's major version.
    pub version: u32,
    /// It has the slot that `upstream_slot` names.
    pub has_upstream_slot: bool,
    pub is_primary: bool,
    pub replica: Replica,
    pub upstream: Upstream,
    /// Their locations by object id.
    pub tablespaces: BTreeMap<String, PathBuf>,
    catalog_version: u32,
}

impl Peer {
    pub fn conninfo(&self) -> String {
        self.login.conninfo(self.address)
    }

    pub fn as_source(&self) -> Source<'_> {
        Source { system: self.replica.system, is_primary: self.is_primary, wal: &self.upstream }
    }

    /// The local directories that have files, and that a copy of its tablespaces would replace.
    pub fn occupied_tablespaces(&self) -> Vec<PathBuf> {
        let suffix = format!("_{}", self.catalog_version);
        let is_this_version = |name: &String| name.starts_with("PG_") && name.ends_with(&suffix);
        let directories = self.tablespaces.values().filter_map(|location| {
            Some(location.join(files::names(location).into_iter().find(is_this_version)?))
        });
        directories.filter(|directory| !files::names(directory).is_empty()).collect()
    }
}

pub(crate) fn ask(
    parameters: &Parameters,
    server: &ServerName,
    addresses: &[IpAddr],
    limits: Timeouts,
) -> Result<Peer> {
    let mut error = Error::Failed("it is no member of the cluster".to_owned());
    for &address in addresses {
        match TcpStream::connect_timeout(&SocketAddr::new(address, parameters.port), limits.0).map(drop) {
            Ok(()) => return query(parameters, server, address, limits.1),
            Err(why) => error = Error::Failed(format!("{address}: {why}")),
        }
    }
    Err(error)
}

fn run_script(parameters: &Parameters, address: IpAddr, script: &str, limit: Duration) -> Result<String> {
    // A WAL sender is available even when clients have used up `max_connections`.
    feed(psql(parameters, address, "database"), address, script, limit)
}

/// `replication` is libpq's parameter of that name.
fn psql(parameters: &Parameters, address: IpAddr, replication: &str) -> Command {
    let conninfo = format!("{} replication={replication}", parameters.conninfo(address));
    // Only a superuser may set the others.
    let options = SESSION_OPTIONS.split_once(" -c log_").map_or("", |(common, _)| common);
    let mut psql = parameters.program("psql");
    psql.args(["-XAtqw", "-v", "ON_ERROR_STOP=1", "-d", &conninfo])
        .env("PGOPTIONS", options)
        .stdin(Stdio::piped());
    psql
}

fn feed(mut psql: Command, address: IpAddr, script: &str, limit: Duration) -> Result<String> {
    let mut child = spawn(&mut psql)?;
    let _its_exit_says_more = child.stdin.take().map(|mut input| input.write_all(script.as_bytes()));
    let pid = nix::unistd::Pid::from_raw(child.id().cast_signed());
    thread::scope(|scope| {
        let reader = scope.spawn(|| finish("psql", child));
        if !until(limit, || reader.is_finished()) {
            let _it_may_have_just_ended = nix::sys::signal::kill(pid, nix::sys::signal::SIGKILL);
            return Err(Error::Failed(format!("{address} does not answer")));
        }
        reader.join().unwrap_or_else(|_| fail("psql could not be read"))
    })
}

/// Logs in as a failover would: for the evidence, and to stream. Creates nothing, and returns the names of the server's
/// valid logical slots.
pub(crate) fn try_logins(parameters: &Parameters, address: IpAddr, password: &str) -> Result<Vec<String>> {
    let run = |replication, script: &str| {
        let mut psql = psql(parameters, address, replication);
        // This overrides `pgpass`, which only a running supervisor keeps up to date.
        psql.env("PGPASSWORD", password);
        feed(psql, address, script, REHEARSAL_TIMEOUT)
    };
    let answer = run("database", &format!("{SCRIPT}{LOGICAL_SLOTS}"))?;
    run("true", "IDENTIFY_SYSTEM;")?;
    json(answer.lines().last().unwrap_or_default())
}

pub(crate) fn sizes(peer: &Peer) -> Result<BTreeMap<String, u64>> {
    json(&run_script(&peer.login, peer.address, SIZES, SIZES_TIMEOUT)?)
}

/// A history file in the form of [`files::read`]; `None` if the peer lacks it.
pub(crate) fn history_file(parameters: &Parameters, peer: &Peer, timeline: u32) -> Result<Option<String>> {
    let script = format!(
        "SELECT coalesce(json_agg(get_byte(file, n) ORDER BY n), 'null') \
         FROM pg_read_binary_file('pg_wal/{timeline:08X}.history', 0, 100000000, true) file, \
         generate_series(0, length(file) - 1) n;"
    );
    let bytes: Option<Vec<u8>> = json(&run_script(parameters, peer.address, &script, FOR_PROMOTION.1)?)?;
    Ok(bytes.map(|bytes| bytes.into_iter().map(char::from).collect()))
}

/// Also creates the slot through which this server would stream from there.
fn query(parameters: &Parameters, server: &ServerName, address: IpAddr, limit: Duration) -> Result<Peer> {
    let create_slot = parameters.standby_slot().map(|slot| {
        format!(
            "SELECT count(pg_create_physical_replication_slot('{slot}')) AS created \
             WHERE '{slot}' NOT IN (SELECT slot_name FROM pg_replication_slots) \\gset\n"
        )
    });
    // Only an outside server is asked for its slots, because a hardened one may refuse that.
    let asks_slot = parameters.host_name.is_some() && !parameters.upstream_slot.is_empty();
    let script = create_slot.unwrap_or_default() + SCRIPT + if asks_slot { PHYSICAL_SLOTS } else { "" };
    let printed = run_script(parameters, address, &script, limit)?;
    let (answer, slots) =
        printed.trim_end().rsplit_once('\n').filter(|_| asks_slot).unwrap_or((&printed, "[]"));
    let (answer, slots): (Answer, Vec<String>) = (json(answer)?, json(slots)?);
    let oldest = Position::of_segment(&format!("00000000{}", answer.oldest), answer.segment_bytes);
    let (Some(lsn), Some(oldest)) = (Lsn::parse(&answer.lsn), oldest) else {
        return fail("it reports no position");
    };
    let history =
        History::new(Position { timeline: answer.timeline, lsn }, &answer.history.unwrap_or_default());
    let mut replica = Replica::empty(server.clone());
    (replica.has_data, replica.origin, replica.is_replaying) = (true, answer.origin, answer.is_replaying);
    (replica.system, replica.history) = (Some(answer.system), Some(history.clone()));
    Ok(Peer {
        address,
        login: Box::new(parameters.clone()),
        version: answer.version,
        has_upstream_slot: slots.contains(&parameters.upstream_slot),
        is_primary: answer.is_primary,
        replica,
        upstream: Upstream { history, oldest: oldest.lsn, checkpoint_timeline: answer.checkpoint_timeline },
        catalog_version: answer.catalog_version,
        tablespaces: answer.tablespaces.unwrap_or_default(),
    })
}

/// Every other server that answers in time for a promotion. The former primary has less time, unless it is `awaited`.
pub(crate) fn ask_all(
    parameters: &Parameters,
    members: &Members,
    record: &Record,
    awaited: &BTreeSet<ServerName>,
) -> Vec<Peer> {
    let others = members.iter().filter(|(server, member)| **server != parameters.server && member.is_up);
    thread::scope(|scope| {
        let asked = others.map(|(server, member)| {
            let is_hurried = *server == record.primary && !awaited.contains(server);
            let limits = if is_hurried { FOR_FORMER_PRIMARY } else { FOR_PROMOTION };
            scope.spawn(move || ask(parameters, server, &member.addresses, limits))
        });
        asked.collect::<Vec<_>>().into_iter().filter_map(|thread| thread.join().ok()?.ok()).collect()
    })
}
