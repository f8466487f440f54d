//! The WAL archive, and the backups that depend on it.

use std::{fs, path::Path};

use tasuki_tests::hosts::SERVERS;

use super::{
    ALL,
    stage::{Stage, until},
};

/// Its `archive_command` refuses to overwrite another file, as PostgreSQL's manual asks.
fn archive_settings(archive: &Path) -> String {
    let archive = archive.display();
    format!(
        "parameters = {{ archive_mode = \"on\", wal_keep_size = 0, max_wal_size = \"32MB\", min_wal_size = \"32MB\", \
         archive_command = \"while test -e {archive}/hangs; do sleep 1; done; \
         cp -n %p {archive}/%f; cmp %p {archive}/%f\", \
         restore_command = \"cp {archive}/%f %p\" }}"
    )
}

/// Stops the database, and prepares a restore to just before the deletion. Returns the segment with that target.
fn delete_rows_and_unpack_backup(stage: &Stage, archive: &Path, server: usize) -> String {
    let primary = stage.primary();
    stage.sql(primary, "SELECT pg_create_restore_point('good')");
    stage.sql(primary, "DELETE FROM public.t");
    let last = stage.sql(primary, "SELECT pg_walfile_name(pg_switch_wal() - 1)");
    until("the last segment", || archive.join(&last).exists());
    stage.stop();
    let target = "echo \"recovery_target_name = 'good'\" >>data/postgresql.auto.conf";
    stage.sh(server, &format!("rm -r data && mv backup data && touch data/recovery.signal && {target}"));
    last
}

fn promote_restore(stage: &Stage, server: usize) {
    stage.tasuki(&format!("postgresql promote pg --server {} --accept-loss", SERVERS[server]));
    stage.tasuki(&format!("group start db --on {}", SERVERS[server]));
    stage.check_rows();
}

#[test]
fn the_archive_has_no_gap_and_serves_a_late_standby_and_a_restore() {
    let Some(stage) = Stage::form() else { return };
    let archive = stage.shared_directory("archive");
    stage.begin(&archive_settings(&archive));
    let old = stage.primary();
    let [new, late] = Stage::others(old);
    stage.sh(new, "pg_basebackup -c fast -D backup");
    let switch = |server| {
        stage.write();
        stage.sql(server, "SELECT pg_walfile_name(pg_switch_wal() - 1)")
    };
    fs::write(archive.join("hangs"), "").unwrap();
    let unarchived = [switch(old), switch(old)];
    stage.switch_over(new);
    stage.await_status(old, "it has WAL left to archive");
    fs::remove_file(archive.join("hangs")).unwrap();
    until("the archived segments", || unarchived.iter().all(|name| archive.join(name).exists()));

    stage.tasuki(&format!("resource stop pg --on {}", SERVERS[late]));
    let needed = switch(new);
    until("a removed segment", || {
        stage.sql(new, "SELECT pg_switch_wal(); CHECKPOINT");
        !stage.directory(new).join("data/pg_wal").join(&needed).exists()
    });
    stage.tasuki("resource start pg");
    stage.check_rows();
    assert!(!stage.directory(late).join("kept").exists(), "it has caught up from the archive");

    let last = delete_rows_and_unpack_backup(&stage, &archive, new);
    fs::rename(archive.join(&last), archive.join("late")).unwrap();
    stage.tasuki("resource start pg");
    stage.await_status(new, "its WAL ends before the recovery target");
    fs::rename(archive.join("late"), archive.join(&last)).unwrap();
    promote_restore(&stage, new);
    stage.switch_over(old);
    stage.check_rows();
}

/// The archive has the abandoned timeline's last segments, and none of the new timeline yet.
#[test]
fn standbys_that_are_made_from_a_backup_join_a_restored_primary() {
    let Some(stage) = Stage::form() else { return };
    let (archive, backups) = (stage.shared_directory("archive"), stage.shared_directory("backups"));
    let backup = backups.join("base").display().to_string();
    stage.begin(&format!("create_standby = \"cp -a {backup}/. $PGDATA\"\n{}", archive_settings(&archive)));
    let server = stage.primary();
    stage.sh(server, &format!("pg_basebackup -c fast -D backup && cp -a backup {backup}"));
    stage.write();
    delete_rows_and_unpack_backup(&stage, &archive, server);
    stage.tasuki("resource start pg");
    promote_restore(&stage, server);
}

