//! Action scripts: which actions they receive, and when.

use tasuki_actors::ports::{AgentError, ResourceRequest};

use crate::{
    Test,
    environment::{Server, order},
};

pub const TESTS: &[Test] = &[
    ("an_action_script_is_told_start_check_and_stop", life),
    ("what_fails_is_cleaned_and_what_hangs_is_aborted_before", forced),
    ("a_start_whose_program_somebody_else_has_is_refused", elsewhere),
];

/// Records its actions, and behaves as the files next to it direct.
const SCRIPT: &str = r#"
cd "$(dirname "$0")"
echo "$1 $_CRS_NAME" >> told
[ ! -e "hang-$1" ] || { trap '' TERM; while :; do sleep 1; done; }
[ ! -e "fail-$1" ] || { echo "CRS_ERROR: no $1 today"; exit 1; }
case $1 in
start) [ -e elsewhere ] || { sleep 1234 & }; touch up ;;
stop|clean) rm -f up ;;
check) [ -e up ] || exit 1 ;;
esac"#;

fn script(server: &Server) -> ResourceRequest {
    let path = server.script("action", SCRIPT).display().to_string();
    order("script", &[("action_script", &path), ("start_timeout", "1500 ms"), ("stop_timeout", "1500 ms")])
}

fn take_calls(server: &Server) -> Vec<String> {
    let all = server.read("told").lines().map(|line| line.trim_end_matches(" thing").to_owned()).collect();
    std::fs::remove_file(server.path("told")).unwrap();
    all
}

fn set(server: &Server, name: &str) {
    std::fs::write(server.path(name), "").unwrap();
}

fn unset(server: &Server, name: &str) {
    std::fs::remove_file(server.path(name)).unwrap();
}

fn life() {
    let mut server = Server::new();
    let request = script(&server);
    server.start(&request).unwrap();
    assert!(server.runs(&request));
    server.restart();
    assert!(server.runs(&request), "the next node finds it");
    server.stop(&request).unwrap();
    assert!(!server.runs(&request));
    assert_eq!((server.running(), take_calls(&server)), (0, vec!["start".to_owned(), "stop".to_owned()]));
}

fn forced() {
    let server = Server::new();
    let request = script(&server);
    set(&server, "fail-start");
    let error = server.start(&request).unwrap_err().to_string();
    assert!(error.ends_with("it says: no start today"), "{error}");
    assert_eq!(take_calls(&server), ["start", "clean", "check"]);
    unset(&server, "fail-start");

    set(&server, "hang-start");
    assert!(matches!(server.start(&request), Err(AgentError::Timeout { .. })));
    assert_eq!(
        (server.running(), take_calls(&server)),
        (0, ["start", "abort", "clean", "check"].map(Into::into).into())
    );
    unset(&server, "hang-start");

    server.start(&request).unwrap();
    set(&server, "hang-stop");
    server.stop(&request).unwrap();
    assert_eq!(take_calls(&server), ["start", "stop", "abort", "clean", "check"]);
    assert!(matches!(&server.remarks(&request)[..], [one] if one.contains("stopped by its clean action")));
    assert_eq!(server.running(), 0);

    server.start(&request).unwrap();
    set(&server, "fail-clean");
    let error = server.stop(&request).unwrap_err().to_string();
    assert!(error.contains("its clean ended with exit code 1"), "{error}");
}

fn elsewhere() {
    let server = Server::new();
    let request = script(&server);
    set(&server, "elsewhere");
    let error = server.start(&request).unwrap_err().to_string();
    assert!(error.starts_with("TSK-1308"), "{error}");
    assert_eq!(server.running(), 0);
}
