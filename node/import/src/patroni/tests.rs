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
