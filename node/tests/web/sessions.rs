//! Logins, sessions and log-outs across servers and restarts, and the search for alerts.

use tasuki_core::registry::alerts::{Alert, Severity};
use tasuki_web::Site;

use super::*;

impl Server {
    /// The same server after a restart, in front of this node.
    fn restarted(self, node: Arc<FakeNode>, url: &str) -> Self {
        let links = Arc::new(LoginLinks::new(HERE.to_owned(), String::new));
        let app = app_of(node.clone(), self.identity.clone()).with_web(links.clone());
        let site = Site::new(self._data.path(), url).unwrap();
        let web = Web::at(site, app.clone(), links, &self.identity, WebSettings::default()).unwrap();
        Self { node, app, web, ..self }
    }
}

#[tokio::test]
async fn a_logout_ends_that_session_on_every_server() {
    let kiki = Server::new();
    let lala = kiki.another("lala");
    let (cookie, other) =
        (kiki.log_in("mei", Role::Viewer, None).await, kiki.log_in("aoi", Role::Viewer, None).await);
    let (_, _, text) = lala.post("/logout", &cookie, "").await;
    assert!(text.contains("You have logged out."), "{text}");
    for server in [&kiki, &lala] {
        let (status, text) = server.get("/", &cookie).await;
        assert!(status == StatusCode::UNAUTHORIZED && text.contains("logged out"), "{text}");
        assert_eq!(server.get("/", &other).await.0, StatusCode::OK);
    }
    let again = kiki.log_in("mei", Role::Viewer, None).await;
    assert_eq!(lala.get("/", &again).await.0, StatusCode::OK);
}

#[tokio::test]
async fn a_logout_that_the_registry_cannot_take_holds_here_and_is_replicated_later() {
    for has_quorum in [false, true] {
        let kiki = Server::new();
        let (lala, shared) = (kiki.another("lala"), kiki.node.clone());
        let mut state = registry(&kiki.identity);
        let limited = if has_quorum {
            state.0.level.as_mut().unwrap().value = tasuki_core::registry::Level::MAINTENANCE;
            FakeNode::new(state, true)
        } else {
            FakeNode::without_quorum(state)
        };
        let kiki = kiki.restarted(limited, "");
        let cookie = kiki.log_in("mei", Role::Viewer, None).await;
        let (_, _, text) = kiki.post("/logout", &cookie, "").await;
        assert!(text.contains("logged out on this server"), "{text}");
        assert_eq!(kiki.get("/", &cookie).await.0, StatusCode::UNAUTHORIZED);
        let kiki = kiki.restarted(shared, "");
        assert_eq!(kiki.get("/", &cookie).await.0, StatusCode::UNAUTHORIZED);
        assert_eq!(lala.get("/", &cookie).await.0, StatusCode::OK);
        kiki.web.replicate_logouts().await;
        assert_eq!(lala.get("/", &cookie).await.0, StatusCode::UNAUTHORIZED);
    }
}

#[tokio::test]
async fn a_link_works_once_on_any_server() {
    let kiki = Server::new();
    let (lala, mei) = (kiki.another("lala"), Caller { name: "mei".into(), role: Role::Operator });
    for (first, second) in [(&lala, &kiki), (&kiki, &lala)] {
        let link = kiki.app.web_login_shared(&mei, None).await.unwrap().link;
        let path = link.strip_prefix(HERE).unwrap();
        assert_eq!(first.get(path, "").await.0, StatusCode::OK);
        let (_, answer, _) = first.post(path, "", "").await;
        assert!(second.get("/", &cookie_of(&answer)).await.1.contains("mei (operator)"));
        for server in [first, second] {
            assert_eq!(server.post(path, "", "").await.0, StatusCode::FORBIDDEN);
        }
    }
}

#[tokio::test]
async fn forms_from_the_public_url_are_accepted_and_no_others() {
    let server = Server::new();
    let node = server.node.clone();
    let server = server.restarted(node, "https://ha.example.com:8443");
    let cookie = server.log_in("mei", Role::Viewer, None).await;
    for (origin, status) in [("https://ha.example.com", 403), ("https://ha.example.com:8443", 200)] {
        let request = Request::post("/logout").header("host", "127.0.2.1:29003").header("origin", origin);
        let (found, _, text) =
            server.ask(request.header("cookie", &cookie).body(Body::empty()).unwrap()).await;
        assert_eq!(found.as_u16(), status, "{text}");
    }
}

