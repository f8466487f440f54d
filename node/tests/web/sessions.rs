//! Log-outs and login links across servers and restarts, and the search for alerts.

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
