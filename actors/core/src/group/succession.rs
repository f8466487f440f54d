//! Decides whether a foreign process has taken the place of a resource's daemon (R47).
//!
//! Only a declared pid file makes it the resource's own. Resemblance can rule that out or cause a report, and no more.

use std::time::Duration;

use crate::time::Timestamp;

/// The kernel rounds start times down to this.
const START_TIME_RESOLUTION: Duration = Duration::from_millis(10);

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProcessDescription {
    pub pid: i32,
    pub began: Timestamp,
    pub user: u32,
    /// The file name of its executable.
    pub program: String,
    pub arguments: Vec<String>,
}

/// A foreign process's relation to a daemon that has ended or is being reloaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Succession {
    Unrelated,
    /// It is reported and left alone.
    Lookalike,
    /// It belongs to the resource, with its descendants.
    Successor,
}

impl ProcessDescription {
    #[must_use]
    pub fn new(pid: i32, began: Timestamp, user: u32, program: String, arguments: Vec<String>) -> Self {
        Self { pid, began, user, program, arguments }
    }

    /// A daemon may have rewritten its arguments as one title.
    fn words(&self) -> Vec<&str> {
        self.arguments.iter().flat_map(|argument| argument.split_whitespace()).skip(1).collect()
    }

    /// Whether it was told to replace running processes, as with `haproxy -sf PID`. They may drain for long.
    #[must_use]
    pub fn is_reload(&self) -> bool {
        self.words().iter().any(|word| ["-sf", "-st"].contains(word))
    }

    /// Whether it can be replaced while it keeps running, by a process for which [`Self::is_reload`] holds.
    #[must_use]
    pub fn drains_after_reload(&self) -> bool {
        self.program == "haproxy"
    }

    /// Whether the parent of a successor belongs to the resource too, so that it cannot restart a daemon that the guard has
    /// killed. It must repeat the command of the `wrapper` that ran the original daemon, such as `mysqld_safe`, and have
    /// begun since that daemon was `last_seen`. An administrator's shell or a shared supervisor does neither.
    #[must_use]
    pub fn replaces_wrapper(&self, wrapper: &Self, last_seen: Timestamp) -> bool {
        (&self.program, self.user, self.words()) == (&wrapper.program, wrapper.user, wrapper.words())
            && !self.words().is_empty()
            && self.began + START_TIME_RESOLUTION > last_seen
    }

    /// `original` was alive at `last_seen`. Its pid file now has `in_pid_file`.
    #[must_use]
    pub fn succession(&self, original: &Self, last_seen: Timestamp, in_pid_file: Option<i32>) -> Succession {
        let (words, original_words) = (self.words(), original.words());
        // An instance that ran beside the original is another service, unless it was told to replace it.
        let follows = self.began + START_TIME_RESOLUTION > last_seen
            || self.is_reload() && words.contains(&original.pid.to_string().as_str());
        // The same pid is a stale file and a reused number.
        let has_pid_file = in_pid_file == Some(self.pid) && self.pid != original.pid;
        let has_arguments = words.is_empty() == original_words.is_empty()
            && original_words.iter().all(|word| words.contains(word));
        if self.program != original.program || !(follows || has_pid_file && self.is_reload()) {
            Succession::Unrelated
        } else if follows && has_pid_file && self.user == original.user {
            Succession::Successor
        } else if has_pid_file || has_arguments {
            Succession::Lookalike
        } else {
            Succession::Unrelated
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Succession::*, *};

    fn at(seconds: u64) -> Timestamp {
        Timestamp::default() + Duration::from_secs(seconds)
    }

    fn process(pid: i32, began: u64, user: u32, line: &str) -> ProcessDescription {
        let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
        ProcessDescription::new(pid, at(began), user, arguments[0].clone(), arguments)
    }

    #[test]
    fn r47_a_successors_parent_is_adopted_only_in_place_of_the_resources_own_wrapper() {
        let wrapper = process(60, 9, 0, "sh /usr/bin/keep-alive a.cfg");
        for (case, parent, expected) in [
            ("a restart", process(79, 21, 0, "sh /usr/bin/keep-alive a.cfg"), true),
            ("a shell", process(79, 21, 0, "sh"), false),
            ("another script", process(79, 21, 0, "sh /usr/bin/keep-alive a.cfg b.cfg"), false),
            ("another user", process(79, 21, 99, "sh /usr/bin/keep-alive a.cfg"), false),
            ("a supervisor that ran before", process(79, 15, 0, "sh /usr/bin/keep-alive a.cfg"), false),
        ] {
            assert_eq!(parent.replaces_wrapper(&wrapper, at(20)), expected, "{case}");
        }
        assert!(!process(79, 21, 0, "sh").replaces_wrapper(&process(60, 9, 0, "sh"), at(20)));
    }

    #[test]
    fn r47_only_the_next_holder_of_the_pid_file_is_a_successor() {
        let original = process(70, 10, 99, "proxy -f a.cfg");
        for (case, found, in_pid_file, expected) in [
            ("a restart", process(80, 21, 99, "proxy -f a.cfg"), Some(80), Successor),
            ("a reload", process(80, 15, 99, "proxy -f a.cfg -sf 70"), Some(80), Successor),
            ("a second reload", process(80, 15, 99, "proxy -f a.cfg -sf 75"), Some(80), Lookalike),
            ("a port like the pid", process(80, 15, 99, "proxy --port 70"), Some(80), Unrelated),
            ("no pid file", process(80, 21, 99, "proxy -d -f a.cfg"), None, Lookalike),
            ("another user", process(80, 21, 0, "proxy -f b.cfg"), Some(80), Lookalike),
            ("another service", process(80, 21, 99, "proxy -f b.cfg"), Some(81), Unrelated),
            ("an overwritten pid file", process(80, 15, 99, "proxy -f a.cfg"), Some(80), Unrelated),
            ("a reused pid", process(70, 21, 99, "proxy -f b.cfg"), Some(70), Unrelated),
            ("a forged pid file", process(80, 21, 99, "sshd -f a.cfg"), Some(80), Unrelated),
        ] {
            assert_eq!(found.succession(&original, at(20), in_pid_file), expected, "{case}");
        }
    }
}
