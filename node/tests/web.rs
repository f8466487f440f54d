//! HTTP tests of the web manager against a fake registry.

mod console;
mod hazards;
mod sessions;

use std::sync::Arc;

use axum::{
    body::{Body, to_bytes},
    http::{Request, Response, StatusCode},
};
use tasuki_app::{App, AppError, Caller, Node as _, Role, web::LoginLinks};
use tasuki_core::{
    ids::{Fingerprint, Incarnation, ServerName},
    registry::{Author, Change, Command, access::RevocationScope},
    time::WallTime,
};
use tasuki_identity::{Identity, create_cluster};
use tasuki_web::{Web, WebSettings};

use crate::support::{self, FakeNode, Registry, app_of, engine};

const HERE: &str = "https://127.0.2.1:29003";

/// A server with a web manager.
struct Server {
    _data: tempfile::TempDir,
    identity: Identity,
    node: Arc<FakeNode>,
    app: App,
    web: Web,
}

fn registry(identity: &Identity) -> Registry {
    let mut registry = Registry::default();
    let (lineage, config) = (identity.lineage().clone(), support::config());
    let first = Command::Initialise { lineage, config, founder: "kiki".into(), text: None };
    registry.must(Author::Operator("root".into()), None, first);
    registry.start("kiki", 1);
    registry.join("lala");
    registry.start("lala", 1);
    registry.own("web", "kiki", tasuki_core::reason::Reason::ClusterStarted);
    registry.at_newest_level()
}

impl Server {
    /// A web manager in front of this registry.
    fn before(registry: Registry) -> Self {
        let mut registry = registry.at_newest_level();
        let data = tempfile::tempdir().unwrap();
        let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
        registry.0.lineage = Some(identity.lineage().clone());
        Self::with(data, identity, FakeNode::new(registry, true))
    }

    /// Confirms a planned action; returns the resulting page.
    async fn agree(&self, cookie: &str, asked: &str, command: &str) -> String {
        let (status, plan) = self.get(&format!("/plan?{asked}"), cookie).await;
        assert!(status == StatusCode::OK && plan.contains(&format!("<code>{command}</code>")), "{plan}");
        let form = format!("{asked}&plan={}&because=a+test", hidden(&plan, "plan"));
        let (status, answer, text) = self.post("/do", cookie, &form).await;
        assert_eq!(status, StatusCode::SEE_OTHER, "{text}");
        answer.headers()["location"].to_str().unwrap().to_owned()
    }

    fn new() -> Self {
        let data = tempfile::tempdir().unwrap();
        let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
        let node = FakeNode::new(registry(&identity), true);
        Self::with(data, identity, node)
    }

    fn with(data: tempfile::TempDir, identity: Identity, node: Arc<FakeNode>) -> Self {
        let login_links = Arc::new(LoginLinks::new(HERE.to_owned(), || "ab:cd".to_owned()));
        let app = app_of(node.clone(), identity.clone()).with_web(login_links.clone());
        let web = Web::new(app.clone(), login_links, &identity, WebSettings::default()).unwrap();
        Self { _data: data, identity, node, app, web }
    }

    /// Another server of the cluster, with the same registry.
    fn another(&self, name: &str) -> Self {
        let data = tempfile::tempdir().unwrap();
        let (server, token) = (ServerName::new(name), self.identity.new_token().unwrap());
        let request = tasuki_identity::KeyRequest::new(data.path(), &server).unwrap();
        let raft_id = self.app.applied().presence(&server).unwrap().raft_id;
        let welcome =
            self.identity.issue_server(&server, raft_id, &[], &request.public_key(), Incarnation(0)).unwrap();
        let identity = request.store(welcome, &token).unwrap();
        Self::with(data, identity, self.node.clone())
    }

    async fn ask(&self, request: Request<Body>) -> (StatusCode, Response<()>, String) {
        let (head, body) = self.web.answer(request).await.into_parts();
        let text = String::from_utf8(to_bytes(body, 1 << 20).await.unwrap().to_vec()).unwrap();
        (head.status, Response::from_parts(head, ()), text)
    }

