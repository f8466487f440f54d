//! Lines of PostgreSQL's configuration files that make it ignore a reload, and how Tasuki disables them.
//!
//! After an unknown name, a syntax error or a missing include file, a reload applies nothing at all, so the primary could
//! not release a lost standby, and a standby could not follow a new primary. An invalid value spoils only its own setting,
//! and is left alone.
//!
//! A disabled line stays in its file as a comment. The marks are the only record of that, so the warning ends when the
//! operator removes them.

use std::collections::BTreeSet;

use crate::postgresql::settings::{line, refusal};

/// The start of a line that Tasuki has turned into a comment.
const DISABLED: &str = "# Disabled by Tasuki (TSK-1962): ";
/// The end of a line that Tasuki has added.
const KEPT: &str = " # Kept by Tasuki (TSK-1962)";

/// The text of a file, with the lines that PostgreSQL has named (from 1) as comments.
///
/// A misspelt line may have been the one that set `ssl` or `archive_command`, which the reload would then reset. So
/// `running` has the settings that the server got from this file and no longer finds there, and they keep their values.
#[must_use]
pub fn disable(text: &str, numbers: &BTreeSet<usize>, running: &[(String, String)]) -> String {
    let lines = || text.split_terminator('\n').enumerate();
    let is_mistake = |(index, line): &(usize, &str)| numbers.contains(&(index + 1)) && !is_comment(line);
    // The kept values follow the last mistake, so that they override any earlier line with their name.
    let last = lines().filter(is_mistake).last().map(|(index, _)| index);
    let mut result = String::new();
    for (index, original) in lines() {
        if !is_mistake(&(index, original)) {
            result += &format!("{original}\n");
            continue;
        }
        result += &format!("{DISABLED}{original}\n");
        for (name, value) in
            running.iter().filter(|(name, value)| Some(index) == last && refusal(name, value).is_none())
        {
            result += &format!("{}{KEPT}\n", line(name, value).trim_end());
        }
    }
    result
}

fn is_comment(line: &str) -> bool {
    line.trim_start().starts_with('#')
}

/// The lines that Tasuki has disabled, as they are in the file.
pub fn disabled_lines(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| line.starts_with(DISABLED))
}

/// The number of the first line that Tasuki has disabled or added.
#[must_use]
pub fn first_marked_line(text: &str) -> Option<usize> {
    let is_marked = |line: &str| line.starts_with(DISABLED) || line.ends_with(KEPT) && !is_comment(line);
    text.lines().position(is_marked).map(|index| index + 1)
}

/// What a configuration file includes. A relative path starts in that file's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Include<'a> {
    File(&'a str),
    Directory(&'a str),
}

pub fn includes(text: &str) -> impl Iterator<Item = Include<'_>> {
    text.lines().filter_map(|line| {
        let is_separator = |c: char| c == '=' || c.is_whitespace();
        let line = line.trim_start();
        let (name, rest) = line.split_at(line.find(|c| is_separator(c) || c == '\'')?);
        let rest = rest.trim_start_matches(is_separator);
        let path = match rest.strip_prefix('\'') {
            Some(quoted) => quoted.split('\'').next()?,
            None => rest.split(|c: char| c == '#' || c.is_whitespace()).next()?,
        };
        match name.to_ascii_lowercase().as_str() {
            "include" | "include_if_exists" => Some(Include::File(path)),
            "include_dir" => Some(Include::Directory(path)),
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_misspelt_line_becomes_a_comment_and_the_setting_that_it_held_keeps_its_value() {
        let running = settings(&[("ssl", "on"), ("synchronous_standby_names", ""), ("fsync", "off")]);
        let text = disable("port = 1\nsssl = on\nwork_mem = 1MB\na b c\n", &[2, 4].into(), &running);
        assert_eq!(
            text,
            "port = 1\n# Disabled by Tasuki (TSK-1962): sssl = on\nwork_mem = 1MB\n\
             # Disabled by Tasuki (TSK-1962): a b c\nssl = 'on' # Kept by Tasuki (TSK-1962)\n"
        );
        assert_eq!(disabled_lines(&text).count(), 2);
    }

    #[test]
    fn the_warning_lasts_until_every_mark_is_gone() {
        let text = disable("port = 1\nsssl = on\n", &[2].into(), &settings(&[("ssl", "on")]));
        assert_eq!(first_marked_line(&text), Some(2));
        let corrected = text.replace(&format!("{DISABLED}sssl"), "ssl");
        assert_eq!(first_marked_line(&corrected), Some(3));
        assert_eq!(first_marked_line(&corrected.replace(KEPT, "")), None);
    }

    #[test]
    fn includes_are_found_in_each_spelling() {
        let text = "include 'a b.conf'\n Include_Dir='conf.d' # c\ninclude_if_exists = x.y#z\n#include 'no'\nport = 1";
        assert_eq!(
            includes(text).collect::<Vec<_>>(),
            [Include::File("a b.conf"), Include::Directory("conf.d"), Include::File("x.y")]
        );
    }

    proptest! {
        #[test]
        fn no_text_is_lost_and_only_the_named_lines_change(
            lines in prop::collection::vec("[a-z #='\r\u{e9}]{0,8}", 0..8),
            numbers in prop::collection::btree_set(0..10_usize, 0..4),
        ) {
            let text: String = lines.iter().flat_map(|line| [line, "\n"]).collect();
            let result = disable(&text, &numbers, &[]);
            prop_assert_eq!(result.replace(DISABLED, ""), text);
            for (index, line) in result.split_terminator('\n').enumerate() {
                let is_right = if numbers.contains(&(index + 1)) { is_comment(line) } else { line == lines[index] };
                prop_assert!(is_right, "{:?}", line);
            }
            prop_assert_eq!(disable(&result, &numbers, &[]), result);
        }
    }
}
