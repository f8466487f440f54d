//! `[notify.programs]`: programs that run for each notification.

use std::{path::PathBuf, sync::LazyLock};

use tasuki_core::config::ProgramNotice;
use toml::Spanned;

use super::{
    filter,
    values::{EXPECTED_ABSOLUTE_PATH, is_absolute_path, refuse, validated},
};
use crate::{
    form::Input,
    reader::Section,
    section::table::{self, Codec, Key, TEXT, key, string_items},
};

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Key<ProgramNotice>>> = LazyLock::new(|| vec![
    key!(ProgramNotice.run, PROGRAMS, "The programs, one path or a list; they must exist on every server.").required("run = \"/etc/tasuki/alert\""),
    key!(ProgramNotice.recipients, WORDS, "Each program runs once for each of these, one word or a list.").default("one run"),
    key!(ProgramNotice.user, TEXT, "The user that runs the programs.").default("Tasuki's own"),
]);

const PROGRAMS: Codec<Vec<PathBuf>> = Codec {
    input: Input::Any,
    read: programs,
    write: |paths| string_items(paths.iter().map(|path| path.display())),
};
const WORDS: Codec<Vec<String>> = Codec { input: Input::Any, read: words, write: |all| string_items(all) };

pub(crate) fn defaults() -> ProgramNotice {
    ProgramNotice { run: Vec::new(), recipients: Vec::new(), user: None, wanted: Default::default() }
}

pub(super) fn read(section: Section<'_>) -> Option<ProgramNotice> {
    let mut notice = table::read(&section, KEYS.iter(), defaults()).config;
    notice.wanted = filter::read(&section);
    section.finish();
    (!notice.run.is_empty()).then_some(notice)
}

fn programs(section: &Section<'_>, key: &str) -> Option<Vec<PathBuf>> {
    let paths = section.string_list(key, "a path in quotes, or a list of them")?;
    if paths.is_empty() {
        refuse(section, key, "names no program", EXPECTED_ABSOLUTE_PATH, "add the program");
    }
    let absolute = |path| validated(section, key, Some(path), EXPECTED_ABSOLUTE_PATH, is_absolute_path);
    paths.into_iter().map(|path| absolute(path).map(PathBuf::from)).collect()
}

fn words(section: &Section<'_>, key: &str) -> Option<Vec<String>> {
    let words = section.string_list(key, "a word in quotes, or a list of them")?;
    Some(words.into_iter().map(Spanned::into_inner).collect())
}
