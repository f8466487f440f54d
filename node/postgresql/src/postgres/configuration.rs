//! The parts of PostgreSQL's configuration that change while it runs.

use std::{collections::BTreeSet, net::IpAddr};

use postgres_protocol::escape::escape_literal;
use tasuki_core::{
    ids::ServerName,
    postgresql::{
        hba::{Access, ROLE},
        settings::{SLOT_PREFIX, line, standby_slot, with_values},
        synchronous::{NOBODY, application_name},
    },
};

use super::{Postgres, space::KeptWal};
use crate::{Error, Result, connection::first, files, peers::Peer, registry::Members};

/// Holds the settings of the cluster's file.
pub(super) const SETTINGS_FILE: &str = "tasuki.conf";
pub(super) const MAIN_FILE: &str = "postgresql.conf";
pub(super) const AUTO_FILE: &str = "postgresql.auto.conf";
pub(super) const CONNINFO: &str = "primary_conninfo";
/// A restart changes nothing that is on the command line, unless the files raise a limit further.
const PENDING_RESTART: &str = "SELECT name FROM pg_settings running WHERE pending_restart AND (source <> 'command line'
    OR EXISTS (SELECT FROM pg_file_settings file WHERE file.name = running.name AND CASE
        WHEN file.name LIKE 'max%' AND file.setting ~ '^[0-9]+$' THEN file.setting::numeric > running.setting::numeric END))
    ORDER BY name";
const HBA_MISTAKE: &str =
    "SELECT 'line ' || line_number || ': ' || error FROM pg_hba_file_rules WHERE type IS NULL LIMIT 1";

