//! Rewords stored texts for display. Texts in the registry and in `--json` output never change, so this
//! module matches them against templates.

use std::{borrow::Cow, collections::BTreeMap, time::Duration};

use tasuki_core::registry::{Author, Change};

/// A stored template and its display form. `{}` matches any text; `{1}` inserts the first match.
type Wording = (&'static str, &'static str);

/// Reasons why a group is on its server, in the past tense.
const MOVED: [Wording; 5] = [
    ("its server {} is gone", "failed over when {1} was lost"),
    ("its server {} is shutting down", "moved when {1} was shut down"),
    ("its home server {} is back", "failed back when {1} returned"),
    ("it is wanted online and nobody runs it", "started because its desired state is online"),
    (
        "what {} needs of the outside is missing on {}, and not elsewhere",
        "moved when a prerequisite of {1} was missing on {2}",
    ),
];

/// Reasons why a group has no owner.
const LEFT: [Wording; 3] = [
    ("its server {} is gone", "{1} was lost"),
    ("its server {} is shutting down", "{1} was shut down"),
    (
        "what {} needs of the outside is missing on {}, and not elsewhere",
        "a prerequisite of {1} was missing on {2}",
    ),
];

const CHANGES: [Wording; 7] = [
    ("server {} started as incarnation {}", "server {1} started"),
    ("server {} (incarnation {}) is gone", "server {1} was lost"),
    ("server {} (incarnation {}) has stopped", "server {1} has stopped"),
    ("server {} (incarnation {}) should be fenced", "server {1} has to be fenced"),
    ("server {} (incarnation {}) is fenced", "server {1} is fenced"),
    ("the tie-break record shall say {}", "the tie-break record will be set to {1}"),
    ("{} is tried again from the first", "recovery of {1} restarts from the first escalation step"),
];

/// The changes by which a server acquires and releases a group.
const OWNERS: [&str; 2] = ["{} owns {}, epoch {}", "{} released {}, epoch {}"];
const RELEASE: &str = "{} (epoch {}) should be released";
const FAILURES: &str = "{}: {} retries used, handed on {} times";
const TIGHT: &str = "TSK-1790: {} apart on {}: `detect` of {} ms is too tight for it; {} ms would do";

/// Rewords the reason for a group's placement, or for its having no owner.
pub(super) fn reword_reason(reason: &str, owned: bool) -> Cow<'_, str> {
    reword(reason, if owned { &MOVED } else { &LEFT })
}

/// Rewords one sentence of an explanation.
pub fn explained(sentence: &str) -> String {
    if let Some(parts) = match_template(sentence, FAILURES)
        && let [what, retries, failovers] = parts[..]
    {
        return format!("{what}: restarted {}, failed over {}", times(retries), times(failovers));
    }
    for (before, owned) in [("): ", true), ("it was given up: ", false)] {
        if let Some((start, reason)) = sentence.split_once(before) {
            return format!("{start}{before}{}", reword_reason(reason, owned));
        }
    }
    sentence.to_owned()
}

pub(super) fn times(count: &str) -> String {
    match count {
        "1" => "once".to_owned(),
        "2" => "twice".to_owned(),
        count => format!("{count} times"),
    }
}

/// Merges all TSK-1790 warnings into one, which recommends the largest value.
pub fn warnings(all: &[String]) -> Vec<String> {
    let longest =
        all.iter().filter_map(|warning| parse_tight_warning(warning)).max().map(|(fits, detect)| {
            format!("detect = {detect:?} is too low for the heartbeat jitter; use {fits:?} (TSK-1790)")
        });
    let others = all.iter().filter(|warning| parse_tight_warning(warning).is_none()).cloned();
    longest.into_iter().chain(others).collect()
}

/// Parses a TSK-1790 warning into the recommended `detect` and the current one.
fn parse_tight_warning(warning: &str) -> Option<(Duration, Duration)> {
    let parts = match_template(warning, TIGHT)?;
    let time = |at: usize| Some(Duration::from_millis(parts.get(at)?.parse().ok()?));
    Some((time(3)?, time(2)?))
}

/// Whether a change records a transitional state, whose outcome a later change records.
pub fn is_passing(change: &Change) -> bool {
    ["{} is Online Pending on {}", "{} is Offline Pending on {}"]
        .iter()
        .any(|kept| match_template(&change.what, kept).is_some())
}

/// Rewords changes for display. The server that must release a group is looked up in the other changes.
#[must_use]
pub fn changes(all: &[Change]) -> Vec<Change> {
    let mut owners = BTreeMap::new();
    for change in all {
        let found = OWNERS.iter().find_map(|kept| match_template(&change.what, kept));
        if let Some([server, group, epoch]) = found.as_deref() {
            owners.insert((*group, *epoch), *server);
        }
    }
    let what = |change: &Change| match match_template(&change.what, RELEASE).as_deref() {
        Some([group, epoch]) => {
            format!("{group} has to leave {}", owners.get(&(*group, *epoch)).unwrap_or(&"its server"))
        }
        _ => reword(&change.what, &CHANGES).into_owned(),
    };
    let reworded = all.iter().map(|change| {
        let owned = match_template(&change.what, OWNERS[0]).is_some();
        let reason = change.reason.as_ref().map(|reason| match &change.author {
            // An operator's reason is shown verbatim.
            Author::Operator(_) => reason.clone(),
            _ => reword_reason(reason, owned).into_owned(),
        });
        Change { what: what(change), reason, ..change.clone() }
    });
    reworded.collect()
}

