//! The web manager: server-rendered pages on their own port. Every page works without JavaScript; one small
//! script adds live updates. Actions use the command line's service layer (`tasuki-app`), roles and history.
//!
//! | file | purpose |
//! |---|---|
//! | `site.rs`, `settings.rs`, `listen.rs` | its start; whether and where it listens, and with which certificate |
//! | `requests.rs` | request parsing; host, origin and size checks |
//! | `sessions.rs`, `login.rs`, `passwords.rs`, `logouts.rs` | authentication |
//! | `page.rs` | the common layout and state badges |
//! | `banner.rs`, `condition.rs` | the top of every page; how a group or a server is doing |
//! | `picture.rs`, `timeline.rs`, `charts.rs` | drawings, in HTML and inline SVG |
//! | `overview.rs`, `incidents.rs`, `server.rs`, `group.rs`, `resource.rs`, `monitors.rs`, `mirrors.rs`, `alerts.rs`, `events.rs`, `whatif.rs`, `config.rs`, `history.rs` | one page each |
//! | `actions/` | actions and their confirmation page |
//! | `forecast.rs` | forecast rendering |
//! | `builder/` | `/config/build`: the configuration editor, which also runs standalone |
//! | `logs.rs` | the log archive of all servers |
//! | `language.rs` | English and Japanese |
//! | `live.rs`, `live.js` | live updates |

mod actions;
mod alerts;
mod banner;
mod bidi;
pub mod builder;
mod charts;
mod condition;
mod config;
mod events;
mod forecast;
mod group;
mod history;
mod incidents;
mod language;
mod listen;
mod live;
mod login;
mod logouts;
mod logs;
mod mirrors;
mod monitors;
mod overview;
mod page;
mod passwords;
mod picture;
mod requests;
mod resource;
mod server;
mod sessions;
mod settings;
mod site;
mod timeline;
mod whatif;

use std::{
    net::IpAddr,
    sync::{Arc, LazyLock},
};

use axum::{
    body::Body,
    http::{HeaderValue, Method, Request, Response, StatusCode, header, request::Parts as Head},
};
use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use maud::{Markup, html};
use tasuki_app::{App, AppError, Caller, error::Exit, stale_reads::answered, wall_now, web::LoginLinks};
use tasuki_core::{
    config::NetworkUse,
    ids::{NetworkName, ServerName},
};
use tasuki_identity::{Identity, IdentityError};

use self::{
    actions::Outcome,
    language::t,
    logouts::LocalLogouts,
    page::{Page, PageContext, Part, PeerUrls, document, failure, frame},
    passwords::LoginAttempts,
    requests::{HttpRejection, fields, segments},
    sessions::Sessions,
};
pub use self::{
    listen::serve,
    settings::{VARIABLE, WebSettings},
    site::{Site, start},
};

const STYLE: &str = include_str!("style.css");
/// The Content-Security-Policy hash of the only permitted inline style.
static STYLE_DIGEST: LazyLock<String> =
    LazyLock::new(|| BASE64.encode(ring::digest::digest(&ring::digest::SHA256, STYLE.as_bytes())));
const SCRIPT: &str = include_str!("live.js");
/// The logo: a sash (tasuki).
const ICON: &str = r##"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 16 16"><circle cx="8" cy="8" r="7" fill="#0072b2"/><path d="M3 4l10 8" stroke="#fff" stroke-width="3"/></svg>"##;

/// The web manager of a server. Cheap to clone.
#[derive(Clone)]
pub struct Web(Arc<Parts>);

struct Parts {
    app: App,
    login_links: Arc<LoginLinks>,
    sessions: Sessions,
    login_attempts: LoginAttempts,
    me: ServerName,
    settings: WebSettings,
    site: Site,
}

