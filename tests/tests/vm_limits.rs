//! The kernel enforces resource limits on programs.

use std::path::Path;

use tasuki_tests::vm::{Kit, VmExit};

#[test]
fn a_program_gets_no_more_memory_and_no_more_of_a_processor_than_it_may_have() {
    let kit = match Kit::new(Path::new(env!("CARGO_TARGET_TMPDIR"))) {
        Ok(kit) => kit,
        Err(why) => return println!("skipped, because {why}"),
    };
    let seen = kit.run("limits").unwrap();
    assert_eq!(seen.ended, VmExit::InOrder, "{}", seen.console());
    let mark_text = |mark: &str| match seen.mark(mark) {
        Some((_, mark_text)) => mark_text.to_owned(),
        None => panic!("no {mark}:\n{}", seen.console()),
    };
    let memory = mark_text("MARK memory");
    assert!(memory.contains("held=33554432 killed=1"), "{memory}\n{}", seen.console());
    let processor = mark_text("MARK processor");
    let percent = processor.trim().strip_prefix("percent=").and_then(|rest| rest.split_once(' '));
    let percent: u32 = percent.and_then(|(percent, _)| percent.parse().ok()).unwrap();
    println!("{percent} % of a processor, of 20");
    assert!((1..=30).contains(&percent), "{processor}\n{}", seen.console());
}
