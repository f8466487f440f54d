//! Lists a process tree in time proportional to its size, rather than to the number of processes on the machine.

use std::{fs, io};

use super::{ProcessId, Stat, all, descendants, stat};
use crate::procfs;

/// `root` and its descendants that have not ended.
pub(super) fn tree(root: i32) -> io::Result<Vec<ProcessId>> {
    tree_or(root, all)
}

/// The kernel's lists of children are optional, and may omit a child while another process exits. So `scan`, which
/// reads every process, decides unless two walks agree.
fn tree_or(root: i32, scan: impl FnOnce() -> io::Result<Vec<Stat>>) -> io::Result<Vec<ProcessId>> {
    match walk(root).filter(|first| walk(root).as_ref() == Some(first)) {
        Some(found) => Ok(found.iter().filter(|stat| !stat.ended).map(|stat| stat.id).collect()),
        None => Ok(descendants(&scan()?, root)),
    }
}

fn walk(root: i32) -> Option<Vec<Stat>> {
    let (mut found, mut next) = (vec![stat(root)?], 0);
    while let Some(parent) = found.get(next).map(|stat| stat.id.pid) {
        next += 1;
        for thread in fs::read_dir(format!("/proc/{parent}/task")).ok()? {
            let children = procfs::read(thread.ok()?.path().join("children")).ok()?;
            for child in children.split_ascii_whitespace() {
                found.push(stat(child.parse().ok()?)?);
            }
        }
    }
    Some(found)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{
        io::Read as _,
        path::Path,
        process::{Command, Stdio},
    };

    use super::*;

    #[test]
    fn a_tree_at_rest_is_found_without_reading_other_processes() {
        // Three generations, which end with the test's end of their input.
        let mut shell = Command::new("sh");
        shell.args(["-c", "( (echo; read line); true ); true"]);
        let mut shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        shell.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
        let (root, mut scanned) = (i32::try_from(shell.id()).unwrap(), false);
        let found = tree_or(root, || {
            scanned = true;
            all()
        });
        let expected = descendants(&all().unwrap(), root);
        shell.wait().unwrap();
        assert_eq!(expected.len(), 3);
        assert_eq!(found.unwrap(), expected);
        assert_eq!(scanned, !Path::new("/proc/thread-self/children").exists());
    }

    #[test]
    fn a_walk_that_fails_is_replaced_by_a_scan() {
        let stat =
            |pid, parent| Stat { id: ProcessId { pid, start_time: 0 }, parent, session: 0, ended: false };
        let scanned = [stat(i32::MAX, 1), stat(7, i32::MAX)];
        assert_eq!(tree_or(i32::MAX, || Ok(scanned.to_vec())).unwrap(), scanned.map(|stat| stat.id));
    }
}
