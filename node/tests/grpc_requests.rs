//! What an integrator's requests can ask for: boolean headers, watches, pages, and text with bidirectional controls.

use std::{sync::Arc, time::Duration};

use hyper_util::rt::TokioIo;
use prost::Message;
use tasuki_app::Node as _;
use tasuki_core::{
    ids::{Incarnation, Revision},
    reason::Reason,
    registry::{Author, Command},
};
use tasuki_proto::{Call, codec::BytesCodec, internal::v1 as paged, v1 as wire};
use tokio::{net::UnixStream, time::timeout};
use tokio_util::sync::CancellationToken;
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Channel, Endpoint},
};

use crate::support::{
    FakeNode, Registry, app,
    program::{run, served, willing},
};

/// Only a test that fails waits this long.
const PATIENCE: Duration = Duration::from_secs(30);

struct Server {
    node: Arc<FakeNode>,
    channel: Channel,
    data: tempfile::TempDir,
    _stop: CancellationToken,
}

impl Server {
    async fn of(registry: Registry) -> Self {
        Self::on(FakeNode::new(registry.at_newest_level(), true)).await
    }

    async fn on(node: Arc<FakeNode>) -> Self {
        let (data, stop) = served(app(node.clone(), willing())).await;
        let path = data.path().join("tasuki.sock");
        let connector = tower::service_fn(move |_| {
            let path = path.clone();
            async move { Ok::<_, std::io::Error>(TokioIo::new(UnixStream::connect(path).await?)) }
        });
        let channel =
            Endpoint::from_static("http://localhost").connect_with_connector(connector).await.unwrap();
        Self { node, channel, data, _stop: stop }
    }

    fn revision(&self) -> u64 {
        self.node.watch().borrow().revision.0
    }

    async fn call<Q: Call>(&self, request: Q) -> Result<Q::Answer, Status> {
        self.send(Request::new(request)).await
    }

    async fn send<Q: Call>(&self, request: Request<Q>) -> Result<Q::Answer, Status> {
        let (mut grpc, path) = (Grpc::new(self.channel.clone()), PathAndQuery::from_static(Q::PATH));
        grpc.ready().await.unwrap();
        let answer = grpc.unary(request.map(|it| it.encode_to_vec()), path, BytesCodec).await?;
        Ok(Q::Answer::decode(answer.into_inner()).unwrap())
    }

    /// The error that ends a watch of events, or `None` if it goes on to deliver a later event.
    async fn refusal_of_events(&self, object: &str, from_revision: Option<u64>) -> Option<Code> {
        let request = wire::WatchEventsRequest { object: object.into(), from_revision };
        let mut client = wire::event_client::EventClient::new(self.channel.clone());
        let read = async {
            let mut events = client.watch(request).await?.into_inner();
            // The fake node decides at once, so a refusal is ready before the first of these is.
            for _ in 0..20 {
                self.node.emit("probe", object, "");
                while events.message().await?.unwrap().kind != "probe" {}
            }
            Ok::<(), Status>(())
        };
        timeout(PATIENCE, read).await.unwrap().err().map(|status| status.code())
    }

    /// The revision of the first change that a watch of keys reports.
    async fn first_change(&self, prefix: &str, after: Option<u64>) -> Result<u64, Code> {
        let request = wire::WatchRegistryRequest { after, prefix: prefix.into() };
        let mut client = wire::registry_client::RegistryClient::new(self.channel.clone());
        let read = async { client.watch(request).await?.into_inner().message().await };
        let first = timeout(PATIENCE, read).await.unwrap().map_err(|status| status.code())?;
        Ok(first.unwrap().change.unwrap().revision)
    }
}

/// The registry after the group web has become shop, and the revision of that change.
async fn renamed() -> (Registry, u64) {
    let server = Server::of(Registry::running()).await;
    let accepted = server.call(wire::RenameGroupRequest { group: "web".into(), name: "shop".into() }).await;
    let state = server.node.watch().borrow().as_ref().clone();
    (Registry(state), accepted.unwrap().revision)
}

