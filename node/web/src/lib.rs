//! The web manager: server-rendered pages on their own port. Every page works without JavaScript; one small
//! script adds live updates. Actions use the command line's service layer (`tasuki-app`), roles and history.
//!
//! | file | purpose |
//! |---|---|
//! | `settings.rs`, `listen.rs` | whether and where it listens |
//! | `requests.rs` | request parsing; host, origin and size checks |
//! | `sessions.rs`, `login.rs`, `passwords.rs` | authentication |
//! | `page.rs` | the common layout and state badges |
//! | `overview.rs`, `server.rs`, `group.rs`, `resource.rs`, `monitors.rs`, `mirrors.rs`, `alerts.rs`, `events.rs`, `whatif.rs`, `config.rs`, `history.rs` | one page each |
//! | `actions/` | actions and their confirmation page |
//! | `forecast.rs` | forecast rendering |
//! | `builder/` | `/config/build`: the configuration editor, which also runs standalone |
//! | `logs.rs` | the log archive of all servers |
//! | `live.rs`, `live.js` | live updates |

mod actions;
mod alerts;
pub mod builder;
mod config;
mod events;
mod forecast;
mod group;
mod history;
mod listen;
mod live;
mod login;
mod logs;
mod mirrors;
mod monitors;
mod overview;
mod page;
mod passwords;
mod requests;
mod resource;
mod server;
mod sessions;
mod settings;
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
    page::{Page, PageContext, Part, PeerUrls, document, failure, frame},
    passwords::LoginAttempts,
    requests::{HttpRejection, fields, segments},
    sessions::{Session, Sessions},
};
pub use self::{
    listen::serve,
    settings::{VARIABLE, WebSettings},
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
        let (sessions, me) = (Sessions::new(identity.voucher()?), identity.server().clone());
        Ok(Self(Arc::new(Parts {
            app,
            login_links,
            sessions,
            login_attempts: LoginAttempts::default(),
            me,
            settings,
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

    /// The addresses to listen on, according to the local registry; none while the web manager is off.
    fn addresses(&self) -> Vec<IpAddr> {
        let state = self.app().applied();
        let floating = state.web_address();
        if floating.is_none() && !self.settings().always {
            return Vec::new();
        }
        let own = state.servers.get(&self.0.me).map(|server| &server.config.value.addresses);
        let mut all: Vec<IpAddr> = own.into_iter().flat_map(|own| own.values().copied()).collect();
        all.extend(self.settings().addresses.iter().copied().chain(floating));
        all.sort();
        all.dedup();
        all
    }

    /// The URLs of the other servers, on the network that the request came by.
    fn peer_urls(&self, host: &str) -> PeerUrls {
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
        let host = requests::host(&head.uri, &head.headers);
        let known = |name: &str| {
            self.settings().names.iter().any(|own| own == name)
                || self.app().applied().servers.keys().any(|server| server.as_str().to_lowercase() == name)
        };
        if let Err(refused) = requests::check_host(host.as_deref(), known) {
            return rejection_response(refused);
        }
        let host = host.unwrap_or_default();
        let response = match head.method {
            Method::GET | Method::HEAD => self.handle_get(&head, &host).await,
            _ => self.handle_post(&head, Body::new(body), &host).await.unwrap_or_else(rejection_response),
        };
        with_security_headers(response, &self.peer_urls(&host).places.join(" "))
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
            ["login", token] => {
                return match self.0.login_links.expects(token) {
                    Some(pending) => html_response(StatusCode::OK, login::by_link(&pending)),
                    None => html_response(
                        StatusCode::FORBIDDEN,
                        self.login_page(Some("this link has expired or was already used"), "/"),
                    ),
                };
            }
            _ => {}
        }
        let registry = self.app().applied();
        let session = self.sessions().shown(&head.headers, &registry, wall_now());
        if segments == ["live"] {
            let fields = fields(query);
            let body = match session {
                Ok(session) => {
                    live::follow(self.clone(), session, fields.get("page").map_or("/", String::as_str))
                }
                // Any other status would stop the browser from reconnecting.
                Err(_) => Body::from("event: over\ndata:\n\n"),
            };
            return build_response(StatusCode::OK, "text/event-stream", body);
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
            Ok((seen, made)) => {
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
        let made = Page { is_live: false, ..Page::new("Request failed", vec![part]) };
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
                [] => overview::page(&seen)?,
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
                ["config", "build"] => builder::push::begin(&seen).await?,
                ["whatif"] => whatif::page(&seen, &fields).await?,
                _ => {
                    return Err(AppError::Coded {
                        code: "TSK-1686".to_owned(),
                        message: format!("there is no page {path}"),
                        remedy: "return to the Overview page".to_owned(),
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
            let text = format!("The method {} is not supported.", head.method);
            return Err(HttpRejection(StatusCode::METHOD_NOT_ALLOWED, text));
        }
        let segments = segments(head.uri.path());
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let registry = self.app().applied();
        if segments == ["go-on"] {
            // Cross-origin by design: the token that the other server signed authenticates it.
            let fields = requests::form(head, body).await?;
            let pass = fields.get("pass").map_or("", String::as_str);
            return Ok(match self.sessions().passed(pass, &registry, wall_now()) {
                Ok(session) => {
                    let to = local_path_or_root(fields.get("page"));
                    self.start_session(&session, html_response(StatusCode::OK, login::goes_on(to)))
                }
                Err(why) => html_response(StatusCode::FORBIDDEN, self.login_page(Some(&why), "/")),
            });
        }
        requests::check_origin(&head.headers, host)?;
        if segments == ["login"] {
            return Ok(self.handle_password_login(head, &requests::form(head, body).await?).await);
        }
        if let ["login", token] = segments[..] {
            let session =
                self.0.login_links.let_in(token).and_then(|pending| Session::of(pending, wall_now()));
            return Ok(match session {
                Some(session) => self.start_session(&session, redirect_to("/")),
                None => html_response(
                    StatusCode::FORBIDDEN,
                    self.login_page(Some("this link has expired or was already used"), "/"),
                ),
            });
        }
        let session = match self.sessions().shown(&head.headers, &registry, wall_now()) {
            Ok(session) => session,
            Err(why) => {
                return Ok(html_response(StatusCode::UNAUTHORIZED, self.login_page(why.as_deref(), "/")));
            }
        };
        match segments[..] {
            ["logout"] => {
                let mut response =
                    html_response(StatusCode::OK, self.login_page(Some("you have logged out"), "/"));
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
                format!("There is no action at {}.", head.uri.path()),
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

    fn start_session(&self, session: &Session, mut response: Response<Body>) -> Response<Body> {
        match self.sessions().cookie(session) {
            Ok(cookie) => {
                set_cookie(&mut response, &cookie);
                if let Some(known) = self.sessions().known_cookie(session, &self.app().applied()) {
                    set_cookie(&mut response, &known);
                }
                response
            }
            Err(error) => html_response(StatusCode::INTERNAL_SERVER_ERROR, frame("Tasuki", failure(&error))),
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
    build_response(status, "text/html; charset=utf-8", Body::from(markup.into_string()))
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