impl Web {
    /// `login_links` must be the one that the service layer issues login links from.
    ///
    /// # Errors
    /// If the server's identity files are invalid.
    pub fn new(
        app: App,
        login_links: Arc<LoginLinks>,
        identity: &Identity,
        settings: WebSettings,
    ) -> Result<Self, IdentityError> {
        Self::at(Site::default(), app, login_links, identity, settings)
    }

    /// Like [`Web::new`], with a data directory and a public URL.
    ///
    /// # Errors
    /// If the server's identity files are invalid.
    pub fn at(
        site: Site,
        app: App,
        login_links: Arc<LoginLinks>,
        identity: &Identity,
        settings: WebSettings,
    ) -> Result<Self, IdentityError> {
        let logouts = site.data.as_deref().map(LocalLogouts::load).unwrap_or_default();
        let (sessions, me) = (Sessions::new(identity.voucher()?, logouts), identity.server().clone());
        Ok(Self(Arc::new(Parts {
            app,
            login_links,
            sessions,
            login_attempts: LoginAttempts::default(),
            me,
            settings,
            site,
        })))
    }

    fn app(&self) -> &App {
        &self.0.app
    }

    fn sessions(&self) -> &Sessions {
        &self.0.sessions
    }

    fn login_attempts(&self) -> &LoginAttempts {
        &self.0.login_attempts
    }

    /// The login page.
    fn login_page(&self, why: Option<&str>, path: &str) -> Markup {
        login::without(why, path, self.app().applied().has_passwords())
    }

    fn settings(&self) -> &WebSettings {
        &self.0.settings
    }

    fn site(&self) -> &Site {
        &self.0.site
    }

    /// The addresses to listen on, according to the local registry; none while the web manager is off.
    fn addresses(&self) -> Vec<IpAddr> {
        self.settings().listen_addresses(&self.app().applied(), &self.0.me)
    }

    /// Whether a host name, in lower case, is one of the cluster's.
    fn knows_name(&self, name: &str) -> bool {
        self.settings().names.iter().any(|own| own == name)
            || self.app().applied().servers.keys().any(|server| server.as_str().to_lowercase() == name)
    }

    /// The URLs of the other servers, on the network that the request came by.
    fn peer_urls(&self, host: &str) -> PeerUrls {
        if self.site().public_host.as_deref() == Some(host) {
            // A proxy or a floating address finds the next server.
            return PeerUrls::default();
        }
        let state = self.app().applied();
        let asked: Option<IpAddr> = requests::name_of(host).parse().ok();
        let own = state.servers.get(&self.0.me).map(|server| server.config.value.addresses.clone());
        let own = own.unwrap_or_default();
        let networks = state.settings.as_ref().map(|settings| &settings.value.networks);
        let public = |network: &NetworkName| {
            networks
                .is_some_and(|all| all.get(network).is_some_and(|one| one.uses.contains(&NetworkUse::Public)))
        };
        let same = own.iter().find(|(_, address)| Some(**address) == asked).map(|(network, _)| network);
        let network = same.or_else(|| own.keys().find(|network| public(network))).or(own.keys().next());
        let port = self.settings().port;
        let others = state
            .servers
            .iter()
            .filter(|(name, server)| **name != self.0.me && server.config.value.role.runs_groups());
        let urls = others.filter_map(|(_, server)| {
            let address = server.config.value.addresses.get(network?)?;
            Some(listen::base_url(*address, port))
        });
        PeerUrls { places: urls.collect(), floats: same.is_none() }
    }

    /// Handles one HTTP request.
    pub async fn answer<B>(&self, request: Request<B>) -> Response<Body>
    where
        B: axum::body::HttpBody<Data = bytes::Bytes> + Send + 'static,
        B::Error: Into<axum::BoxError>,
    {
        let (head, body) = request.into_parts();
        language::serve(&head, self.route(&head, Body::new(body))).await
    }

