//! The mirror process's side of the socket. It serves one node at a time, on one thread.

use std::{
    collections::BTreeMap,
    fs, io,
    os::unix::fs::PermissionsExt as _,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use futures::FutureExt as _;
use serde_json::Value;
use tasuki_actors::ports::{
    Volumes as _,
    volumes::{VolumeError, VolumeEvent, VolumePath, VolumeSpec},
};
use tasuki_core::{ids::VolumeName, registry::State};
use tasuki_identity::Identity;
use tasuki_net::peer::Cuts;
use tasuki_system::{clock, guard::LeaseReader, layout::Layout};
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::{UnixListener, UnixStream},
    sync::{mpsc, watch},
    time::timeout,
};

use super::{
    protocol::{Call, OpenRequest, Request, RequestId, Settings, ToMirror, ToNode, write_lines},
    replica::{Reporter, perform, reply},
};
use crate::ports::SystemVolumes;

/// Without a node, the socket is checked this often: a cleanup job may have deleted it.
const SOCKET_CHECK_INTERVAL: Duration = Duration::from_millis(20);

type Node = mpsc::UnboundedSender<ToNode>;

struct Server {
    layout: Layout,
    cuts: Arc<Cuts>,
    credentials: watch::Sender<Arc<State>>,
    /// Started with the first node's keys.
    volumes: Mutex<Option<(Identity, Arc<SystemVolumes>)>>,
    replicas: Mutex<BTreeMap<VolumeName, Replica>>,
    /// Held while a replica is opened, so that a second request for it adopts the result.
    opening: Mutex<BTreeMap<VolumeName, Arc<tokio::sync::Mutex<()>>>>,
}

struct Replica {
    spec: VolumeSpec,
    path: Arc<dyn VolumePath>,
    /// The connected node, once it has asked for this replica.
    reporter: Option<Arc<Reporter>>,
}

