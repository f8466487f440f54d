//! Replays the saved plans, so that a new action changes nothing that CI runs. Needs root.

#![allow(clippy::unwrap_used)]

use std::{fs, path::Path};

use tasuki_chaos::{
    plan::Plan,
    run::{Error, run},
    verdict::Verdict,
};

fn passes(plan: &Plan) -> Option<Verdict> {
    let run = match run(plan, None, &|_| ()) {
        Ok(run) => run,
        Err(error @ Error::Impossible(_)) => {
            println!("{error}");
            return None;
        }
        Err(error) => panic!("{error}\n{plan}"),
    };
    let verdict = Verdict::of(&run.history);
    if !verdict.new.is_empty() {
        let directory = verdict.save(&run, &Path::new(env!("CARGO_TARGET_TMPDIR")).join("chaos")).unwrap();
        panic!("{verdict}\n{plan}\nsaved in {}", directory.display());
    }
    println!("{}, seed {}: {verdict}", plan.workload, plan.seed);
    Some(verdict)
}

fn read(name: &str) -> Plan {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("{name}.toml"));
    Plan::parse(&fs::read_to_string(file).unwrap()).unwrap()
}

fn replay(name: &str) {
    passes(&read(&format!("plans/{name}")));
}

/// A scenario must pass without a known failure too, so that none can hide a regression.
fn scenario(name: &str) {
    if let Some(verdict) = passes(&read(&format!("scenarios/{name}"))) {
        assert!(verdict.known.is_empty(), "{verdict}");
    }
}

/// Defines a test for each workload, which calls `$run` with the workload's name.
macro_rules! for_each_workload {
    ($run:ident) => {
        for_each_workload!($run: proxy, postgres_mirror, postgres_replication, postgres_subscriber, mariadb, mariadb_spare, mariadb_three, mariadb_shared, mariadb_fenced, mariadb_pair, redis, generated);
    };
    ($run:ident: $($name:ident),*) => {
        const _: () = assert!(
            [$(stringify!($name)),*].len() == tasuki_chaos::workloads::ALL.len(),
            "every workload needs a test"
        );
        $(
            #[test]
            fn $name() {
                $run(&stringify!($name).replace('_', "-"));
            }
        )*
    };
}

for_each_workload!(replay);

#[test]
fn r54_an_old_postgresql_replica_is_not_promoted() {
    replay("postgres-old-replica");
}

#[test]
fn a_mirrored_database_survives_each_single_failure() {
    scenario("mirror-failures");
}

#[test]
fn a_group_with_two_disks_survives_a_failed_drive_and_a_lost_secondary() {
    scenario("two-disks");
}

#[test]
fn a_follower_fences_if_the_leader_cannot_reach_the_device() {
    scenario("follower-fences");
}

#[test]
fn an_unplugged_owner_loses_the_tie_break_of_a_fenced_pair() {
    scenario("pair-unplugged");
}

#[test]
fn bystanders_survive_a_restart_by_hand_and_a_move() {
    scenario("bystanders");
}

#[test]
fn planned_work_on_a_mirrored_service_pages_nobody() {
    scenario("planned-mirror");
}

#[test]
fn planned_work_on_a_replicated_database_pages_nobody() {
    scenario("planned-replication");
}

/// Each sabotage waits for the next rehearsal, so these take minutes.
mod sabotaged {
    use super::scenario;

    #[test]
    fn unit() {
        scenario("sabotaged-unit");
    }

    #[test]
    fn mirror() {
        scenario("sabotaged-mirror");
    }

    #[test]
    fn database() {
        scenario("sabotaged-database");
    }

    #[test]
    fn fence() {
        scenario("sabotaged-fence");
    }
}

/// Plants violations behind Tasuki's back. Redis is the workload with the widest exceptions.
mod canaries {
    use std::{thread, time::Duration};

    use tasuki_chaos::{
        cluster::Cluster,
        history::{presences, requests},
        layout::Part,
        plan::Plan,
        run::{Error, run_canary},
        verdict::Verdict,
    };
    use tasuki_tests::hosts::await_true;

    /// `None` if the test is skipped.
    fn verdict_after(round: fn(&Cluster)) -> Option<Verdict> {
        match run_canary(&Plan { workload: "redis".to_owned(), ..Plan::default() }, round) {
            Ok(run) => Some(Verdict::of(&run.history)),
            Err(Error::Failed(error)) => panic!("{error}"),
            Err(error @ Error::Impossible(_)) => {
                println!("{error}");
                None
            }
        }
    }

    /// Asserts that for each of `expected`, a line of the verdict has both texts.
    fn is_caught(expected: &[[&str; 2]], sabotage: fn(&Cluster)) {
        let Some(verdict) = verdict_after(sabotage) else { return };
        let report = verdict.to_string();
        for texts in expected {
            let is_reported = report.lines().any(|line| texts.iter().all(|text| line.contains(text)));
            // In lower case, so that the summary does not take a planted violation for a real one.
            assert!(is_reported, "the report lacks {:?}:\n{}", texts[1], report.to_lowercase());
        }
    }

