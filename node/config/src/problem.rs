//! Configuration errors and warnings: their codes, and how they are shown.

use std::fmt;

use serde::{Serialize, Serializer};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal,)*) => {
        /// A stable code; each has a page `docs/errors/TSK-nnnn.md`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Code {
            $($(#[$doc])* $name,)*
        }

        impl Code {
            /// Every code, for the test that each has its page.
            pub const ALL: &'static [Code] = &[$(Code::$name),*];

            /// `TSK-nnnn`
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => concat!("TSK-", $code),)*
                }
            }
        }
    };
}

codes! {
    /// The file cannot be read.
    Unreadable = "1001",
    /// The text is not TOML.
    Syntax = "1002",
    /// A key or section that does not exist.
    UnknownKey = "1003",
    /// A value of another type.
    WrongType = "1004",
    /// A key or section that must be there is not.
    Missing = "1005",
    /// A value that is none of the possible ones.
    BadValue = "1006",
    /// Not a duration with its unit.
    BadDuration = "1007",
    /// Not a usable name.
    BadName = "1008",
    /// A duplicate name.
    DuplicateName = "1009",
    /// Not an address, subnet or prefix.
    BadAddress = "1010",
    /// An address that is used twice.
    DuplicateAddress = "1011",
    /// An address outside its network.
    OutsideNetwork = "1012",
    /// An undefined reference.
    UnknownName = "1013",
    /// Inconsistent timing settings.
    ImpossibleTimes = "1014",
    /// A dependency cycle.
    DependencyCycle = "1015",
    /// A script or program that is missing or not executable.
    Script = "1016",
    /// Something that this version cannot do.
    NotSupported = "1017",
    /// Too many servers, groups or resources.
    TooManyServers = "1018",
    /// A server without an address on a heartbeat network.
    NoHeartbeatAddress = "1019",
    /// An invalid resource type.
    BadType = "1020",
    /// Invalid dependency syntax.
    BadDependency = "1021",
    /// A key that does not apply to this type.
    NotOfThisType = "1022",
    /// Dependencies that would never allow a start.
    NeverStarts = "1023",
    /// Server pools that cannot be filled.
    BadPool = "1024",
    /// An invalid monitor target or recovery target.
    BadMonitor = "1025",
    /// A definition that is still in use cannot be deleted.
    StillNeeded = "1026",
    /// A program that is started through another service manager.
    HandsOver = "1027",
    /// Warning: a `tcp` monitor at MySQL's port.
    BlockedByMysql = "1030",
    /// Warning: a monitor's password or CA file is missing on this machine.
    MonitorFileMissing = "1031",
    /// A webhook template that does not produce JSON.
    BadTemplate = "1032",
    /// Invalid syntax in a placement rule.
    BadRule = "1040",
    /// A requirement that no server's configured attributes meet.
    RuleNeverMet = "1041",
    /// Warning: a placement rule on an attribute that nothing sets.
    UnsetAttribute = "1042",
    /// A witness where a server is needed.
    NotAServer = "1060",
    /// An invalid witness.
    BadWitness = "1061",
    /// Warning: an unused witness.
    IdleWitness = "1062",
    /// Warning: passwords that a voting witness has a copy of.
    SecretsAtWitness = "1088",
    /// An even number of voting files.
    EvenVotingFiles = "1063",
    /// An invalid list of voting files.
    BadVotingFile = "1064",
    /// A tie-break without its witness or voting files.
    BadTieBreak = "1065",
    /// Warning: a tie-break that allows split brain.
    UnsafeTieBreak = "1066",
    /// An invalid fencing configuration.
    BadFence = "1067",
    /// Warning: an unused fencing device.
    IdleFence = "1068",
    /// A tie-break by fencing without devices that prove a server is powered off.
    FenceNoTieBreak = "1069",
    /// No heartbeat path that carries votes.
    NoLanHeartbeat = "1070",
    /// A serial heartbeat without exactly two servers.
    SerialLine = "1071",
    /// Warning: `on_quorum_loss` and `read_only` are inconsistent.
    ReadOnlyMismatch = "1072",
    /// Warning: the cgroup freezer is not available.
    CannotFreeze = "1073",
    /// Warning: this machine cannot enforce resource limits.
    CannotLimit = "1084",
    /// Warning: an OCF agent may need longer to stop than the guard's budget.
    SlowAgent = "1087",
    /// Mirrored data on too few or too many servers.
    MirrorCopies = "1074",
    /// An area of a mirrored disk that something else uses.
    MirrorArea = "1075",
    /// A voting file on a mirrored disk.
    VotingFileOnMirror = "1076",
    /// No longer raised: a mirrored disk now survives a restart of the node.
    MirrorRestart = "1077",
    /// A port conflict of mirrored disks.
    MirrorPort = "1078",
    /// An invalid size.
    BadSize = "1079",
    /// An unsafe or unworkable resource configuration.
    BadResource = "1080",
    /// Warning: only one heartbeat path.
    OneHeartbeatPath = "1050",
    /// Warning: an even number of voters.
    EvenVoters = "1051",
    /// Warning: two servers without a tie-break.
    NoTieBreak = "1052",
    /// Warning: no watchdog.
    NoWatchdog = "1053",
    /// Warning: the watchdog timeout delays failover.
    SlowWatchdog = "1054",
    /// Warning: a resource that a stop dependency stops is not restarted automatically.
    StaysDown = "1055",
    /// Warning: a server-specific setting on a resource in a pool.
    BoundToServer = "1056",
    /// Warning: a dependency on a disabled resource or an unused type.
    NothingToWaitFor = "1057",
    /// Warning: shell syntax in a command.
    ForAShell = "1058",
    /// Warning: a network of link-local addresses.
    LinkLocal = "1059",
    /// Warning: there is no interconnect network.
    NoInterconnect = "1770",
}

