//! `[votes]`: voting files, and the tie-break that decides which of two servers continues alone.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
    sync::LazyLock,
    time::Duration,
};

use tasuki_core::config::{TieBreak, Votes};
use toml::Spanned;

use super::server::bad_address;
use super::table::{self, Key, POSITIVE_TIME, key, keyword, texts};
use crate::{
    draft::{TieBreakKeyword, VotesDraft},
    form::{Input, choices::one_of},
    net::parse_address,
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

type Row = Key<Votes>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::special("files", Input::Names(Vec::new()), "An odd number of voting files on shared storage.")
        .front().with_writer(|votes| texts(votes.files.iter().map(|file| file.display()))),
    key!(Votes.disk_timeout, POSITIVE_TIME, "A voting file that does not respond for this long counts as lost.").front(),
    Row::special("tie_break", one_of(&TIE_BREAKS), "One of `none`, `witness`, `voting_files`, `fence` and `unsafe_ping`.")
        .default("the witness, or else the voting files").front()
        .with_writer(|votes| Some(keyword(&TIE_BREAKS, keyword_of(&votes.tie_break)))),
    Row::special("addresses", Input::Names(Vec::new()), "For `unsafe_ping`: the addresses that a server must reach.")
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
    let files = section.string_list("files", "a path in quotes, or a list of them").unwrap_or_default();
    let tie_break = section.choice("tie_break", &TIE_BREAKS);
    let mut addresses = Vec::new();
    let pings = tie_break.as_ref().is_some_and(|keyword| *keyword.get_ref() == TieBreakKeyword::UnsafePing);
    if pings {
        section.require(
            "addresses",
            "addresses = [\"10.1.0.1\"]: the addresses that a server must reach to continue alone",
        );
        addresses = read_addresses(&section);
    } else {
        let message =
            format!("{} has `addresses`, which only the tie-break \"unsafe_ping\" uses", section.what);
        section.refuse("addresses", message, "tie_break = \"unsafe_ping\"", "remove `addresses`");
    }
    let mut config = defaults();
    table::read(&section, KEYS.iter(), &mut config);
    let draft = VotesDraft {
        files: files.into_iter().filter_map(|file| absolute_path(&section, "files", file)).collect(),
        tie_break,
        addresses,
        config,
    };
    section.finish();
    draft
}

/// `voting_file = "/shared/vote"` in `[cluster]`.
pub(crate) fn read_shorthand(section: &Section<'_>) -> Option<Spanned<PathBuf>> {
    let file = section.string("voting_file")?;
    absolute_path(section, "voting_file", file)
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

fn read_addresses(section: &Section<'_>) -> Vec<Spanned<IpAddr>> {
    let texts =
        section.string_list("addresses", "an address in quotes, or a list of them").unwrap_or_default();
    let mut addresses = Vec::new();
    for text in &texts {
        match parse_address(text.get_ref()) {
            Ok(address) => addresses.push(Spanned::new(text.span(), address)),
            Err(remedy) => bad_address(section, text, "an address to ping", remedy),
        }
    }
    addresses
}