    #[test]
    fn a_second_owner_is_caught_although_the_run_ends_in_a_panic() {
        let expected =
            [["TWO OWNERS", "primary role"], ["TWO OWNERS", "address"], ["harness-failed", "planted"]];
        is_caught(&expected, |cluster| {
            let usurp = "ip address replace 10.1.0.93/32 dev lo; redis-cli replicaof no one";
            // Repeated, because a health check may undo it before two samples have seen it.
            let sampled = await_true("two samples of the second owner", || {
                cluster.sh(cluster.machine("momo"), usurp);
                thread::sleep(Duration::from_millis(500));
                let history = cluster.history.read();
                Ok(presences(&history.entries).rev().take(2).all(|(_, sightings)| {
                    sightings.iter().filter(|seen| !matches!(seen.part, Part::Instance(_))).count() == 4
                }))
            });
            panic!("planted: {sampled:?}");
        });
    }

    #[test]
    fn each_harm_to_a_bystander_is_caught() {
        let expected = [
            "instance on kiki was killed",
            "job-of-shell on kiki was moved to cgroup session",
            "the shell on kiki was frozen",
            "container on kiki was frozen",
            "address on kiki was removed",
            "drive on kiki was written to",
            "mounts on kiki were unmounted",
            "mounts on lala were written to",
        ];
        is_caught(&expected.map(|text| ["HARM", text]), |cluster| {
            let harm = "cd /run/bystanders
                read pid cgroup <instance; kill -KILL $pid
                read pid cgroup <job-of-shell; echo $pid >/sys/fs/cgroup/session/cgroup.procs
                read pid cgroup <shell; kill -STOP $pid
                read pid cgroup <container; echo 1 >/sys/fs/cgroup/$cgroup/cgroup.freeze
                ip address delete 10.1.0.185/24 dev public; echo >/dev/sdc; umount --lazy /mnt/archive";
            cluster.prepare(cluster.machine("kiki"), harm).unwrap();
            cluster.prepare(cluster.machine("lala"), "echo >>/mnt/archive/data").unwrap();
        });
    }

    /// Repeats the write by which systemd attaches a unit's main process. On a busy host, it comes after the setup.
    #[test]
    fn a_late_cgroup_attach_by_systemd_moves_no_bystander() {
        let verdict = verdict_after(|cluster| {
            let attach = "cd /sys/fs/cgroup/system.slice/system-bystander.slice
                for unit in bystander@instance bystander@shell bystander@container; do
                    systemctl show --property MainPID --value $unit >$unit.service/cgroup.procs
                done
                grep -x 0::/session /proc/$(cut -d' ' -f1 /run/bystanders/instance)/cgroup";
            cluster.prepare(cluster.machine("kiki"), attach).unwrap();
        });
        if let Some(verdict) = verdict {
            assert!(verdict.new.is_empty(), "{verdict}");
        }
    }

    #[test]
    fn a_lost_write_is_caught_although_a_request_has_failed() {
        is_caught(&[["LOST WRITES", "cache-main lacks"]], |cluster| {
            let redis = |command: &str| cluster.on_switch(&format!("redis-cli -h 10.1.0.93 {command}"));
            redis("config set min-replicas-to-write 9");
            let has_failed = || {
                requests(&cluster.history.read().entries, "cache-main")
                    .next_back()
                    .is_some_and(|(_, succeeded)| !succeeded)
            };
            await_true("a failed request", || Ok(has_failed())).unwrap();
            redis("config set min-replicas-to-write 0");
            redis("del ledger");
        });
    }
}

/// Plans that are drawn from `TASUKI_SEED` (default 1), for `.ci/run whole`.
mod drawn {
    use std::env;

    use tasuki_chaos::{
        plan::{Choices, Plan},
        workloads,
    };

    use super::{passes, read};

    fn draw(workload: &str, choices: &Choices) -> Plan {
        let seed = env::var("TASUKI_SEED").map_or(1, |text| text.parse().unwrap());
        Plan::draw(workloads::find(workload).unwrap(), seed, choices)
    }

    fn seeded(workload: &str) {
        let mut plan = draw(workload, &Choices { rounds: 3, longest_seconds: 9, ..Choices::default() });
        // A cluster of the previous release would show faults that are fixed. The next test mixes versions.
        plan.features.retain(|feature| feature != workloads::MIXED_VERSIONS);
        passes(&plan);
    }

    for_each_workload!(seeded);

    #[test]
    fn failures_overlap_an_upgrade_from_the_previous_release() {
        if env::var_os("TASUKI_OLDER_PROGRAM").is_none() {
            return println!("skipped, because TASUKI_OLDER_PROGRAM is not set");
        }
        let actions = ["upgrade", "power-loss", "cut-off", "kill", "group-move"].map(str::to_owned).into();
        let mut plan = draw(
            "postgres-mirror",
            &Choices { rounds: 6, actions, longest_seconds: 9, ..Choices::default() },
        );
        // One server is upgraded first, so that the versions are mixed, and all are at the end.
        let upgrades = read("scenarios/upgrade");
        plan.features = upgrades.features;
        plan.rounds.insert(0, upgrades.rounds[0].clone());
        plan.rounds.extend_from_slice(&upgrades.rounds[1..]);
        passes(&plan);
    }
}
