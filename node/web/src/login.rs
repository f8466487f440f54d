//! The login pages, and the landing page for a session that moves from another server.

use maud::{Markup, html};
use tasuki_app::web::PendingLogin;

use super::page::frame;

/// The login page: how to get a link, and a password form if any passwords are set. `why` is the reason that
/// a login is needed.
pub fn without(why: Option<&str>, path: &str, has_passwords: bool) -> Markup {
    frame(
        "Log in · Tasuki",
        html! {
            main.narrow {
                h1 { "Log in" }
                @if let Some(why) = why { p role="alert" { (capitalize(why)) "." } }
                p { "Run this on a server of the cluster, or remotely with your certificate, and open the link that it prints:" }
                p { code { "tasuki web login" } }
                @if has_passwords {
                    h2 { "Or with your password" }
                    form.password method="post" action="/login" {
                        input type="hidden" name="page" value=(path);
                        label for="name" { "Name" }
                        input #name name="name" autocomplete="username" autocapitalize="none" spellcheck="false" required;
                        label for="password" { "Password" }
                        input #password name="password" type="password" autocomplete="current-password" required;
                        button.go { "Log in" }
                    }
                }
                // With `SameSite=Strict`, a link from another site arrives without the cookie.
                p { a href=(path) { "I am already logged in" } }
            }
        },
    )
}

/// The page of a valid login link. Its button consumes the link.
pub fn by_link(pending: &PendingLogin) -> Markup {
    frame(
        "Log in · Tasuki",
        html! {
            main.narrow {
                h1 { "Log in" }
                p { "As " strong { (pending.by.name) } ", " (pending.by.role.word()) "." }
                form method="post" { button.go autofocus { "Log in" } }
            }
        },
    )
}

/// Redirects from within the page: a cookie set by a cross-site request is only sent from the next page on.
pub fn goes_on(to: &str) -> Markup {
    frame(
        "Tasuki",
        html! {
            meta http-equiv="refresh" content={ "0;url=" (to) };
            main.narrow { p { a href=(to) { "Continue" } } }
        },
    )
}

/// Capitalises the first letter.
fn capitalize(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}
