//! A round on a server of a [standby cluster](tasuki_core::internal::standby_cluster), and that cluster's promotion.

use tasuki_core::{
    ids::ServerName,
    internal::{
        standby_cluster::{self as rules, Consent, Evidence, Replay, Report},
        upstream::Outside,
    },
    postgresql::{
        Replica,
        promotion::FORBIDDEN_SCORE,
        rejoin::Step,
        settings::Purpose,
        wal::{History, Position},
    },
};

use super::{
    Background, INTERVAL, Instance, RETRY_DELAY, SLOW_INTERVAL, Timer,
    copies::{Copier, REQUESTED},
    standby::{DEFERRED, start_status},
    upstream,
};
use crate::{
    Result, fail, files,
    peers::{self, FOR_REJOIN, Peer},
    postgres::{InData, Marker, Observation, check_archive_continues},
    promote::finish_replay,
};

/// The result of one lookup.
#[derive(Debug)]
struct Sources {
    /// The leader; for the leader itself, a server of the upstream.
    followed: Result<Peer>,
    /// A server that does not stream from the leader also asks the upstream, which may have abandoned its WAL.
    outside: Option<Peer>,
}

#[derive(Debug, Default)]
pub(super) struct Member {
    leader: Option<ServerName>,
    lookup: Background<Sources>,
    has_answer: bool,
    /// The server that it was last told to stream from, and the end of the WAL there.
    source: Option<(ServerName, Position)>,
    /// Why it does not stream.
    obstacle: String,
    archive_check: Background<Result<()>>,
    archive_fault: Option<String>,
    has_failed_rewind: bool,
    copier: Copier,
    report: Timer,
}

impl Member {
    pub fn round(&mut self, instance: &mut Instance<'_>) -> Result<String> {
        let identity = instance.postgres.identity()?;
        let is_copy = rules::is_copy(&identity);
        instance.report_data((identity.has_data && !is_copy).then_some(true))?;
        let leader = self.review_leader(instance)?;
        // A requested copy comes first if a source answers, because the old data may not start.
        let awaits_copy = instance.postgres.marker(Marker::ForceRebuild).exists() && !self.has_answer;
        if is_copy {
            // Only the cluster's promotion checks the upstream.
            files::remove(&instance.postgres.marker(Marker::ForcePromotion))?;
            let must_start = match instance.runtime.started() {
                None => !awaits_copy,
                Some(_) => !instance.postgres.follows_upstream() && !instance.registry.is_unmanaged()?,
            };
            if must_start {
                return start(instance);
            }
        }
        let seen = instance.postgres.observe()?;
        if instance.postgres.is_paused_by_settings(&seen)? && !instance.registry.is_unmanaged()? {
            instance.report("restarting, because its settings do not let it replay the upstream's WAL");
            return start(instance);
        }
        if let Some(standby) = &seen.standby {
            instance.review_settings(&standby.loaded)?;
        }
        let lag = self.publish(instance, &seen)? >> 20;
        let status = match instance.parameters.upstream {
            Outside::Archive => self.read_archive(instance, &seen)?,
            Outside::Hosts(_) => self.stream(instance, &seen, &leader, lag)?,
        };
        let role = if instance.runtime.is_leading() { "leader" } else { "member" };
        Ok(format!("{role} of a standby cluster; {status}"))
    }

    /// Returns the server that streams from the upstream.
    fn review_leader(&mut self, instance: &mut Instance<'_>) -> Result<ServerName> {
        let me = &instance.parameters.server;
        if instance.runtime.is_leading() && instance.snapshot.leader.as_ref() != Some(me) {
            instance.registry.set_leader(Some(me))?;
            instance.snapshot.leader = Some(me.clone());
        }
        let recorded = instance.snapshot.leader.as_ref().filter(|it| instance.members.contains_key(*it));
        let leader = match recorded {
            Some(leader) => leader.clone(),
            None => {
                let mut candidates = instance.registry.running_peers(&instance.members)?;
                candidates.insert(me.clone());
                rules::first_leader(&candidates, &instance.snapshot.has_data).unwrap_or(me).clone()
            }
        };
        if self.leader.replace(leader.clone()).as_ref() != Some(&leader) {
            (self.lookup, self.obstacle) = (Background::default(), "connecting".to_owned());
        }
        Ok(leader)
    }