fn reword<'a>(text: &'a str, wordings: &[Wording]) -> Cow<'a, str> {
    let found = wordings.iter().find_map(|(kept, wording)| Some((match_template(text, kept)?, wording)));
    let Some((parts, wording)) = found else { return Cow::Borrowed(text) };
    let fill =
        |wording: String, (at, part): (usize, &&str)| wording.replace(&format!("{{{}}}", at + 1), part);
    Cow::Owned(parts.iter().enumerate().fold((*wording).to_owned(), fill))
}

/// Matches `text` against a template, and returns the values of its placeholders.
fn match_template<'a>(text: &'a str, kept: &str) -> Option<Vec<&'a str>> {
    let mut literals = kept.split("{}");
    let mut rest = text.strip_prefix(literals.next()?)?;
    let mut parts = Vec::new();
    let mut literals = literals.peekable();
    while let Some(literal) = literals.next() {
        let end =
            if literals.peek().is_some() { rest.find(literal)? } else { rest.strip_suffix(literal)?.len() };
        parts.push(&rest[..end]);
        rest = &rest[end + literal.len()..];
    }
    rest.is_empty().then_some(parts)
}

#[cfg(test)]
mod tests {
    use tasuki_core::{
        ids::{Epoch, Incarnation, Revision},
        membership::jitter::JitterWarning,
        reason::Reason,
        registry::{Command, state::StartEvent},
        time::WallTime,
    };

    use super::*;

    /// The templates must match the texts that the enums produce.
    #[test]
    fn sentences_are_reworded_as_they_are_kept() {
        let (server, incarnation) = ("kiki".into(), Incarnation(3));
        let gone = Command::ServerGone { server, incarnation };
        assert_eq!(reword(&gone.to_string(), &CHANGES), "server kiki was lost");
        let reasons = [
            (Reason::ServerGone { server: "kiki".into() }, "failed over when kiki was lost"),
            (Reason::ServerLeaving { server: "kiki".into() }, "moved when kiki was shut down"),
            (Reason::HomeIsBack { server: "kiki".into() }, "failed back when kiki returned"),
            (Reason::StillWanted, "started because its desired state is online"),
            (
                Reason::Lacks { resource: "ip".into(), server: "kiki".into() },
                "moved when a prerequisite of ip was missing on kiki",
            ),
        ];
        for (reason, expected) in reasons {
            assert_eq!(reword_reason(&reason.to_string(), true), expected);
        }
        assert_eq!(reword_reason("its server kiki is gone", false), "kiki was lost");
        assert_eq!(reword_reason("the disk is full", true), "the disk is full");
    }

    fn change(command: &Command, author: Author, reason: Option<&str>) -> Change {
        Change {
            revision: Revision(1),
            author,
            at: WallTime(0),
            what: command.to_string(),
            reason: reason.map(str::to_owned),
            keys: Vec::new(),
        }
    }

    #[test]
    fn the_server_that_must_release_a_group_is_named() {
        let (group, epoch) = ("web".into(), Epoch(7));
        let release = Command::Release { group, epoch, to: None, event: StartEvent::Failover, charge: None };
        let released = Command::Released { group: "web".into(), epoch, server: "kiki".into() };
        let leader = || Author::Leader("lala".into());
        let both = [change(&release, leader(), None), change(&released, leader(), None)];
        assert_eq!(changes(&both)[0].what, "web has to leave kiki");
        assert_eq!(changes(&both[..1])[0].what, "web has to leave its server");
    }

    #[test]
    fn operator_text_is_kept_verbatim() {
        let stop = Command::StopGroup { group: "web".into(), force: false };
        let operator_change = change(&stop, Author::Operator("aoi".into()), Some("its server kiki is gone"));
        assert_eq!(changes(std::slice::from_ref(&operator_change)), [operator_change]);
    }

    #[test]
    fn one_tight_detection_timeout_is_one_warning() {
        let ms = Duration::from_millis;
        let tight = |fits| JitterWarning { worst: ms(210), patience: ms(300), fits: ms(fits) };
        let warning = |fits| tight(fits).sentence(&"mimi".into(), &"public".into(), ms(1000));
        let all = [warning(1500), "TSK-1843: another".to_owned(), warning(2200)];
        assert_eq!(
            warnings(&all),
            ["detect = 1s is too low for the heartbeat jitter; use 2.2s (TSK-1790)", "TSK-1843: another"]
        );
    }

    #[test]
    fn failures_are_counted_as_people_count() {
        let text = explained("resource app failed there: 1 retries used, handed on 0 times");
        assert_eq!(text, "resource app failed there: restarted once, failed over 0 times");
        let text = explained("lala owns it since T (epoch 2): its server kiki is gone");
        assert_eq!(text, "lala owns it since T (epoch 2): failed over when kiki was lost");
    }
}