    async fn route(&self, head: &Head, body: Body) -> Response<Body> {
        let host = requests::host(&head.uri, &head.headers);
        if let Err(refused) = requests::check_host(host.as_deref(), |name| self.knows_name(name)) {
            return rejection_response(refused);
        }
        let host = host.unwrap_or_default();
        let response = match head.method {
            Method::GET | Method::HEAD => self.handle_get(head, &host).await,
            _ => self.handle_post(head, body, &host).await.unwrap_or_else(rejection_response),
        };
        // With the cookies of a login, a long list would not fit into a proxy's header buffer.
        let others =
            if response.status().is_redirection() { Vec::new() } else { self.peer_urls(&host).places };
        with_security_headers(response, &others.join(" "))
    }

    /// Handles GET and HEAD.
    async fn handle_get(&self, head: &Head, host: &str) -> Response<Body> {
        let (path, query) = (head.uri.path(), head.uri.query().unwrap_or_default());
        let segments = segments(path);
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        match segments[..] {
            ["live.js"] => return static_file("text/javascript; charset=utf-8", SCRIPT),
            ["icon.svg"] => return static_file("image/svg+xml", ICON),
            // A liveness probe, for pages that have lost their server.
            ["alive"] => return build_response(StatusCode::NO_CONTENT, "text/plain", Body::empty()),
            [name @ ("build.css" | "build.js")] => return builder::asset(name),
            ["login", token] => return self.show_link(token),
            _ => {}
        }
        let registry = self.app().applied();
        let session = self.sessions().shown(&head.headers, &registry, wall_now());
        if segments == ["live"] {
            let fields = fields(query);
            let body = match session {
                Ok(session) => {
                    live::follow(self.clone(), session, fields.get("page").map_or("/", String::as_str), host)
                }
                // Any other status would stop the browser from reconnecting.
                Err(_) => Body::from("event: over\ndata:\n\n"),
            };
            let mut response = build_response(StatusCode::OK, "text/event-stream", body);
            // nginx would otherwise hold the events back until its buffer is full.
            response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
            return response;
        }
        let session = match session {
            Ok(session) => session,
            Err(why) => {
                return html_response(StatusCode::UNAUTHORIZED, self.login_page(why.as_deref(), path));
            }
        };
        if segments == ["logs"] {
            return match logs::archive(self.app(), &session.caller()) {
                Ok(response) => response,
                Err(error) => self.error_page(&session.caller(), &error, path, host).await,
            };
        }
        self.full_page(&session.caller(), path, query, host).await
    }

    async fn full_page(&self, by: &Caller, path: &str, query: &str, host: &str) -> Response<Body> {
        match self.render_page(by, path, query, false).await {
            Ok((seen, mut made)) => {
                if let Some(problem) =
                    self.site().certificate_problem().filter(|_| by.role == tasuki_app::Role::Admin)
                {
                    let content = html! { p.failure { (language::code_spans(&problem)) } };
                    made.parts.insert(0, Part { id: "certificate", content });
                }
                html_response(StatusCode::OK, document(&seen, &made, path, &self.peer_urls(host)))
            }
            Err(error) => self.error_page(by, &error, path, host).await,
        }
    }

