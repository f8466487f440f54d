//! What all pages have in common: the frame, and how a state looks. A state is always a shape, a word and a colour.

use maud::{DOCTYPE, Markup, PreEscaped, html};
use tasuki_core::{
    config::instances::resource_of,
    ids::{GroupName, ResourceName, ServerName},
    registry::state::{GroupState, MonitorState, ResourceState},
    time::WallTime,
};

use super::{STYLE, live::version, requests::quoted};
use crate::{
    app::{
        App, AppError, Caller, Role,
        health::{self, Level},
        status::{ClusterStatus, MemberKind, ServerState, ServerStatus},
    },
    cli::render,
};

/// The looks of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Look {
    /// As it should be.
    Good,
    /// On its way.
    Going,
    /// Worth a look.
    Caution,
    /// Not as it should be.
    Bad,
    /// Not running, or not looking.
    Off,
    /// Set aside by an operator.
    Aside,
    /// Nobody can say.
    Unknown,
}

impl Look {
    fn shape(self) -> (&'static str, &'static str) {
        match self {
            Self::Good => ("good", "●"),
            Self::Going => ("going", "◐"),
            Self::Caution => ("caution", "▲"),
            Self::Bad => ("bad", "✖"),
            Self::Off => ("off", "○"),
            Self::Aside => ("aside", "❚❚"),
            Self::Unknown => ("unknown", "?"),
        }
    }

    /// The state with its word.
    pub fn says(self, word: impl std::fmt::Display) -> Markup {
        let (class, shape) = self.shape();
        // The shape stays beside the first word.
        html! { span class={ "state " (class) } { i aria-hidden="true" { (shape) } "\u{a0}" (word) } }
    }
}

/// How a group is.
pub fn group_state(state: GroupState) -> Markup {
    let look = match state {
        GroupState::Online => Look::Good,
        GroupState::Offline => Look::Off,
        GroupState::OnlinePending | GroupState::OfflinePending => Look::Going,
        GroupState::Error => Look::Bad,
        GroupState::Unknown => Look::Unknown,
    };
    look.says(state)
}

/// How a resource is.
pub fn resource_state(state: ResourceState) -> Markup {
    let look = match state {
        ResourceState::Online => Look::Good,
        ResourceState::Offline => Look::Off,
        ResourceState::OnlinePending | ResourceState::OfflinePending => Look::Going,
        ResourceState::Intermediate => Look::Caution,
        ResourceState::OnlineFailure | ResourceState::OfflineFailure => Look::Bad,
        ResourceState::Unknown => Look::Unknown,
    };
    look.says(state)
}

/// What a monitor finds.
pub fn monitor_state(state: MonitorState) -> Markup {
    let look = match state {
        MonitorState::Normal => Look::Good,
        MonitorState::Caution => Look::Caution,
        MonitorState::Error => Look::Bad,
        MonitorState::Unused => Look::Off,
        MonitorState::Unknown => Look::Unknown,
    };
    look.says(state)
}

/// How a server is, in the words of the command line.
pub fn server_state(server: &ServerStatus) -> Markup {
    let look = match server.state {
        ServerState::Up if server.silent => Look::Bad,
        ServerState::Up if server.caution => Look::Caution,
        ServerState::Up if server.standby => Look::Aside,
        ServerState::Up | ServerState::Heard | ServerState::Joined => Look::Good,
        ServerState::Leaving => Look::Going,
        ServerState::Down | ServerState::NotHeard => Look::Bad,
        ServerState::NotJoined => Look::Off,
    };
    look.says(render::server_state(server).0)
}

/// What a page is made from: the cluster as it was just read, and who looks.
pub struct Seen<'a> {
    pub app: &'a App,
    pub by: &'a Caller,
    pub status: ClusterStatus,
}

impl<'a> Seen<'a> {
    /// Reads it.
    pub async fn now(app: &'a App, by: &'a Caller) -> Result<Self, AppError> {
        Ok(Self { app, by, status: app.cluster_status(by).await? })
    }

    /// Whether actions are offered.
    pub fn may_act(&self) -> bool {
        self.by.role >= Role::Operator
    }

