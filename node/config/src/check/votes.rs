//! Checks the voting files (distinct, an odd number) and the prerequisites of the tie-break.

use std::{collections::BTreeMap, path::PathBuf};

use toml::Spanned;

use crate::{
    draft::{Draft, TieBreakKeyword},
    problem::{Code, Problem},
    source::{Reading, Span},
};

/// The same limit as in Oracle Clusterware.
const MAX_VOTING_FILES: usize = 15;
/// In bytes. Every block of the register holds the paths of all files, twice.
const MAX_TOTAL_PATH_BYTES: usize = 1400;

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    check_single_form(reading, draft);
    check_files(reading, draft);
    check_tie_break(reading, draft);
}

fn check_single_form(reading: &Reading, draft: &Draft) {
    let short = draft.cluster.as_ref().and_then(|cluster| cluster.text("voting_file"));
    let Some(short) =
        short.filter(|_| draft.voting.as_ref().is_some_and(|votes| !votes.parts.files.is_empty()))
    else {
        return;
    };
    reading
        .report(Code::BadVotingFile, &short.span(), "voting files are set in both [cluster] and [votes]")
        .found("`voting_file` in [cluster], and `files` in [votes]")
        .expected("one of them")
        .remedy("list all files in `files` of [votes], and remove `voting_file`");
}

fn check_files(reading: &Reading, draft: &Draft) {
    let files = draft.voting_files();
    let mut seen: BTreeMap<&PathBuf, Span> = BTreeMap::new();
    for file in &files {
        let path = file.get_ref();
        if let Some(first) = seen.get(path) {
            reading
                .report(
                    Code::BadVotingFile,
                    &file.span(),
                    format!("voting file {} is listed twice", path.display()),
                )
                .found(format!("`{}`, first listed{}", path.display(), reading.source.line_suffix(first)))
                .expected("each file once: a repeated file adds no redundancy")
                .remedy("remove one, or use a file on another disk");
            return;
        }
        seen.insert(path, file.span());
    }
    let Some(last) = files.last() else { return };
    let names: usize = files.iter().map(|file| file.get_ref().as_os_str().len()).sum();
    if files.len() > MAX_VOTING_FILES || names > MAX_TOTAL_PATH_BYTES {
        reading
            .report(
                Code::BadVotingFile,
                &last.span(),
                "there are too many voting files, or their paths are too long",
            )
            .found(format!("{} files with {names} bytes of paths", files.len()))
            .expected(format!("at most {MAX_VOTING_FILES} files and {MAX_TOTAL_PATH_BYTES} bytes of paths"))
            .remedy("three files tolerate the loss of one; remove the others, or use shorter paths");
    } else if files.len().is_multiple_of(2) {
        let count = files.len();
        reading
            .report(
                Code::EvenVotingFiles,
                &last.span(),
                format!("{count} voting files tolerate no more failures than {}", count - 1),
            )
            .found(format!("{count} voting files"))
            .expected("an odd number: a majority must be accessible")
            .remedy("add one on another disk, or remove one");
    }
}

fn check_tie_break(reading: &Reading, draft: &Draft) {
    let Some(keyword) = draft.tie_break() else {
        return;
    };
    let (missing, remedy) = match keyword.get_ref() {
        TieBreakKeyword::Witness if draft.register_witnesses().next().is_none() => (
            "a [[witness]] that stores the tie-break record",
            "add a [[witness]] with kind = \"register\" on a third machine, or remove `tie_break`",
        ),
        TieBreakKeyword::VotingFiles if draft.voting_files().is_empty() => (
            "`files` with an odd number of voting files",
            "add files = [\"/shared/vote\"] to [votes], or remove `tie_break`",
        ),
        _ => return,
    };
    reading
        .report(
            Code::BadTieBreak,
            &keyword.span(),
            "the tie-break has no witness or voting files to store its record",
        )
        .found("`tie_break` alone")
        .expected(missing)
        .remedy(remedy);
}

/// Warns that `unsafe_ping` allows split brain.
pub(crate) fn unsafe_ping_warning(reading: &Reading, draft: &Draft) -> Option<Problem> {
    let keyword = draft.tie_break()?;
    if *keyword.get_ref() != TieBreakKeyword::UnsafePing {
        return None;
    }
    Some(
        reading
            .problem(
                Code::UnsafeTieBreak,
                &keyword.span(),
                "this tie-break allows SPLIT BRAIN: both servers may reach the addresses but not each other",
            )
            .found("tie_break = \"unsafe_ping\"")
            .expected("a witness, voting files, or fencing")
            .remedy("add a [[witness]] on a third machine, or a voting file on shared storage"),
    )
}

impl Draft {
    /// The voting files of `[cluster]` and `[votes]`.
    pub(crate) fn voting_files(&self) -> Vec<Spanned<PathBuf>> {
        let long = self.voting.iter().flat_map(|votes| votes.parts.files.iter().cloned());
        let short = self.cluster.iter().filter_map(|cluster| cluster.path("voting_file"));
        short.chain(long).collect()
    }

    /// `tie_break` of `[votes]`.
    pub(crate) fn tie_break(&self) -> Option<&Spanned<TieBreakKeyword>> {
        self.voting.as_ref()?.parts.tie_break.as_ref()
    }

    /// Whether one of two partitioned servers can continue.
    pub(crate) fn has_tie_break(&self) -> bool {
        match self.tie_break() {
            Some(keyword) => *keyword.get_ref() != TieBreakKeyword::None,
            None => {
                let record = self.register_witnesses().next().is_some() || !self.voting_files().is_empty();
                record || self.fence_is_tie_break()
            }
        }
    }
}
