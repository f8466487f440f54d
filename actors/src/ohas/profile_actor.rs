//! Keeps this server's stored copies of the profile up to date with the registry.
//!
//! Started by the root supervisor; tracks the sequence number of the last saved profile. After a restart the
//! profile is saved again.

use std::{sync::Arc, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{config::profile::Profile, ids::Revision};

use crate::{context::Context, follow::TaskGuard, task};

/// Retry interval after a failed save.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub enum ProfileMsg {
    /// The registry has changed, or it is time to try again.
    Look,
    /// The result of saving the profile with this sequence number.
    Kept(Revision, Result<(), String>),
}

pub struct ProfileActor;

pub struct State {
    context: Arc<Context>,
    stored: Revision,
    busy: bool,
    _follow: [TaskGuard; 2],
}

impl Actor for ProfileActor {
    type Msg = ProfileMsg;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<ProfileMsg>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let follow = [
            TaskGuard::changes(context.registry.subscribe(), me.clone(), || ProfileMsg::Look),
            TaskGuard::beats(context.born, RETRY_INTERVAL, me, || ProfileMsg::Look),
        ];
        // The profile adopted at start-up is already saved, and an older registry must not replace it.
        let kept = context.ports.profile.adopted().map_or(Revision(0), |profile| profile.sequence);
        Ok(State { context, stored: kept, busy: false, _follow: follow })
    }

    async fn handle(
        &self,
        me: ActorRef<ProfileMsg>,
        message: ProfileMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            ProfileMsg::Look => state.reconcile(&me),
            ProfileMsg::Kept(sequence, outcome) => {
                state.busy = false;
                match outcome {
                    Ok(()) => {
                        state.stored = sequence;
                        state.context.tell("profile", "cluster", format!("profile {sequence} was saved"));
                        state.reconcile(&me); // it may have changed meanwhile
                    }
                    Err(error) => tracing::error!("cannot save the profile: {error}"),
                }
            }
        }
        Ok(())
    }
}

impl State {
    fn reconcile(&mut self, me: &ActorRef<ProfileMsg>) {
        let registry = self.context.state();
        if self.busy || Profile::sequence_of(&registry) <= self.stored {
            return;
        }
        let Some(profile) = Profile::of(&registry) else { return };
        self.busy = true;
        let (store, me) = (self.context.ports.profile.clone(), me.clone());
        task::spawn(async move {
            let sequence = profile.sequence;
            let outcome = store.keep(profile).await;
            let _ = me.cast(ProfileMsg::Kept(sequence, outcome));
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, PoisonError};

    use async_trait::async_trait;
    use tasuki_core::registry::{Command, state::ClusterMode};

    use super::*;
    use crate::{
        mock::{self, Machine},
        ports::ProfileStore,
    };

    /// Records the attempted saves, and fails the first.
    #[derive(Default)]
    struct Copies(Mutex<Vec<Revision>>);

    impl Copies {
        fn tried(&self) -> Vec<Revision> {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
        }
    }

    #[async_trait]
    impl ProfileStore for Copies {
        fn adopted(&self) -> Option<Arc<Profile>> {
            None
        }

        async fn keep(&self, profile: Profile) -> Result<(), String> {
            let mut tried = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            tried.push(profile.sequence);
            if tried.len() > 1 { Ok(()) } else { Err("the disk is full".into()) }
        }

        fn kept(&self) -> Option<String> {
            None
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_profile_is_kept_until_that_works_and_then_only_when_it_has_changed() {
        let (copies, config) = (Arc::new(Copies::default()), mock::with_a_group());
        let port = copies.clone();
        let context = mock::node_with(config.clone(), &Machine::new(), |ports| ports.profile = port);
        mock::found(&context).await;
        mock::start(ProfileActor, context.clone()).await;
        tokio::time::sleep(RETRY_INTERVAL * 3).await;
        let first = Profile::sequence_of(&context.state());
        assert_eq!(copies.tried(), [first, first]);
        mock::tell(&context, Command::SetMode { mode: ClusterMode::Suspended }).await.expect("suspended");
        tokio::time::sleep(RETRY_INTERVAL * 3).await;
        assert_eq!(copies.tried().len(), 2, "that is not in it");
        let mut changed = config;
        changed.settings.comment = "moved".into();
        mock::tell(&context, Command::SetConfig { config: changed }).await.expect("changed");
        tokio::time::sleep(RETRY_INTERVAL * 3).await;
        assert_eq!(copies.tried(), [first, first, Profile::sequence_of(&context.state())]);
    }
}