    /// The servers that run groups, by number.
    pub fn servers(&self) -> impl Iterator<Item = &ServerStatus> {
        self.status.servers.iter().filter(|server| server.kind == MemberKind::Server)
    }
}

/// When something happened. How long ago that was, would be another page every second.
pub fn at(when: WallTime) -> Markup {
    let text = when.to_string();
    html! { time datetime=(text) { (text.get(..19).unwrap_or(&text).replace('T', " ")) "Z" } }
}

/// A piece of a page that is replaced as a whole when it changes.
pub struct Part {
    /// Its element's id.
    pub id: &'static str,
    /// What is in it.
    pub content: Markup,
}

/// Of a part with more text than this most is out of sight, and the first picture does not wait for that: see the style.
const LONG: usize = 8 << 10;

/// A page's own parts; the top is added to all.
pub struct Page {
    pub title: String,
    pub parts: Vec<Part>,
    /// It is kept fresh while it is open.
    pub is_live: bool,
}

impl Page {
    pub fn new(title: impl Into<String>, parts: Vec<Part>) -> Self {
        Self { title: title.into(), parts, is_live: true }
    }
}

/// How all is, and who says so.
pub fn top(seen: &Seen<'_>) -> Markup {
    let status = &seen.status;
    let health = health::health(status);
    let look = match health.level {
        Level::Ok => Look::Good,
        Level::Warning => Look::Caution,
        Level::Critical => Look::Bad,
    };
    let sentence = match (health.level, health.because.len()) {
        (Level::Ok, _) => "All is well.".to_owned(),
        (_, 1) => "Something is wrong:".to_owned(),
        (_, count) => format!("{count} things are wrong; first:"),
    };
    let confirmed = if status.confirmed { "a majority confirms it" } else { "no majority confirms it" };
    html! {
        p.health {
            (look.says(sentence))
            " " @if health.level != Level::Ok { (health.because.first().map_or("", String::as_str)) }
        }
        @let unseen = seen.app.applied().alerts.unseen();
        @if unseen > 0 {
            p.alerts { a href="/alerts?unseen=yes&level=warning" {
                (unseen) @if unseen == 1 { " alert" } @else { " alerts" } " that nobody has seen"
            } }
        }
        @if !status.confirmed {
            p.unconfirmed role="alert" {
                "No majority of the cluster answers. This is what " (status.seen_from)
                " had last; it may be old, and nothing can be changed."
            }
        }
        p.answered {
            "Answered by " strong { (status.seen_from) } " · revision " (status.revision) " · " (confirmed)
        }
    }
}

/// What is wrong, the worst first.
pub fn wrong(seen: &Seen<'_>) -> Markup {
    let health = health::health(&seen.status);
    html! {
        @if health.level != Level::Ok {
            h2 { "What is wrong" }
            ul.wrong { @for why in &health.because { li { (why) } } }
        }
        p.survival {
            "Can the cluster lose one more server? " (seen.status.survival.sentence(seen.status.confirmed))
        }
    }
}

pub fn group_link(name: &GroupName) -> Markup {
    html! { a href={ "/group/" (quoted(name.as_str())) } { (name) } }
}

pub fn resource_link(name: &ResourceName) -> Markup {
    html! { a href={ "/resource/" (quoted(name.as_str())) } { (name) } }
}

pub fn server_link(name: &ServerName) -> Markup {
    html! { a href={ "/server/" (quoted(name.as_str())) } { (name) } }
}

/// A link to the plan of an action, which looks like a button.
pub fn deed(word: &str, about: &str, fields: &[(&str, &str)]) -> Markup {
    let fields: Vec<String> =
        fields.iter().map(|(name, value)| format!("{name}={}", quoted(value))).collect();
    html! { a.act href={ "/plan?" (fields.join("&")) } aria-label={ (word) " " (about) } { (word) "…" } }
}

