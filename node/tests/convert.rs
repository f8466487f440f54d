//! Round trips of wire types, and an error page for every code.

use std::path::Path;

use tasuki_app::{
    AppError, Role,
    config::{Push, PushResult, ServerPush},
    consequences::Consequence,
    error::{Exit, Kind},
    explain::explain,
    status, times,
};
use tasuki_core::{
    group::changes::ResourceChange,
    ids::{Epoch, Revision},
    membership::view::{GossipState, PathState},
    registry::{
        Refusal,
        command::{ClusterModeLabel, TokenRefusal},
        state::{AfterStop, ClusterMode, GroupState, ResourceState},
    },
};
use tasuki_proto::v1 as wire;
use tasuki_rpc::server::convert::{Malformed, OnWire};

/// Converts to the wire type `M` and back.
fn there_and_back<M, T: OnWire<M>>(value: T) -> Result<T, Malformed> {
    T::from_wire(value.into_wire())
}

use crate::support::{self, Registry, node_status, view};

#[test]
fn a_status_comes_back_as_it_went() {
    for registry in [Registry::founded(), Registry::running()] {
        for confirmed in [true, false] {
            let status = status::cluster(&registry.0, &view(&["lala"]), &node_status(&["kiki"]), confirmed);
            assert_eq!(there_and_back::<wire::ClusterStatusResponse, _>(status.clone()), Ok(status));
        }
    }
}

#[test]
fn times_come_back_as_they_went() {
    let mut settings = Registry::running().0.settings.unwrap().value;
    settings.timing.guard_budget *= 2;
    let times = times::times(&settings);
    assert!(times.times.iter().any(|time| time.derived_ms.is_some()));
    assert_eq!(there_and_back::<wire::ClusterTimesResponse, _>(times.clone()), Ok(times));
}

#[test]
fn an_explanation_comes_back_as_it_went() {
    let explanation = explain(&Registry::running().0, &"web".into()).unwrap();
    assert_eq!(there_and_back::<wire::ExplainGroupResponse, _>(explanation.clone()), Ok(explanation));
}

#[test]
fn every_change_comes_back_as_it_went() {
    for change in &Registry::running().0.history {
        let change = tasuki_core::registry::Change::clone(change);
        assert_eq!(there_and_back::<wire::Change, _>(change.clone()), Ok(change));
    }
}

#[test]
fn a_push_comes_back_as_it_went() {
    use PushResult::{Applied, Behind, Checked, NotJoined, Refused, Unreachable};
    use ResourceChange::{FromNextStart, Reloads, Restarts, Starts, Stops};
    let results = [Applied, Behind, Checked, NotJoined, Refused, Unreachable];
    let servers = results
        .into_iter()
        .map(|result| ServerPush { server: "kiki".into(), result, detail: format!("{result:?}") })
        .collect();
    let changes = [Starts, Stops, Restarts, FromNextStart, Reloads];
    let consequences = changes
        .into_iter()
        .map(|change| Consequence { group: "web".into(), resource: "db".into(), change })
        .collect();
    let push = Push { revision: Some(Revision(7)), servers, warnings: Vec::new(), consequences };
    assert_eq!(there_and_back::<wire::PushConfigResponse, _>(push.clone()), Ok(push));
}

#[test]
fn words_come_back_and_numbers_without_meaning_are_refused() {
    use GroupState as G;
    use ResourceState as R;
    for state in [G::Online, G::Offline, G::OnlinePending, G::OfflinePending, G::Error, G::Unknown] {
        assert_eq!(there_and_back::<i32, _>(state), Ok(state));
    }
    for state in [
        R::Online,
        R::Offline,
        R::OnlinePending,
        R::OfflinePending,
        R::OnlineFailure,
        R::OfflineFailure,
        R::Unknown,
    ] {
        assert_eq!(there_and_back::<i32, _>(state), Ok(state));
    }
    for state in
        [PathState::Normal, PathState::Caution, PathState::Error, PathState::Unused, PathState::Unknown]
    {
        assert_eq!(there_and_back::<i32, _>(state), Ok(state));
    }
    use GossipState::{Alive, Dead, Joining, Left, Suspect};
    for state in [Alive, Dead, Joining, Left, Suspect] {
        assert_eq!(there_and_back::<i32, _>(state), Ok(state));
    }
    for after in [AfterStop::Nothing, AfterStop::Reboot, AfterStop::PowerOff, AfterStop::Reset] {
        assert_eq!(there_and_back::<i32, _>(after), Ok(after));
    }
    assert!(GroupState::from_wire(0).is_err());
    assert!(GroupState::from_wire(99).is_err());
    assert!(AfterStop::from_wire(99).is_err());
}

#[test]
fn every_error_has_a_page_a_remedy_and_an_exit() {
    let group = || "web".into();
    let errors = [
        AppError::Invalid("x".into()),
        AppError::NotFound { kind: Kind::Server, name: "x".into() },
        AppError::NotFound { kind: Kind::Group, name: "x".into() },
        AppError::NotFound { kind: Kind::Key, name: "x".into() },
        AppError::NoQuorum("x".into()),
        AppError::Unclear("x".into()),
        AppError::Unreachable("x".into()),
        AppError::TookTooLong("x".into()),
        AppError::Failed("x".into()),
        AppError::PermissionDenied { who: "x".into(), has: Role::Viewer, needs: Role::Admin },
        AppError::Unauthenticated("x".into()),
        AppError::Config(Vec::new()),
        AppError::ConfigElsewhere("x".into()),
        AppError::NotAcknowledged("x"),
        AppError::File("x".into()),
        AppError::Refused(Refusal::AlreadyRuns { group: group(), server: "kiki".into() }),
        AppError::Refused(Refusal::NotRunning(group())),
        AppError::Refused(Refusal::Busy(group())),
        AppError::Refused(Refusal::NotAllowed { group: group(), server: "kiki".into() }),
        AppError::Refused(Refusal::NowhereToGo(group())),
        AppError::Refused(Refusal::NotJoined("kiki".into())),
        AppError::Refused(Refusal::WrongMode(ClusterModeLabel(ClusterMode::Running))),
        AppError::Refused(Refusal::OtherEpoch { group: group(), named: Epoch(1), current: Epoch(2) }),
        AppError::Refused(Refusal::ServerInUse("kiki".into())),
        AppError::Refused(Refusal::AlreadyInitialised),
        AppError::Refused(Refusal::Token(TokenRefusal::Used)),
    ];
    let mut table = String::new();
    for error in &errors {
        page_exists(error.code());
        assert!(!error.remedy().is_empty());
        table.push_str(&format!("{}  {:<18?} {:?}\n", error.code(), error.grpc(), error.exit()));
    }
    for code in ["TSK-1680", "TSK-1681", "TSK-1682"] {
        page_exists(code);
    }
    support::golden("errors.txt", &table);
    assert_eq!(Exit::PermissionDenied as u8, 6);
}

fn page_exists(code: &str) {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/errors").join(format!("{code}.md"));
    assert!(page.exists(), "{} is missing", page.display());
}
