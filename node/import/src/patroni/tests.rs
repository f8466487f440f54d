#![allow(clippy::unwrap_used)]

use tasuki_core::config::{ResourceKind, TypedConfig};

use crate::{ImportError, Imported, Source, import_any, testing::answers};

fn member(name: &str, host: u8, more: &str) -> String {
    format!(
        "scope: shop
name: {name}
restapi:
  listen: 0.0.0.0:8008
etcd3:
  hosts: 10.1.0.9:2379
bootstrap:
  dcs:
    ttl: 30
    synchronous_mode: true
    synchronous_mode_strict: on
    slots:
      archiver: {{type: physical}}
      cdc: {{type: logical, database: shop, plugin: pgoutput}}
    postgresql:
      parameters:
        max_connections: 200
        hot_standby: 'on'
        pg_stat_statements.max: 500
        work_mem: 4MB
postgresql:
  listen: 0.0.0.0:5433
  connect_address: 10.1.0.{host}:5433
  data_dir: /var/lib/postgresql/15/{name}
  bin_dir: /usr/lib/postgresql/15/bin
  authentication:
    replication: {{username: replicator, password: quince}}
  parameters:
    work_mem: 8MB
  pg_hba:
    - hostssl all all 10.1.0.0/24 scram-sha-256
    - local all all peer
  callbacks:
    on_start: /bin/true
{more}"
    )
}

fn import(texts: &[String], flags: &str) -> Result<Imported<&'static str>, ImportError> {
    let sources: Vec<_> = texts.iter().map(|text| Source::from_text("patroni.yml", text)).collect();
    import_any(&sources, &answers(flags))
}

fn database(text: &str) -> TypedConfig {
    let config = tasuki_config::parse(text, "").unwrap().config;
    let ResourceKind::Typed(typed) = &config.resources[&"pg".into()].resource.kind else { panic!("{text}") };
    typed.clone()
}

#[test]
fn the_members_files_become_one_resource() {
    let members = [
        member("kiki", 85, ""),
        member("lala", 86, ""),
        member("momo", 87, "tags:\n  failover_priority: 0\n"),
    ];
    let imported = import(&members, "").unwrap();
    assert!(imported.complete && imported.format == "patroni", "{}", imported.text);
    let typed = database(&imported.text);
    assert_eq!((typed.number("port"), typed.number("synchronous_standbys")), (Some(5433), Some(1)));
    assert_eq!((typed.text("asynchronous"), typed.text("slots")), ("momo", "archiver"));
    assert_eq!(
        (typed.text("parameters.work_mem"), typed.text("parameters.pg_stat_statements.max")),
        ("8MB", "500")
    );
    assert_eq!(typed.text("pg_hba"), "hostssl all all 10.1.0.0/24 scram-sha-256\nlocal all all peer");
    assert_eq!(typed.on(&"lala".into()).text("data_directory"), "/var/lib/postgresql/15/lala");
    assert!(typed.flag("require_standby") && !imported.text.contains("quince"));
    for left_out in ["the logical slot cdc", "`postgresql.callbacks`", "the parameter hot_standby"] {
        assert_eq!(imported.text.matches(left_out).count(), 1, "{left_out} in {}", imported.text);
    }
}

#[test]
fn parameters_get_the_values_that_patroni_gives_postgresql() {
    let dynamic = "        wal_keep_segments: 64\n        password_encryption: md5\n        work_mem: 4MB";
    let file = |name, host| {
        let local = "    max_connections: 100\n    max_wal_senders: 20\n    work_mem: 8MB";
        member(name, host, "").replace("        work_mem: 4MB", dynamic).replace("    work_mem: 8MB", local)
    };
    let text = import(&[file("kiki", 85), file("lala", 86), file("momo", 87)], "").unwrap().text;
    let typed = database(&text);
    let names =
        ["max_connections", "max_wal_senders", "wal_keep_segments", "wal_keep_size", "password_encryption"];
    assert_eq!(
        names.map(|name| typed.text(&format!("parameters.{name}"))),
        ["200", "20", "", "1024MB", "md5"]
    );
    assert!(text.contains("Patroni ignores this max_wal_senders, but Tasuki uses it"), "{text}");
}

#[test]
fn every_key_that_is_not_converted_is_named() {
    let file = |name, host| {
        member(name, host, "tags:\n  noloadbalance: false\nlog:\n  level: INFO\n")
            .replace("8008\n", "8008\n  certfile: /etc/api.crt\n")
            .replace("  dcs:\n", "  pg_hba: [host shop shop all md5]\n  dcs:\n")
    };
    let files = [file("kiki", 85), file("lala", 86), file("momo", 87)];
    let text = import(&files, "").unwrap().text;
    let keys = "tags.noloadbalance log restapi.certfile bootstrap.pg_hba ttl etcd3 postgresql.authentication postgresql.use_slots";
    for key in keys.split(' ') {
        assert_eq!(text.matches(&format!("`{key}`")).count(), 1, "{key} in {text}");
    }
    assert!(!text.contains("`directory` is"), "{text}");
    let in_system = files.map(|file| file.replace("/var/lib/postgresql/15/", "/var/lib/"));
    assert!(import(&in_system, "").unwrap().text.contains("`directory` is /var/lib,"));
}

#[test]
fn bare_slots_are_kept_and_a_passphrase_and_a_database_without_standbys_are_noticed() {
    let file = |name, host, tags| {
        member(name, host, tags)
            .replace("    slots:\n", "    slots:\n      bare:\n      empty: {}\n")
            .replace("    work_mem: 8MB", "    ssl_passphrase_command: echo medlar")
    };
    let files =
        [file("kiki", 85, ""), file("lala", 86, "tags: {nosync: true}\n"), file("momo", 87, "tags:\n")];
    let text = import(&files, "").unwrap().text;
    assert_eq!(database(&text).text("slots"), "archiver bare empty");
    assert!(!text.contains("medlar") && !text.contains("every standby is"), "{text}");
    let [kiki, lala, _] = files;
    let text = import(&[kiki, lala, file("momo", 87, "tags: {nofailover: true}\n")], "").unwrap().text;
    assert!(text.contains("every standby is"), "{text}");
}

#[test]
fn one_file_asks_for_the_other_servers() {
    let file = [member("kiki", 85, "")];
    assert!(import(&file, "").unwrap().questions.iter().any(|question| question.key == "servers"));
    let mut answers = answers("");
    answers.values.insert("servers".into(), "a=10.1.0.85 b=10.1.0.86 c=10.1.0.87".into());
    let imported = import_any(&[Source::from_text("patroni.yml", &file[0])], &answers).unwrap();
    assert!(imported.complete, "{}", imported.text);
}

#[test]
fn what_cannot_be_converted_is_refused_with_its_line() {
    for (more, message, line) in [
        ("citus:\n  group: 0\n", "`citus` has no equivalent", 36),
        ("a: &x 1\nb: *x\n", "aliases are not imported", 36),
        ("tags: [\n", "", 36),
    ] {
        let error = import(&[member("kiki", 85, more)], "").unwrap_err();
        assert!(error.message.contains(message) && error.at.line == line, "{error}");
    }
}
