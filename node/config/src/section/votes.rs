//! `[votes]`: voting files, and the tie-break that decides which of two servers continues alone.

use std::{
    path::{Path, PathBuf},
    sync::LazyLock,
    time::Duration,
};

use tasuki_core::config::{TieBreak, Votes};
use toml::Spanned;

use super::server::parsed_address;
use super::table::{self, Key, POSITIVE_TIME, key, keyword, texts};
use crate::{
    draft::{TieBreakKeyword, VotesDraft, VotesParts},
    form::{Input, choices::one_of},
    problem::Code,
    reader::Section,
};

/// The default of `disktimeout` in Oracle Clusterware.
pub(crate) const DEFAULT_DISK_TIMEOUT: Duration = Duration::from_secs(200);
pub(crate) const TIE_BREAKS: [(&str, TieBreakKeyword); 5] = [
    ("none", TieBreakKeyword::None),
    ("witness", TieBreakKeyword::Witness),
    ("voting_files", TieBreakKeyword::VotingFiles),
    ("fence", TieBreakKeyword::Fence),
    ("unsafe_ping", TieBreakKeyword::UnsafePing),
];

type Row = Key<Votes, VotesParts>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::stored("files", Input::Names(Vec::new()), "An odd number of voting files on shared storage.", files, |to, files| to.parts.files = files)
        .front().with_writer(|votes| texts(votes.files.iter().map(|file| file.display()))),
    key!(Votes.disk_timeout, POSITIVE_TIME, "A voting file that does not respond for this long counts as lost.").front(),
    Row::stored("tie_break", one_of(&TIE_BREAKS), "One of `none`, `witness`, `voting_files`, `fence` and `unsafe_ping`.", |section, key| section.choice(key, &TIE_BREAKS), |to, keyword| to.parts.tie_break = Some(keyword))
        .default("the witness, or else the voting files").front()
        .with_writer(|votes| Some(keyword(&TIE_BREAKS, keyword_of(&votes.tie_break)))),
    Row::new("addresses", Input::Names(Vec::new()), "For `unsafe_ping`: the addresses that a server must reach.", addresses)
        .default("required for `unsafe_ping`").only_for(&["unsafe_ping"]).front()
        .with_writer(|votes| match &votes.tie_break { TieBreak::UnsafePing { addresses } => texts(addresses), _ => None }),
]);

pub(crate) fn defaults() -> Votes {
    Votes { tie_break: TieBreak::None, files: Vec::new(), disk_timeout: DEFAULT_DISK_TIMEOUT }
}

fn keyword_of(tie_break: &TieBreak) -> TieBreakKeyword {
    match tie_break {
        TieBreak::None => TieBreakKeyword::None,
        TieBreak::Witness { .. } => TieBreakKeyword::Witness,
        TieBreak::VotingFiles => TieBreakKeyword::VotingFiles,
        TieBreak::Fence => TieBreakKeyword::Fence,
        TieBreak::UnsafePing { .. } => TieBreakKeyword::UnsafePing,
    }
}

pub(crate) fn read(mut section: Section<'_>) -> VotesDraft {
    section.what = "[votes]".to_owned();
    let draft = table::read(&section, table::ending_with(KEYS.iter(), &["disk_timeout"]), defaults());
    section.finish();
    draft
}

fn files(section: &Section<'_>, key: &str) -> Option<Vec<Spanned<PathBuf>>> {
    let files = section.string_list(key, "a path in quotes, or a list of them")?;
    Some(files.into_iter().filter_map(|file| absolute_path(section, key, file)).collect())
}

/// `voting_file = "/shared/vote"` in `[cluster]`.
pub(crate) fn read_shorthand(section: &Section<'_>, key: &str) -> Option<PathBuf> {
    absolute_path(section, key, section.string(key)?).map(Spanned::into_inner)
}

fn absolute_path(section: &Section<'_>, key: &str, file: Spanned<String>) -> Option<Spanned<PathBuf>> {
    if Path::new(file.get_ref()).is_absolute() {
        return Some(Spanned::new(file.span(), PathBuf::from(file.into_inner())));
    }
    section
        .report(Code::BadVotingFile, &file.span(), format!("{} is not an absolute path", section.label(key)))
        .found(format!("`{}`", file.get_ref()))
        .expected("an absolute path, such as \"/dev/sdc1\" or \"/shared/vote\"")
        .remedy("use an absolute path, beginning with /");
    None
}

fn addresses(section: &Section<'_>, key: &str, to: &mut VotesDraft) -> Option<()> {
    if to.parts.tie_break.as_ref().map(Spanned::get_ref) != Some(&TieBreakKeyword::UnsafePing) {
        let message =
            format!("{} has `addresses`, which only the tie-break \"unsafe_ping\" uses", section.what);
        section.refuse(key, message, "tie_break = \"unsafe_ping\"", "remove `addresses`");
        return None;
    }
    section
        .require(key, "addresses = [\"10.1.0.1\"]: the addresses that a server must reach to continue alone");
    let texts = section.string_list(key, "an address in quotes, or a list of them")?;
    let addresses = texts.iter().filter_map(|text| parsed_address(section, text, "an address to ping"));
    to.parts.addresses = addresses.map(Spanned::into_inner).collect();
    Some(())
}