    /// Renders an error, with the navigation if possible.
    async fn error_page(&self, by: &Caller, error: &AppError, path: &str, host: &str) -> Response<Body> {
        let status = match error.exit() {
            Exit::Usage => StatusCode::BAD_REQUEST,
            Exit::NotFound => StatusCode::NOT_FOUND,
            Exit::Refused => StatusCode::CONFLICT,
            Exit::Unreachable => StatusCode::SERVICE_UNAVAILABLE,
            Exit::PermissionDenied => StatusCode::FORBIDDEN,
            Exit::Failed => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let part = Part { id: "failure", content: failure(error) };
        let made = Page { is_live: false, ..Page::new(t!("Request failed"), vec![part]) };
        match PageContext::now(self.app(), by).await {
            Ok(seen) => html_response(status, document(&seen, &made, path, &self.peer_urls(host))),
            Err(_) => html_response(status, frame("Tasuki", html! { main { (failure(error)) } })),
        }
    }

    /// Renders a page. `is_open` marks a live update, which leaves plans and forms as they were shown.
    async fn render_page<'a>(
        &'a self,
        by: &'a Caller,
        path: &str,
        query: &str,
        is_open: bool,
    ) -> Result<(PageContext<'a>, Page), AppError> {
        let making = async {
            let seen = PageContext::now(self.app(), by).await?;
            let segments = segments(path);
            let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
            let fields = fields(query);
            let made = match segments[..] {
                [] => overview::page(&seen, &fields).await?,
                ["incidents"] => incidents::all(&seen, &fields)?,
                ["incidents", id] => incidents::one(&seen, id)?,
                ["server", name] => server::page(&seen, name)?,
                ["group", name] => group::page(&seen, name)?,
                ["resource", name] => resource::page(&seen, name, is_open).await?,
                ["monitors"] => monitors::page(&seen)?,
                ["mirrors"] => mirrors::all(&seen).await?,
                ["mirror", name] => mirrors::one(&seen, name).await?,
                // This reads the disks, so it runs only on an explicit page load.
                ["mirror", _, "differences"] if is_open => Page::new("", Vec::new()),
                ["mirror", name, "differences"] => mirrors::differences(&seen, name).await?,
                ["alerts"] => alerts::page(&seen, &fields)?,
                ["events"] => events::page(&seen, &fields)?,
                ["plan" | "do" | "whatif" | "history"] | ["config", "build"] if is_open => {
                    Page::new("", Vec::new())
                }
                ["plan"] => actions::plan(&seen, &fields).await?,
                ["config"] => config::page(&seen).await?,
                ["history"] => history::page(&seen, &fields).await?,
                ["config", "build"] => {
                    builder::push::begin_with(&seen, fields.get("resource").map(String::as_str)).await?
                }
                ["whatif"] => whatif::page(&seen, &fields).await?,
                _ => {
                    return Err(AppError::Coded {
                        code: "TSK-1686".to_owned(),
                        message: t!("there is no page {path}", path),
                        remedy: t!("return to the Overview page").to_owned(),
                        exit: Exit::NotFound,
                    });
                }
            };
            Ok((seen, made))
        };
        // Renders even without quorum; the page's banner says so.
        answered(true, making).await.0
    }

    /// Handles POST, and rejects other methods.
    async fn handle_post(
        &self,
        head: &Head,
        body: Body,
        host: &str,
    ) -> Result<Response<Body>, HttpRejection> {
        if head.method != Method::POST {
            let text = t!("The method {method} is not supported.", method = head.method);
            return Err(HttpRejection(StatusCode::METHOD_NOT_ALLOWED, text));
        }
        let segments = segments(head.uri.path());
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let registry = self.app().applied();
        if segments == ["go-on"] {
            // Cross-origin by design: the token that the other server signed authenticates it.
            return self.continue_session(head, body).await;
        }
        let own: Vec<&str> = std::iter::once(host).chain(self.site().public_host.as_deref()).collect();
        requests::check_origin(&head.headers, &own, |name| self.knows_name(name))?;
        if segments == ["login"] {
            return Ok(self.handle_password_login(head, &requests::form(head, body).await?).await);
        }
        if let ["login", token] = segments[..] {
            return Ok(self.use_link(token).await);
        }
        let session = match self.sessions().shown(&head.headers, &registry, wall_now()) {
            Ok(session) => session,
            Err(why) => {
                return Ok(html_response(StatusCode::UNAUTHORIZED, self.login_page(why.as_deref(), "/")));
            }
        };
        match segments[..] {
            ["logout"] => {
                let said = match self.log_out(&session).await {
                    true => t!("you have logged out"),
                    false => t!(
                        "you have logged out on this server; the others follow when the cluster has a quorum and feature level 15"
                    ),
                };
                let mut response = html_response(StatusCode::OK, self.login_page(Some(said), "/"));
                set_cookie(&mut response, &sessions::forget());
                Ok(response)
            }
            ["seen"] => {
                let (by, fields) = (session.caller(), requests::form(head, body).await?);
                let ids = fields.get("ids").map_or("", String::as_str).split(' ');
                let ids = ids.filter_map(|id| id.parse().ok()).collect();
                Ok(match self.app().alert_seen(&by, ids).await {
                    Ok(_) => redirect_to("/alerts"),
                    Err(error) => self.error_page(&by, &error, "/alerts", host).await,
                })
            }
            ["config", "build"] => {
                let typed = requests::text(head, body, builder::LARGEST_FORM).await?;
                Ok(self.handle_builder_post(&session.caller(), requests::pairs(&typed), host).await)
            }
            ["do"] => {
                let (by, fields) = (session.caller(), requests::form(head, body).await?);
                Ok(self.perform_action(&by, &fields, host).await)
            }
            _ => Err(HttpRejection(
                StatusCode::NOT_FOUND,
                t!("There is no action at {path}.", path = head.uri.path()),
            )),
        }
    }

