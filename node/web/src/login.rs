//! Logins by link, the login pages, and the landing page for a session that moves from another server.

use axum::{
    body::Body,
    http::{Response, StatusCode, request::Parts as Head},
};
use maud::{Markup, html};
use tasuki_app::{wall_now, web::PendingLogin};
use tokio::sync::Semaphore;

use super::{
    Web,
    builder::LARGEST_FORM,
    html_response,
    language::{self, t, t_html},
    local_path_or_root,
    page::{failure, frame},
    redirect_to,
    requests::{self, HttpRejection, MAX_FORM_BYTES},
    sessions::Session,
    set_cookie,
};

/// Limits the large forms that are read before their sender is known.
static LARGE_HANDOVERS: Semaphore = Semaphore::const_new(8);

impl Web {
    /// Shows a login link's page, without consuming the link.
    pub(super) fn show_link(&self, token: &str) -> Response<Body> {
        match self.app().web_link(&self.0.login_links, token) {
            Some(pending) => html_response(StatusCode::OK, by_link(&pending)),
            None => self.refuse_link(),
        }
    }

    pub(super) async fn use_link(&self, token: &str) -> Response<Body> {
        match self.app().web_use_link(&self.0.login_links, token).await {
            Ok(pending) => match pending.and_then(|pending| Session::of(pending, wall_now())) {
                Some(session) => self.start_session(&session, redirect_to("/")),
                None => self.refuse_link(),
            },
            Err(error) => {
                let why =
                    t!("another server issued this link, and its use cannot be recorded now: {error}", error);
                html_response(StatusCode::SERVICE_UNAVAILABLE, self.login_page(Some(&why), "/"))
            }
        }
    }

    fn refuse_link(&self) -> Response<Body> {
        html_response(
            StatusCode::FORBIDDEN,
            self.login_page(Some(t!("this link has expired or was already used")), "/"),
        )
    }

    /// Takes over the session of a page that has lost its server, with the builder's draft if there is one.
    pub(super) async fn continue_session(
        &self,
        head: &Head,
        body: Body,
    ) -> Result<Response<Body>, HttpRejection> {
        let permit = LARGE_HANDOVERS.try_acquire();
        let largest = if permit.is_ok() { LARGEST_FORM } else { MAX_FORM_BYTES };
        let fields = requests::fields(&requests::text(head, body, largest).await?);
        let pass = fields.get("pass").map_or("", String::as_str);
        Ok(match self.sessions().passed(pass, &self.app().applied(), wall_now()) {
            Ok(session) => {
                let page = goes_on(
                    local_path_or_root(fields.get("page")),
                    &session.caller().name,
                    fields.get("draft"),
                );
                self.start_session(&session, html_response(StatusCode::OK, page))
            }
            Err(why) => html_response(StatusCode::FORBIDDEN, self.login_page(Some(&why), "/")),
        })
    }

    pub(super) fn start_session(&self, session: &Session, mut response: Response<Body>) -> Response<Body> {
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

/// The login page: how to get a link, and a password form if any passwords are set. `why` is the reason that
/// a login is needed.
pub fn without(why: Option<&str>, path: &str, has_passwords: bool) -> Markup {
    frame(
        t!("Log in · Tasuki"),
        html! {
            main.narrow {
                h1 { (t!("Log in")) }
                @if let Some(why) = why { p role="alert" { (t!("{reason}.", reason = capitalize(why))) } }
                p { (t!("Run this on a server of the cluster, or remotely with your certificate, and open the link that it prints:")) }
                p { code { "tasuki web login" } }
                @if has_passwords {
                    h2 { (t!("Or with your password")) }
                    form.password method="post" action="/login" {
                        input type="hidden" name="page" value=(path);
                        label for="name" { (t!("Name")) }
                        input #name name="name" autocomplete="username" autocapitalize="none" spellcheck="false" required;
                        label for="password" { (t!("Password")) }
                        input #password name="password" type="password" autocomplete="current-password" required;
                        button.go { (t!("Log in")) }
                    }
                }
                // With `SameSite=Strict`, a link from another site arrives without the cookie.
                p { a href=(path) { (t!("I am already logged in")) } }
            }
        },
    )
}

/// The page of a valid login link. Its button consumes the link.
fn by_link(pending: &PendingLogin) -> Markup {
    frame(
        t!("Log in · Tasuki"),
        html! {
            main.narrow {
                h1 { (t!("Log in")) }
                p { (t_html!("As {name}, {role}.", name = html! { strong { (pending.by.name) } }, role = language::term(pending.by.role.word()))) }
                form method="post" { button.go autofocus { (t!("Log in")) } }
            }
        },
    )
}

/// Redirects from within the page: a cookie set by a cross-site request is only sent from the next page on. The script
/// stores `draft`, the builder's form from the other server, for the session's `user`.
fn goes_on(to: &str, user: &str, draft: Option<&String>) -> Markup {
    frame(
        "Tasuki",
        html! {
            meta http-equiv="refresh" content={ "0;url=" (to) };
            main.narrow data-user=(user) data-draft=[draft] { p { a href=(to) { (t!("Continue")) } } }
        },
    )
}

/// Capitalises the first letter.
fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}
