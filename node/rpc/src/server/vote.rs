//! `tasuki.v1.Vote`: voting files.

use std::path::PathBuf;

use tasuki_app::{
    config::Push,
    votes::{BlockView, VoteView},
};

calls! {
    /// The voting files as the answering server sees them.
    fn vote_list() -> Vec<VoteView> = ListVotesRequest, |app, by| app.vote_list(&by).await;
    /// The voting files as every server sees them.
    fn vote_check() -> Vec<VoteView> = CheckVotesRequest, |app, by| app.vote_check(&by).await;
    /// Inspects these paths on the answering server.
    fn vote_check_here(paths: Vec<PathBuf>) -> Vec<VoteView> = CheckVotesHereRequest,
        |app, by| app.vote_check_here(&by, &paths).await;
    /// Creates voting files, and adds them to the configuration.
    fn vote_add(paths: Vec<PathBuf>, force: bool, dry_run: bool) -> Push = AddVotesRequest,
        |app, by| app.vote_add(&by, paths, force, dry_run).await;
    /// Removes voting files from the configuration.
    fn vote_remove(paths: Vec<PathBuf>, acknowledged: bool, dry_run: bool) -> Push = RemoveVotesRequest,
        |app, by| app.vote_remove(&by, paths, acknowledged, dry_run).await;
    /// Replaces a voting file with a new one.
    fn vote_replace(old_path: PathBuf, new_path: PathBuf, force: bool, dry_run: bool) -> Push = ReplaceVoteRequest,
        |app, by| app.vote_replace(&by, old_path, new_path, force, dry_run).await;
}

messages! {
    VoteView = VotingFile {
        number, server, path, online, id, blank, problem, latency_micros, last_millis, lost, blocks
    }
    BlockView = VoteBlock { slot, server, incarnation, sequence }
}
wrapped! { Vec<VoteView> = VotesResponse { files } }

#[cfg(test)]
mod tests {
    use tasuki_core::ids::Incarnation;
    use tasuki_proto::v1::VotingFile;

    use super::*;
    use crate::server::convert::OnWire as _;

    #[test]
    fn voting_files_survive_the_wire() {
        let block = BlockView { slot: 2, server: "lala".into(), incarnation: Incarnation(3), sequence: 99 };
        let view = VoteView {
            number: 1,
            server: Some("kiki".into()),
            path: "/shared/vote".into(),
            online: true,
            id: "a5".into(),
            blank: false,
            problem: "none".into(),
            latency_micros: 120,
            last_millis: Some(7),
            lost: false,
            blocks: vec![block],
        };
        for view in [view, VoteView::default()] {
            let message: VotingFile = view.clone().into_wire();
            assert_eq!(VoteView::from_wire(message), Ok(view));
        }
    }
}