impl Code {
    /// Whether this is only a warning.
    #[must_use]
    pub fn is_warning(self) -> bool {
        matches!(
            self,
            Self::OneHeartbeatPath
                | Self::EvenVoters
                | Self::NoTieBreak
                | Self::NoWatchdog
                | Self::BlockedByMysql
                | Self::MonitorFileMissing
                | Self::SlowWatchdog
                | Self::StaysDown
                | Self::UnsetAttribute
                | Self::BoundToServer
                | Self::NothingToWaitFor
                | Self::ForAShell
                | Self::LinkLocal
                | Self::NoInterconnect
                | Self::IdleWitness
                | Self::SecretsAtWitness
                | Self::UnsafeTieBreak
                | Self::IdleFence
                | Self::ReadOnlyMismatch
                | Self::CannotFreeze
                | Self::CannotLimit
                | Self::SlowAgent
                | Self::MirrorRestart
        )
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Serialize for Code {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(self.as_str())
    }
}

/// One error or warning.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Problem {
    /// Its stable code.
    pub code: Code,
    /// The file.
    pub file: String,
    /// The line, from 1; `None` when the problem is not about a place in the file.
    pub line: Option<usize>,
    /// The column, from 1, in characters.
    pub column: Option<usize>,
    /// What is wrong, in one sentence.
    pub message: String,
    /// The offending value.
    pub found: Option<String>,
    /// The valid values.
    pub expected: Option<String>,
    /// What to do.
    pub remedy: String,
    #[serde(skip)]
    pub(crate) excerpt: Option<Excerpt>,
    /// The missing key; `/server` for a missing section.
    #[serde(skip)]
    pub(crate) missing: Option<String>,
    /// It is a warning despite its code, for example because the cluster's configuration has it already.
    #[serde(skip)]
    pub(crate) is_tolerated: bool,
}

/// The line, or the part of it around the problem, and the characters to underline.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Excerpt {
    line: String,
    indent: usize,
    pub(crate) width: usize,
}

impl Excerpt {
    /// The characters that are shown before the problem, and from its beginning on.
    const CONTEXT: usize = 200;

    /// `from` is the rest of the line after `before`, and its first `marked_bytes` are the problem.
    pub(crate) fn new(before: &str, from: &str, marked_bytes: usize) -> Self {
        let first = before.char_indices().nth_back(Self::CONTEXT - 1).map_or(0, |(at, _)| at);
        let end = from.char_indices().nth(Self::CONTEXT).map_or(from.len(), |(at, _)| at);
        let ellipsis = |is_cut: bool| if is_cut { "…" } else { "" };
        let before = format!("{}{}", ellipsis(first > 0), &before[first..]);
        Self {
            line: format!("{before}{}{}", &from[..end], ellipsis(end < from.len())).replace('\t', " "),
            indent: before.chars().count(),
            width: from[..marked_bytes.min(end)].chars().count().max(1),
        }
    }
}