/// What can be done with a group.
pub fn group_deeds(seen: &Seen<'_>, name: &GroupName, runs: bool) -> Markup {
    let group = name.as_str();
    html! {
        // Instances of resources follow their resource.
        @if seen.may_act() && resource_of(name).is_none() {
            span.acts {
                @if runs {
                    (deed("Move", group, &[("do", "move"), ("group", group)])) " "
                    (deed("Stop", group, &[("do", "stop"), ("group", group)]))
                } @else {
                    (deed("Start", group, &[("do", "start"), ("group", group)]))
                }
            }
        }
    }
}

/// Where the other servers answer, as the browser would ask them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Others {
    /// `https://192.0.2.2:29003`.
    pub places: Vec<String>,
    /// The page came from an address that may go to another server: that is waited for first.
    pub floats: bool,
}

/// Each with the letter that leads there after `g`.
const PAGES: [(&str, &str, &str); 7] = [
    ("/", "Now", "n"),
    ("/monitors", "Monitors", "m"),
    ("/mirrors", "Mirrors", "d"),
    ("/whatif", "What if", "w"),
    ("/alerts", "Alerts", "a"),
    ("/events", "Events", "e"),
    ("/config", "Configuration", "c"),
];

/// What keys do, in a window that a script opens.
fn keys() -> Markup {
    let others = [("/", "search"), ("j, k", "to the next row of a table, or back"), ("?", "this list")];
    html! {
        footer {
            button #keys-list type="button" hidden { "Keys" }
            dialog aria-labelledby="keys-title" {
                form method="dialog" {
                    h2 #keys-title { "Keys" }
                    dl {
                        @for (_, word, key) in PAGES { dt { kbd { "g" } " " kbd { (key) } } dd { (word) } }
                        @for (key, does) in others { dt { kbd { (key) } } dd { (does) } }
                    }
                    label { input type="checkbox"; " Without these keys in this browser" }
                    button autofocus { "Close" }
                }
            }
        }
    }
}

/// The whole document.
pub fn document(seen: &Seen<'_>, page: &Page, path: &str, others: &Others) -> Markup {
    let cluster = &seen.status.cluster;
    frame(
        &format!("{} · {cluster}", page.title),
        html! {
            header {
                a.cluster href="/" { (cluster) }
                nav aria-label="Pages" {
                    @for (to, word, key) in PAGES {
                        a href=(to) data-key=(key) aria-current=[(to == path).then_some("page")] { (word) }
                    }
                }
                form.who method="post" action="/logout" {
                    span { (seen.by.name) " (" (seen.by.role.word()) ")" }
                    button { "Log out" }
                }
            }
            p #lost role="status" hidden {}
            div id=(if page.is_live { "live" } else { "still" }) data-others=(others.places.join(" ")) data-floats=[others.floats.then_some("")] {
                main {
                    section #top { (top(seen)) }
                    h1 { (page.title) }
                    @for part in &page.parts {
                        section id=(part.id) data-v=(format!("{:x}", version(&part.content.0))) data-long[part.content.0.len() > LONG] {
                            (part.content)
                        }
                    }
                }
            }
            (keys())
        },
    )
}

/// A document without a cluster behind it: the log-in, and what went wrong.
pub fn frame(title: &str, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                // In the page, which is seen as soon as it is there: nothing else has to come first.
                style { (PreEscaped(STYLE)) }
                link rel="icon" href="/icon.svg" type="image/svg+xml";
                script src="/live.js" defer {}
            }
            body { (body) }
        }
    }
}

/// What went wrong, and what to do.
pub fn failure(error: &AppError) -> Markup {
    html! {
        p.failure role="alert" { (Look::Bad.says(error)) " (" (error.code()) ")" }
        @if let AppError::Config(problems) = error {
            ul { @for problem in problems { li { (problem.message) } } }
        }
        p { "What to do: " (error.remedy()) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn states_are_told_apart_without_colours() {
        let all = [Look::Good, Look::Going, Look::Caution, Look::Bad, Look::Off, Look::Aside, Look::Unknown];
        let shapes: BTreeSet<&str> = all.iter().map(|look| look.shape().1).collect();
        assert_eq!(shapes.len(), all.len());
        assert!(Look::Bad.says("<b>").into_string().contains("✖</i>\u{a0}&lt;b&gt;"));
    }
}
