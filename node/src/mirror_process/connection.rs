//! The node's connection to the mirror process: matches replies to requests, and notices a death or a hang.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tasuki_actors::ports::volumes::{VolumeError, VolumeEvent};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::{UnixStream, unix::OwnedReadHalf},
    sync::{mpsc, oneshot},
    time::{sleep, timeout},
};

use super::protocol::{Request, RequestId, Status, ToMirror, ToNode, write_lines};

const PING_INTERVAL: Duration = Duration::from_secs(1);
/// A mirror process that leaves a ping unanswered for this many intervals is killed. They are counted, so that a pause
/// of the whole machine is one.
const MAX_SILENT_INTERVALS: u32 = 10;

pub struct Connection {
    outgoing: mpsc::UnboundedSender<ToMirror>,
    /// `None` once the connection has ended.
    state: Mutex<Option<Waiting>>,
}

#[derive(Default)]
struct Waiting {
    last_id: RequestId,
    replies: BTreeMap<RequestId, oneshot::Sender<Result<Value, VolumeError>>>,
    replicas: BTreeMap<RequestId, Subscriber>,
}

/// Where a replica's status and events go.
pub struct Subscriber {
    pub status: Arc<Mutex<Option<Status>>>,
    pub events: mpsc::UnboundedSender<VolumeEvent>,
}

impl Connection {
    pub fn over(stream: UnixStream) -> io::Result<Arc<Self>> {
        let pid = stream.peer_cred()?.pid().filter(|pid| *pid > 0).map(Pid::from_raw);
        let (read, write) = stream.into_split();
        let (outgoing, messages) = mpsc::unbounded_channel();
        let connection = Arc::new(Self { outgoing, state: Mutex::new(Some(Waiting::default())) });
        let this = connection.clone();
        tokio::spawn(async move {
            let why = tokio::select! {
                () = this.read_messages(read) => "the mirror process has ended",
                _ = write_lines(write, messages) => "the mirror process has ended",
                () = this.until_hung() => {
                    let _it_has_just_ended = pid.map(|pid| kill(pid, Signal::SIGKILL));
                    "the mirror process hung, and was killed"
                }
            };
            for replica in this.state().take().into_iter().flat_map(|waiting| waiting.replicas.into_values())
            {
                let _its_actor_is_gone = replica.events.send(VolumeEvent::Ended { why: why.to_owned() });
            }
        });
        Ok(connection)
    }

    fn state(&self) -> MutexGuard<'_, Option<Waiting>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn is_open(&self) -> bool {
        self.state().is_some()
    }

    /// Sends a request at once. A `subscriber` gets the messages for the replica that it opens.
    pub fn send<T: DeserializeOwned>(
        &self,
        request: Request,
        subscriber: Option<Subscriber>,
    ) -> (RequestId, impl Future<Output = Result<T, VolumeError>> + use<T>) {
        let (reply, replied) = oneshot::channel();
        let id = self.state().as_mut().map_or(0, |waiting| {
            waiting.last_id += 1;
            let id = waiting.last_id;
            waiting.replies.insert(id, reply);
            waiting.replicas.retain(|_, replica| !replica.events.is_closed());
            waiting.replicas.extend(subscriber.map(|subscriber| (id, subscriber)));
            let _its_end_drops_the_reply = self.outgoing.send(ToMirror { id, request });
            id
        });
        let result = async {
            let value = replied.await.map_err(|_| VolumeError::Ended)??;
            serde_json::from_value(value)
                .map_err(|error| VolumeError::Area(format!("the mirror process's reply: {error}")))
        };
        (id, result)
    }

    pub async fn ask(&self, request: Request) -> Result<(), VolumeError> {
        self.send(request, None).1.await
    }

    async fn read_messages(&self, socket: OwnedReadHalf) {
        let mut lines = BufReader::new(socket).lines();
        while let Ok(Some(line)) = lines.next_line().await {
            let mut state = self.state();
            let Some(Waiting { replies, replicas, .. }) = state.as_mut() else { return };
            match serde_json::from_str(&line) {
                Ok(ToNode::Reply(id, result)) => drop(replies.remove(&id).map(|reply| reply.send(result))),
                Ok(ToNode::Event(id, event)) => {
                    drop(replicas.get(&id).map(|replica| replica.events.send(event)))
                }
                Ok(ToNode::Status(id, status)) => {
                    if let Some(replica) = replicas.get(&id) {
                        *replica.status.lock().unwrap_or_else(PoisonError::into_inner) = Some(*status);
                    }
                }
                Err(error) => tracing::warn!(%error, "unknown message from the mirror process"),
            }
        }
    }

    async fn until_hung(&self) {
        loop {
            sleep(PING_INTERVAL).await;
            let (mut ping, mut silent) = (std::pin::pin!(self.ask(Request::Ping)), 0);
            while timeout(PING_INTERVAL, &mut ping).await.is_err() {
                silent += 1;
                if silent == MAX_SILENT_INTERVALS {
                    return;
                }
            }
        }
    }
}
