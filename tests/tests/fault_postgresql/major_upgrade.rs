//! `tasuki postgresql upgrade`, to the version in `TASUKI_PG_NEWER_BINDIR`.

use std::{
    env, fs,
    path::PathBuf,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use tasuki_tests::hosts::SERVERS;

use super::{
    ALL,
    stage::{Stage, until},
};

/// A database, and new programs whose `pg_upgrade` can be made to stop after its work.
struct Upgrade {
    stage: Stage,
    bindir: PathBuf,
    old_version: String,
}

impl Upgrade {
    fn prepare() -> Option<Self> {
        let Some(real) = env::var_os("TASUKI_PG_NEWER_BINDIR").map(PathBuf::from) else {
            println!("skipped, because TASUKI_PG_NEWER_BINDIR names no newer PostgreSQL");
            return None;
        };
        let stage = Stage::start("")?;
        let (bindir, real) = (stage.shared_directory("bin"), real.display());
        let script = format!(
            "ln -s {real}/* . && rm pg_upgrade && cat >pg_upgrade <<'END' && chmod 755 pg_upgrade
#!/bin/sh
{real}/pg_upgrade \"$@\" || exit
while test \"$1\" != --check -a -e {bin}/hold; do touch {bin}/held; sleep 0.1; done
END",
            bin = bindir.display()
        );
        assert!(Command::new("sh").args(["-ec", &script]).current_dir(&bindir).status().unwrap().success());
        let old_version = version(&stage, 0);
        Some(Self { stage, bindir, old_version })
    }

    fn line(&self) -> String {
        format!("postgresql upgrade pg --bindir {}", self.bindir.display())
    }

    /// Runs the command until `pg_upgrade` has linked the files on the primary, and cuts that server's power.
    fn interrupt_conversion(&mut self) -> usize {
        let (primary, held) = (self.stage.primary(), self.bindir.join("held"));
        fs::write(self.bindir.join("hold"), "").unwrap();
        let mut command = self.stage.spawn(Stage::others(primary)[0], &self.line());
        until("the end of pg_upgrade", || held.exists());
        self.stage.power_off(primary);
        assert!(!command.wait().unwrap().success());
        fs::remove_file(held).and_then(|()| fs::remove_file(self.bindir.join("hold"))).unwrap();
        primary
    }

    /// Runs the command until a step has shown its first effect, and then cuts the power of all servers.
    fn lose_power_at(&mut self, line: &str, step: &str) {
        let mut command = self.stage.spawn(0, line);
        let printed = std::io::BufRead::lines(std::io::BufReader::new(command.stderr.take().unwrap()));
        let mut printed = printed.map(Result::unwrap).inspect(|line| println!("{line}"));
        assert!(printed.any(|line| line.starts_with(step)), "it has not reached: {step}");
        // A step may take only a few milliseconds, so this polls without a pause.
        let deadline = Instant::now() + Duration::from_secs(120);
        while !self.has_begun(step) {
            assert!(Instant::now() < deadline, "no effect of: {step}");
            thread::yield_now();
        }
        ALL.into_iter().for_each(|server| self.stage.power_off(server));
        command.wait().unwrap();
        ALL.into_iter().for_each(|server| self.stage.power_on(server));
        self.stage.await_servers();
    }

    fn has_begun(&self, step: &str) -> bool {
        let read =
            |file: &str| ALL.map(|server| fs::read_to_string(self.stage.directory(server).join(file)).ok());
        let count = |file: &str| read(file).iter().flatten().count();
        let is_new =
            |version: &Option<String>| version.as_ref().is_some_and(|it| it.trim() != self.old_version);
        let versions = read("data/PG_VERSION");
        let upgraded = versions.iter().position(is_new);
        match step {
            "running pg_upgrade on" => count("upgrading") > 0,
            "stopping PostgreSQL" => count("data/postmaster.pid") < 2,
            "setting bindir" => self.stage.tasuki("config show").contains(self.bindir.to_str().unwrap()),
            "installing" => upgraded.is_some() || count("rewinding") > 0,
            "starting the group" => {
                upgraded.is_some_and(|server| read("data/tasuki.origin")[server].is_some())
            }
            _ => {
                count("data.tasuki-new/backup_label") > 0
                    || versions.iter().filter(|it| is_new(it)).count() > 1
            }
        }
    }

    fn check_version(&self, is_new: bool) {
        self.stage.check_rows();
        for server in ALL {
            assert_eq!(version(&self.stage, server) != self.old_version, is_new, "{}", SERVERS[server]);
        }
    }
}

fn version(stage: &Stage, server: usize) -> String {
    stage.sh(server, "cat data/PG_VERSION")
}

#[test]
fn a_check_stops_nothing_and_the_upgrade_keeps_tablespaces_settings_and_rows() {
    let Some(upgrade) = Upgrade::prepare() else { return };
    let (stage, line) = (&upgrade.stage, upgrade.line());
    let (primary, space) = (stage.primary(), stage.private_directory("tablespace"));
    stage.sql(
        primary,
        &format!(
            "CREATE TABLESPACE big LOCATION '{}'; ALTER TABLE t SET TABLESPACE big;
             CREATE TABLE obstacle (it regproc); ALTER SYSTEM SET work_mem = '7MB'",
            space.display()
        ),
    );
    stage.sh(primary, "mkdir upgrade && echo mine >upgrade/notes");
    let started = stage.sql(primary, "SELECT pg_postmaster_start_time()");
    stage.fails(&line, "reg* data types");
    assert!(stage.sh(primary, "cat log/upgrade.log").contains("public.obstacle.it"));
    stage.fails("postgresql upgrade pg --bindir /nowhere", "there is no /nowhere");
    stage.fails("postgresql upgrade pg --undo", "no upgrade of pg is under way");
    stage.sql(primary, "DROP TABLE obstacle");
    stage.tasuki(&format!("{line} --check"));
    assert_eq!(stage.sql(primary, "SELECT pg_postmaster_start_time()"), started);

    stage.tasuki(&line);
    upgrade.check_version(true);
    assert_eq!(stage.sql(primary, "SHOW work_mem"), "7MB");
    assert_eq!(stage.sh(primary, "cat upgrade/notes"), "mine");
    stage.fails(&line, "for a minor upgrade");
    stage.switch_over(Stage::others(primary)[0]);
    stage.check_rows();
}

#[test]
fn an_upgrade_continues_after_a_power_loss_at_each_step() {
    let Some(mut upgrade) = Upgrade::prepare() else { return };
    let primary = upgrade.interrupt_conversion();
    upgrade.stage.power_on(primary);
    upgrade.stage.await_servers();
    until("the rollback", || !upgrade.stage.directory(primary).join("upgrading").exists());
    let again = "postgresql upgrade pg";
    for step in [
        "running pg_upgrade on",
        "stopping PostgreSQL",
        "setting bindir",
        "installing",
        "starting the group",
        "the new version runs",
    ] {
        upgrade.lose_power_at(again, step);
    }
    upgrade.stage.fails("postgresql upgrade pg --undo", "only a restore");
    upgrade.stage.tasuki(again);
    upgrade.check_version(true);
}

#[test]
fn an_upgrade_is_undone_without_its_server_and_after_the_installation() {
    let Some(mut upgrade) = Upgrade::prepare() else { return };
    let undo = "postgresql upgrade pg --undo";
    let lost = upgrade.interrupt_conversion();
    upgrade.stage.tasuki(undo);
    upgrade.stage.write();
    upgrade.stage.power_on(lost);
    upgrade.check_version(false);

    upgrade.lose_power_at(&upgrade.line(), "setting bindir");
    upgrade.stage.tasuki(undo);
    upgrade.check_version(false);

    // A setting that only the start rejects makes the promotion of the installed data fail.
    let primary = upgrade.stage.primary();
    upgrade.lose_power_at(&upgrade.line(), "stopping PostgreSQL");
    upgrade
        .stage
        .sh(primary, "echo shared_preload_libraries = missing >>data.tasuki-upgrade/postgresql.auto.conf");
    upgrade.stage.fails("postgresql upgrade pg", "could not access file");
    assert_ne!(version(&upgrade.stage, primary), upgrade.old_version);
    upgrade.stage.tasuki(undo);
    upgrade.check_version(false);
}