#[test]
fn a_restore_is_one_command_and_one_that_fails_loses_nothing() {
    let Some(mut stage) = Stage::form() else { return };
    let (archive, backups) = (stage.shared_directory("archive"), stage.shared_directory("backups"));
    let backup = backups.join("base").display().to_string();
    let command =
        format!("cp -a {backup}/. $PGDATA && echo $TASUKI_TARGET_TYPE=$TASUKI_TARGET >{backup}.target");
    stage.begin(&format!("restore_backup = \"{command}\"\n{}", archive_settings(&archive)));
    let (primary, forgetful) = (stage.primary(), Stage::others(stage.primary())[0]);
    stage.sql(forgetful, "ALTER SYSTEM SET restore_command = ''");
    stage.fails(
        &format!("postgresql restore pg --server {} --accept-loss", SERVERS[forgetful]),
        "nothing was changed",
    );
    stage.sql(forgetful, "ALTER SYSTEM RESET restore_command");
    let [server, damaged] = Stage::others(primary);
    let restore =
        |server: usize, rest: &str| format!("postgresql restore pg --server {} {rest}", SERVERS[server]);
    stage.fails(&restore(server, "--to-name good"), "add --accept-loss");
    stage.fails(&restore(server, "--to-time soon --accept-loss"), "nothing was changed");
    assert_eq!(stage.primary(), primary);
    stage.fails(&restore(server, "--accept-loss"), "the restore command has failed");
    stage.tasuki("resource start pg");
    stage.tasuki("group start db");
    stage.check_rows();

    let primary = stage.primary();
    stage.write_and_record();
    stage.sh(primary, &format!("pg_basebackup -c fast -D {backup} && test -e {backup}/tasuki.acknowledged"));
    stage.write();
    let abandoned = stage.instances()[primary]["timeline"].clone();
    // These are in a segment that has not been archived yet.
    stage.sql(primary, "SELECT pg_create_restore_point('it''s'); DELETE FROM public.t");
    stage.tasuki(&restore(server, "--to-name it's --accept-loss"));
    assert_eq!(fs::read_to_string(format!("{backup}.target")).unwrap(), "name=it's\n");
    assert_eq!(stage.primary(), server);
    stage.check_rows();
    assert!(ALL.iter().all(|server| stage.sh(*server, "cat kept/*/PG_VERSION").len() > 1));

    // Without a target, and on a server whose data cannot start.
    stage.stop();
    stage.sh(damaged, "rm data/global/pg_control");
    let moved = archive.with_extension("moved");
    fs::rename(&archive, &moved).unwrap();
    stage.fails(&restore(damaged, "--accept-loss"), "the archive does not return");
    fs::rename(&moved, &archive).unwrap();
    stage.tasuki(&restore(damaged, "--accept-loss"));
    stage.check_rows();

    // This backup is now from before two restores. The way back must not take it for a split brain.
    let mut command = stage.spawn(server, &restore(server, "--to-name never --accept-loss"));
    stage.await_status(server, "its WAL ends before the recovery target");
    command.kill().and_then(|()| command.wait()).unwrap();
    stage.tasuki("resource start pg");
    stage.tasuki(&format!("group start db --on {}", SERVERS[damaged]));
    stage.check_rows();

    // The deletion is still there, on the abandoned timeline.
    stage.tasuki(&restore(server, &format!("--timeline {abandoned} --accept-loss")));
    assert_eq!(stage.sql(server, "SELECT count(*) FROM public.t"), "0");

    // Without --accept-loss, it only shows which refusal comes first.
    stage.power_off(damaged);
    let refusal = || String::from_utf8(stage.run(&restore(damaged, "--to-name any")).stderr).unwrap();
    until("a refusal before anything is stopped", || refusal().contains("is down"));
}