    /// Publishes its score and its report, and returns its lag in bytes.
    fn publish(&mut self, instance: &mut Instance<'_>, seen: &Observation) -> Result<u64> {
        let answers_queries = seen.standby.is_some() && rules::is_copy(&seen.replica);
        instance.set_score(rules::score(&seen.replica, answers_queries, instance.runtime.is_leading()))?;
        let Some(history) = seen.replica.history.as_ref().filter(|_| answers_queries) else {
            instance.readable.set(false);
            return instance.set_report(None).map(|()| 0);
        };
        let source_end = self.source.as_ref().map_or(0, |(_, end)| end.lsn.0);
        let report = Report {
            timeline: history.end.timeline,
            replayed: seen.replayed.0,
            source_end: source_end.max(seen.replayed.0 + seen.lag(None)),
            receives_wal: match instance.parameters.upstream {
                Outside::Archive => self.archive_fault.is_none(),
                Outside::Hosts(_) => seen.is_streaming(),
            },
            last_commit_ms: instance.postgres.last_commit()?,
        };
        let is_news = instance.snapshot.report.is_none_or(|old| old.receives_wal != report.receives_wal);
        if is_news || self.report.is_due() {
            instance.set_report(Some(report))?;
            self.report.set(SLOW_INTERVAL);
        }
        let lag = report.lag(&instance.snapshot.other_reports);
        instance.readable.set(lag <= instance.parameters.read_max_lag_bytes);
        Ok(lag)
    }

    /// PostgreSQL cannot tell the end of the archive from an archive that it cannot read, so the agent checks that.
    fn read_archive(&mut self, instance: &mut Instance<'_>, seen: &Observation) -> Result<String> {
        let is_requested = instance.postgres.marker(Marker::ForceRebuild).exists();
        self.has_answer = true;
        match is_requested.then(|| Step::Rebuild(REQUESTED.to_owned())).or(rules::without_copy(&seen.replica))
        {
            Some(Step::Rebuild(why)) => return self.copy(instance, &seen.replica, None, &why),
            Some(Step::Ask(why)) => return Ok(why),
            _ => {}
        }
        let Some(history) = seen.replica.history.as_ref().filter(|_| seen.standby.is_some()) else {
            return Ok("recovering".to_owned());
        };
        instance.postgres.stop_streaming()?;
        if let Some(checked) = self.archive_check.take() {
            self.archive_fault = checked.err().map(|why| format!("{why} (TSK-1988)"));
        }
        let (parameters, end) = (instance.parameters.clone(), Position { lsn: seen.replayed, ..history.end });
        let pause = if self.archive_fault.is_some() { SLOW_INTERVAL } else { RETRY_DELAY };
        self.archive_check.begin(pause, move || check_archive_continues(&parameters, end));
        Ok(self.archive_fault.clone().unwrap_or_else(|| "reading the archive".to_owned()))
    }

    fn stream(
        &mut self,
        instance: &mut Instance<'_>,
        seen: &Observation,
        leader: &ServerName,
        lag: u64,
    ) -> Result<String> {
        if seen.is_streaming() {
            self.has_failed_rewind = false;
            self.copier.has_streamed();
            files::remove(&instance.postgres.file(InData::FromBackup))?;
        }
        let leads = *leader == instance.parameters.server;
        if let Some(Sources { followed, outside }) = self.ask(instance, seen, leader) {
            self.has_answer = true;
            self.obstacle = match followed {
                Ok(source) => self.join(instance, seen, &source, outside.as_ref(), leads)?,
                Err(why) if leads => {
                    // The former leader follows this one now, and two servers would report a stream from each other.
                    if instance.postgres.streams_from_member(&instance.members)? {
                        instance.postgres.stop_streaming()?;
                    }
                    format!("cannot follow its upstream: {why} (TSK-1988)")
                }
                Err(_) if instance.snapshot.other_reports.is_empty() => {
                    format!("waiting until {leader} has a running copy")
                }
                Err(why) => format!("cannot follow {leader}: {why}"),
            };
        }
        // A fault stays visible even while an earlier stream goes on.
        let has_fault = self.obstacle.contains("TSK-");
        Ok(match &self.source {
            Some((source, _)) if seen.is_streaming() && !has_fault => {
                let paused = if seen.is_paused() { ", replay paused" } else { "" };
                format!("streaming from {source}{paused}, lag {lag} MB")
            }
            _ => self.obstacle.clone(),
        })
    }

