//! The layout and widgets common to all pages. A state is always shown as a shape, a word and a colour.

use std::ops::Deref;

use maud::{DOCTYPE, Markup, PreEscaped, html};
use tasuki_app::{
    App, AppError, Caller, Role,
    internal::verdict::{self, GroupEvidence},
    status::{ClusterReport, MemberKind, ServerStatus},
};
use tasuki_core::{
    config::instances::resource_of,
    events::EventLog,
    ids::{GroupName, ResourceName, ServerName},
    registry::state::{MonitorState, ResourceState},
    time::WallTime,
};

pub use super::banner::top;
use super::{
    STYLE,
    language::{self, msg, t, t_html},
    live::version,
    requests::quoted,
};

/// The style of a state badge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Badge {
    Good,
    /// In transition.
    Going,
    Caution,
    Bad,
    /// Offline or inactive.
    Off,
    /// Suspended, disabled or put on standby by an operator.
    Aside,
    Unknown,
}

impl Badge {
    fn class_and_symbol(self) -> (&'static str, &'static str) {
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

    /// The CSS class, which sets the colour.
    pub fn class(self) -> &'static str {
        self.class_and_symbol().0
    }

    /// The shape alone, for use beside words that say the same.
    pub fn shape(self) -> Markup {
        html! { i aria-hidden="true" { (self.class_and_symbol().1) } }
    }

    /// Renders a badge with this label.
    pub fn says(self, label: impl std::fmt::Display) -> Markup {
        self.beside(&html! { (label) })
    }

    /// With a sentence that may name a command or a key.
    pub fn explains(self, sentence: &str) -> Markup {
        self.beside(&language::code_spans(sentence))
    }

    fn beside(self, label: &Markup) -> Markup {
        // The no-break space keeps the shape beside the first word.
        html! { span class={ "state " (self.class()) } { (self.shape()) "\u{a0}" (label) } }
    }
}

pub fn resource_state(state: ResourceState) -> Markup {
    let badge = match state {
        ResourceState::Online => Badge::Good,
        ResourceState::Offline => Badge::Off,
        ResourceState::OnlinePending | ResourceState::OfflinePending => Badge::Going,
        ResourceState::Intermediate => Badge::Caution,
        ResourceState::OnlineFailure | ResourceState::OfflineFailure => Badge::Bad,
        ResourceState::Unknown => Badge::Unknown,
    };
    badge.says(language::term(state))
}

pub fn monitor_state(state: MonitorState, suspended: bool) -> Markup {
    let badge = match state {
        MonitorState::Normal => Badge::Good,
        MonitorState::Caution => Badge::Caution,
        MonitorState::Error => Badge::Bad,
        MonitorState::Unused => Badge::Off,
        MonitorState::Unknown => Badge::Unknown,
    };
    badge.says(language::term(tasuki_render::monitor_word(state, suspended)))
}

/// The context for rendering a page: the current cluster status and the caller.
pub struct PageContext<'a> {
    pub app: &'a App,
    pub by: &'a Caller,
    pub report: ClusterReport,
    pub evidence: GroupEvidence,
}

impl Deref for PageContext<'_> {
    type Target = ClusterReport;

    fn deref(&self) -> &ClusterReport {
        &self.report
    }
}

impl<'a> PageContext<'a> {
    pub async fn now(app: &'a App, by: &'a Caller) -> Result<Self, AppError> {
        let (report, evidence) = verdict::report(app, by).await?;
        Ok(Self { app, by, report, evidence })
    }