#[tokio::test]
async fn alerts_are_found_by_resource() {
    let mut registry = engine::engine();
    registry.0.alerts.kept.clear();
    for (kind, object, text) in [
        ("group-failover", "group/web", "first"),
        ("resource-failed", "group/web", "second: app failed"),
        ("monitor-error", "monitor/app-watch/kiki", "third"),
        ("resource-failed", "group/web", "fourth: app-ip failed"),
        ("group-failed", "group/db#2", "fifth"),
        ("monitor-error", "monitor/ping/kiki", "sixth"),
    ] {
        registry.0.alerts.kept.push_back(Arc::new(Alert {
            id: 1,
            at: support::AT,
            server: "kiki".into(),
            severity: Severity::Error,
            kind: kind.to_owned(),
            object: object.to_owned(),
            code: "TSK-1903".to_owned(),
            text: format!("alert-{text}"),
            over: false,
            seen: None,
        }));
    }
    let server = Server::before(registry);
    let cookie = server.log_in("mei", Role::Viewer, None).await;
    for (about, wanted) in [("app", "first second third"), ("db", "fifth"), ("nothing", "")] {
        let (_, page) = server.get(&format!("/alerts?about={about}"), &cookie).await;
        let all = ["first", "second", "third", "fourth", "fifth", "sixth"].into_iter();
        let found: Vec<&str> = all.filter(|text| page.contains(&format!("alert-{text}"))).collect();
        assert_eq!(found.join(" "), wanted, "{about}");
    }
}

#[tokio::test]
async fn a_session_counts_on_every_member_and_ends_with_the_certificate() {
    let kiki = Server::new();
    let lala = kiki.another("lala");
    let (issued, until) = kiki
        .identity
        .issue_operator("aoi", tasuki_identity::Role::Operator, std::time::Duration::from_secs(3600))
        .unwrap();
    let key = issued.fingerprint().unwrap();
    let note = Command::IssueCertificate {
        key: key.clone(),
        name: "aoi".into(),
        role: tasuki_identity::Role::Operator,
        until,
    };
    kiki.node.propose(Author::Operator("root".into()), note, None, Vec::new()).await.unwrap();
    let cookie = kiki.log_in("aoi", Role::Operator, Some(key.clone())).await;
    let by_root = kiki.log_in("root", Role::Admin, None).await;
    for server in [&kiki, &lala] {
        assert_eq!(server.get("/", &cookie).await.0, StatusCode::OK);
    }
    // An altered cookie, or a token signed for another purpose.
    let mut other = cookie.clone();
    other.insert("__Host-tasuki=".len() + 4, 'A');
    assert_eq!(lala.get("/", &other).await.0, StatusCode::UNAUTHORIZED);
    let revoke = Command::Revoke { which: RevocationScope::One(key) };
    kiki.node.propose(Author::Operator("root".into()), revoke, None, Vec::new()).await.unwrap();
    for server in [&kiki, &lala] {
        let (status, text) = server.get("/", &cookie).await;
        assert!(status == StatusCode::UNAUTHORIZED && text.contains("revoked"), "{text}");
        assert_eq!(server.get("/", &by_root).await.0, StatusCode::OK);
    }
    // Another cluster accepts none of these.
    assert_eq!(Server::new().get("/", &by_root).await.0, StatusCode::UNAUTHORIZED);
}