/// Its control file is then past the fork, and it has the history file of the primary's timeline.
#[test]
fn standbys_rejoin_after_a_restart_on_the_abandoned_timeline() {
    let Some(stage) = Stage::form() else { return };
    let (archive, backups) = (stage.shared_directory("archive"), stage.shared_directory("backups"));
    let (backup, hold) = (backups.join("base").display().to_string(), backups.join("hold"));
    let create = format!("cp -a {backup}/. $PGDATA && while test -e {}; do sleep 0.1; done", hold.display());
    stage.begin(&format!("create_standby = \"{create}\"\n{}", archive_settings(&archive)));
    let server = stage.primary();
    let [standby, _] = Stage::others(server);
    stage.sh(server, &format!("pg_basebackup -c fast -D backup && cp -a backup {backup}"));
    stage.write();
    delete_rows_and_unpack_backup(&stage, &archive, server);
    fs::write(&hold, "").unwrap();
    stage.sh(standby, ": >log/agent.log");
    stage.tasuki("resource start pg");
    stage.tasuki(&format!("postgresql promote pg --server {} --accept-loss", SERVERS[server]));
    stage.tasuki(&format!("group start db --on {} --no-wait", SERVERS[server]));
    let has_logged = |text| stage.sh(standby, "cat log/agent.log").contains(text);
    until("its copy", || has_logged("running create_standby"));
    until("the new timeline in the archive", || archive.join("00000003.history").exists());

    // The maintenance defers its rewind.
    stage.tasuki(&format!("group maintenance pg#{}", standby + 1));
    fs::remove_file(&hold).unwrap();
    until("its replay past the fork", || has_logged("when its maintenance has ended"));
    stage.sh(standby, "pg_ctl -w -D data stop");
    stage.tasuki(&format!("group maintenance pg#{} --end", standby + 1));
    stage.check_rows();
    assert!(has_logged("rewinding"));
}

/// The newest backup is usually later than the target of a restore.
#[test]
fn a_backup_from_the_abandoned_timeline_gives_way_to_a_base_backup() {
    let Some(stage) = Stage::form() else { return };
    let (archive, backups) = (stage.shared_directory("archive"), stage.shared_directory("backups"));
    let later = backups.join("later").display().to_string();
    stage.begin(&format!("create_standby = \"cp -a {later}/. $PGDATA\"\n{}", archive_settings(&archive)));
    let server = stage.primary();
    stage.sh(server, "pg_basebackup -c fast -D backup");
    stage.write();
    // The restore ends at the first point of that name.
    stage.sql(server, "SELECT pg_create_restore_point('good')");
    stage.sh(server, &format!("pg_basebackup -c fast -D {later}"));
    delete_rows_and_unpack_backup(&stage, &archive, server);
    stage.tasuki("resource start pg");
    promote_restore(&stage, server);
    for standby in Stage::others(server) {
        let log = stage.sh(standby, "cat log/agent.log");
        assert!(log.contains("its backup has WAL that the primary lacks"), "{log}");
    }
}

/// A restored primary removes its `recovery.signal` only after it has begun to serve base backups.
#[test]
fn a_copy_of_a_primary_that_was_just_restored_is_an_ordinary_standby() {
    let Some(stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let [standby, _] = Stage::others(primary);
    stage.sh(primary, "touch data/recovery.signal");
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[standby]));
    let directory = stage.directory(standby);
    until("the new copy", || directory.join("kept").exists() && directory.join("data/PG_VERSION").exists());
    stage.sh(primary, "rm data/recovery.signal");
    assert!(!directory.join("data/recovery.signal").exists());
    stage.switch_over(standby);
    stage.check_rows();
}

/// The server loses its power when PostgreSQL has begun timeline 3, which no standby has seen.
/// Returns the next primary.
fn interrupt_promotion(stage: &mut Stage, failing: usize) -> usize {
    let hold = format!("cp pg_wal/*.history {}; sleep 600", stage.directory(failing).display());
    stage.sql(failing, &format!("ALTER SYSTEM SET recovery_end_command = '{hold}'; SELECT pg_reload_conf()"));
    stage.tasuki(&format!("group move db --to {} --no-wait", SERVERS[failing]));
    until("the end of its recovery", || stage.sh(failing, "ls").contains(".history"));
    stage.power_off(failing);
    let primary = stage.await_commit();
    assert_ne!(primary, failing);
    assert_eq!(stage.sql(primary, "SELECT left(pg_walfile_name(pg_current_wal_lsn()), 8)"), "00000004");
    primary
}

#[test]
fn r54_an_interrupted_promotion_leaves_the_others_eligible_on_a_timeline_that_a_restore_finds() {
    let Some(mut stage) = Stage::form() else { return };
    let archive = stage.shared_directory("archive");
    stage.begin(&archive_settings(&archive));
    let old = stage.primary();
    let [failing, _] = Stage::others(old);
    stage.sh(old, "pg_basebackup -c fast -D backup");
    let directory = stage.directory(failing);
    interrupt_promotion(&mut stage, failing);
    until("the skipped timeline in the archive", || archive.join("00000003.history").exists());
    stage.power_on(failing);
    stage.check_rows();
    // The archive refuses its own file of that name.
    until("nothing left to archive", || fs::read_dir(directory.join("unarchived")).unwrap().count() == 0);

    delete_rows_and_unpack_backup(&stage, &archive, old);
    stage.tasuki("resource start pg");
    promote_restore(&stage, old);
}