    /// The answer to the last lookup. The leader repeats it while it streams, to notice a failover of the upstream.
    fn ask(&mut self, instance: &Instance<'_>, seen: &Observation, leader: &ServerName) -> Option<Sources> {
        if let Some(sources) = self.lookup.take() {
            return Some(sources);
        }
        let (parameters, waker) = (instance.parameters.clone(), instance.waker.clone());
        let (replica, leader, is_streaming) = (seen.replica.clone(), leader.clone(), seen.is_streaming());
        let addresses = instance.members.get(&leader).map(|it| it.addresses.clone()).unwrap_or_default();
        self.lookup.begin(if is_streaming { SLOW_INTERVAL } else { INTERVAL }, move || {
            let sources = if leader == parameters.server {
                Sources { followed: upstream::best(&parameters, &replica), outside: None }
            } else {
                let needs_outside = !is_streaming && replica.has_data;
                Sources {
                    outside: needs_outside.then(|| upstream::best(&parameters, &replica).ok()).flatten(),
                    followed: peers::ask(&parameters.without_slot(), &leader, &addresses, FOR_REJOIN),
                }
            };
            let _is_awake_already = (!is_streaming).then(|| waker.try_send(()));
            sources
        });
        None
    }

    /// Returns why it does not stream.
    fn join(
        &mut self,
        instance: &mut Instance<'_>,
        seen: &Observation,
        source: &Peer,
        outside: Option<&Peer>,
        leads: bool,
    ) -> Result<String> {
        if instance.postgres.marker(Marker::ForceRebuild).exists() {
            return self.copy(instance, &seen.replica, Some(source), REQUESTED);
        }
        let cannot_rewind = self.has_failed_rewind
            || seen.standby.is_some() && !seen.is_streaming() && !instance.postgres.can_rewind()?;
        let replay = Replay { cannot_rewind, ..replay_of(seen) };
        let step =
            rules::next_for_member(&seen.replica, replay, source.as_source(), outside.map(Peer::as_source));
        let name = &source.replica.server;
        if step.is_disruptive() && instance.registry.is_unmanaged()? {
            return Ok(DEFERRED.to_owned());
        }
        match step {
            Step::Wait(why) => Ok(format!("not following {name}: {why}")),
            Step::Ask(why) => Ok(format!("not following {name}: {why}")),
            Step::Rebuild(why) => self.copy(instance, &seen.replica, Some(source), &why),
            Step::Rewind(fork) => {
                let primary = outside.unwrap_or(source);
                begin_replacing(
                    instance,
                    "rewinding, because the outside primary has abandoned some of its WAL",
                )?;
                let rewound = instance.postgres.rewind_to_upstream(primary, fork, seen.replayed);
                rewound.inspect_err(|_| self.has_failed_rewind = true)?;
                self.follow(instance, source, false)
            }
            Step::Follow | Step::Restore => self.follow(instance, source, leads),
        }
    }

    fn follow(&mut self, instance: &mut Instance<'_>, source: &Peer, uses_slot: bool) -> Result<String> {
        let (wanted, name) = (instance.parameters.upstream_slot.as_str(), &source.replica.server);
        // An outside standby that is promoted may lack the slot, and a stream without it is better than none.
        let has_slot = source.has_upstream_slot;
        instance.postgres.stream_from(source, if uses_slot && has_slot { wanted } else { "" })?;
        self.source = Some((name.clone(), source.upstream.history.end));
        Ok(match uses_slot && !wanted.is_empty() && !has_slot {
            true => {
                format!("following {name} without the slot {wanted}, which does not exist there (TSK-1988)")
            }
            false => format!("connecting to {name}"),
        })
    }

