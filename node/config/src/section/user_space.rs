//! `[[monitor]]` with `type = "user_space"`: the guard's reaction to a hung server.
//!
//! This monitor always exists; `tasuki monitor status userw` shows it. Its settings are the same as `on_hang` and
//! `timing.watchdog` of `[cluster]`, and each may be set in only one of the two places.

use std::{sync::LazyLock, time::Duration};

use tasuki_core::config::OnHang;
use toml::Spanned;

use super::{
    cluster::ON_HANG,
    table::{self, Key, TEXT},
};
use crate::{
    form::{Input, choices::one_of},
    problem::Code,
    reader::Section,
    source::Span,
};

const USER_SPACE: &str = "user_space";
/// Its fixed name.
const NAME: &str = "userw";

type Row = Key<(), UserSpace>;

/// The keys. Their values are stored and written as those of `[cluster]`.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("Must be `userw`.").required("name = \"userw\""),
    Row::validated("comment", TEXT, "Free text."),
    Row::stored("action", one_of(&ON_HANG), "The action when Tasuki hangs on a server: `stop` kills all its resources, `reset` resets the machine.", |section, key| section.choice(key, &ON_HANG), |to, action| to.parts.action = Some(action)).default("`stop`"),
    Row::stored("timeout", Input::Time, "The timeout of the servers' watchdogs, which reset a machine that hangs completely.", |section, key| section.positive_duration(key), |to, timeout| to.parts.watchdog = Some(timeout)).default("no watchdog"),
]);

/// The cluster settings that the monitor sets.
#[derive(Default)]
pub(crate) struct UserSpace {
    pub(crate) action: Option<Spanned<OnHang>>,
    pub(crate) watchdog: Option<Spanned<Duration>>,
}

/// Separates the `user_space` monitor from the others.
pub(crate) fn take<'a>(monitors: Vec<Section<'a>>) -> (UserSpace, Vec<Section<'a>>) {
    let is_one = |section: &Section<'a>| {
        section.get("type").and_then(|value| value.get_ref().as_str()) == Some(USER_SPACE)
    };
    let (own, others): (Vec<_>, Vec<_>) = monitors.into_iter().partition(is_one);
    let mut found = None;
    for section in own {
        let (span, reading) = (section.span.clone(), section.reading);
        let read = read(section);
        if found.is_some() {
            reading
                .report(Code::DuplicateName, &span, "there are two monitors of type `user_space`")
                .found("a second one")
                .expected("one, for all servers")
                .remedy("remove one of the two");
        }
        found.get_or_insert(read);
    }
    (found.unwrap_or_default(), others)
}

fn read(section: Section<'_>) -> UserSpace {
    let draft = table::read(&section, KEYS.iter(), ());
    if let Some(name) = draft.name.filter(|name| name.get_ref() != NAME) {
        section
            .report(Code::BadMonitor, &name.span(), "the monitor of type `user_space` has a fixed name")
            .found(format!("`{}`", name.get_ref()))
            .expected(format!("name = \"{NAME}\""))
            .remedy(format!("name it `{NAME}`"));
    }
    section.finish();
    draft.parts
}

/// The value from `[cluster]` or from the monitor; setting both is an error.
pub(super) fn cluster_or_monitor<T>(
    cluster: &Section<'_>,
    own: Option<T>,
    key: &str,
    theirs: Option<Spanned<T>>,
) -> Option<T> {
    let span: Option<Span> = own.as_ref().and(theirs.as_ref()).map(Spanned::span);
    if let Some(span) = span {
        let message = format!("the monitor `{NAME}` and `{key}` of {} set the same value", cluster.what);
        cluster
            .report(Code::DuplicateName, &span, message)
            .found("both")
            .expected("one of the two")
            .remedy("remove one of the two");
    }
    own.or(theirs.map(Spanned::into_inner))
}
