//! The steps of the model. Each returns `None` if it is not possible.

use super::{Rules, SERVERS, Servers, Session, World, bit, each};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Write,
    /// The write reaches the cache of a replica's drive.
    Arrive(usize),
    Flush(usize),
    /// The write is durable wherever it was sent. With `min_replicas = 1`, that acknowledges it.
    Complete,
    Acknowledge,
    /// The primary clears its dirty bits for the replicas that have flushed everything.
    Settle,
    Checkpoint(usize),
    /// A secondary learns that a peer has its checkpoint too.
    Confirm {
        secondary: usize,
        peer: usize,
    },
    Connect(usize),
    Copy(usize),
    FinishResync(usize),
    /// The primary continues without a replica that it does not reach.
    Outdate(usize),
    LoseStream(usize),
    LosePower(usize),
    Boot(usize),
    Promote(usize),
    Close,
    Push(Servers),
}

impl Step {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        use Step::*;
        let on_one_server = [
            Arrive,
            Flush,
            Checkpoint,
            Connect,
            Copy,
            FinishResync,
            Outdate,
            LoseStream,
            LosePower,
            Boot,
            Promote,
        ];
        let pairs =
            (0..SERVERS).flat_map(|secondary| (0..SERVERS).map(move |peer| Confirm { secondary, peer }));
        let sets = (0..bit(SERVERS)).filter(|set| (2..=3).contains(&set.count_ones()));
        [Write, Complete, Acknowledge, Settle, Close]
            .into_iter()
            .chain(on_one_server.into_iter().flat_map(|step| (0..SERVERS).map(step)))
            .chain(pairs)
            .chain(sets.map(Push))
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}

impl World {
    pub(super) fn perform(&mut self, step: Step, rules: Rules, min_replicas: u32) -> Option<()> {
        match step {
            Step::Write => self.write()?,
            Step::Arrive(server) => self.arrive(server, rules)?,
            Step::Flush(server) => self.flush(server),
            Step::Complete => {
                require(self.serving().is_some() && self.in_flight == Some(0))?;
                require(each(self.good).all(|server| self.is_flushed(server)))?;
                (self.is_held, self.in_flight) = (true, None);
                if min_replicas == 1 {
                    self.acknowledge(rules, min_replicas)?;
                }
            }
            Step::Acknowledge => self.acknowledge(rules, min_replicas)?,
            Step::Settle => self.settle()?,
            Step::Checkpoint(secondary) => self.checkpoint(secondary)?,
            Step::Confirm { secondary, peer } => self.confirm(secondary, peer, rules)?,
            Step::Connect(server) => self.connect(server, rules)?,
            Step::Copy(target) => {
                require(self.replicas[target].session == Session::Copying && self.in_flight.is_none())?;
                self.replicas[target].cached = self.replicas[self.primary?].cached;
                self.replicas[target].session = Session::Copied;
            }
            Step::FinishResync(target) => self.finish_resync(target)?,
            Step::Outdate(server) => {
                require(self.primary? != server && self.replicas[server].session == Session::None)?;
                require(self.good & bit(server) != 0)?;
                if self.replicas[server].is_up {
                    self.fault()?;
                }
                self.good &= !bit(server);
            }
            Step::LoseStream(server) => {
                require(self.replicas[server].session != Session::None)?;
                self.fault()?;
                self.end_session(server);
            }
            Step::LosePower(server) => self.lose_power(server)?,
            Step::Boot(server) => self.replicas[server].is_up = true,
            Step::Promote(server) => {
                require(
                    self.primary.is_none()
                        && self.replicas[server].is_up
                        && self.good & self.members() & bit(server) != 0,
                )?;
                self.flush(server);
                self.primary = Some(server);
            }
            Step::Close => self.close(rules)?,
            Step::Push(requested) => self.push(requested, rules)?,
        }
        self.release_former_members();
        Some(())
    }

    fn write(&mut self) -> Option<()> {
        let primary = self.serving().filter(|_| self.in_flight.is_none() && !self.is_held)?;
        spend(&mut self.left.writes)?;
        self.replicas[primary].dirty = self.members() & !bit(primary);
        self.last_write += 1;
        self.in_flight = Some(bit(primary) | self.with_session(|session| session != Session::None));
        self.readable = None;
        Some(())
    }

    fn acknowledge(&mut self, rules: Rules, min_replicas: u32) -> Option<()> {
        let is_counted = |session| {
            session == Session::InSync || session != Session::None && !rules.counts_only_replicas_in_sync
        };
        let counted = self.primary_bit() | self.with_session(is_counted);
        require(self.is_held && (counted.count_ones() >= min_replicas || !rules.holds_below_minimum))?;
        (self.acknowledged, self.is_held) = (self.last_write, false);
        Some(())
    }

    fn arrive(&mut self, server: usize, rules: Rules) -> Option<()> {
        let waiting = self.in_flight.filter(|waiting| waiting & bit(server) != 0)?;
        self.in_flight = Some(waiting & !bit(server));
        if self.primary != Some(server) && rules.secondaries_mark_writes {
            self.mark_for_other_secondaries(server);
        }
        self.replicas[server].cached = self.last_write;
        Some(())
    }

    fn mark_for_other_secondaries(&mut self, server: usize) {
        self.replicas[server].dirty |= self.members() & !bit(server) & !self.primary_bit();
    }

    fn flush(&mut self, server: usize) {
        self.replicas[server].durable = self.replicas[server].cached;
    }

    fn is_flushed(&self, server: usize) -> bool {
        self.replicas[server].durable == self.replicas[server].cached
    }

    fn settle(&mut self) -> Option<()> {
        let primary = self.primary.filter(|primary| self.in_flight.is_none() && self.is_flushed(*primary))?;
        let settled: Servers = each(self.in_sync()).filter(|server| self.is_flushed(*server)).map(bit).sum();
        self.replicas[primary].dirty &= !settled;
        Some(())
    }

