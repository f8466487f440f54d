//! R33: a mirrored disk acknowledges a write only when both replicas have it. Keys that ask for a weaker
//! level are rejected.

use tasuki_config::{Code, parse};

const LEVEL: &str = "acknowledge = \"receive\"";

#[test]
fn r33_a_level_at_which_a_good_replica_may_lack_an_acked_write_is_refused() {
    let receive = crate::golden::patched(include_str!("bad/mirror_answers_early.diff"));
    assert!(receive.contains(LEVEL));
    for level in
        [LEVEL, "acknowledge = \"async\"", "level = \"receive\"", "mode = \"async\"", "protocol = \"A\""]
    {
        let errors = parse(&receive.replace(LEVEL, level), "level.toml").unwrap_err();
        let codes: Vec<Code> = errors.problems().iter().map(|problem| problem.code).collect();
        assert_eq!(codes, [Code::UnknownKey], "{errors}");
    }
    assert!(parse(&receive.replace(LEVEL, ""), "level.toml").is_ok(), "nothing else is wrong with it");
}