#[tokio::test]
async fn a_password_lets_one_person_in_until_it_is_another_one() {
    let kiki = Server::before(registry(&Server::new().identity));
    let lala = kiki.another("lala");
    let root = Caller { name: "root".into(), role: Role::Admin };
    let (right, form) = ("a sash over both shoulders", |password: &str| {
        format!("name=mei&password={}&page=%2Fgroup%2Fweb", password.replace(' ', "+"))
    });
    let (_, page) = kiki.get("/", "").await;
    assert!(!page.contains("type=\"password\""), "nobody has one: {page}");
    let set = |name: &str, role: &str, password: &str| {
        kiki.app.web_password(&root, name.into(), role.into(), password.to_owned())
    };
    for (name, role, password) in
        [("mei", "operator", "short"), ("mei", "king", right), ("root", "admin", right)]
    {
        assert!(
            matches!(set(name, role, password).await, Err(AppError::Invalid(_))),
            "{name} {role} {password}"
        );
    }
    let aoi = Caller { name: "aoi".into(), role: Role::Operator };
    let refused = kiki.app.web_password(&aoi, "mei".into(), "admin".into(), right.into()).await;
    assert!(matches!(refused, Err(AppError::PermissionDenied { .. })));
    set("mei", "operator", right).await.unwrap();
    let listed = kiki.app.access_list(&root).await.unwrap();
    assert!(listed.iter().any(|one| one.name == "mei" && one.password && one.role == "operator"));
    let shown = kiki.app.registry_get(&aoi, "cluster/access").await.unwrap().value.to_string();
    assert!(shown.contains("mei") && !shown.contains("pbkdf2"), "{shown}");

    let (_, page) = lala.get("/group/web", "").await;
    assert!(page.contains("type=\"password\"") && page.contains("value=\"/group/web\""), "{page}");
    let (status, _, text) = lala.post("/login", "", &form("a sash over one shoulder")).await;
    assert!(status == StatusCode::FORBIDDEN && text.contains("rong name or password"), "{text}");
    let (status, answer, text) = lala.post("/login", "", &form(right)).await;
    assert_eq!(status, StatusCode::SEE_OTHER, "{text}");
    assert_eq!(answer.headers()["location"], "/group/web");
    let cookie = cookie_of(&answer);
    for server in [&kiki, &lala] {
        assert!(server.get("/", &cookie).await.1.contains("mei (operator)"));
    }
    // Repeated failures are throttled; a known browser is not.
    let mut guesses = 0;
    while lala.post("/login", "", &form("guess")).await.0 != StatusCode::TOO_MANY_REQUESTS {
        guesses += 1;
        assert!(guesses < 12, "nobody is slowed down");
    }
    assert!(guesses >= 3, "somebody may mistype");
    assert_eq!(lala.post("/login", "", &form(right)).await.0, StatusCode::TOO_MANY_REQUESTS);
    let known = answer.headers().get_all("set-cookie").iter().nth(1).unwrap().to_str().unwrap();
    let known = known.split(';').next().unwrap();
    assert_eq!(lala.post("/login", known, &form(right)).await.0, StatusCode::SEE_OTHER);

    kiki.app.web_withdraw(&root, "mei".into()).await.unwrap();
    let (status, text) = lala.get("/", &cookie).await;
    assert!(status == StatusCode::UNAUTHORIZED && text.contains("changed or withdrawn"), "{text}");
    assert!(!text.contains("type=\"password\""));
}

#[tokio::test]
async fn an_open_page_goes_on_at_another_server() {
    use futures::StreamExt as _;

    let kiki = Server::new();
    let lala = kiki.another("lala");
    let cookie = kiki.log_in("mei", Role::Viewer, None).await;
    let request =
        Request::get("/live?page=%2Fgroup%2Fweb").header("host", "127.0.2.1").header("cookie", &cookie);
    let answer = kiki.web.answer(request.body(Body::empty()).unwrap()).await;
    assert_eq!(answer.headers()["content-type"], "text/event-stream");
    let mut events = answer.into_body().into_data_stream();
    let mut received = String::new();
    while !received.contains("event: beat") {
        received.push_str(std::str::from_utf8(&events.next().await.unwrap().unwrap()).unwrap());
    }
    assert!(
        received.contains("event: part\ndata: how ") && received.contains("event: part\ndata: top "),
        "{received}"
    );
    let pass = received.split("event: pass\ndata: ").nth(1).unwrap().lines().next().unwrap();
    // Only changes are sent.
    let root = Caller { name: "root".into(), role: Role::Admin };
    kiki.app.group_stop(&root, "web".into(), false, String::new()).await.unwrap();
    let mut then = String::new();
    while !then.contains("event: beat") {
        then.push_str(std::str::from_utf8(&events.next().await.unwrap().unwrap()).unwrap());
    }
    assert!(then.contains("Offline") && !then.contains("event: pass"), "{then}");
    // Its page presents the pass there, cross-site.
    let form = format!("pass={pass}&page=%2Fgroup%2Fweb");
    let go_on = || {
        Request::post("/go-on")
            .header("host", "127.0.2.2:29003")
            .header("origin", HERE)
            .header("content-type", "application/x-www-form-urlencoded")
            .body(Body::from(form.clone()))
            .unwrap()
    };
    let (status, answer, text) = lala.ask(go_on()).await;
    assert!(status == StatusCode::OK && text.contains("/group/web"), "{text}");
    assert_eq!(lala.get("/group/web", &cookie_of(&answer)).await.0, StatusCode::OK);
    assert_eq!(lala.ask(go_on()).await.0, StatusCode::FORBIDDEN, "once");
    // A pass is no session.
    assert_eq!(lala.get("/", &format!("__Host-tasuki={pass}")).await.0, StatusCode::UNAUTHORIZED);
}