    /// Read these after the changes or alerts that they word, so that the newest have theirs.
    pub fn events(&self) -> EventLog {
        self.app.events(self.by).unwrap_or_default()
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

/// An absolute time. A relative one would change the page every second.
pub fn at(when: WallTime) -> Markup {
    let text = when.to_string();
    html! { time datetime=(text) { (text.get(..19).unwrap_or(&text).replace('T', " ")) "Z" } }
}

/// A piece of a page that is replaced as a whole when it changes.
pub struct Part {
    /// The element's id.
    pub id: &'static str,
    pub content: Markup,
}

/// A part larger than this, in bytes, is mostly off screen, so the first paint does not wait for it: see
/// `style.css`.
const LONG_PART_BYTES: usize = 8 << 10;

/// A page's own parts, without the banner that all pages have.
pub struct Page {
    pub title: String,
    pub parts: Vec<Part>,
    /// The page gets live updates.
    pub is_live: bool,
}

impl Page {
    pub fn new(title: impl Into<String>, parts: Vec<Part>) -> Self {
        Self { title: title.into(), parts, is_live: true }
    }
}

/// The head of a table. The columns are marked with `msg!`.
pub fn table_head(columns: &[&str]) -> Markup {
    html! { thead { tr { @for column in columns { th scope="col" { (language::text(column)) } } } } }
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

/// A link to an action's confirmation page, styled as a button.
pub fn action_link(caption: &str, about: &str, fields: &[(&str, &str)]) -> Markup {
    let fields: Vec<String> =
        fields.iter().map(|(name, value)| format!("{name}={}", quoted(value))).collect();
    html! { a.act href={ "/plan?" (fields.join("&")) } aria-label={ (caption) " " (about) } { (caption) "…" } }
}

/// The everyday actions on a group.
pub fn group_actions(seen: &PageContext<'_>, name: &GroupName, runs: bool) -> Markup {
    let group = name.as_str();
    html! {
        // Resource instances are controlled through their resource.
        @if seen.may_act() && resource_of(name).is_none() {
            span.acts {
                @let link = |caption, does| action_link(caption, group, &[("do", does), ("group", group)]);
                @if seen.app.applied().in_maintenance(name) { (link(t!("End maintenance"), "group-maintenance-end")) }
                @else if runs { (link(t!("Move"), "move")) }
                @else { (link(t!("Start"), "start")) }
                @if runs { " " (link(t!("Stop"), "stop")) }
            }
        }
    }
}

/// The other servers that an open page can fail over to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PeerUrls {
    /// Base URLs such as `https://192.0.2.2:29003`.
    pub places: Vec<String>,
    /// The page was loaded from a floating address, so the script first waits for that to move.
    pub floats: bool,
}

/// Path, title, and the shortcut key that follows `g`.
const PAGES: [(&str, &str, &str); 8] = [
    ("/", msg!("Overview"), "n"),
    ("/incidents", msg!("Incidents"), "i"),
    ("/monitors", msg!("Monitors"), "m"),
    ("/mirrors", msg!("Mirrors"), "d"),
    ("/whatif", msg!("What if"), "w"),
    ("/alerts", msg!("Alerts"), "a"),
    ("/events", msg!("Events"), "e"),
    ("/config", msg!("Configuration"), "c"),
];

/// The dialog that lists the keyboard shortcuts.
fn shortcuts_dialog() -> Markup {
    let others = [("/", t!("search")), ("j, k", t!("next or previous table row")), ("?", t!("this list"))];
    html! {
        footer {
            button #keys-list type="button" hidden { (t!("Keyboard shortcuts")) }
            dialog aria-labelledby="keys-title" {
                form method="dialog" {
                    h2 #keys-title { (t!("Keyboard shortcuts")) }
                    dl {
                        @for (_, word, key) in PAGES { dt { kbd { "g" } " " kbd { (key) } } dd { (language::text(word)) } }
                        @for (key, does) in others { dt { kbd { (key) } } dd { (does) } }
                    }
                    label { input type="checkbox"; " " (t!("Disable the shortcuts in this browser")) }
                    button autofocus { (t!("Close")) }
                }
            }
        }
    }
}

/// The whole document.
pub fn document(seen: &PageContext<'_>, page: &Page, path: &str, others: &PeerUrls) -> Markup {
    let cluster = &seen.status.cluster;
    frame(
        &format!("{} · {cluster}", page.title),
        html! {
            header {
                a.cluster href="/" { img src="/icon.svg" alt="" width="22" height="22"; (cluster) }
                nav aria-label=(t!("Pages")) {
                    @for (to, word, key) in PAGES {
                        a href=(to) data-key=(key) aria-current=[(to == path).then_some("page")] { (language::text(word)) }
                    }
                }
                form.who method="post" action="/logout" {
                    span { (seen.by.name) " (" (language::term(seen.by.role.word())) ")" }
                    button { (t!("Log out")) }
                }
            }
            p #lost role="status" hidden {}
            div id=(if page.is_live { "live" } else { "still" }) data-others=(others.places.join(" ")) data-floats=[others.floats.then_some("")] {
                main {
                    section #top { (top(seen)) }
                    h1 { (page.title) }
                    @for part in &page.parts {
                        section id=(part.id) data-v=(format!("{:x}", version(&part.content.0))) data-long[part.content.0.len() > LONG_PART_BYTES] {
                            (part.content)
                        }
                    }
                }
            }
            (shortcuts_dialog())
        },
    )
}

/// The HTML skeleton. It needs no cluster status, so login and error pages use it directly.
pub fn frame(title: &str, body: Markup) -> Markup {
    html! {
        (DOCTYPE)
        html lang=(language::current().tag()) {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                // Inline, so that the first paint needs no second request.
                style { (PreEscaped(STYLE)) }
                link rel="icon" href="/icon.svg" type="image/svg+xml";
                script src="/live.js" defer {}
            }
            body { (body) (language::switch()) }
        }
    }
}

/// Renders an error and its remedy.
pub fn failure(error: &AppError) -> Markup {
    html! {
        p.failure role="alert" { (Badge::Bad.explains(&language::error(error))) " (" (error.code()) ")" }
        @if let AppError::Config(problems) = error {
            ul { @for problem in problems { li { (language::code_spans(&problem.message)) } } }
        }
        p { (t_html!("What to do: {remedy}", remedy = language::code_spans(&language::term(error.remedy())))) }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn states_are_distinguishable_without_colours() {
        let all =
            [Badge::Good, Badge::Going, Badge::Caution, Badge::Bad, Badge::Off, Badge::Aside, Badge::Unknown];
        let shapes: BTreeSet<&str> = all.iter().map(|badge| badge.class_and_symbol().1).collect();
        assert_eq!(shapes.len(), all.len());
        assert!(Badge::Bad.says("<b>").into_string().contains("✖</i>\u{a0}&lt;b&gt;"));
    }
}