    async fn get(&self, path: &str, cookie: &str) -> (StatusCode, String) {
        let request = Request::get(path).header("host", "127.0.2.1:29003").header("cookie", cookie);
        let (status, _, text) = self.ask(request.body(Body::empty()).unwrap()).await;
        (status, text)
    }

    async fn post(&self, path: &str, cookie: &str, form: &str) -> (StatusCode, Response<()>, String) {
        let request = Request::post(path)
            .header("host", "127.0.2.1:29003")
            .header("origin", HERE)
            .header("cookie", cookie)
            .header("content-type", "application/x-www-form-urlencoded");
        self.ask(request.body(Body::from(form.to_owned())).unwrap()).await
    }

    /// Logs in by a link, and returns the cookie.
    async fn log_in(&self, name: &str, role: Role, key: Option<Fingerprint>) -> String {
        let link = self.app.web_login(&Caller { name: name.into(), role }, key).unwrap().link;
        let path = link.strip_prefix(HERE).unwrap();
        let (status, text) = self.get(path, "").await;
        assert!(status == StatusCode::OK && text.contains(role.word()), "{text}");
        let (status, answer, _) = self.post(path, "", "").await;
        assert_eq!(status, StatusCode::SEE_OTHER);
        let (again, ..) = self.post(path, "", "").await;
        assert_eq!(again, StatusCode::FORBIDDEN, "a link is good once");
        cookie_of(&answer)
    }
}

fn cookie_of(answer: &Response<()>) -> String {
    let cookie = answer.headers()["set-cookie"].to_str().unwrap();
    for must in ["__Host-tasuki=", "; Path=/;", "; Secure", "; HttpOnly", "; SameSite=Strict"] {
        assert!(cookie.contains(must), "{cookie}");
    }
    cookie.split(';').next().unwrap().to_owned()
}

/// The value of a hidden field.
fn hidden<'a>(page: &'a str, name: &str) -> &'a str {
    let (_, rest) = page.split_once(&format!("name=\"{name}\" value=\"")).unwrap();
    rest.split('"').next().unwrap()
}

#[tokio::test]
async fn every_page_names_its_server_and_requires_a_login() {
    let server = Server::new();
    let cookie = server.log_in("mei", Role::Viewer, None).await;
    for path in [
        "/",
        "/server/lala",
        "/group/web",
        "/resource/app",
        "/monitors",
        "/mirrors",
        "/alerts",
        "/alerts?level=error&since=12h&about=web",
        "/events",
        "/events?about=web",
        "/events?about=web&until=2026-11-22+23:00",
        "/whatif",
        "/whatif?off.kiki=on",
        "/config",
        "/history",
    ] {
        let (status, text) = server.get(path, &cookie).await;
        assert_eq!(status, StatusCode::OK, "{path}: {text}");
        let revision = server.app.applied().revision;
        for must in ["Answered by <strong>kiki</strong>", "confirmed by a quorum", "mei (viewer)"] {
            assert!(text.contains(must), "{path} lacks {must:?}: {text}");
        }
        assert!(text.contains(&format!("revision {revision}")), "{path}");
        let (status, text) = server.get(path, "").await;
        assert!(status == StatusCode::UNAUTHORIZED && text.contains("tasuki web login"), "{path}: {text}");
        assert!(!text.contains("Answered by") && !text.contains("demo"), "{path} tells strangers something");
    }
    for (path, status) in [
        ("/group/nothing", StatusCode::NOT_FOUND),
        ("/server/nobody", StatusCode::NOT_FOUND),
        ("/mirror/none", StatusCode::NOT_FOUND),
        ("/resource/none", StatusCode::NOT_FOUND),
        ("/nowhere", StatusCode::NOT_FOUND),
        ("/alerts?since=yesterday", StatusCode::BAD_REQUEST),
        ("/events?until=yesterday", StatusCode::BAD_REQUEST),
        ("/plan?do=erase", StatusCode::BAD_REQUEST),
        ("/plan?do=stop&group=web", StatusCode::FORBIDDEN),
    ] {
        let (found, text) = server.get(path, &cookie).await;
        assert!(found == status && text.contains("What to do:"), "{path}: {found} {text}");
    }
}

