//! Existing databases are taken over, and the data of others is left alone.

use tasuki_tests::hosts::SERVERS;

use super::{
    ALL,
    stage::{Stage, until},
};

const CHECKSUM: &str = "find data -type f | sort | xargs md5sum | md5sum";

#[test]
fn r55_another_database_is_neither_stopped_nor_replaced_and_minimal_wal_is_refused() {
    let Some(stage) = Stage::form() else { return };
    let start = "pg_ctl -w -D data -l old.log -o \"-k $PWD -p 5440\" start";
    for server in [0, 1] {
        stage.sh(server, "initdb -N -D data -A peer --locale=C.UTF-8 && echo draft >data/pg_hba.conf.new");
    }
    stage.sh(0, &format!("{start} -o '--wal_level=minimal --max_wal_senders=0' && pg_ctl -w -D data stop"));
    stage.sh(2, "mkdir data.new data && touch data.new/precious data/precious");
    let keys = "parameters = { listen_addresses = \"*\", wal_keep_size = \"1GB\" }";
    assert!(stage.try_configure(keys).unwrap_err().contains("has files, but no database"));
    stage.sh(2, "rm data/precious");
    stage.configure(keys);
    stage.await_status(0, "there is a database on");
    stage.sh(0, "touch force-promotion");
    stage.await_status(0, "wal_level = minimal");

    stage.tasuki("resource stop pg");
    stage.sh(
        0,
        &format!("{start} && psql -p 5440 -c 'CREATE TABLE t (n int)' postgres && pg_ctl -w -D data stop"),
    );
    stage.sh(1, start);
    stage.tasuki("resource start pg --no-wait");
    stage.await_status(1, "that Tasuki has not started");
    stage.sh(1, "pg_isready -p 5440 && pg_ctl -w -D data stop");
    let before = stage.sh(1, CHECKSUM);
    stage.tasuki("group reset pg#2");
    stage.await_status(1, "it has another database");
    assert_eq!(stage.sh(1, CHECKSUM), before);

    stage.write();
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[1]));
    stage.check_rows();
    assert_eq!(stage.sh(0, "cat data/pg_hba.conf.new"), "draft");
    stage.sh(2, "ls data.new/precious");
}

#[test]
fn debians_layout_with_a_tablespace_linked_wal_and_tls_is_taken_over() {
    let Some(stage) = Stage::form() else { return };
    let space = stage.private_directory("tablespace");
    for server in ALL {
        stage.sh(
            server,
            "initdb -N -D main -X $PWD/wal -A peer --locale=C.UTF-8 && mkdir etc && mv main/pg_*.conf main/postgresql.conf etc
             ln -s ../debian.log etc/log
             openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=db -keyout etc/key -out etc/crt
             printf \"%s = '%s'\\n\" hba_file $PWD/etc/pg_hba.conf ident_file $PWD/etc/pg_ident.conf listen_addresses '*' \
                 data_directory $PWD/main ssl on ssl_key_file $PWD/etc/key ssl_cert_file $PWD/etc/crt wal_keep_size 1GB cluster_name 15/main \
                 >>etc/postgresql.conf",
        );
    }
    let create = format!("CREATE TABLESPACE big LOCATION '{}'", space.display());
    stage.sh(
        1,
        &format!(
            "pg_ctl -w -D etc -l old.log -o \"-k $PWD\" start && psql -c \"{create}\" postgres
             psql -c 'CREATE TABLE t (n int) TABLESPACE big' postgres && pg_ctl -w -D etc stop"
        ),
    );
    stage.configure_servers("sslmode = \"require\"", |server| {
        let own = stage.directory(server).display().to_string();
        format!("data_directory = \"{own}/main\", config_directory = \"{own}/etc\",")
    });
    stage.await_status(1, "there is a database on");
    stage.tasuki(&format!("postgresql promote pg --server {} --accept-loss", SERVERS[1]));
    let neighbours = stage.sh(1, &format!("ls -d {}/PG_*", space.display()));
    stage.sh(2, &format!("mkdir -p {neighbours}/5"));
    for server in [0, 2] {
        stage.await_status(server, "it has another database");
        until("a request", || stage.succeeds(&format!("postgresql rebuild pg --server {}", SERVERS[server])));
    }
    stage.await_status(2, "may belong to another database");
    stage.sh(2, &format!("rmdir {neighbours}/5"));
    assert_eq!(stage.primary(), 1);
    assert!(
        !stage.tasuki("postgresql status pg").contains("pending restart"),
        "`cluster_name` is overridden"
    );
    stage.write();
    assert_eq!(
        stage.sql(1, "SELECT count(*) FROM pg_stat_ssl JOIN pg_stat_replication USING (pid) WHERE ssl AND state <> 'startup'"),
        "2"
    );
    stage.sh(1, "grep 'ready to accept connections' debian.log && test ! -e log/start.log");
    stage.switch_over(0);
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[1]));
    until("the new copy", || stage.directory(1).join("kept").exists());
    stage.switch_over(1);
    stage.check_rows();
    assert_eq!(
        stage.sql(1, "SELECT pg_tablespace_location(oid) FROM pg_tablespace WHERE spcname = 'big'"),
        space.display().to_string()
    );
    stage.sh(1, "test -L main/pg_wal && ls kept/*-data/pg_wal/0* kept/*-data/pg_tblspc/*/PG_*");
}

/// A slot keeps the oldest transaction ID, so every commit warns of the wraparound.
#[test]
fn a_primary_that_commits_with_a_warning_is_healthy() {
    let Some(stage) = Stage::form() else { return };
    stage.sh(
        0,
        "initdb -N -D data -A peer --locale=C.UTF-8 && echo wal_level=logical >>data/postgresql.conf
         alone() { pg_ctl -w -D data -l old.log -o \"-k $PWD\" $1; }
         alone start && psql -c \"SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')\" postgres
         alone stop && pg_resetwal -x 2118123520 data && truncate -s 256K data/pg_xact/07E4
         alone start && alone stop",
    );
    stage.begin("parameters = { listen_addresses = \"*\", wal_keep_size = \"1GB\" }");
    assert!(stage.sh(0, "psql -c 'SELECT txid_current()' postgres 2>&1").contains("WARNING"));
    stage.write_and_record();
    until("an open health port", || stage.http(0, 8008) == 200);
}
