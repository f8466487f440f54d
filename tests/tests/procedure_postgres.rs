//! The procedures of the manual's pages about PostgreSQL, as typed on machines with systemd.

mod adoption;
mod recovery;
mod standby_cluster;
mod upgrade;

use std::path::Path;

use tasuki_tests::tutorial::{HEALTHY, Host, Page, Site, THREE_SERVERS};

const BIN: &str = "/usr/lib/postgresql/15/bin";
const CONFIG: &str = "/etc/tasuki/cluster.toml";
const TUTORIAL: &str = "tutorials/postgres-replication.md";
/// Without this directory, Debian's `psql` and `pg_createcluster` do not work.
const DEBIAN_DEFAULTS: &str = "/etc/postgresql-common";
const CREATE_ORDERS: &str = "CREATE TABLE orders AS SELECT 1 AS number";
const LIST_ORDERS: &str = "SELECT string_agg(number::text, ' ' ORDER BY number) FROM orders";

/// Boots machines as Debian's package of PostgreSQL leaves them, but without a database. `None` skips the test.
fn prepare(boot: impl FnOnce() -> Result<Site, String>, hosts: &[Host]) -> Option<Site> {
    let booted = match Path::new(BIN).join("initdb").exists() {
        true => boot(),
        false => Err("PostgreSQL 15 is not installed".to_owned()),
    };
    let site = booted.inspect_err(|why| println!("skipped, because {why}")).ok()?;
    for host in hosts {
        run(&site, host.name, "install -d -o postgres -g postgres /var/lib/postgresql /var/log/postgresql");
    }
    Some(site)
}

/// Boots kiki, lala and momo, each with a copy of these paths of the host.
fn three_servers(copied: &[&str]) -> Option<Site> {
    prepare(|| Site::boot(&THREE_SERVERS, &[copied, &[DEBIAN_DEFAULTS]].concat()), &THREE_SERVERS)
}

/// Runs a script, and returns all its output. Panics at the first command that fails, or after three minutes.
fn run(site: &Site, machine: &str, script: &str) -> String {
    let done = site.on(machine).typed(r#"cd /root; timeout 180 sh -ec "$(cat)" 2>&1"#, script);
    done.unwrap_or_else(|error| panic!("{machine}: {script}\n{error}"))
}

fn run_as_postgres(site: &Site, machine: &str, script: &str) -> String {
    run(site, machine, &format!("su - postgres <<'SCRIPT'\nset -e; PATH={BIN}:$PATH\n{script}\nSCRIPT"))
}

/// Waits until a script succeeds on kiki.
fn await_success(site: &Site, script: &str) {
    site.on("kiki").until(script, || site.on("kiki").is(script));
}

/// Runs statements as the superuser of one machine's own PostgreSQL.
fn sql(site: &Site, machine: &str, text: &str) -> Result<String, String> {
    let psql = format!("{BIN}/psql -XAtq -v ON_ERROR_STOP=1 postgres");
    site.on(machine).typed(&format!("cd /; timeout 120 runuser -u postgres -- {psql}"), text)
}

/// Waits until each of the three servers has exactly these rows.
fn await_orders(site: &Site, rows: &str) {
    for host in THREE_SERVERS {
        site.on(host.name).until(rows, || sql(site, host.name, LIST_ORDERS).as_deref() == Ok(rows));
    }
}

/// Waits until `primary` has two synchronous standbys, and `tasuki check` finds nothing.
fn await_healthy(site: &Site, primary: &str) {
    await_success(site, &format!("tasuki status | grep -E '^db +Online +{primary}'"));
    await_success(site, "tasuki status | grep 'synchronous: .*,'");
    await_success(site, HEALTHY);
}

/// Follows the tutorial until its database runs on kiki, and creates the table `orders`.
fn follow_tutorial(site: &Site) {
    let tutorial = Page::read(TUTORIAL);
    for section in ["## 1. ", "## 2. ", "## 3. "] {
        site.type_section(&tutorial, section);
    }
    sql(site, "kiki", CREATE_ORDERS).unwrap();
    await_healthy(site, "kiki");
}

/// Follows the tutorial to a cluster that has no resource or group yet.
fn form_empty_cluster(site: &Site) {
    let tutorial = Page::read(TUTORIAL);
    site.type_section(&tutorial, "## 1. ");
    site.type_section(&tutorial, "## 2. ");
    run(site, "kiki", &format!("sed -i '/^\\[\\[resource\\]\\]/,$d' {CONFIG}"));
    site.type_block(&tutorial, "## 3. ", 0);
    await_success(site, "tasuki cluster status | grep '3 of 3 voters are up'");
}

/// Pushes the tutorial's configuration, with further keys in the resource `pg`.
fn push(site: &Site, keys: &str) {
    let sample = run(site, "kiki", "cat /usr/share/doc/tasuki/examples/postgres-replication.toml");
    let (database, group) = sample.split_once("[[group]]").unwrap();
    site.on("kiki").write(CONFIG, &format!("{database}{keys}\n[[group]]{group}\n"));
    run(site, "kiki", &format!("tasuki config push {CONFIG}"));
}

/// The command of a `console` block, and the output that the block shows.
fn command_and_output(block: &str) -> (&str, &str) {
    let (command, output) = block.strip_prefix("$ ").unwrap().split_once('\n').unwrap();
    (command, output.trim_end())
}

/// Runs the command of a `console` block on kiki, and expects its output to begin as the block shows.
fn type_console(site: &Site, block: &str) {
    let (command, output) = command_and_output(block);
    let printed = run(site, "kiki", command);
    println!("$ {command}\n{printed}");
    // These lines appear only when a step is slow.
    let steps: Vec<_> = printed.lines().filter(|line| !line.starts_with("waiting for ")).collect();
    assert!(steps.join("\n").starts_with(output), "the page shows:\n{output}");
}