#[tokio::test]
async fn a_bidirectional_control_is_shown_as_an_escape_and_a_form_field_keeps_it() {
    let server = Server::new();
    let cookie = server.log_in("mei", Role::Viewer, None).await;
    let root = Caller { name: "root".into(), role: Role::Admin };
    server.app.group_stop(&root, "web".into(), false, "new \u{202e}disk".to_owned()).await.unwrap();
    let (_, page) = server.get("/events", &cookie).await;
    assert!(page.contains(r"new \u{202e}disk") && !page.contains('\u{202e}'), "{page}");
    let (_, page) = server.get("/alerts?text=a%E2%80%AEb", &cookie).await;
    assert!(page.contains("value=\"a\u{202e}b\""), "{page}");
}

#[tokio::test]
async fn changes_up_to_a_given_time_are_shown() {
    let server = Server::new();
    let cookie = server.log_in("mei", Role::Viewer, None).await;
    let root = Caller { name: "root".into(), role: Role::Admin };
    server.app.group_stop(&root, "web".into(), false, "a new disk".to_owned()).await.unwrap();
    let state = server.app.applied();
    let stopped = |change: &&Arc<Change>| change.reason.as_deref() == Some("a new disk");
    let stopped = state.history.iter().find(stopped).unwrap().at;
    for (until, there) in [(stopped, true), (WallTime(stopped.0 - 2000), false)] {
        let (_, text) = server.get(&format!("/events?until={until}"), &cookie).await;
        assert_eq!(text.contains("a new disk"), there, "{until}: {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_network_outage_is_one_event_except_on_request_and_for_programs() {
    let mut registry = Registry::running().at_newest_level();
    let epoch = registry.0.groups[&"web".into()].ownership.value.epoch;
    for (server, what) in [("kiki", Some("no carrier")), ("lala", Some("no carrier")), ("kiki", None)] {
        let (group, resource, what) = ("web".into(), "app".into(), what.map(str::to_owned));
        let lacks = Command::Lacks { group, epoch, resource, server: server.into(), what };
        registry.must(Author::Server(server.into()), None, lacks);
    }
    let server = Server::before(registry);
    let cookie = server.log_in("mei", Role::Viewer, None).await;
    for (path, is_summary) in
        [("/", true), ("/events", true), ("/events?all=yes", false), ("/events?about=web", false)]
    {
        let (_, text) = server.get(path, &cookie).await;
        let found = (text.contains("summary of 3 changes"), text.contains("web has no network on lala"));
        assert_eq!(found, (is_summary, !is_summary), "{path}: {text}");
    }
    let (data, _stop) = support::program::served(server.app.clone()).await;
    for arguments in [&["history"][..], &["history", "--json"]] {
        let out = support::program::run(data.path(), arguments).await.out;
        assert!(out.contains("web lacks something on lala") && !out.contains("summary of"), "{out}");
    }
}

#[tokio::test]
async fn operators_take_the_logs_of_all_servers_away() {
    let server = Server::new();
    for (role, may) in [(Role::Viewer, false), (Role::Operator, true)] {
        let cookie = server.log_in("mei", role, None).await;
        assert_eq!(server.get("/", &cookie).await.1.contains("href=\"/logs\""), may);
        let request = Request::get("/logs").header("host", "127.0.2.1:29003").header("cookie", cookie);
        let (head, body) = server.web.answer(request.body(Body::empty()).unwrap()).await.into_parts();
        let body = to_bytes(body, 10 << 20).await.unwrap();
        if may {
            let name = head.headers["content-disposition"].to_str().unwrap();
            assert!(name.starts_with("attachment; filename=\"tasuki-demo-20"), "{name}");
            assert!(body.starts_with(&[0x1f, 0x8b]), "it is packed");
        } else {
            assert_eq!(head.status, StatusCode::FORBIDDEN);
        }
    }
}

#[tokio::test]
async fn text_of_others_stays_text() {
    let server = Server::new();
    let markup = "<script>alert(1)</script>\" onfocus=\"x";
    let cookie = server.log_in(markup, Role::Operator, None).await;
    let by = Caller { name: markup.into(), role: Role::Operator };
    server.app.group_stop(&by, "web".into(), false, markup.to_owned()).await.unwrap();
    let address = "%3Cscript%3Ealert(1)%3C%2Fscript%3E%22%20onfocus%3D%22x";
    for path in
        ["/".to_owned(), "/group/web".into(), format!("/events?about={address}"), format!("/group/{address}")]
    {
        let (_, text) = server.get(&path, &cookie).await;
        assert!(text.contains("&lt;script&gt;alert(1)"), "{path}: {text}");
        assert!(!text.contains("<script>alert") && !text.contains("\" onfocus=\"x"), "{path}: {text}");
    }
}

#[tokio::test]
async fn a_plan_precedes_its_action_and_is_shown_again_when_it_has_changed() {
    let server = Server::new();
    let cookie = server.log_in("aoi", Role::Operator, None).await;
    let form = |fields: &str, page: &str| {
        let (revision, plan) = (hidden(page, "revision"), hidden(page, "plan"));
        format!("{fields}&revision={revision}&plan={plan}&because=a+new+disk")
    };
    let stop = "do=stop&group=web";
    let (status, plan) = server.get(&format!("/plan?{stop}"), &cookie).await;
    assert!(status == StatusCode::OK && plan.contains("<code>tasuki group stop web</code>"), "{plan}");
    // Meanwhile another operator moves it.
    let root = Caller { name: "root".into(), role: Role::Admin };
    server.app.group_move(&root, "web".into(), Some("lala".into()), false, String::new()).await.unwrap();
    let before = server.app.applied().revision;
    let (status, _, again) = server.post("/do", &cookie, &form(stop, &plan)).await;
    assert!(
        status == StatusCode::CONFLICT && again.contains("The plan has changed since it was shown"),
        "{again}"
    );
    assert_eq!(server.app.applied().revision, before, "nothing was done");
    // The updated plan can be confirmed.
    let to = "do=move&group=web&to=kiki";
    let (_, plan) = server.get(&format!("/plan?{to}"), &cookie).await;
    assert!(plan.contains("<code>tasuki group move web --to kiki</code>"), "{plan}");
    let (status, answer, text) = server.post("/do", &cookie, &form(to, &plan)).await;
    assert_eq!(status, StatusCode::SEE_OTHER, "{text}");
    assert_eq!(answer.headers()["location"], "/group/web");
    let state = server.app.applied();
    assert_eq!(state.groups[&"web".into()].ownership.value.owner, Some("kiki".into()));
    let by = Author::Operator("aoi".into());
    let change = state.history.iter().find(|change| change.author == by).unwrap();
    assert_eq!(change.reason.as_deref(), Some("a new disk"));
}

#[tokio::test]
async fn monitors_are_suspended_for_a_while_and_probe_again() {
    let server = Server::before(engine::engine());
    let cookie = server.log_in("aoi", Role::Operator, None).await;
    let (_, page) = server.get("/monitors", &cookie).await;
    assert!(page.contains("Suspend ping") && !page.contains("Suspend userw"), "{page}");
    let (_, plan) = server.get("/plan?do=monitor-suspend&monitor=app-watch&for=2h", &cookie).await;
    assert!(plan.contains("<h2>Risks</h2>") && plan.contains("A failure of app that only"), "{plan}");
    assert!(plan.contains("aria-current=\"true\">2 hours</a>"), "{plan}");
    let suspended = || server.app.applied().monitors[&"ping".into()].suspended.clone();
    let to = server
        .agree(&cookie, "do=monitor-suspend&monitor=ping&for=2h", "tasuki monitor suspend ping --for 2h")
        .await;
    assert!(to == "/monitors" && suspended().unwrap().value.until.is_some());
    assert!(server.get("/monitors", &cookie).await.1.contains("suspended until"));
    server.agree(&cookie, "do=monitor-resume&monitor=ping", "tasuki monitor resume ping").await;
    assert!(suspended().is_none());
    // The guard's built-in monitor is not in the registry.
    let (_, plan) = server.get("/plan?do=monitor-suspend&monitor=userw", &cookie).await;
    let form = format!("do=monitor-suspend&monitor=userw&plan={}", hidden(&plan, "plan"));
    let (status, _, text) = server.post("/do", &cookie, &form).await;
    assert!(status == StatusCode::BAD_REQUEST && text.contains("on_hang"), "{text}");
}

#[tokio::test]
async fn a_resource_shows_its_state_and_its_instances_are_started_and_stopped() {
    let mut registry = engine::engine();
    engine::fail(&mut registry, "db#1");
    let server = Server::before(registry);
    let cookie = server.log_in("aoi", Role::Operator, None).await;
    let (_, member) = server.get("/resource/app", &cookie).await;
    for must in
        ["href=\"/group/web\"", "not here", "app-watch", "As configured", "start", "Suspend app-watch"]
    {
        assert!(member.contains(must), "{must}: {member}");
    }
    let (_, page) = server.get("/resource/db", &cookie).await;
    for must in ["Stop db on lala", "Move db on kiki", "Stop all db", "Reset fail counts db#1", "cardinality"]
    {
        assert!(page.contains(must), "{must}: {page}");
    }
    let to = server.agree(&cookie, "do=reset&group=db%231", "tasuki group reset 'db#1'").await;
    assert_eq!(to, "/group/db%231");
    let failures = |server: &Server| server.app.applied().groups[&"db#1".into()].failures.value.clone();
    assert_eq!(failures(&server), Default::default());
    let to = server
        .agree(&cookie, "do=stop-resource&resource=db&on=lala", "tasuki resource stop db --on lala")
        .await;
    assert_eq!(to, "/resource/db");
    let owner = |unit: &str| server.app.applied().groups[&unit.into()].ownership.value.owner.clone();
    assert_eq!((owner("db#1"), owner("db#2")), (Some("kiki".into()), None));
}

#[tokio::test]
async fn the_configuration_gives_the_web_manager_an_address() {
    let config = tasuki_config::to_toml(&support::config()) + "\n[web]\nfloating_ip = \"127.0.2.80\"\n";
    let config = tasuki_config::parse(&config, "web.toml").unwrap_or_else(|errors| panic!("{errors}")).config;
    let data = tempfile::tempdir().unwrap();
    let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
    let node = FakeNode::new(registry(&identity), true);
    let login_links = Arc::new(LoginLinks::new(HERE.to_owned(), || "ab:cd".to_owned()).open(false));
    let app = app_of(node.clone(), identity.clone()).with_web(login_links);
    let mei = Caller { name: "mei".into(), role: Role::Viewer };
    assert_eq!(app.web_login(&mei, None).unwrap_err().code(), "TSK-1685", "nobody has asked for it");
    let command = Command::SetConfig { config };
    node.propose(Author::Operator("root".into()), command, None, Vec::new()).await.unwrap();
    assert!(app.web_login(&mei, None).is_ok());
}

#[tokio::test]
async fn losses_are_supposed_and_nothing_happens() {
    let server = Server::new();
    let cookie = server.log_in("mei", Role::Viewer, None).await;
    let before = server.app.applied().revision;
    let (_, each) = server.get("/whatif", &cookie).await;
    assert!(each.contains("Single failures") && each.contains("name=\"off.lala\""), "{each}");
    let (_, one) = server.get("/whatif?off.lala=on", &cookie).await;
    assert!(one.contains("Without lala") && one.contains("name=\"off.lala\" checked"), "{one}");
    let (status, _) = server.get("/whatif?off.nobody=on", &cookie).await;
    assert_eq!(status, StatusCode::NOT_FOUND);
    assert_eq!(server.app.applied().revision, before);
}

#[tokio::test]
async fn servers_are_put_on_standby_and_resumed() {
    let server = Server::new();
    let cookie = server.log_in("aoi", Role::Operator, None).await;
    for (action, is_standby) in [("standby", true), ("resume", false)] {
        let (status, plan) = server.get(&format!("/plan?do={action}&server=kiki"), &cookie).await;
        assert_eq!(status, StatusCode::OK, "{plan}");
        let form = format!("do={action}&server=kiki&plan={}", hidden(&plan, "plan"));
        let (status, _, text) = server.post("/do", &cookie, &form).await;
        assert_eq!(status, StatusCode::SEE_OTHER, "{text}");
        assert_eq!(server.app.applied().standby(&"kiki".into()).is_some(), is_standby);
    }
}

#[tokio::test]
async fn other_sites_names_and_huge_forms_are_refused() {
    let server = Server::new();
    let cookie = server.log_in("aoi", Role::Admin, None).await;
    let before = server.app.applied().revision;
    let form = || {
        Request::post("/do")
            .header("cookie", &cookie)
            .header("content-type", "application/x-www-form-urlencoded")
    };
    let (host, own) = ("127.0.2.1:29003", HERE);
    let huge = "a".repeat(20_000);
    for (request, status, why) in [
        (
            form().header("host", host).header("origin", "https://example.com").body(Body::empty()),
            403,
            "example.com",
        ),
        (form().header("host", host).body(Body::empty()), 403, "nothing was done"),
        (
            form().header("host", "example.com").header("origin", "https://example.com").body(Body::empty()),
            421,
            "TASUKI_WEB",
        ),
        (form().header("host", host).header("origin", own).body(Body::from(huge)), 413, "16384"),
        (Request::put("/do").header("host", host).body(Body::empty()), 405, "PUT"),
    ] {
        let (found, _, text) = server.ask(request.unwrap()).await;
        assert!(found.as_u16() == status && text.contains(why), "{status} {why}: {found} {text}");
    }
    assert_eq!(server.app.applied().revision, before);
}

#[tokio::test]
async fn without_a_majority_the_page_reports_it_and_changes_nothing() {
    let data = tempfile::tempdir().unwrap();
    let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[]).unwrap();
    let node = FakeNode::without_quorum(registry(&identity));
    let server = Server::with(data, identity, node);
    let cookie = server.log_in("aoi", Role::Operator, None).await;
    let (status, text) = server.get("/", &cookie).await;
    assert!(status == StatusCode::OK && text.contains("· no quorum"), "{text}");
    assert!(text.contains("class=\"unconfirmed\""), "{text}");
    let (status, _, text) = server.post("/do", &cookie, "do=stop&group=web&plan=x").await;
    assert!(status != StatusCode::SEE_OTHER, "{text}");
}

#[tokio::test]
async fn pages_and_their_live_updates_are_in_the_chosen_language() {
    use futures::StreamExt as _;

    let server = Server::new();
    let english = server.log_in("Overview", Role::Operator, None).await;
    let japanese = format!("{english}; tasuki-lang=ja");
    for (path, cookie) in [("/", "tasuki-lang=ja"), ("/", &japanese), ("/group/web?lang=ja", &english)] {
        let (_, page) = server.get(path, cookie).await;
        assert!(page.contains("<html lang=\"ja\"") && page.contains("機械翻訳"), "{page}");
        assert_eq!(page.contains("Overview"), cookie.contains(&english), "only the user's name: {page}");
    }
    for action in ["move&group=web", "reset&group=web", "shutdown&server=lala"] {
        let (_, one) = server.get(&format!("/plan?do={action}"), &english).await;
        let (_, other) = server.get(&format!("/plan?do={action}"), &japanese).await;
        assert_eq!(hidden(&one, "plan"), hidden(&other, "plan"), "{action}");
    }
    let request =
        Request::get("/live?page=%2Fgroup%2Fweb").header("host", "127.0.2.1").header("cookie", &japanese);
    let mut events =
        server.web.answer(request.body(Body::empty()).unwrap()).await.into_body().into_data_stream();
    let mut text = String::new();
    while !text.contains("event: beat") {
        text += std::str::from_utf8(&events.next().await.unwrap().unwrap()).unwrap();
    }
    assert!(text.contains("クラスタとともに起動する設定です"), "{text}");
}