    async fn perform_action(&self, by: &Caller, fields: &requests::Fields, host: &str) -> Response<Body> {
        let acting = async {
            let seen = PageContext::now(self.app(), by).await?;
            let outcome = actions::perform(&seen, fields).await?;
            Ok::<_, AppError>((seen, outcome))
        };
        match acting.await {
            Ok((_, Outcome::Done(to))) => redirect_to(&to),
            Ok((seen, Outcome::Changed(made))) => {
                html_response(StatusCode::CONFLICT, document(&seen, &made, "/do", &self.peer_urls(host)))
            }
            Err(error) => self.error_page(by, &error, "/do", host).await,
        }
    }
}

/// Adds the security headers: only our scripts run, and requests go only to the cluster's servers.
fn with_security_headers(mut response: Response<Body>, others: &str) -> Response<Body> {
    let style = &*STYLE_DIGEST;
    let policy = format!(
        "default-src 'none'; style-src 'self' 'sha256-{style}'; script-src 'self'; img-src 'self'; connect-src 'self' {others}; \
         form-action 'self' {others}; base-uri 'none'; frame-ancestors 'none'"
    );
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, policy.as_str()),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ] {
        if let Ok(value) = HeaderValue::from_str(value) {
            headers.insert(name, value);
        }
    }
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-store"));
    response
}

fn build_response(status: StatusCode, kind: &'static str, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

fn html_response(status: StatusCode, markup: Markup) -> Response<Body> {
    build_response(status, "text/html; charset=utf-8", Body::from(bidi::to_html(markup)))
}

/// A static file, which may be cached: it changes only with the program.
fn static_file(kind: &'static str, text: &'static str) -> Response<Body> {
    let mut response = build_response(StatusCode::OK, kind, Body::from(text));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("max-age=300"));
    response
}

fn rejection_response(HttpRejection(status, why): HttpRejection) -> Response<Body> {
    build_response(status, "text/plain; charset=utf-8", Body::from(why + "\n"))
}

fn redirect_to(path: &str) -> Response<Body> {
    let mut response = build_response(StatusCode::SEE_OTHER, "text/plain", Body::empty());
    if let Ok(path) = HeaderValue::from_str(path) {
        response.headers_mut().insert(header::LOCATION, path);
    }
    response
}

/// Restricts a redirect target to a local path.
fn local_path_or_root(target: Option<&String>) -> &str {
    let own = target.filter(|to| to.starts_with('/') && !to.starts_with("//") && !to.contains('\\'));
    own.map_or("/", String::as_str)
}

fn set_cookie(response: &mut Response<Body>, cookie: &str) {
    if let Ok(cookie) = HeaderValue::from_str(cookie) {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
}