#[test]
fn a_skipped_timeline_that_cannot_be_archived_is_reported_and_a_restore_passes_it() {
    let Some(mut stage) = Stage::form() else { return };
    let archive = stage.shared_directory("archive");
    let restore = format!("cp {}/%f %p", archive.display());
    // Without `restore_command`, a standby depends on the WAL that the primary keeps.
    let settings = archive_settings(&archive).replace("wal_keep_size = 0, ", "");
    stage.begin(&settings.replace(&format!(", restore_command = \"{restore}\""), ""));
    let old = stage.primary();
    let [failing, _] = Stage::others(old);
    stage.sh(old, "pg_basebackup -c fast -D backup");
    stage.sh(old, &format!("echo \"restore_command = '{restore}'\" >>backup/postgresql.auto.conf"));
    let primary = interrupt_promotion(&mut stage, failing);
    stage.await_status(primary, "the archive may lack 00000003.history (TSK-1969)");
    // Neither server may close the gap.
    stage.sh(primary, "rm unarchived/00000003.history");
    fs::remove_file(stage.directory(failing).join("data/pg_wal/archive_status/00000003.history.ready"))
        .unwrap();
    stage.power_on(failing);
    stage.check_rows();

    delete_rows_and_unpack_backup(&stage, &archive, old);
    assert!(!archive.join("00000003.history").exists());
    stage.tasuki("resource start pg");
    promote_restore(&stage, old);
}

#[test]
fn an_archive_library_receives_a_skipped_timeline() {
    let Some(mut stage) = Stage::form() else { return };
    let archive = stage.shared_directory("archive");
    let path = archive.display();
    stage.begin(&format!("parameters = {{ archive_mode = \"on\", restore_command = \"cp {path}/%f %p\" }}"));
    if stage.sql(0, "SELECT count(*) FROM pg_settings WHERE name = 'archive_library'") == "0" {
        return println!("skipped, because this PostgreSQL has no archive_library");
    }
    let library = format!("archive_library = basic_archive\nbasic_archive.archive_directory = '{path}'");
    for server in ALL {
        stage.sh(server, &format!("echo \"{library}\" >>data/postgresql.conf"));
        stage.sql(server, "SELECT pg_reload_conf()");
    }
    let [failing, _] = Stage::others(stage.primary());
    let primary = interrupt_promotion(&mut stage, failing);
    until("the skipped timeline in the archive", || {
        // That wakes the archiver.
        stage.sql(primary, "SELECT pg_reload_conf()");
        archive.join("00000003.history").exists()
    });
}

#[test]
fn a_standby_archives_a_new_timeline_but_no_placeholder_over_a_real_history() {
    let Some(mut stage) = Stage::form() else { return };
    // Each server has an archive of its own.
    stage.begin(
        "parameters = { archive_mode = \"always\", restore_command = \"cp ../archive/%f %p\", \
         archive_command = \"mkdir -p ../archive && cp %p ../archive/%f\" }",
    );
    let [failing, _] = Stage::others(stage.primary());
    let archives = ALL.map(|server| stage.directory(server).join("archive"));
    for server in Stage::others(failing) {
        stage.sh(server, "mkdir -p archive && printf real >archive/00000003.history");
    }
    interrupt_promotion(&mut stage, failing);
    for server in Stage::others(failing) {
        until("the new timeline in the archive", || archives[server].join("00000004.history").exists());
        let unarchived = stage.directory(server).join("unarchived");
        until("nothing left to archive", || fs::read_dir(&unarchived).is_ok_and(|files| files.count() == 0));
        assert_eq!(fs::read_to_string(archives[server].join("00000003.history")).unwrap(), "real");
    }
}