    /// The request follows the earlier writes on the stream.
    fn checkpoint(&mut self, secondary: usize) -> Option<()> {
        let has_earlier_writes = self.in_flight.is_none_or(|waiting| waiting & bit(secondary) == 0);
        let replica = &mut self.replicas[secondary];
        require(replica.session == Session::InSync && has_earlier_writes && replica.dirty != 0)?;
        replica.checkpoint = Some(replica.cached);
        Some(())
    }

    fn confirm(&mut self, secondary: usize, peer: usize, rules: Rules) -> Option<()> {
        let checkpoint = self.replicas[secondary].checkpoint?;
        require(peer != secondary && self.replicas[peer].session == Session::InSync)?;
        let is_durable = [secondary, peer].iter().all(|server| self.replicas[*server].durable >= checkpoint);
        require(is_durable || !rules.confirms_after_flush)?;
        let replica = &mut self.replicas[secondary];
        if replica.cached == checkpoint || !rules.keeps_later_writes {
            replica.dirty &= !bit(peer);
        }
        replica.checkpoint = None;
        Some(())
    }

    /// The handshake. A replica that may differ is outdated before its resync begins (R30).
    fn connect(&mut self, server: usize, rules: Rules) -> Option<()> {
        let primary = self.primary.filter(|primary| *primary != server)?;
        let replica = self.replicas[server];
        require(replica.is_up && replica.session == Session::None && self.members() & bit(server) != 0)?;
        let may_differ = (self.replicas[primary].dirty | self.compare) & bit(server) != 0
            || replica.dirty & bit(primary) != 0;
        if !may_differ && self.good & bit(server) != 0 {
            self.replicas[server].session = Session::InSync;
            return Some(());
        }
        self.good &= !bit(server);
        self.replicas[server].session = if may_differ { Session::Copying } else { Session::Copied };
        if may_differ {
            self.replicas[primary].dirty |= bit(server);
            if rules.target_marks_resync {
                self.mark_for_other_secondaries(server);
            }
        }
        Some(())
    }

    fn finish_resync(&mut self, target: usize) -> Option<()> {
        let primary = self.primary?;
        require(self.replicas[target].session == Session::Copied && self.in_flight.is_none())?;
        self.flush(target);
        self.replicas[primary].dirty &= !bit(target);
        self.replicas[target].dirty &= !bit(primary);
        self.replicas[target].session = Session::InSync;
        self.good |= bit(target);
        self.compare &= !bit(target);
        Some(())
    }

    fn fault(&mut self) -> Option<()> {
        self.promised_replicas = 0;
        spend(&mut self.left.faults)
    }

    /// A write that has not arrived never does.
    fn end_session(&mut self, server: usize) {
        (self.replicas[server].session, self.replicas[server].checkpoint) = (Session::None, None);
        self.in_flight = self.in_flight.map(|waiting| waiting & !bit(server));
    }

    fn end_term(&mut self) {
        (0..SERVERS).for_each(|server| self.end_session(server));
        (self.primary, self.in_flight, self.is_held) = (None, None, false);
    }

    fn lose_power(&mut self, server: usize) -> Option<()> {
        require(self.replicas[server].is_up && (self.members() | self.primary_bit()) & bit(server) != 0)?;
        self.fault()?;
        self.end_session(server);
        if self.primary == Some(server) {
            self.end_term();
        }
        let replica = &mut self.replicas[server];
        (replica.is_up, replica.cached) = (false, replica.durable);
        Some(())
    }

    fn close(&mut self, rules: Rules) -> Option<()> {
        require(self.serving().is_some() && self.in_flight.is_none())?;
        spend(&mut self.left.switchovers)?;
        self.promise_replicas(self.members());
        each(self.good).for_each(|server| self.flush(server));
        self.settle()?;
        let in_sync = self.in_sync();
        for secondary in each(in_sync).filter(|_| rules.confirms_at_close) {
            self.replicas[secondary].dirty &= !in_sync;
        }
        self.end_term();
        Some(())
    }

    /// Only while no fault is outstanding, and for no more replicas than the operator wants. A primary that an earlier push
    /// has removed does not count.
    fn promise_replicas(&mut self, members: Servers) {
        let before = if self.serving().is_some() {
            (self.good & members).count_ones()
        } else {
            self.promised_replicas
        };
        self.promised_replicas = before.min(self.requested.count_ones());
    }

    fn push(&mut self, requested: Servers, rules: Rules) -> Option<()> {
        require(requested != self.requested && requested & self.good != 0)?;
        spend(&mut self.left.pushes)?;
        let (before, replaced) = (self.members(), self.members() & self.good & !requested);
        let is_moving = requested & !self.good != 0 && rules.keeps_replaced_server;
        self.requested = requested;
        self.retiring = each(replaced & self.primary_bit())
            .chain(each(replaced))
            .next()
            .filter(|_| is_moving)
            .map_or(0, bit);
        self.promise_replicas(before);
        if rules.compares_newcomers {
            self.compare |= requested & !before & !self.good;
        }
        Some(())
    }

    /// Ends a finished move, and forgets the servers that have left. A removed primary serves until it closes the volume.
    fn release_former_members(&mut self) {
        if self.requested & !self.good == 0 {
            self.retiring = 0;
        }
        let holders = self.members() | self.primary_bit();
        // The last up-to-date replica stays on record, so that an operator can request its server again.
        if self.good & holders != 0 {
            self.good &= holders;
        }
        each(!holders).for_each(|server| self.end_session(server));
        self.replicas.iter_mut().for_each(|replica| replica.dirty &= holders);
    }
}
