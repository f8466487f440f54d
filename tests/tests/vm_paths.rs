//! A multipath disk, served by the kernel's SCSI target, accepts writes only over registered paths.

use std::path::Path;

use tasuki_tests::vm::{Kit, VmExit};

#[test]
fn a_server_writes_over_every_path_to_a_shared_disk_also_over_one_that_comes_later() {
    let modules = ["sd_mod", "target_core_file", "tcm_loop"];
    let kit = match Kit::with(Path::new(env!("CARGO_TARGET_TMPDIR")), "vm-scsi", &modules) {
        Ok(kit) => kit,
        Err(why) => return println!("skipped, because {why}"),
    };
    let seen = kit.run("disk_paths").unwrap();
    assert_eq!(seen.ended, VmExit::InOrder, "{}", seen.console());
    let mark_text = |mark: &str| match seen.mark(mark) {
        Some((_, mark_text)) => mark_text.to_owned(),
        None => panic!("no {mark}:\n{}", seen.console()),
    };
    let both = mark_text("MARK both first");
    assert!(both.contains("=yes second=yes disks answers"), "{both}\n{}", seen.console());
    let third = mark_text("MARK third");
    assert!(third.contains("=no"), "the disk refuses who is not registered: {third}\n{}", seen.console());
    let returned = mark_text("MARK returned third");
    assert!(returned.contains("=yes disks answers"), "{returned}\n{}", seen.console());
    let (ready, offline) = (mark_text("MARK ready"), mark_text("MARK offline"));
    println!("{ready}\n{offline}");
    assert!(ready.contains("Normal"), "a disk that answers whether it is ready: {ready}");
    assert!(offline.contains("Error"), "and one that is offline: {offline}");
}