/// Removes the middle of a long text, which may quote any amount of the file.
fn shorten(text: &mut String) {
    const KEPT_BYTES_AT_EACH_END: usize = 1000;
    if text.len() > 2 * KEPT_BYTES_AT_EACH_END {
        let end = text.ceil_char_boundary(text.len() - KEPT_BYTES_AT_EACH_END);
        text.replace_range(text.floor_char_boundary(KEPT_BYTES_AT_EACH_END)..end, "…");
    }
}

impl Problem {
    /// A problem that is not about a place in a file.
    pub(crate) fn without_location(code: Code, file: &str, message: impl Into<String>) -> Self {
        Self {
            code,
            file: file.to_owned(),
            line: None,
            column: None,
            message: message.into(),
            found: None,
            expected: None,
            remedy: String::new(),
            excerpt: None,
            missing: None,
            is_tolerated: false,
        }
    }

    pub(crate) fn found(mut self, found: impl Into<String>) -> Self {
        self.found = Some(found.into());
        self
    }

    pub(crate) fn expected(mut self, expected: impl Into<String>) -> Self {
        self.expected = Some(expected.into());
        self
    }

    pub(crate) fn remedy(mut self, remedy: impl Into<String>) -> Self {
        self.remedy = remedy.into();
        self
    }

    pub(crate) fn shorten(&mut self) {
        let notes = self.found.iter_mut().chain(&mut self.expected);
        notes.chain([&mut self.message, &mut self.remedy]).for_each(shorten);
    }

    /// Whether it blocks nothing: its code is a warning, or the cluster's configuration has this error already.
    #[must_use]
    pub fn is_warning(&self) -> bool {
        self.is_tolerated || self.code.is_warning()
    }

    /// The problem as text on several lines, without a final newline.
    #[must_use]
    pub fn render(&self, colour: bool) -> String {
        let paint = |style: &str, text: &str| {
            if colour { format!("\u{1b}[{style}m{text}\u{1b}[0m") } else { text.to_owned() }
        };
        let (kind, style) = if self.is_warning() { ("warning", "1;33") } else { ("error", "1;31") };
        let mut out =
            format!("{}: {}", paint(style, &format!("{kind}[{}]", self.code)), paint("1", &self.message));
        let number = self.line.map_or(String::new(), |line| line.to_string());
        let margin = " ".repeat(number.len().max(1));
        let bar = paint("34", "|");
        if !self.file.is_empty() {
            let location = match (self.line, self.column) {
                (Some(line), Some(column)) => format!("{}:{line}:{column}", self.file),
                _ => self.file.clone(),
            };
            out += &format!("\n{margin}{} {location}", paint("34", "-->"));
        }
        if let Some(excerpt) = &self.excerpt {
            let caret = paint(style, &"^".repeat(excerpt.width));
            out += &format!("\n{margin} {bar}\n{} {bar} {}", paint("34", &number), excerpt.line);
            out += &format!("\n{margin} {bar} {}{caret}", " ".repeat(excerpt.indent));
        }
        let notes = [("found", self.found.as_deref()), ("expected", self.expected.as_deref())];
        let remedy = Some(self.remedy.as_str()).filter(|remedy| !remedy.is_empty());
        for (label, note) in notes.into_iter().chain([("remedy", remedy)]) {
            if let Some(note) = note {
                out += &format!("\n{margin} {} {label}: {note}", paint("34", "="));
            }
        }
        out
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(false))
    }
}

/// The most problems that are shown at once.
pub const MOST_SHOWN: usize = 20;

/// Everything that is wrong with a configuration, in the order of the file. Never empty.
/// Serialises as a list of [`Problem`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct ConfigErrors {
    problems: Vec<Problem>,
}

impl ConfigErrors {
    /// `None` when there is nothing wrong.
    pub(crate) fn from_problems(problems: Vec<Problem>) -> Option<Self> {
        if problems.is_empty() { None } else { Some(Self { problems }) }
    }

    pub(crate) fn one(problem: Problem) -> Self {
        Self { problems: vec![problem] }
    }

    /// The problems.
    #[must_use]
    pub fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// The first [`MOST_SHOWN`] problems as text, optionally in colour, and their total number.
    #[must_use]
    pub fn render(&self, colour: bool) -> String {
        let mut out = String::new();
        for problem in self.problems.iter().take(MOST_SHOWN) {
            out += &problem.render(colour);
            out += "\n\n";
        }
        match self.problems.len() {
            1 => out + "1 error",
            count if count > MOST_SHOWN => {
                out + &format!("{count} errors; only the first {MOST_SHOWN} are shown")
            }
            count => out + &format!("{count} errors"),
        }
    }
}

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(false))
    }
}

impl std::error::Error for ConfigErrors {}
