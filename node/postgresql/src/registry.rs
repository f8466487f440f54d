//! The agent's attributes in the cluster's registry. Every read is confirmed by a quorum.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::{Arc, mpsc::SyncSender},
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use tasuki_app::{AppError, error::Exit, plan::read_snapshot, registry::ItemView};
use tasuki_core::{
    config::ServerConfig,
    ids::ServerName,
    internal::{
        logical_slots::{Slot, SlotState},
        major_upgrade::Upgrade,
        replica_tasks::{Attribute as _, Outcome, Task},
        standby_cluster::{self, Leader, Report},
    },
    placement::takers::{can_fail_over, unfit_servers},
    postgresql::{
        Record, Replica,
        health::Health,
        promotion::Census,
        record::{Request, checkpoint_name, data_name, destination_name, wal_end_name},
        wal::Position,
    },
    registry::{
        Level, State,
        roles::{AgentAttribute, score_name},
    },
    time::WallTime,
};
use tasuki_rpc::client::{Client, NodeEndpoint};
use tokio::{runtime::Runtime, sync::OnceCell, time::timeout};

use crate::{
    Error, Result, Stopwatch, fail,
    parameters::{Environment, Parameters},
};

const CALL_TIMEOUT: Duration = Duration::from_secs(15);
/// How long an action repeats a call that finds no quorum or no node. A freeze or a slow call counts only briefly.
const ACTION_RETRY_TIME: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_millis(50);
const RECONNECT_DELAY: Duration = Duration::from_millis(500);

/// A resource's attributes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshot {
    /// Oldest first. From feature level 18 there is only one.
    pub records: Vec<Record>,
    /// When a record was last written.
    pub recorded_at: WallTime,
    pub health: Option<Health>,
    pub checkpoint: u64,
    pub destination: Option<ServerName>,
    pub has_data: BTreeMap<ServerName, bool>,
    /// The servers that have yet to take a permission to be promoted.
    pub promotion_requests: Vec<ServerName>,
    pub logical_slots: BTreeMap<String, Slot>,
    pub upgrade: Option<Upgrade>,
    /// Of a standby cluster.
    pub leader: Option<ServerName>,
    pub other_reports: Vec<Report>,
    /// Of this server.
    pub report: Option<Report>,
    pub score: Option<i64>,
    pub request: Option<Request>,
    pub wal_end: Option<Position>,
    /// A task that has no outcome yet.
    pub task: Option<Task>,
}

impl Snapshot {
    pub fn record(&self) -> Option<&Record> {
        self.records.last()
    }

    /// Whether `replica` follows the rules of a standby cluster.
    pub fn is_standby_cluster(&self, parameters: &Parameters, replica: &Replica) -> bool {
        standby_cluster::applies(
            self.record(),
            !parameters.upstream.is_empty() || self.leader.is_some(),
            replica,
        )
    }

    pub fn census(&self, parameters: &Parameters) -> Census<'_> {
        Census { has_data: &self.has_data, servers: parameters.servers }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Member {
    /// The one on the replication network comes first.
    pub addresses: Vec<IpAddr>,
    pub is_up: bool,
    /// The agent of an earlier version follows a new primary only once the record no longer names it.
    pub follows_while_recorded: bool,
}

pub(crate) type Members = BTreeMap<ServerName, Member>;

pub(crate) struct Registry<'a> {
    parameters: &'a Parameters,
    /// Its thread stays root, which the node's socket requires.
    pub tasks: Runtime,
    endpoint: NodeEndpoint,
    client: Arc<OnceCell<Client>>,
    sequence: u64,
    retry_time: Duration,
}

pub(crate) fn now() -> WallTime {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(0))
}

impl<'a> Registry<'a> {
    /// Must be called as root.
    pub fn new(parameters: &'a Parameters, environment: &Environment) -> Result<Self> {
        let data = environment.get("TASUKI_DATA").map(Into::into).unwrap_or_default();
        Ok(Self {
            parameters,
            tasks: tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?,
            endpoint: NodeEndpoint { data, address: None, identity: None },
            client: Arc::default(),
            sequence: 0,
            retry_time: Duration::ZERO,
        })
    }

