//! People get sentences in their wording, and programs get the stable ones.

use tasuki_core::{
    ids::{Epoch, Incarnation},
    reason::Reason,
    registry::{
        Author, Command,
        state::{GroupState, ResourceState},
    },
};

use crate::support::{
    FakeNode, Registry, app,
    program::{run, served, willing},
};

#[tokio::test]
async fn a_failover_is_worded_for_people_and_its_json_stays() {
    let mut registry = Registry::running();
    let gone = Command::ServerGone { server: "kiki".into(), incarnation: Incarnation(1) };
    registry.must(Author::Leader("lala".into()), None, gone);
    registry.own("web", "lala", Reason::ServerGone { server: "kiki".into() });
    registry.report("web", "lala", Epoch(2), GroupState::OnlinePending, ResourceState::OnlinePending, "");
    let (data, _stop) = served(app(FakeNode::new(registry, false), willing())).await;
    let (worded, stable) = ("failed over when kiki was lost", "its server kiki is gone");
    for (command, expected, other) in [
        ("status", worded, stable),
        ("status --json", stable, worded),
        ("explain web", worded, stable),
        ("explain web --json", stable, worded),
        ("check", worded, stable),
        ("check --json", worded, stable),
        ("plan --stop web", "requests: stop web", "asks"),
        ("plan --stop web --json", "asks: stop web", "requests"),
    ] {
        let out = run(data.path(), &command.split(' ').collect::<Vec<_>>()).await.out;
        assert!(out.contains(expected) && !out.contains(other), "{command}: {out}");
    }
}

#[tokio::test]
async fn a_programs_output_that_resembles_a_sentence_of_tasukis_is_shown_as_it_is() {
    let (mut registry, output) = (Registry::running(), "3 retries used, handed on 2 times");
    registry.report("web", "kiki", Epoch(1), GroupState::Error, ResourceState::OnlineFailure, output);
    let (data, _stop) = served(app(FakeNode::new(registry, false), willing())).await;
    let out = run(data.path(), &["explain", "web"]).await.out;
    assert!(out.contains(&format!("\n  resource app: {output}\n")), "{out}");
}
