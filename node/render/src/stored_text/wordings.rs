//! The templates of older nodes' explanations and forecasts, and their display forms. A new sentence needs none.

/// A stored template and its display form.
///
/// In the template, `{}` matches one word and `{*}` any text. In the display form, `{1}` inserts the first
/// match verbatim, and `{1:reason}` rewords it first, as a reason.
pub(super) type Wording = (&'static str, &'static str);

/// The sentences of an explanation that contain a reason.
pub(super) const EXPLANATIONS: &[Wording] = &[
    ("{} owns it since {} (epoch {}): {*}", "{1} owns it since {2} (epoch {3}): {4:moved}"),
    ("it was given up: {*}", "it was released: {1:left}"),
    ("it is about to leave: {*}", "it is about to leave: {1:reason}"),
    ("its owner is asked to stop it: {*}", "its owner is asked to stop it: {1:reason}"),
    (
        "its owner is asked to stop it, to go to {}: {*}",
        "its owner is asked to stop it, to go to {1}: {2:reason}",
    ),
    ("it is down: {*}", "it is down: {1:reason}"),
    ("monitor {} found it failed there", "monitor {1} reported a failure there"),
];

/// `StepKind`.
pub(super) const STEPS: &[Wording] = &[
    ("the cable of {} to {} is cut", "the link of {1} to {2} goes down"),
    ("the lease of {} has ended for certain: it is gone", "the lease of {1} expires: it is declared dead"),
    ("{} gets {}", "{2} is assigned to {1}"),
    ("{} is wanted online", "the desired state of {1} becomes online"),
    (
        "{} cannot start {} of {}: its cable to {} carries nothing",
        "{1} cannot start {2} of {3}: its link to {4} is down",
    ),
    (
        "{} of {} fails on {}: its cable to {} carries nothing",
        "{1} of {2} fails on {3}: its link to {4} is down",
    ),
    ("final action of {} of {}: {}", "final action of {1} of {2}: {3:action}"),
    (
        "too few voters are left: every server stops what it runs as its lease ends",
        "quorum is lost: every server self-fences when its lease expires",
    ),
    ("{*} asks: {*}", "{1} requests: {2:change}"),
];

/// The clauses of a forecast's ending.
pub(super) const ENDINGS: &[Wording] = &[
    ("then nothing more follows", "the cluster is then stable"),
    (
        "not at rest after {} rounds of deciding: what is shown is only the beginning",
        "no stable state after {1} placement rounds: only the first steps are shown",
    ),
    ("{*} should stop and wait for others that do not", "{1} cannot stop until other groups do"),
    ("what is decided next is refused: {*}", "the next decision is refused: {1}"),
    ("of {} only {*} runs on at {}, reading", "{1} keeps only its read-only resources on {3}: {2}"),
    ("{} stands still on {}", "{1} is frozen on {2}"),
];