/// The files are put there as the WAL receiver does when it follows a new timeline before the agent has learnt of it.
#[test]
fn a_fetched_placeholder_does_not_block_the_archiver_of_a_standby() {
    let Some(stage) = Stage::start(
        "parameters = { archive_mode = \"always\", restore_command = \"cp ../archive/%f %p\", \
         archive_command = \"mkdir -p ../archive; cp -n %p ../archive/%f; cmp %p ../archive/%f\" }",
    ) else {
        return;
    };
    let primary = stage.primary();
    let [standby, _] = Stage::others(primary);
    let placeholder = "# Skipped by Tasuki, because another promotion may have used this timeline.";
    stage.sh(standby, "mkdir -p archive && printf real >archive/00000009.history");
    stage.sh(standby, &format!("echo '{placeholder}' >data/pg_wal/00000009.history"));
    stage.sh(standby, "touch data/pg_wal/archive_status/00000009.history.ready");
    stage.write();
    let segment = stage.sql(primary, "SELECT pg_walfile_name(pg_switch_wal() - 1)");
    let archive = stage.directory(standby).join("archive");
    until("the next segment in the archive", || {
        // That wakes the archiver.
        stage.sql(standby, "SELECT pg_reload_conf()");
        archive.join(&segment).exists()
    });
    assert_eq!(fs::read_to_string(archive.join("00000009.history")).unwrap(), "real");
}

#[test]
fn a_restore_on_an_earlier_timeline_leaves_the_history_of_a_later_one_in_the_archive() {
    let Some(stage) = Stage::form() else { return };
    let archive = stage.shared_directory("archive");
    stage.begin(&archive_settings(&archive).replace("cp -n", "cp"));
    let old = stage.primary();
    stage.sh(old, "pg_basebackup -c fast -D backup");
    stage.sh(old, "echo \"recovery_target_timeline = 'current'\" >>backup/postgresql.auto.conf");
    stage.sql(old, "SELECT pg_create_restore_point('good'); SELECT pg_switch_wal()");
    stage.switch_over(Stage::others(old)[0]);
    delete_rows_and_unpack_backup(&stage, &archive, old);
    let history = || fs::read_to_string(archive.join("00000003.history")).unwrap();
    let real = history();
    stage.tasuki("resource start pg");
    promote_restore(&stage, old);
    let unarchived = stage.directory(old).join("unarchived");
    until("nothing left to archive", || fs::read_dir(&unarchived).unwrap().count() == 0);
    assert_eq!(history(), real);
}

#[test]
fn a_restore_goes_on_to_its_target_after_a_limit_was_raised() {
    let Some(stage) = Stage::form() else { return };
    let archive = stage.shared_directory("archive");
    stage.begin(&archive_settings(&archive));
    stage.sh(0, "pg_basebackup -c fast -D backup");
    ALL.into_iter().for_each(|server| _ = stage.sql(server, "ALTER SYSTEM SET max_connections = 150"));
    stage.stop();
    stage.tasuki("resource start pg");
    stage.tasuki("group start db");
    stage.write();
    delete_rows_and_unpack_backup(&stage, &archive, 0);
    stage.tasuki("resource start pg");
    stage.await_replay(0);
    promote_restore(&stage, 0);
}

#[test]
fn pgbackrest_builds_a_standby() {
    if std::process::Command::new("pgbackrest").arg("version").output().is_err() {
        return println!("skipped, because pgbackrest is not installed");
    }
    let Some(stage) = Stage::form() else { return };
    let repository = stage.shared_directory("repository").display().to_string();
    let tool = format!(
        "pgbackrest --stanza=shop --repo1-path={repository} --lock-path={repository}/lock --log-level-file=off"
    );
    stage.begin(&format!(
        "create_standby = \"{tool} --pg1-path=$PGDATA --type=preserve restore\"\n\
         parameters = {{ archive_mode = \"on\", archive_command = \"{tool} --pg1-path=$PWD archive-push %p\", \
         restore_command = \"{tool} --pg1-path=$PWD archive-get %f %p\" }}"
    ));
    let primary = stage.primary();
    let local = format!("{tool} --pg1-path=$PWD/data --pg1-socket-path=$PWD");
    stage.sh(primary, &format!("{local} stanza-create && {local} --start-fast --compress-type=none backup"));
    stage.write();
    let [standby, _] = Stage::others(primary);
    stage.sh(standby, ": >log/agent.log");
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[standby]));
    until("the new copy", || stage.directory(standby).join("kept").exists());
    stage.switch_over(standby);
    stage.check_rows();
    let log = stage.sh(standby, "cat log/agent.log");
    assert!(log.contains("running create_standby") && !log.contains("copying the database"), "{log}");
}
