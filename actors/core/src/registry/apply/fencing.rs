//! Applies fencing commands and tie-break notes.

use super::Change;
use crate::{
    config::ClusterConfig,
    ids::{FenceName, Incarnation, ServerName},
    membership::tie_break::Record,
    reason::Reason,
    registry::{
        Author, Key, Level, Refusal,
        fencing::{FenceTry, Fencing, FencingState, TRIES_LIMIT, TieBreakNote},
        former::shared_disks_of,
    },
    types::relies_on_watchdog,
};

impl Change<'_> {
    /// R15: numbers only increase, and `made` stays set while the store is the same.
    pub(super) fn note_tie_break(
        &mut self,
        record: &Record,
        made: bool,
        location: &str,
    ) -> Result<(), Refusal> {
        if self.state.lineage.as_ref() != Some(&record.lineage) {
            return Err(Refusal::OtherLineage(Some(record.lineage.clone())));
        }
        if let Some(known) = &self.state.tie_break
            && known.value.record.number > record.number
        {
            let (known, named) = (known.value.record.number, record.number);
            return Err(Refusal::OlderRecord { known, named });
        }
        let known = self.state.tie_break.as_ref().map(|known| &known.value);
        let made = made || known.is_some_and(|known| known.made && known.place == location);
        let note = TieBreakNote { record: record.clone(), made, place: location.to_owned() };
        if self.state.tie_break.as_ref().is_none_or(|known| known.value != note) {
            self.state.tie_break = Some(self.updated_item(note, Key::TieBreak, |s| s.tie_break.as_ref()));
        }
        Ok(())
    }

    pub(super) fn request_fence(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
        because: &str,
        author: &Author,
    ) -> Result<(), Refusal> {
        let presence = self.presence(server)?;
        if presence.incarnation != incarnation {
            let (named, current) = (incarnation, presence.incarnation);
            return Err(Refusal::OtherIncarnation { server: server.clone(), named, current });
        }
        let before = self.state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
        let mut tries = Vec::new();
        if let Some(before) = before.filter(|before| before.value.incarnation == incarnation) {
            match before.value.state {
                FencingState::Requested => return Err(Refusal::FencingUnderWay(server.clone())),
                FencingState::Confirmed { .. } => return Err(Refusal::AlreadyFenced(server.clone())),
                FencingState::Failed | FencingState::Lifted => tries.clone_from(&before.value.tries),
            }
        }
        self.record_fence_request(server, author)?;
        let state = FencingState::Requested;
        self.set_fencing(server, Fencing { incarnation, because: because.to_owned(), state, tries });
        Ok(())
    }

    pub(super) fn fence_attempted(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
        tried: &[(FenceName, Option<String>)],
        failed: bool,
    ) -> Result<(), Refusal> {
        let mut fencing = self.fencing_of(server, incarnation)?;
        for (device, error) in tried {
            let (device, error) = (device.clone(), error.clone());
            fencing.tries.push(FenceTry { device, at: self.at, error });
        }
        let surplus = fencing.tries.len().saturating_sub(TRIES_LIMIT);
        fencing.tries.drain(..surplus);
        if failed && fencing.state == FencingState::Requested {
            fencing.state = FencingState::Failed;
        }
        self.set_fencing(server, fencing);
        Ok(())
    }

    /// R5, R13: confirmed fencing proves that this incarnation has ended, so its lease is not waited for.
    pub(super) fn server_fenced(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
        by: &[FenceName],
    ) -> Result<(), Refusal> {
        let presence = self.presence(server)?;
        if presence.incarnation != incarnation {
            let (named, current) = (incarnation, presence.incarnation);
            return Err(Refusal::OtherIncarnation { server: server.clone(), named, current });
        }
        let has_ended = presence.has_ended();
        let known = self.fencing_of(server, incarnation).ok();
        let is_repeated = known.as_ref().is_some_and(|it| matches!(it.state, FencingState::Confirmed { .. }));
        if !is_repeated || by.is_empty() {
            self.plan_power_on(server, by)?;
        }
        let (because, tries) = known.map_or_else(Default::default, |known| (known.because, known.tries));
        let state = FencingState::Confirmed { by: by.to_vec() };
        self.set_fencing(server, Fencing { incarnation, because, state, tries });
        if !has_ended {
            let devices = by.iter().map(FenceName::as_str).collect::<Vec<_>>().join(" and ");
            let why = Reason::Fenced { server: server.clone(), by: devices };
            self.mark_down(server, why, &Reason::ServerGone { server: server.clone() });
        }
        // A reservation or a watchdog leaves exempt groups running. An operator confirms that the machine is off.
        if by.is_empty() || by.iter().any(|device| self.proves_off(device)) {
            self.end_exemptions_of(server);
        }
        Ok(())
    }

    pub(super) fn fence_lifted(&mut self, server: &ServerName) -> Result<(), Refusal> {
        let entry = self.state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
        let mut fencing = entry.ok_or_else(|| Refusal::NotFenced(server.clone()))?.value.clone();
        if !matches!(fencing.state, FencingState::Confirmed { .. } | FencingState::Failed) {
            return Err(Refusal::NotFenced(server.clone()));
        }
        fencing.state = FencingState::Lifted;
        self.set_fencing(server, fencing);
        Ok(())
    }

    /// The server has started. An unconfirmed fencing of its previous incarnation is abandoned; a confirmed
    /// one lasts until it is lifted. If the machine has not rebooted, it was never powered off, which is
    /// recorded as a failed try.
    pub(super) fn update_fencing_on_start(&mut self, server: &ServerName, rebooted: bool) {
        self.abandon_fencing(server);
        let entry = self.state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
        let Some(mut fencing) = entry.map(|entry| entry.value.clone()) else { return };
        let FencingState::Confirmed { by } = &fencing.state else { return };
        let proves = |device: &&FenceName| self.proves_off(device);
        let Some(device) = by.iter().find(proves).filter(|_| !rebooted).cloned() else { return };
        let error = format!("{server} came back without having booted: this device did not switch it off");
        fencing.tries.push(FenceTry { device, at: self.at, error: Some(error) });
        let surplus = fencing.tries.len().saturating_sub(TRIES_LIMIT);
        fencing.tries.drain(..surplus);
        self.set_fencing(server, fencing);
    }

    /// R37: a guard lets its machine be reset for a disk only while it knows that its watchdog is the fence. Where
    /// `config` is about to change that, the watchdog confirms nothing until its server has reported it again.
    pub(super) fn withdraw_watchdog_reports(&mut self, config: &ClusterConfig) {
        if self.state.level() < Level::SHARED_DISKS {
            return;
        }
        for (server, new) in &config.servers {
            let state = &*self.state;
            let (Some(settings), Some(old)) = (&state.settings, state.servers.get(server)) else { continue };
            let is_outdated = state.presence(server).is_some_and(|presence| presence.watchdog.is_some())
                && shared_disks_of(state, server).iter().any(|disk| {
                    relies_on_watchdog(&settings.value, &old.config.value.fencing, disk)
                        != relies_on_watchdog(&config.settings, &new.fencing, disk)
                });
            if is_outdated && let Some(bound) = state.lease_bound(server) {
                self.change_presence(server, |presence| presence.watchdog = None);
                self.set_lease_bound(server, bound);
            }
        }
    }

    fn proves_off(&self, device: &FenceName) -> bool {
        let fences = self.state.settings.as_ref().map(|settings| &settings.value.fences);
        fences.and_then(|fences| fences.get(device)).is_some_and(|config| config.kind.proves_off())
    }

    /// Abandons a fencing whose target stopped or restarted before it was confirmed.
    pub(super) fn abandon_fencing(&mut self, server: &ServerName) {
        let entry = self.state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
        let Some(mut fencing) = entry.map(|entry| entry.value.clone()) else { return };
        if matches!(fencing.state, FencingState::Requested | FencingState::Failed) {
            fencing.state = FencingState::Lifted;
            self.set_fencing(server, fencing);
        }
    }

    fn fencing_of(&self, server: &ServerName, incarnation: Incarnation) -> Result<Fencing, Refusal> {
        let entry = self.state.servers.get(server).and_then(|entry| entry.fencing.as_ref());
        let fencing = entry.map(|entry| entry.value.clone());
        fencing
            .filter(|fencing| fencing.incarnation == incarnation)
            .ok_or_else(|| Refusal::NotFenced(server.clone()))
    }

    fn set_fencing(&mut self, server: &ServerName, fencing: Fencing) {
        let key = Key::Fencing(server.clone());
        let item = self.updated_item(fencing, key, |s| s.servers.get(server)?.fencing.as_ref());
        if let Some(entry) = self.state.servers.get_mut(server) {
            entry.fencing = Some(item);
        }
    }
}
