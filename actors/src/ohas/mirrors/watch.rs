//! Checks every second that a volume's data path responds.

use std::{sync::Arc, time::Duration};

use ractor::ActorRef;
use tokio::{task::JoinHandle, time};

use super::mirror_actor::MirrorMsg;
use crate::{
    ports::volumes::{VolumeEvent, VolumePath},
    task,
};

const INTERVAL: Duration = Duration::from_secs(1);

/// A slower response is reported.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs until the data path ends, and reports that to the actor as a data path event.
pub fn watch(path: Arc<dyn VolumePath>, actor: ActorRef<MirrorMsg>) -> JoinHandle<()> {
    task::spawn(async move {
        loop {
            time::sleep(INTERVAL).await;
            let mut answer = path.answers();
            let answered = match time::timeout(RESPONSE_TIMEOUT, &mut answer).await {
                Ok(answered) => answered,
                Err(_) => {
                    let _gone = actor.cast(MirrorMsg::Answers(false));
                    let answered = answer.await;
                    let _gone = actor.cast(MirrorMsg::Answers(true));
                    answered
                }
            };
            if let Err(error) = answered {
                let ended = VolumeEvent::Ended { why: error.to_string() };
                let _gone = actor.cast(MirrorMsg::Path(ended));
                return;
            }
            let _gone = actor.cast(MirrorMsg::Tick);
        }
    })
}