pub async fn serve(layout: Layout) -> io::Result<!> {
    let socket = layout.mirror_socket();
    let server = Arc::new(Server {
        layout,
        cuts: Cuts::from_environment(),
        credentials: watch::Sender::default(),
        volumes: Mutex::default(),
        replicas: Mutex::default(),
        opening: Mutex::default(),
    });
    let listen = || {
        let _there_may_be_none = fs::remove_file(&socket);
        let listener = UnixListener::bind(&socket)?;
        fs::set_permissions(&socket, fs::Permissions::from_mode(0o600)).map(|()| listener)
    };
    let mut listener = listen()?;
    loop {
        match timeout(SOCKET_CHECK_INTERVAL, listener.accept()).await {
            // R46: the next node is accepted only when this one is gone, and none of its requests is left to read.
            Ok(Ok((stream, _))) => server.serve_node(stream).await,
            Ok(Err(error)) => {
                tracing::warn!(%error, "cannot accept a node's connection");
                tokio::time::sleep(SOCKET_CHECK_INTERVAL).await;
            }
            Err(_) if socket.exists() => {}
            Err(_) => listener = listen().unwrap_or(listener),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Server {
    async fn serve_node(self: &Arc<Self>, stream: UnixStream) {
        let (read, write) = stream.into_split();
        let (node, messages) = mpsc::unbounded_channel();
        let read_requests = async {
            let mut lines = BufReader::new(read).lines();
            while let Ok(Some(line)) = lines.next_line().await {
                let Ok(ToMirror::<Value> { id, request }) = serde_json::from_str(&line) else { return };
                match serde_json::from_value(request) {
                    Ok(request) => self.start(id, request, &node),
                    Err(error) => {
                        let why =
                            format!("the mirror process is older than the node; restart the guard ({error})");
                        let _the_node_is_gone = node.send(ToNode::Reply(id, Err(VolumeError::Area(why))));
                    }
                }
            }
        };
        tokio::select! {
            () = read_requests => {}
            _the_node_is_gone = write_lines(write, messages) => {}
        }
        lock(&self.replicas).values_mut().for_each(|replica| replica.reporter = None);
    }

    fn start(self: &Arc<Self>, id: RequestId, request: Request, node: &Node) {
        let result = match request {
            Request::Configure(settings) => self
                .configure(*settings)
                .map(|()| Value::Null)
                .map_err(|error| VolumeError::Area(error.to_string())),
            Request::Credentials(state) => {
                self.credentials.send_replace(state.into());
                Ok(Value::Null)
            }
            Request::Ping | Request::CanForce => Ok(Value::Null),
            Request::Listen(at) => match &*lock(&self.volumes) {
                Some((_, volumes)) => volumes.listen_at(&at).map(|()| Value::Null),
                None => Err(VolumeError::Ended),
            },
            Request::CloseUnclaimed(keep) => {
                self.close_unclaimed(&keep);
                Ok(Value::Null)
            }
            Request::Open(request) => {
                let (server, node) = (self.clone(), node.clone());
                return drop(tokio::spawn(async move {
                    if let Err(error) = server.open(id, *request, &node).await {
                        let _the_node_is_gone = node.send(ToNode::Reply(id, Err(error)));
                    }
                }));
            }
            Request::Call(replica, call) => match self.reporter_for(replica, matches!(call, Call::Close)) {
                Some(reporter) => {
                    // A snapshot changes the status of other replicas too.
                    let server = matches!(call, Call::Snapshot(_)).then(|| self.clone());
                    let mut call = Box::pin(async move {
                        let result = perform(&*reporter.path, call).await;
                        if let Some(server) = server {
                            let replicas = lock(&server.replicas);
                            replicas.values().flat_map(|it| &it.reporter).for_each(|it| it.send_status());
                        }
                        reporter.send(ToNode::Reply(id, result));
                    });
                    // The first poll is here, so that calls reach the data path in order.
                    if (&mut call).now_or_never().is_none() {
                        tokio::spawn(call);
                    }
                    return;
                }
                None => Err(VolumeError::Ended),
            },
        };
        let _the_node_is_gone = node.send(ToNode::Reply(id, result));
    }

    fn configure(&self, Settings { keys, timing, networks }: Settings) -> io::Result<()> {
        self.cuts.set_addresses(networks);
        let mut started = lock(&self.volumes);
        if let Some((identity, volumes)) = &*started {
            volumes.set_times(&timing);
            return identity.take_over(&keys).map_err(io::Error::other);
        }
        let identity = Identity::from_handover(&keys).map_err(io::Error::other)?;
        let lease = LeaseReader::new(&self.layout, clock::boot_id()?);
        let volumes = SystemVolumes::start(&identity, &timing, self.cuts.clone(), &self.layout)?;
        volumes.follow(self.credentials.subscribe());
        identity.follow(self.credentials.subscribe());
        *started = Some((identity, Arc::new(volumes.held_while(move || !lease.is_valid()))));
        Ok(())
    }

    /// With `forget`, no later request finds that replica.
    fn reporter_for(&self, id: RequestId, forget: bool) -> Option<Arc<Reporter>> {
        let mut replicas = lock(&self.replicas);
        let (name, reporter) = replicas.iter().find_map(|(name, replica)| {
            Some((name.clone(), replica.reporter.clone().filter(|reporter| reporter.id() == id)?))
        })?;
        if forget {
            replicas.remove(&name);
        }
        Some(reporter)
    }

    /// Replies, unless it fails.
    async fn open(
        self: &Arc<Self>,
        id: RequestId,
        request: OpenRequest,
        node: &Node,
    ) -> Result<(), VolumeError> {
        let (standing, spec) = (request.standing(), request.spec);
        let (name, turn) =
            (spec.volume.clone(), lock(&self.opening).entry(spec.volume.clone()).or_default().clone());
        let _turn = turn.lock().await;
        let adopted = self.find_alive(&name).await;
        let events = match adopted {
            Some(_) => None,
            None => {
                let volumes = lock(&self.volumes).as_ref().map(|(_, volumes)| volumes.clone());
                let volumes = volumes.ok_or(VolumeError::Ended)?;
                let opened = volumes.open_with_standing(spec.clone(), standing).await?;
                lock(&self.replicas)
                    .insert(name.clone(), Replica { spec, path: opened.path, reporter: None });
                Some(opened.events)
            }
        };
        if let Some(replica) = lock(&self.replicas).get_mut(&name).filter(|_| !node.is_closed()) {
            let reporter = replica.reporter.insert(Reporter::new(id, replica.path.clone(), node.clone()));
            reporter.send(ToNode::Reply(id, reply(adopted)));
            reporter.follow_status();
        }
        if let Some(events) = events {
            self.forward(&name, events);
        }
        Ok(())
    }

    /// The parameters of an open replica, once its data path has taken in all earlier calls. Closes one that has ended.
    async fn find_alive(&self, name: &VolumeName) -> Option<VolumeSpec> {
        let (spec, path) =
            lock(&self.replicas).get(name).map(|replica| (replica.spec.clone(), replica.path.clone()))?;
        if path.answers().await.is_ok() {
            return Some(spec);
        }
        lock(&self.replicas).remove(name);
        path.close().await;
        None
    }

    /// Events without a node are dropped: the next one starts from the status.
    fn forward(self: &Arc<Self>, name: &VolumeName, mut events: mpsc::UnboundedReceiver<VolumeEvent>) {
        let Some(path) = lock(&self.replicas).get(name).map(|replica| Arc::downgrade(&replica.path)) else {
            return;
        };
        let (server, name) = (self.clone(), name.clone());
        tokio::spawn(async move {
            while let Some(event) = events.recv().await {
                let replicas = lock(&server.replicas);
                let replica =
                    replicas.get(&name).filter(|replica| path.ptr_eq(&Arc::downgrade(&replica.path)));
                if let Some(reporter) = replica.and_then(|replica| replica.reporter.as_ref()) {
                    reporter.send_event(event);
                }
            }
        });
    }

    fn close_unclaimed(&self, keep: &[VolumeName]) {
        lock(&self.replicas).retain(|volume, replica| {
            let is_claimed = replica.reporter.is_some() || keep.contains(volume);
            if !is_claimed {
                tracing::info!(%volume, "closing a replica that is no longer configured");
                let path = replica.path.clone();
                path.fail_io();
                tokio::spawn(async move { path.close().await });
            }
            is_claimed
        });
    }
}