#[tokio::test]
async fn a_boolean_header_that_says_false_is_off() {
    let server = Server::of(Registry::running()).await;
    let alone = Server::on(FakeNode::without_quorum(Registry::running())).await;
    let values = [
        ("1", true),
        ("true", true),
        ("", true),
        ("0", false),
        ("false", false),
        ("False", false),
        ("no", false),
    ];
    for (value, is_on) in values {
        let mut start = Request::new(wire::StartGroupRequest { group: "web".into(), ..Default::default() });
        start.metadata_mut().insert("tasuki-idempotent", value.parse().unwrap());
        assert_eq!(server.send(start).await.is_ok(), is_on, "idempotent: {value}");

        let mut list = Request::new(wire::ListKeysRequest::default());
        list.metadata_mut().insert("tasuki-takes-old", value.parse().unwrap());
        assert_eq!(alone.send(list).await.is_ok(), is_on, "takes-old: {value}");

        let fresh = Server::of(Registry::running()).await;
        let mut stop = Request::new(wire::StopGroupRequest { group: "web".into(), ..Default::default() });
        stop.metadata_mut().insert("tasuki-check-impact", value.parse().unwrap());
        fresh.send(stop).await.unwrap();
        assert_eq!(*fresh.node.checked.lock().unwrap(), [is_on], "check-impact: {value}");
    }
}

#[tokio::test]
async fn a_watch_of_an_unknown_object_or_from_a_future_revision_is_an_error() {
    let server = Server::of(Registry::running()).await;
    let now = server.revision();
    for object in
        ["web", "group/wbe", "groups/wbe", "server/ruru", "path/ruru", "resource/web/db", "volume/md"]
    {
        for from in [None, Some(now)] {
            assert_eq!(server.refusal_of_events(object, from).await, Some(Code::NotFound), "{object}");
        }
    }
    let known = "group group/web groups/web/maintenance server/mimi path/lala/public resource/web resource/web/app \
                 registry cluster votes vote/dev/sdb notes/later";
    for object in known.split(' ').chain([""]) {
        assert_eq!(server.refusal_of_events(object, None).await, None, "{object}");
    }
    for prefix in ["group/web", "groups/wbe", "groups/web/owner", "cluster/nothing"] {
        assert_eq!(server.first_change(prefix, Some(0)).await, Err(Code::NotFound), "{prefix}");
    }
    assert_eq!(server.refusal_of_events("", Some(now)).await, None);
    assert_eq!(server.refusal_of_events("", Some(now + 1)).await, Some(Code::FailedPrecondition));
    assert_eq!(server.first_change("", Some(u64::MAX)).await, Err(Code::FailedPrecondition));

    let done = run(server.data.path(), &["event", "watch", "group/wbe"]).await;
    assert!(done.code == Some(3) && done.err.contains("TSK-1672"), "{done:?}");
}

#[tokio::test]
async fn a_server_that_lags_accepts_what_the_client_has_seen_elsewhere() {
    let (others, renamed) = renamed().await;
    for (object, from) in [("", Some(renamed)), ("group/shop", None)] {
        let server = Server::of(Registry::running()).await;
        *server.node.ahead.lock().unwrap() = Some(others.0.clone());
        assert_eq!(server.refusal_of_events(object, from).await, None, "{object}");
    }
    let alone = Server::on(FakeNode::without_quorum(Registry::running())).await;
    assert_eq!(alone.refusal_of_events("group/shop", Some(renamed)).await, None);
    assert_eq!(alone.refusal_of_events("group/wbe", None).await, Some(Code::NotFound));
}

#[tokio::test]
async fn a_watch_resumes_for_an_object_that_is_gone() {
    let (mut registry, gone) = renamed().await;
    let server = Server::of(registry.clone()).await;
    assert_eq!(server.first_change("groups/web", Some(gone - 1)).await, Ok(gone));
    for object in ["group/web", "resource/web/app"] {
        assert_eq!(server.refusal_of_events(object, Some(gone - 1)).await, None, "{object}");
        assert_eq!(server.refusal_of_events(object, Some(gone)).await, None, "{object}");
        assert_eq!(server.refusal_of_events(object, None).await, Some(Code::NotFound), "{object}");
    }
    // The removal may be among the changes that are no longer kept.
    registry.0.history.retain(|change| change.revision == Revision(gone));
    assert_eq!(Server::of(registry).await.refusal_of_events("group/older", Some(1)).await, None);
}

