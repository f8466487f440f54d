//! Commits go on after the loss of a server, although the configuration files have mistakes or the server is hardened.

use tasuki_tests::hosts::{SERVERS, await_some};

use super::stage::{Stage, until};

const DISABLED: &str = "# Disabled by Tasuki (TSK-1962): ";

fn warns(stage: &Stage) -> bool {
    String::from_utf8(stage.run("check --now").stdout).unwrap().contains("Tasuki has disabled")
}

#[test]
fn a_lost_standby_is_released_although_the_files_have_mistakes() {
    let Some(mut stage) = Stage::start("") else { return };
    let primary = stage.primary();
    let [lost, other] = Stage::others(primary);
    stage.sh(
        primary,
        "mkdir data/conf.d; echo work_mem = 7MB >data/conf.d/own.conf; echo lock_timeout = 0 >data/gone.conf
         echo temp_buffers = 9MB >>data/gone.conf
         printf \"include_dir 'conf.d'\\ninclude 'gone.conf'\\n\" >>data/postgresql.conf; pg_ctl -s reload -D data",
    );
    let values = "SELECT current_setting('work_mem') || current_setting('temp_buffers')";
    until("the reload", || stage.sql(primary, values) == "7MB9MB");
    stage.sh(
        primary,
        "cp data/postgresql.conf saved; rm data/gone.conf; echo work_men = 8MB >data/conf.d/own.conf
         printf 'maintenance_work_mem = 77MB\\nunfinished =' >>data/postgresql.conf
         echo by hand hunter2 >>data/postgresql.auto.conf",
    );
    stage.sh(other, "echo work_men = 1 >>data/postgresql.conf");

    stage.power_off(lost);
    stage.write();
    assert!(stage.sql(primary, "SHOW synchronous_standby_names").contains(SERVERS[other]));
    assert_eq!(stage.sql(primary, values), "7MB9MB");
    assert_eq!(stage.sql(primary, "SHOW maintenance_work_mem"), "77MB");
    let files = stage.sh(primary, "cat data/postgresql.conf data/*.disabled data/conf.d/own.conf");
    let disabled: Vec<&str> = files.lines().filter_map(|line| line.strip_prefix(DISABLED)).collect();
    assert_eq!(disabled, ["include 'gone.conf'", "unfinished =", "by hand hunter2", "work_men = 8MB"]);
    // This server has needed no reload.
    assert!(!stage.sh(other, "cat data/postgresql.conf").contains(DISABLED));
    stage.await_status(primary, "TSK-1962");

    stage.sh(primary, "grep -v gone.conf saved >data/postgresql.conf");
    until("the warning of the included file", || {
        String::from_utf8(stage.run("check --now").stdout).unwrap().contains("conf.d/own.conf")
    });
    stage.sh(primary, "echo work_mem = 8MB >data/conf.d/own.conf");
    assert!(warns(&stage));
    stage.sh(primary, "rm data/postgresql.auto.conf.disabled");
    until("the end of the warning", || !warns(&stage));
    stage.check_rows_on(primary);
}

#[test]
fn a_setting_whose_name_is_misspelt_later_keeps_its_value() {
    let Some(mut stage) = Stage::start("") else { return };
    let primary = stage.primary();
    // initdb has an earlier line for the first, the agent's sessions override the second, and the third shows as 0.
    stage.sh(
        primary,
        "printf 'max_wal_size = 4GB\nstatement_timeout = 100s\ntcp_keepalives_idle = 60\n' >>data/postgresql.conf
         pg_ctl -s reload -D data",
    );
    until("the reload", || stage.sql(primary, "SHOW max_wal_size") == "4GB");
    stage.sh(
        primary,
        "sed -i -E 's/^(max_wal_size = 4|statement_timeout|tcp_keepalives_idle)/x\\1/' data/postgresql.conf",
    );
    stage.power_off(Stage::others(primary)[0]);
    stage.write();
    let kept = stage.sh(primary, "grep 'Kept by Tasuki' data/postgresql.conf | cut -d'#' -f1");
    let kept: Vec<&str> = kept.lines().map(str::trim).collect();
    assert_eq!(kept, ["max_wal_size = '4096'", "statement_timeout = '100000'", "tcp_keepalives_idle = '60'"]);
    assert_eq!(stage.sql(primary, "SHOW max_wal_size"), "4GB");
}

#[test]
fn a_hardened_database_with_mistakes_in_its_files_fails_over() {
    let Some(mut stage) = Stage::start("") else { return };
    let old = stage.primary();
    // As an earlier version has left the role. A change of a key replaces the supervisor, as an upgrade does.
    let rights =
        ["CONNECT ON DATABASE postgres", "EXECUTE ON FUNCTION pg_control_init(), pg_control_system()"];
    for right in rights {
        stage.sql(old, &format!("REVOKE {right} FROM tasuki_replication"));
    }
    stage.configure("max_delay = \"3s\"");
    let granted = "SELECT string_agg(privilege_type, ',') FROM pg_database, aclexplode(datacl) \
                   WHERE grantee = 'tasuki_replication'::regrole";
    until("the grant", || stage.sql(old, granted) == "CONNECT");
    for right in rights {
        stage.sql(old, &format!("REVOKE {right} FROM PUBLIC"));
    }
    assert_eq!(stage.primary(), old);
    for server in Stage::others(old) {
        stage.sh(server, "printf 'work_men = 1\\nwork_mem = 64mb\\n' >>data/postgresql.conf");
    }

    stage.power_off(old);
    let serving = || Stage::others(old).into_iter().find(|server| stage.http(*server, 8008) == 200);
    let new = await_some("another primary", || Ok(serving())).unwrap();
    stage.write();
    // An invalid value blocks no reload.
    assert_eq!(
        stage.sh(new, "tail -2 data/postgresql.conf"),
        format!("{DISABLED}work_men = 1\nwork_mem = 64mb")
    );
    until("the warning", || warns(&stage));
    stage.check_rows_on(new);
}