    /// For a start or a promotion, which an election or a short outage must not fail. The supervisor has its next round
    /// instead. A repeated write is harmless, because it sets the same attribute to the same value.
    pub fn for_action(parameters: &'a Parameters, environment: &Environment) -> Result<Self> {
        Ok(Self { retry_time: ACTION_RETRY_TIME, ..Self::new(parameters, environment)? })
    }

    fn call<T, F>(&mut self, request: impl FnOnce(Client) -> F + Clone + Send + 'static) -> Result<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, AppError>> + Send,
    {
        let mut failing = Stopwatch::default();
        let why = loop {
            let (endpoint, client, request) = (self.endpoint.clone(), self.client.clone(), request.clone());
            let call =
                async move { request(client.get_or_try_init(|| endpoint.connect()).await?.clone()).await };
            let error =
                match self.tasks.block_on(self.tasks.spawn(async { timeout(CALL_TIMEOUT, call).await })) {
                    Ok(Ok(Ok(answer))) => return Ok(answer),
                    Ok(Ok(Err(error))) => error,
                    _ => AppError::Unreachable("it does not answer".to_owned()),
                };
            self.client = Arc::default();
            if error.exit() != Exit::Unreachable || failing.observe(true) >= self.retry_time {
                break error.to_string();
            }
            thread::sleep(RETRY_DELAY);
        };
        // The rest is the transport's own description.
        fail(format!("the registry is not available: {}", why.split(": code: ").next().unwrap_or_default()))
    }

    fn list(&mut self, prefix: &'static str) -> Result<Vec<ItemView>> {
        Ok(self.call(async move |client| client.registry_list(prefix.to_owned()).await)?.0)
    }

    pub fn read(&mut self) -> Result<Snapshot> {
        let Parameters { resource, server, .. } = self.parameters;
        let items = self.list("notes")?;
        let parse = |item: &ItemView| {
            Some((
                item.key.strip_prefix("notes/")?.to_owned(),
                serde_json::from_value(item.value.clone()).ok()?,
            ))
        };
        let all: BTreeMap<String, AgentAttribute> = items.iter().filter_map(parse).collect();
        let of_cluster = |name: String| all.get(&name)?.cluster.as_deref();
        let of_server = |name: String| Some(all.get(&name)?.servers.get(server)?.value.as_str());
        let records =
            all.iter().filter_map(|(name, attribute)| Record::decode(name, attribute.cluster.as_ref()?));
        let mut records: Vec<_> =
            records.filter(|(of, _)| of == resource).map(|(_, record)| record).collect();
        records.sort_by_key(Record::order);
        let reports = all.get(&data_name(resource)).into_iter().flat_map(|attribute| &attribute.servers);
        let requests = all.get(&Request::name(resource)).into_iter().flat_map(|attribute| &attribute.servers);
        let promotions = requests.filter(|(_, request)| request.value == Request::Promote.encode());
        let newest = records.last().map(|record| format!("notes/{}", record.name(resource)));
        let logical_slots = all.iter().filter_map(|(name, attribute)| {
            let (_, slot) = Slot::named_by(name).filter(|(of, _)| of == resource)?;
            Some((slot.to_owned(), Slot::decode(attribute)))
        });
        let done = of_server(Outcome::name(resource)).and_then(Outcome::decode).map(|outcome| outcome.id);
        let following = all.get(&Report::name(resource)).into_iter().flat_map(|attribute| &attribute.servers);
        let of_others = following.filter(|(other, _)| *other != server);
        Ok(Snapshot {
            upgrade: of_cluster(Upgrade::name(resource)).and_then(Upgrade::decode),
            leader: of_cluster(Leader::name(resource)).and_then(Leader::decode).map(|leader| leader.0),
            other_reports: of_others.filter_map(|(_, report)| Report::decode(&report.value)).collect(),
            report: of_server(Report::name(resource)).and_then(Report::decode),
            task: of_server(Task::name(resource)).and_then(Task::decode).filter(|task| Some(task.id) != done),
            logical_slots: logical_slots.collect(),
            recorded_at: items
                .iter()
                .find(|it| Some(&it.key) == newest.as_ref())
                .map_or(WallTime(0), |it| it.at),
            promotion_requests: promotions.map(|(server, _)| server.clone()).collect(),
            records,
            health: of_cluster(Health::name(resource)).and_then(Health::decode),
            checkpoint: of_cluster(checkpoint_name(resource)).and_then(|text| text.parse().ok()).unwrap_or(0),
            destination: of_cluster(destination_name(resource)).map(ServerName::from),
            has_data: reports.map(|(server, report)| (server.clone(), report.value == "present")).collect(),
            score: of_server(score_name(resource)).and_then(|text| text.parse().ok()),
            request: of_server(Request::name(resource)).and_then(Request::decode),
            wal_end: of_server(wal_end_name(resource)).and_then(Position::decode),
        })
    }

    pub fn members(&mut self) -> Result<Members> {
        let Parameters { network, server: me, .. } = self.parameters;
        let all: BTreeMap<_, _> =
            self.list("servers")?.into_iter().map(|item| (item.key, item.value)).collect();
        let mut members = Members::new();
        for (key, value) in &all {
            let Some(name) = key.strip_prefix("servers/").and_then(|rest| rest.strip_suffix("/config"))
            else {
                continue;
            };
            let Ok(config) = serde_json::from_value::<ServerConfig>(value.clone()) else { continue };
            let mut addresses: Vec<_> = config.addresses.iter().collect();
            addresses.sort_by_key(|(name, _)| name.as_str() != network);
            if config.role.runs_groups()
                && addresses.first().is_some_and(|(name, _)| name.as_str() == network)
            {
                let addresses = addresses.into_iter().map(|(_, address)| *address).collect();
                let presence = all.get(&format!("servers/{name}/presence")).cloned().unwrap_or_default();
                let follows_while_recorded =
                    presence["speaks"]["level"].as_u64() >= Some(Level::POSTGRESQL.0.into());
                members.insert(
                    name.into(),
                    Member { addresses, is_up: presence["up"] == true, follows_while_recorded },
                );
            }
        }
        match members.contains_key(me) {
            true => Ok(members),
            false => Err(Error::Unfit(format!("{me} has no address on a network named {network}"))),
        }
    }

    /// The whole registry, which only the rare decisions need.
    fn state(&mut self) -> Result<State> {
        let read = async |client: Client| read_snapshot(&client.plan_picture().await?, "the node's answer");
        Ok(self.call(read)?.state)
    }

    /// Whether this server's instance is in maintenance, or the cluster is suspended.
    pub fn is_unmanaged(&mut self) -> Result<bool> {
        self.state().map(|state| self.is_unmanaged_in(&state))
    }

    fn is_unmanaged_in(&self, state: &State) -> bool {
        let Parameters { resource, server, .. } = self.parameters;
        state.instance_on(resource, server).is_some_and(|(group, _)| state.is_unmanaged(group))
    }

    /// The other servers that are up and have been given an instance, which may still be starting.
    pub fn running_peers(&mut self, members: &Members) -> Result<BTreeSet<ServerName>> {
        let (state, Parameters { resource, server: me, .. }) = (self.state()?, self.parameters);
        let has_instance = |server: &ServerName| state.instance_on(resource, server).is_some();
        let others = members.iter().filter(|(server, member)| *server != me && member.is_up);
        Ok(others.map(|(server, _)| server.clone()).filter(has_instance).collect())
    }

    /// Whether a standby would be promoted if the primary ended.
    pub fn can_fail_over(&mut self) -> Result<bool> {
        let (state, resource) = (self.state()?, &self.parameters.resource);
        Ok(!self.is_unmanaged_in(&state)
            && state.promoter(resource).is_some_and(|group| can_fail_over(&state, group)))
    }

    /// The servers that could not take the primary's group.
    pub fn unfit_servers(&mut self) -> Result<BTreeSet<ServerName>> {
        let state = self.state()?;
        Ok(state
            .promoter(&self.parameters.resource)
            .map(|group| unfit_servers(&state, group))
            .unwrap_or_default())
    }

    /// Also above that of a write whose outcome is unknown, by this process or an earlier one.
    pub fn next_sequence(&mut self, after: Option<&Record>) -> u64 {
        self.sequence = (self.sequence + 1).max(after.map_or(0, |record| record.sequence + 1)).max(now().0);
        self.sequence
    }

    /// Stores a new record, and checks that it is the newest.
    pub fn commit(&mut self, record: &Record) -> Result<Snapshot> {
        self.store(record)?;
        let snapshot = self.read()?;
        if snapshot.record() == Some(record) {
            Ok(snapshot)
        } else {
            fail("another server has been promoted")
        }
    }

    pub fn store(&mut self, record: &Record) -> Result<()> {
        self.set_of_cluster(record.name(&self.parameters.resource), Some(record.encode()))
    }

    pub fn delete(&mut self, record: &Record) -> Result<()> {
        self.set_of_cluster(record.name(&self.parameters.resource), None)
    }

    pub fn set_health(&mut self, health: &Health) -> Result<()> {
        self.set_of_cluster(Health::name(&self.parameters.resource), Some(health.encode()))
    }

    pub fn set_slot(&mut self, slot: &str, state: &SlotState) -> Result<()> {
        self.set_of_cluster(Slot::attribute(&self.parameters.resource, slot), state.encode())
    }

    /// `term`: in which this server has a usable copy of the slot.
    pub fn set_slot_copy(&mut self, slot: &str, term: Option<u64>) -> Result<()> {
        self.set_of_server(
            Slot::attribute(&self.parameters.resource, slot),
            term.map(|term| term.to_string()),
        )
    }

    pub fn set_score(&mut self, score: Option<i64>) -> Result<()> {
        self.set_of_server(score_name(&self.parameters.resource), score.map(|score| score.to_string()))
    }

    pub fn set_wal_end(&mut self, end: Option<Position>) -> Result<()> {
        self.set_of_server(wal_end_name(&self.parameters.resource), end.map(Position::encode))
    }

    pub fn set_leader(&mut self, leader: Option<&ServerName>) -> Result<()> {
        self.set_of_cluster(
            Leader::name(&self.parameters.resource),
            leader.map(|it| Leader(it.clone()).encode()),
        )
    }

    pub fn set_report(&mut self, report: Option<Report>) -> Result<()> {
        self.set_of_server(Report::name(&self.parameters.resource), report.map(|report| report.encode()))
    }

    pub fn set_outcome(&mut self, outcome: &Outcome) -> Result<()> {
        self.set_of_server(Outcome::name(&self.parameters.resource), Some(outcome.encode()))
    }

    pub fn report_data(&mut self, has_data: Option<bool>) -> Result<()> {
        let value = has_data.map(|has_data| if has_data { "present" } else { "absent" }.to_owned());
        self.set_of_server(data_name(&self.parameters.resource), value)
    }

    pub fn delete_requests(&mut self, servers: &[ServerName]) -> Result<()> {
        servers.iter().try_for_each(|server| {
            let (name, server) = (Request::name(&self.parameters.resource), Some(server.clone()));
            self.call(async move |client| client.agent_note(name, server, None, true).await).map(drop)
        })
    }

    fn set_of_cluster(&mut self, name: String, value: Option<String>) -> Result<()> {
        self.call(async move |client| client.agent_note(name, None, value, false).await).map(drop)
    }

    fn set_of_server(&mut self, name: String, value: Option<String>) -> Result<()> {
        let server = Some(self.parameters.server.clone());
        self.call(async move |client| client.agent_note(name, server, value, true).await).map(drop)
    }

    /// Sends a message whenever the resource's attributes may have changed.
    pub fn watch(&self, wake: SyncSender<()>) {
        let (endpoint, resource) = (self.endpoint.clone(), self.parameters.resource.clone());
        self.tasks.spawn(async move {
            loop {
                let changes =
                    async { endpoint.connect().await?.registry_watch(None, "notes".to_owned()).await };
                if let Ok(mut changes) = changes.await {
                    let _is_awake_already = wake.try_send(());
                    while let Ok(watched) = changes.next().await {
                        if watched.gap
                            || watched.change.keys.iter().any(|key| key.to_string().contains(&resource))
                        {
                            let _is_awake_already = wake.try_send(());
                        }
                    }
                }
                tokio::time::sleep(RECONNECT_DELAY).await;
            }
        });
    }
}
