//! One-line remedies for a replica that cannot be opened. `docs/errors` has the details.

/// Whether the problem is that of an open replica on a changed device. One that cannot be opened has the same code.
pub(super) fn is_unverified_copy(problem: &str) -> bool {
    problem.starts_with("TSK-1831: its data area is on another device")
}

/// The remedy for a problem whose text begins with its code.
#[must_use]
pub fn remedy(problem: &str) -> Option<&'static str> {
    let code = problem.get(..8)?;
    Some(match code {
        "TSK-1807" => {
            "replace the disk or repair it, then run `tasuki mirror rebuild NAME --server SERVER`, which compares everything and copies the differences"
        }
        "TSK-1811" => {
            "check the `data` path and the key `filesystem`; `docs/errors/TSK-1811.md` explains how to keep the content, or to erase it"
        }
        "TSK-1820" => {
            "check the disk, or correct the path with `tasuki resource modify`; it is retried automatically"
        }
        "TSK-1821" => "unmount it, or stop the processes that use it; it is retried automatically",
        "TSK-1822" => {
            "check the path; if that replica is not needed, zero the area's first 10 MB, and then run `tasuki mirror rebuild NAME --server SERVER`"
        }
        "TSK-1823" => "check the path; if its content is not needed, zero its first 10 MB",
        "TSK-1824" => {
            "if another replica is up to date, zero the first 10 MB of the metadata area, and then run `tasuki mirror rebuild NAME --server SERVER`; if this is the last one, see `docs/errors/TSK-1824.md`"
        }
        "TSK-1825" => "install the newer version of Tasuki here too",
        "TSK-1826" => "enlarge the area, or correct `size`; it is retried automatically",
        "TSK-1827" => {
            "check the path; `docs/errors/TSK-1827.md` explains how to continue without its former content"
        }
        "TSK-1828" => "free some space; it is retried automatically",
        "TSK-1829" => "use a dedicated partition or file",
        "TSK-1831" if is_unverified_copy(problem) => {
            "run its group while all its servers are up, which compares the replicas; until then the group does not start here alone"
        }
        "TSK-1831" => {
            "check the path and the mount; it is resynced once another replica is primary, or `tasuki mirror force` uses it as it is"
        }
        "TSK-1832" => "check the path; `tasuki mirror rebuild NAME --server SERVER` overwrites that device",
        "TSK-1833" => "check the drive and its path; the replica returns to normal by itself",
        "TSK-1834" => "nothing, if those disks are being resynced; otherwise bring back their replicas",
        "TSK-1862" => {
            "check the other server's disk; with a `peer_timeout` other than `0s`, writes continue without it"
        }
        "TSK-1869" => {
            "`tasuki mirror verify NAME` repairs what another replica has; `tasuki mirror differences NAME` names the files of the rest"
        }
        "TSK-1873" => {
            "wait for a resync that is running, or bring back another replica; to continue with fewer, run `tasuki resource modify NAME --attr min_replicas=1` for each disk of the group that has this key"
        }
        "TSK-1874" => {
            "move the group to another server, and then restart the whole `tasuki` service on this one"
        }
        "TSK-1861" => "stop the program that listens on that port, or give the disk another `port`",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_of_a_changed_device_is_recognised() {
        let mut report = tasuki_core::mirror::report::ReplicaReport::default();
        (report.is_on_changed_device, report.bad_blocks) = (true, vec![4096]);
        assert!(report.problem().is_some_and(|problem| is_unverified_copy(&problem)));
        assert!(!is_unverified_copy("TSK-1831: /dev/sdb is not the data area that the metadata describes"));
    }

    #[test]
    fn a_problem_with_a_code_has_a_remedy_and_other_text_has_none() {
        assert!(remedy("TSK-1821: /d is in use: mounted").is_some_and(|text| text.contains("unmount")));
        assert_eq!(remedy("TSK-1805: apart"), None, "what it says stands in a line of its own");
        assert_eq!(remedy("short"), None);
        assert_eq!(remedy("ääääääää"), None);
    }
}
