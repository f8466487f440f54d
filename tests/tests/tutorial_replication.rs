//! The tutorial for PostgreSQL with streaming replication, under a client that keeps writing.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::Path,
    process::Stdio,
};

use tasuki_tests::{
    failure::LOST_WRITES,
    tutorial::{Page, Site, THREE_SERVERS},
};

/// Prints the number of each row whose commit was acknowledged.
const WRITER: &str = r#"
number=0
while number=$((number + 1)); do
    PGPASSWORD=secret /usr/lib/postgresql/15/bin/psql -Xqc "INSERT INTO orders VALUES ($number)" \
        "host=10.1.0.88 user=shop connect_timeout=2 keepalives_idle=1 keepalives_interval=1 keepalives_count=2" &&
        echo $number
    sleep 0.1
done"#;

fn root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

fn sql(site: &Site, server: &str, text: &str) -> String {
    let psql = "setpriv --reuid=postgres --regid=postgres --init-groups /usr/lib/postgresql/15/bin/psql";
    site.on(server).sh(&format!("cd /; {psql} -XAtqc \"{text}\" shop")).unwrap()
}

#[test]
fn the_page_quotes_the_sample() {
    let sample = fs::read_to_string(root().join("deploy/samples/postgres-replication.toml")).unwrap();
    assert!(sample.ends_with(&Page::read("tutorials/postgres-replication.md").block("## 2. ", "toml")));
}

#[test]
fn no_acknowledged_row_is_lost_in_a_switchover_a_failover_and_the_rejoin() {
    let booted = match Path::new("/usr/lib/postgresql/15/bin/initdb").exists() {
        true => Site::boot(&THREE_SERVERS, &[]),
        false => Err("PostgreSQL 15 is not installed".to_owned()),
    };
    let mut site = match booted {
        Ok(site) => site,
        Err(why) => return println!("skipped, because {why}"),
    };
    let page = Page::read("tutorials/postgres-replication.md");
    for section in ["## 1. ", "## 2. ", "## 3. ", "## 4. "] {
        site.type_section(&page, section);
    }
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut writer = site.client().command("sh");
    writer.args(["-c", WRITER]).stdout(File::create(log.path()).unwrap()).stderr(Stdio::null());
    let mut writer = writer.stdin(Stdio::null()).spawn().unwrap();
    let acknowledged = || -> BTreeSet<u32> {
        let text = fs::read_to_string(log.path()).unwrap();
        text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')?.parse().ok()).collect()
    };
    let await_writes = |site: &Site| {
        let before = acknowledged().len();
        site.on("kiki").until("acknowledged rows", || acknowledged().len() >= before + 3);
    };
    let await_status = |site: &Site, pattern: &str| {
        let kiki = site.on("kiki");
        kiki.until(pattern, || kiki.is(&format!("tasuki status | grep -E '{pattern}'")));
    };
    await_writes(&site);
    site.type_section(&page, "## 5. ");
    await_writes(&site);
    assert!(!site.on("kiki").is("test -e /var/lib/postgresql/pg/kept"), "a switchover needs no rewind");

    // kiki, which the group prefers, falls behind. Commits go on without it.
    let receiver = sql(&site, "kiki", "SELECT pid FROM pg_stat_wal_receiver");
    site.on("kiki").sh(&format!("kill -STOP {receiver}")).unwrap();
    sql(&site, "lala", "CREATE TABLE ballast AS SELECT generate_series(1, 50000)");
    await_status(&site, "asynchronous standby of lala.*lag [1-9][0-9]* MB");
    let refusal = site.on("kiki").sh("tasuki group move db --to kiki").unwrap_err();
    assert!(refusal.contains("promote"), "{refusal}");
    await_writes(&site);

    // lala writes WAL that it never sends. Its supervisor must not drop momo in the meantime.
    let lala = site.on("lala");
    let supervisor = lala.sh("cat $(find /run -name postgresql-pg.pid)").unwrap();
    lala.until("a stopped supervisor with momo as its standby", || {
        lala.sh(&format!("kill -STOP {supervisor}")).unwrap();
        let records = site.on("momo").sh("tasuki --json registry list notes").unwrap_or_default();
        let is_recorded = records.contains("standbys=momo ") && !records.contains("standbys= ");
        is_recorded || !lala.is(&format!("kill -CONT {supervisor}"))
    });
    let senders = sql(
        &site,
        "lala",
        "SELECT string_agg(pid::text, ' ') FROM pg_stat_replication WHERE state <> 'startup'",
    );
    lala.sh(&format!("kill -STOP {senders}")).unwrap();
    sql(&site, "lala", "SET synchronous_commit = local; INSERT INTO orders VALUES (0)");
    site.power_off("lala");
    await_status(&site, "^db +Online +momo");
    site.on("kiki").sh(&format!("kill -CONT {receiver}")).unwrap();
    site.type_section(&page, "## 6. ");
    await_writes(&site);

    site.power_on("lala");
    site.type_section(&page, "## 7. ");
    await_writes(&site);
    assert!(site.on("lala").is("ls /var/lib/postgresql/pg/kept/*-rewound/0*"), "its WAL is kept");
    assert!(!site.on("lala").is("ls -d /var/lib/postgresql/pg/kept/*-data"), "the rewind was enough");
    let expected = acknowledged();
    for host in THREE_SERVERS {
        let rows = || -> BTreeSet<u32> {
            sql(&site, host.name, "SELECT number FROM orders")
                .lines()
                .map(|row| row.parse().unwrap())
                .collect()
        };
        site.on(host.name).until("the last row", || rows().last() >= expected.last());
        let rows = rows();
        assert_eq!(
            expected.difference(&rows).collect::<Vec<_>>(),
            Vec::<&u32>::new(),
            "{LOST_WRITES} on {}",
            host.name
        );
        assert!(!rows.contains(&0), "{} has the row that lala never sent", host.name);
        let curl =
            format!("curl -s -o /dev/null -w '%{{http_code}}' http://10.1.0.{}:8008/ || true", host.public);
        let code = if host.name == "momo" { "200" } else { "503" };
        site.on(host.name).until("its health port", || site.on_client(&curl).as_deref() == Ok(code));
    }
    println!("{} acknowledged rows are on all three servers", expected.len());
    drop(site);
    writer.wait().unwrap();
}