/// Reads a list in pages of two, and returns its entries.
macro_rules! all_pages {
    ($server:expr, $request:ident, $entries:ident) => {{
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = paged::$request { page_size: 2, page_token, ..Default::default() };
            let page = $server.call(request).await.unwrap();
            assert!(page.$entries.len() == 2 || page.next_page_token.is_empty() && page.$entries.len() < 2);
            all.extend(page.$entries);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                break all;
            }
        }
    }};
}

#[tokio::test]
async fn pages_cover_a_list_once_and_are_optional() {
    let mut registry = Registry::running().at_newest_level();
    for incarnation in 1..=30 {
        let lost = Command::ServerGone { server: "lala".into(), incarnation: Incarnation(incarnation) };
        let why = Reason::LeaseRanOut { silent: Duration::from_secs(1) };
        registry.must(Author::Leader("kiki".into()), Some(why), lost);
        registry.start("lala", incarnation + 1);
    }
    let server = Server::of(registry).await;
    let history =
        server.call(wire::HistoryRequest { limit: 1000, ..Default::default() }).await.unwrap().changes;
    assert_eq!(all_pages!(server, HistoryRequest, changes), history);
    let unpaged = server.call(paged::HistoryRequest::default()).await.unwrap();
    assert_eq!((&unpaged.changes[..], &*unpaged.next_page_token), (&history[history.len() - 50..], ""));

    let mut keys = server.call(wire::ListKeysRequest::default()).await.unwrap().items;
    keys.sort_by(|a, b| a.key.cmp(&b.key));
    assert_eq!(all_pages!(server, ListKeysRequest, items), keys);
    let alerts = server.call(wire::ListAlertsRequest { filter: None, limit: 1000 }).await.unwrap().alerts;
    assert!(alerts.len() > 2, "{alerts:?}");
    assert_eq!(all_pages!(server, ListAlertsRequest, alerts), alerts);
    let incidents =
        server.call(wire::ListIncidentsRequest { open: false, limit: 1000 }).await.unwrap().incidents;
    let ids = |all: &[wire::IncidentRecord]| all.iter().map(|incident| incident.id).collect::<Vec<_>>();
    assert!(!incidents.is_empty());
    assert_eq!(ids(&all_pages!(server, ListIncidentsRequest, incidents)), ids(&incidents));

    // The first page's last key is gone when the second is read.
    let keys_after =
        |page_token| paged::ListKeysRequest { prefix: "groups".into(), page_size: 1, page_token };
    let first = server.call(keys_after(String::new())).await.unwrap();
    server.call(wire::RenameGroupRequest { group: "web".into(), name: "www".into() }).await.unwrap();
    let second = server.call(keys_after(first.next_page_token.clone())).await.unwrap();
    assert_eq!([&first.items[0].key, &second.items[0].key], ["groups/web/config", "groups/www/config"]);

    for (page_size, limit, token) in
        [(2, 0, "7"), (2, 0, "日本"), (2, 0, &first.next_page_token), (2, 5, ""), (0, 0, "00")]
    {
        let request =
            paged::HistoryRequest { page_size, limit, page_token: token.into(), ..Default::default() };
        assert_eq!(server.call(request).await.unwrap_err().code(), Code::InvalidArgument, "{token}");
    }
}

#[tokio::test]
async fn a_bidirectional_control_is_escaped_for_people_and_kept_for_programs() {
    let server = Server::of(Registry::running()).await;
    let because = "new \u{202e}disk".to_owned();
    let stop = wire::StopGroupRequest { group: "web".into(), because: because.clone(), force: false };
    server.call(stop).await.unwrap();
    let changes = server.call(wire::HistoryRequest::default()).await.unwrap().changes;
    assert!(changes.iter().any(|change| change.reason.as_ref() == Some(&because)));

    let text = run(server.data.path(), &["registry", "history"]).await.out;
    assert!(text.contains(r"new \u{202e}disk") && !text.contains('\u{202e}'), "{text}");
    let json = run(server.data.path(), &["registry", "history", "--json"]).await;
    assert!(!json.out.contains('\u{202e}') && json.json().to_string().contains(&because), "{json:?}");
}