impl Postgres<'_> {
    pub(super) fn auto_conf(&self) -> Result<String> {
        Ok(files::read(&self.parameters.data.join(AUTO_FILE))?.unwrap_or_default())
    }

    /// Sets values in postgresql.auto.conf. A running server writes that file itself, so that no `ALTER SYSTEM` is lost.
    pub fn configure(&mut self, values: &[(&str, &str)]) -> Result<()> {
        let text = self.auto_conf()?;
        let is_set =
            |(name, value): &&(&str, &str)| last_line(&text, name) == Some(line(name, value).trim_end());
        let changed: Vec<(&str, &str)> = values.iter().filter(|value| !is_set(value)).copied().collect();
        if changed.is_empty() {
            return Ok(());
        }
        if self.postmaster().is_none() {
            files::write(&self.parameters.data.join(AUTO_FILE), &with_values(&text, &changed))?;
            return Ok(());
        }
        self.unblock_reload()?;
        for (name, value) in changed {
            self.query(&format!("ALTER SYSTEM SET {name} = {}", escape_literal(value)))?;
        }
        self.reload();
        Ok(())
    }

    /// For a value that [`Postgres::configure`] has written, and that is not in effect yet.
    pub fn reload_again(&mut self) -> Result<()> {
        self.unblock_reload()?;
        self.reload();
        Ok(())
    }

    /// Repeats the reload of a standby that has missed the change of its primary.
    pub fn load_conninfo(&mut self) -> Result<()> {
        let in_effect = line(CONNINFO, &files::bytewise(&self.running_value(CONNINFO)?));
        let is_missed = last_line(&self.auto_conf()?, CONNINFO).is_some_and(|it| it != in_effect.trim_end());
        if is_missed { self.reload_again() } else { Ok(()) }
    }

    fn running_value(&mut self, name: &str) -> Result<String> {
        Ok(first(&self.query(&format!("SELECT current_setting('{name}')"))?).to_owned())
    }

    /// The value in the configuration files, or the running server's if they have a mistake.
    pub(super) fn configured_or_running_value(&mut self, name: &str) -> Result<String> {
        self.parameters
            .configured_value(name)
            .or_else(|mistake| self.running_value(name).map_err(|_| mistake))
    }

    /// The address from which it is configured to stream in this term.
    pub fn followed(&self, term: u64) -> Result<Option<IpAddr>> {
        let (text, name) = (self.auto_conf()?, application_name(&self.parameters.server, term));
        let conninfo =
            last_line(&text, CONNINFO).filter(|line| line.ends_with(&format!("application_name={name}'")));
        Ok(conninfo.and_then(|line| line.split_once("host=")?.1.split(' ').next()?.parse().ok()))
    }

    /// Streams from a server under a name that commits of `term` wait for.
    pub fn follow(&mut self, peer: &Peer, term: u64) -> Result<()> {
        self.prefetch_history(peer)?;
        let name = application_name(&self.parameters.server, term);
        let conninfo = format!("{} application_name={name}", self.parameters.conninfo(peer.address));
        match self.configure(&[(CONNINFO, &conninfo)]) {
            Err(Error::NotReady) => {
                self.stop_for_restart()?;
                self.configure(&[(CONNINFO, &conninfo)])?;
                self.start()
            }
            result => result,
        }
    }

    pub fn detach(&mut self) -> Result<()> {
        self.configure(&[(CONNINFO, "")])
    }

    /// Lets the consumers of logical slots read only what these standbys have, so that none is ahead after a failover.
    pub fn hold_logical_slots_for(&mut self, standbys: &BTreeSet<ServerName>) -> Result<()> {
        const SETTING: &str = "synchronized_standby_slots";
        let is_needed = !self.parameters.logical_slots.is_empty();
        let is_ours = last_line(&self.auto_conf()?, SETTING).is_some_and(|line| line.contains(SLOT_PREFIX));
        let slots: Vec<String> = standbys.iter().filter(|_| is_needed).map(standby_slot).collect();
        if is_needed || is_ours { self.configure(&[(SETTING, &slots.join(","))]) } else { Ok(()) }
    }

    /// Writes the settings of the cluster's file, and what applies if postgresql.auto.conf is emptied.
    pub fn apply_settings(&self) -> Result<()> {
        let (directory, settings) = (&self.parameters.config_directory, &self.parameters.settings);
        let (file, main) = (directory.join(SETTINGS_FILE), directory.join(MAIN_FILE));
        let fallback = line("synchronous_standby_names", NOBODY);
        let head = "# Written by Tasuki from `parameters` in the cluster's file.\n";
        let kept = KeptWal::read(self.parameters)
            .map(|kept| format!("WAL_KEEP_SIZE = '{}MB' # until every standby has caught up\n", kept.raised))
            .unwrap_or_default();
        let mut has_changed =
            files::write(&file, &files::bytewise(&format!("{head}{fallback}{settings}\n{kept}")))?;
        let (text, include) =
            (files::read(&main)?.unwrap_or_default(), line("include_if_exists", SETTINGS_FILE));
        if !text.lines().any(|line| line == include.trim_end()) {
            has_changed |= files::write(&main, &format!("{text}\n{include}"))?;
        }
        if has_changed {
            self.reload();
        }
        Ok(())
    }

    /// Before a start. The settings come first, because they may name another `hba_file`.
    pub fn apply_configuration(&mut self, members: &Members) -> Result<()> {
        self.apply_settings()?;
        self.apply_access(members)
    }

    /// Lets the agent, the other servers and the configured clients log in.
    pub fn apply_access(&mut self, members: &Members) -> Result<()> {
        let (parameters, mut access) = (self.parameters, Access::default());
        access.superuser = parameters.user.name.clone();
        access.servers = members.values().flat_map(|member| member.addresses.iter().copied()).collect();
        access.requires_tls = !["disable", "prefer"].contains(&parameters.sslmode.as_str());
        (access.declared, access.clients) = (files::bytewise(&parameters.pg_hba), parameters.clients.clone());
        let file = match self.hba_file.take() {
            Some(file) => file,
            None => self.configured_or_running_value("hba_file")?.into(),
        };
        if files::write(&file, &access.apply(&files::read(&file)?.unwrap_or_default()))? {
            self.reload();
        }
        self.hba_file = Some(file);
        Ok(())
    }

    /// Corrects the settings that an earlier version did not put on the command line, and returns the remarks on the
    /// configuration.
    pub fn review_settings(&mut self) -> Result<String> {
        let unsafe_settings = self.query(
            "SELECT name FROM pg_settings WHERE name IN ('fsync', 'full_page_writes', 'synchronous_commit') \
             AND source = 'configuration file' AND setting NOT IN ('on', 'remote_apply')",
        )?;
        self.configure(
            &unsafe_settings.iter().flatten().map(|name| (name.as_str(), "on")).collect::<Vec<_>>(),
        )?;
        let pending = self.query(PENDING_RESTART)?.concat().join(", ");
        let pending = (!pending.is_empty()).then(|| format!("; pending restart: {pending}"));
        let mistake = self.query(HBA_MISTAKE)?.concat().pop();
        let mistake = mistake.map(|why| format!("; pg_hba.conf would prevent a start: {why}"));
        let disabled = self.disabled_line().map(|what| format!("; {what} (TSK-1962)"));
        Ok(pending.into_iter().chain(mistake).chain(disabled).collect())
    }

    /// The password with which this server logs in at the others.
    pub fn set_password(&self, password: &str) -> Result<()> {
        let password = password.replace('\\', "\\\\").replace(':', "\\:");
        files::write(&self.parameters.directory.join("pgpass"), &format!("*:*:*:{ROLE}:{password}\n"))?;
        Ok(())
    }
}

/// The line that is in effect for a setting.
fn last_line<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().rfind(|line| line.split('=').next().map(str::trim) == Some(name))
}