    /// The next round starts PostgreSQL.
    fn copy(
        &mut self,
        instance: &mut Instance<'_>,
        replica: &Replica,
        source: Option<&Peer>,
        why: &str,
    ) -> Result<String> {
        let own = instance.parameters.major_version()?;
        if let Some(Peer { version, replica, .. }) = source.filter(|source| source.version != own) {
            return Ok(format!(
                "{} has PostgreSQL {version}, but bindir has version {own} (TSK-1988)",
                replica.server
            ));
        }
        let copy = |instance: &mut Instance<'_>, method| instance.postgres.copy_upstream(source, method);
        let copied =
            self.copier.run(instance, (source, why, rules::is_copy(replica)), begin_replacing, copy)?;
        if let Err(status) = copied {
            return Ok(status);
        }
        instance.hurry();
        source.map_or(Ok("starting".to_owned()), |source| self.follow(instance, source, false))
    }
}

fn replay_of(seen: &Observation) -> Replay {
    Replay {
        replayed: seen.replayed,
        unchanged: seen.unchanged,
        is_streaming: seen.is_streaming(),
        ..Replay::default()
    }
}

fn start(instance: &mut Instance<'_>) -> Result<String> {
    instance.readable.set(false);
    instance.hurry();
    let postgres = &mut instance.postgres;
    start_status(
        postgres
            .apply_configuration(&instance.members)
            .and_then(|()| postgres.start_for(Purpose::StandbyCluster)),
    )
}

/// Confirms with a quorum that the cluster has not been promoted, before the data is touched. The leader keeps its role,
/// because every server may have the same work to do.
fn begin_replacing(instance: &mut Instance<'_>, what: &str) -> Result<()> {
    instance.snapshot = instance.registry.read()?;
    if instance.snapshot.record().is_some() {
        return fail("the cluster has been promoted");
    }
    if !instance.runtime.is_leading() {
        instance.set_score(FORBIDDEN_SCORE)?;
    }
    instance.set_report(None)?;
    instance.readable.set(false);
    instance.report(&format!("{what} (TSK-1965)"));
    Ok(())
}

/// Makes this replica the one that the group's next start promotes. Returns `false` while WAL is still arriving.
pub(super) fn promote_cluster(
    instance: &mut Instance<'_>,
    seen: &Observation,
    consent: Consent,
    is_dry_run: bool,
) -> Result<bool> {
    let peers: Vec<Peer> = upstream::ask_all(instance.parameters).into_iter().flatten().collect();
    let outside: Vec<_> = peers.iter().map(|peer| (peer.replica.server.as_str(), peer.as_source())).collect();
    let received = seen.replica.history.as_ref().map(|history| history.end);
    let has_shutdown = received.map_or(Ok(false), |end| instance.postgres.ends_with_shutdown(end))?;
    let unknown = upstream::silent_host(instance.parameters, &peers);
    let evidence =
        Evidence { outside: &outside, unknown: unknown.as_deref(), ends_with_shutdown: has_shutdown };
    let is_ready = rules::is_ready_for_promotion(&seen.replica, replay_of(seen), evidence, consent);
    if !is_ready.or_else(fail)? {
        return Ok(false);
    }
    if is_dry_run {
        return Ok(true);
    }
    instance.report("leaving its upstream");
    instance.readable.set(false);
    // Only a restart ends the reading of the archive.
    instance.postgres.stop_for_restart()?;
    let Observation { replica, replayed, .. } = finish_replay(&mut instance.postgres)?;
    let end = replica.history.as_ref().map(|History { end, .. }| Position { lsn: replayed, ..*end });
    let needed = if has_shutdown { received.map(|end| end.lsn) } else { Some(seen.replayed) };
    let term = instance.registry.next_sequence(None);
    let record =
        end.filter(|end| Some(end.lsn) >= needed).and_then(|end| rules::first_record(&replica, end, term));
    let Some(record) = record else {
        return fail("it has not replayed its WAL after a restart; see PostgreSQL's log");
    };
    if instance.registry.read()?.record().is_some() {
        return fail("another server has been promoted");
    }
    instance.snapshot = instance.registry.commit(&record)?;
    Ok(true)
}
