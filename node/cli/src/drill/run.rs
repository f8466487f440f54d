//! Follows a drill that has begun, and carries out the conductor's actions.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use tasuki_app::AppError;
use tasuki_core::{
    drill::{
        conductor::{Conductor, DrillAction, Observation},
        outage::outages,
        plan::DrillPlan,
        progress::DrillProgress,
    },
    ids::{GroupName, Revision},
    registry::state::GroupState,
};
use tasuki_rpc::client::Client;
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

use super::{
    client::Prober,
    report::{Course, Event, Lane, Tone},
    text,
};
use crate::output::Output;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The timeout of one call, and how long the node may fail to answer before the drill is given up.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);

/// Counts Ctrl-C and SIGTERM.
pub(super) struct Interrupts(Arc<AtomicU32>);

impl Interrupts {
    pub(super) fn listen() -> Result<Self, AppError> {
        let count = Arc::<AtomicU32>::default();
        for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
            let mut signals =
                signal(kind).map_err(|error| AppError::Failed(format!("cannot catch signals: {error}")))?;
            let count = count.clone();
            tokio::spawn(async move {
                while signals.recv().await.is_some() {
                    count.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        Ok(Self(count))
    }
}

pub(super) struct Run<'a> {
    pub(super) out: Output,
    pub(super) client: &'a Client,
    pub(super) plan: &'a DrillPlan,
    pub(super) id: Revision,
    pub(super) prober: &'a Prober,
    pub(super) interrupts: Interrupts,
}

impl Run<'_> {
    pub(super) async fn conduct(&self, began_ms: u64, limit: Duration) -> Course {
        let mut conductor = Conductor::new(self.plan, limit, began_ms);
        let mut events = self.initial_events();
        self.note(&mut events, Lane::Drill, Tone::Changing, "the drill has begun".to_owned());
        let (mut progress, mut heard_ms) = (DrillProgress::default(), began_ms);
        let (restore, ended) = loop {
            match bounded(self.client.drill_progress(self.id)).await {
                Ok(now) => {
                    heard_ms = self.prober.now_ms();
                    self.note_changes(&mut events, &progress, &now);
                    progress = now;
                }
                Err(error) if Duration::from_millis(self.prober.now_ms() - heard_ms) >= NODE_TIMEOUT => {
                    progress.trouble = Some(format!("{} does not report on it: {error}", self.plan.client));
                    (progress.hands_off, progress.restored) = (true, false);
                }
                // The node may be restarting. What it said last is no ground for a move.
                Err(_) => (progress.movable, progress.restored) = (Vec::new(), false),
            }
            let now_ms = self.prober.now_ms();
            let action = conductor.on(Observation {
                now_ms,
                progress: &progress,
                answered_ms: self.prober.answered_ms().unwrap_or(now_ms),
                interrupts: self.interrupts.0.load(Ordering::Relaxed),
            });
            match action {
                DrillAction::Wait => {}
                DrillAction::Abort => self.abort(&mut events, &conductor).await,
                DrillAction::MoveBack(groups) => self.move_back(&mut events, &progress, &groups).await,
                DrillAction::End { restore } => {
                    break (restore, bounded(self.client.drill_end(self.id, restore)).await);
                }
            }
            sleep(POLL_INTERVAL).await;
        };
        let length_ms = self.prober.now_ms();
        Course {
            id: self.id,
            began_ms,
            length_ms,
            outages: outages(&self.prober.attempts(), length_ms),
            counts_restored: restore && ended.is_ok(),
            end_error: ended.err().map(|error| error.to_string()),
            conductor,
            progress,
            events,
        }
    }

    async fn abort(&self, events: &mut Vec<Event>, conductor: &Conductor) {
        let why = conductor.problem.as_ref().map(ToString::to_string).unwrap_or_default();
        self.note(events, Lane::Drill, Tone::Down, format!("aborting, because {why}"));
        self.out.say("restoring the placement once the fault has ended; Ctrl-C leaves that to you");
        if let Err(error) = bounded(self.client.drill_abort(self.id)).await {
            self.note(events, Lane::Drill, Tone::Down, format!("the abort was not recorded: {error}"));
        }
    }

    async fn move_back(&self, events: &mut Vec<Event>, progress: &DrillProgress, groups: &[GroupName]) {
        for one in progress.groups.iter().filter(|one| groups.contains(&one.group)) {
            let (group, home) = (&one.group, &one.home);
            let because = "restoring the placement after a drill".to_owned();
            match bounded(self.client.group_move(group.clone(), Some(home.clone()), false, because)).await {
                Ok(_) => {
                    return self.note(
                        events,
                        Lane::Drill,
                        Tone::Changing,
                        format!("moving {group} back to {home}"),
                    );
                }
                Err(error) => {
                    let text = format!("{group} cannot move back yet: {error}");
                    if events.iter().all(|event| event.text != text) {
                        self.note(events, Lane::Drill, Tone::Changing, text);
                    }
                }
            }
        }
    }

    fn initial_events(&self) -> Vec<Event> {
        let up = |lane, text| Event { at_ms: 0, lane, tone: Tone::Up, text };
        let server = &self.plan.server;
        let groups = self.plan.affected.iter();
        let groups = groups.map(|one| {
            up(Lane::Group(one.group.clone()), format!("{} is Online on {}", one.group, one.from))
        });
        [up(Lane::Server(server.clone()), format!("{server} is up"))].into_iter().chain(groups).collect()
    }

    fn note_changes(&self, events: &mut Vec<Event>, before: &DrillProgress, now: &DrillProgress) {
        if now.injected && !before.injected {
            self.note(events, Lane::Drill, Tone::Down, "the registry confirms the fault".to_owned());
        }
        let server = &self.plan.server;
        let (tone, what) = if now.server_ready { (Tone::Up, "up") } else { (Tone::Down, "lost") };
        let server = (Lane::Server(server.clone()), tone, format!("{server} is {what}"));
        let groups = now.groups.iter().map(|one| {
            let tone = match one.state {
                GroupState::Online => Tone::Up,
                GroupState::Offline | GroupState::Error => Tone::Down,
                _ => Tone::Changing,
            };
            let on = one.server.as_ref().map_or_else(String::new, |server| format!(" on {server}"));
            (Lane::Group(one.group.clone()), tone, format!("{} is {}{on}", one.group, one.state))
        });
        for (lane, tone, text) in [server].into_iter().chain(groups) {
            if events.iter().rfind(|event| event.lane == lane).is_none_or(|last| last.text != text) {
                self.note(events, lane, tone, text);
            }
        }
        if now.recovered && !before.recovered && !before.not_restarted.is_empty() {
            self.note(events, Lane::Drill, Tone::Up, "the killed resources are online again".to_owned());
        }
    }

    fn note(&self, events: &mut Vec<Event>, lane: Lane, tone: Tone, text: String) {
        let event = Event { at_ms: self.prober.now_ms(), lane, tone, text };
        self.out.say(&format!("{:>9}  {}", text::seconds(event.at_ms), event.text));
        events.push(event);
    }
}

async fn bounded<T>(call: impl Future<Output = Result<T, AppError>>) -> Result<T, AppError> {
    let late = || AppError::Unreachable(format!("no answer within {NODE_TIMEOUT:?}"));
    timeout(NODE_TIMEOUT, call).await.unwrap_or_else(|_| Err(late()))
}
