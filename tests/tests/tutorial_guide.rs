//! Types the guide (`docs/guide/`) from its first page to its last, on two servers and a witness with systemd.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, Command, Stdio},
    sync::mpsc::{self, Receiver},
    thread,
    time::Duration,
};

use serde_json::Value;
use tasuki_tests::tutorial::{HEALTHY, PAIR_AND_WITNESS, Page, Site, page::blocks};

const PAIR: [&str; 2] = ["kiki", "lala"];
const DRIVE_BYTES: u64 = 256 << 20;
/// Runs the SQL that follows it, from the client.
const QUERY: &str = "mariadb -N -h 10.1.0.89 -u shop -psecret shop -e";
/// The part of `apt-get install mariadb-server samba` that is outside `/usr` and `/etc`.
const INSTALL_SERVICES: &str = "set -e
    install -d -o mysql -g mysql /var/lib/mysql
    mariadb-install-db --user=mysql --skip-test-db
    mkdir -p /var/lib/samba/private /var/log/samba /var/cache/samba
    systemctl enable --now mariadb smbd";
const PASSWORD_PROMPT: &str = "smbpasswd -a anna";
const PASSWORD_ANSWERED: &str = r"printf 'secret\nsecret\n' | smbpasswd -s -a anna";

#[test]
fn the_guide_leads_through_the_first_year() {
    let (copied, drives) = (["/etc/mysql", "/etc/samba"], ["dev/sdb", "dev/sdc"]);
    let mut site = match Site::boot_with_drives(&PAIR_AND_WITNESS, &copied, &drives, DRIVE_BYTES) {
        Ok(site) => site,
        Err(why) => return println!("skipped, because {why}"),
    };
    install(&site);
    protect(&site);
    fail_over(&mut site);
    let orders = orders(&site);
    patch(&mut site);
    assert_serves(&site, "kiki", &orders);
    back_up_and_restore(&site, &orders);
    replace(&mut site);
    assert_serves(&site, "lala", &orders);
    read_an_incident(&site);
    assert_serves(&site, "lala", &orders);
}

fn install(site: &Site) {
    let mut chapter = Chapter::open("guide/install.md");
    chapter.type_steps(site, 1..=5);
    let excerpt = chapter.page.block(&heading(2), "toml");
    assert!(site.on("kiki").sh("cat /etc/tasuki/cluster.toml").unwrap().contains(&excerpt));
    chapter.close();
}

fn protect(site: &Site) {
    let mut chapter = Chapter::open("guide/protect.md")
        .replace(PASSWORD_PROMPT, PASSWORD_ANSWERED)
        .replace("--data-area", "--yes 2>&1 --data-area");
    // The packages have given the user different ids.
    site.on("lala").sh("groupmod --gid 987 mysql && usermod --uid 987 mysql").unwrap();
    site.on("lala").sh("install -d -o mysql /run/mysqld").unwrap();
    for server in PAIR {
        site.on(server).sh(INSTALL_SERVICES).unwrap();
    }
    site.on("kiki").sh("mariadb -e 'CREATE DATABASE earlier'").unwrap();
    chapter.type_steps(site, 1..=5);
    assert!(site.on("kiki").is("mariadb earlier -e '' && mountpoint /var/lib/mysql"));
    assert_serves(site, "kiki", "");
    chapter.close();
}

fn fail_over(site: &mut Site) {
    let mut chapter = Chapter::open("guide/fail-over.md");
    chapter.type_steps(site, 1..=1);
    assert_serves(site, "lala", "");

    let mut client = Client::start(site, &chapter.page.block(&heading(2), "sh"));
    client.await_rows("lala", 3);
    site.power_off("lala");
    client.await_rows("kiki", 3);
    let lines = client.stop();
    println!("{}", lines.join("\n"));
    let stored = orders(site);
    for row in lines.iter().filter_map(|line| acknowledged_row(line)) {
        assert!(stored.lines().any(|line| line == row), "the acknowledged row {row} is lost:\n{stored}");
    }
    chapter.printed += &(lines.join("\n") + "\n");
    await_groups_on(site, "kiki");
    assert_serves(site, "kiki", &stored);
    let kiki = site.on("kiki");
    kiki.until("the health checks pass", || kiki.is("tasuki status | grep -x 'Services: 2 degraded'"));
    chapter.type_steps(site, 3..=3);

    site.power_on("lala");
    chapter.type_steps(site, 4..=4);
    assert_serves(site, "kiki", &stored);
    chapter.close();
}

fn patch(site: &mut Site) {
    let mut chapter = Chapter::open("guide/patch.md");
    for (server, other) in [("kiki", "lala"), ("lala", "kiki")] {
        let page = chapter.page.clone().replace("kiki", server);
        chapter.printed += &(site.type_block(&page, &heading(1), 0) + "\n");
        await_groups_on(site, other);
        chapter.printed += &(site.type_block(&page, &heading(1), 1) + "\n");
        // An update has enabled the unit.
        site.on(server).sh("systemctl enable mariadb").unwrap();
        reboot(site, server, &page.nth_block(&heading(2), "sh", 1));
        assert!(!site.on(server).is("systemctl is-active mariadb smbd"));
        assert_eq!(query(site, "SELECT @@hostname"), other);
        chapter.printed += &site.type_section(&page, &heading(3));
    }
    reboot(site, "ruru", &chapter.page.block(&heading(5), "sh"));
    site.type_block(&chapter.page, &heading(5), 1);
    chapter.close();
}

fn back_up_and_restore(site: &Site, backed_up: &str) {
    let mut chapter = Chapter::open("guide/back-up.md");
    chapter.type_steps(site, 1..=3);
    assert_eq!(orders(site), "");
    query(site, "INSERT INTO orders (taken_by) VALUES ('after the backup')");
    let directory = site.on("lala").sh("ls /backup/registry-* >/dev/null && ls -d /backup/shop-*").unwrap();
    let mut chapter = chapter.replace("/backup/shop-2027-01-08-163102", &directory);
    chapter.type_steps(site, 4..=5);
    assert_serves(site, "lala", backed_up);

    // The page says which words to change for Samba.
    let for_samba = |block: String| {
        block.replace("shop", "files").replace("mariadb", "smbd").replace("/var/lib/mysql", "/srv/files")
    };
    let lala = site.on("lala");
    lala.sh(&for_samba(chapter.page.nth_block(&heading(1), "sh", 1))).unwrap();
    site.on("kiki").sh("rm /srv/files/hello.txt").unwrap();
    lala.sh(&for_samba(chapter.page.block(&heading(4), "sh"))).unwrap();
    let restore = chapter.page.nth_block(&heading(4), "sh", 1).replace(&directory, "/backup/shop-*");
    lala.sh(&for_samba(restore)).unwrap();
    site.type_block(&chapter.page, &heading(5), 0);
    assert_serves(site, "lala", backed_up);
    chapter.close();
}

fn replace(site: &mut Site) {
    let mut chapter = Chapter::open("guide/replace.md").replace(PASSWORD_PROMPT, PASSWORD_ANSWERED);
    let restored = orders(site);
    site.power_off("lala");
    await_groups_on(site, "kiki");
    // The restore has reached this replica too.
    assert_serves(site, "kiki", &restored);
    site.power_on_replacement("lala");
    site.on("lala").sh(INSTALL_SERVICES).unwrap();
    chapter.type_steps(site, 1..=1);
    assert_eq!(site.type_section(&chapter.page, &heading(2)).trim(), "");
    // This drive has someone's data after all, so it waits for the operator (R52). The blank one does not.
    let (kiki, lala) = (site.on("kiki"), site.on("lala"));
    lala.sh("mkfs.ext4 -q -L precious /dev/sdb").unwrap();
    chapter.type_steps(site, 3..=3);
    kiki.until("only the blank drive is filled", || {
        kiki.is("tasuki mirror status | grep 'shop-disk .* lala .*Failed'")
            && kiki.is("tasuki mirror status | grep 'files-disk .* lala .*UpToDate'")
    });
    assert!(lala.is("blkid -p /dev/sdb | grep precious"));
    kiki.sh("tasuki mirror rebuild shop-disk --server lala").unwrap();
    chapter.type_steps(site, 4..=5);
    chapter.close();
}

fn read_an_incident(site: &Site) {
    let mut chapter = Chapter::open("guide/incident.md");
    let kiki = site.on("kiki");
    kiki.until("the health check has run on lala", || {
        kiki.is("tasuki resource log shop-mariadb -n 50 | grep 'lala .*Access denied'") && kiki.is(HEALTHY)
    });
    chapter.type_steps(site, 1..=4);
    // Planned work has opened none.
    let listed = kiki.sh("tasuki incident list --json").unwrap();
    let incidents: Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(incidents.as_array().map(Vec::len), Some(2), "{listed}");
    chapter.close();
}

/// A page of the guide, and what its commands have printed.
struct Chapter {
    name: &'static str,
    page: Page,
    printed: String,
}

impl Chapter {
    fn open(name: &'static str) -> Self {
        Self { name, page: Page::read(name), printed: String::new() }
    }

    fn replace(self, from: &str, to: &str) -> Self {
        Self { page: self.page.replace(from, to), ..self }
    }

    fn type_steps(&mut self, site: &Site, steps: impl Iterator<Item = u8>) {
        for step in steps {
            self.printed += &site.type_section(&self.page, &heading(step));
        }
    }

    /// Fails unless the commands have printed every line of output that the page quotes.
    fn close(self) {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(self.name);
        let text = fs::read_to_string(path).unwrap();
        let quoted = blocks(&text).into_iter().filter(|block| block.language == "text");
        let mut missing: Vec<_> = quoted.flat_map(|block| block.lines).collect();
        missing.retain(|quote| !self.printed.lines().any(|line| is_quoted_as(line, quote)));
        // The harness ends a wait for `tasuki check` at a warning about the host's jitter, too.
        missing.retain(|quote| !(quote.starts_with("OK: ") && self.printed.contains("TSK-1790")));
        assert!(missing.is_empty(), "{} quotes {missing:#?}, but the output is\n{}", self.name, self.printed);
    }
}

fn heading(step: u8) -> String {
    format!("## Step {step}: ")
}

/// Whether a line has the parts of `quote` between its ellipses, in order. Numbers and spacing may differ.
fn is_quoted_as(line: &str, quote: &str) -> bool {
    let words = |text: &str| {
        let mut masked: Vec<_> = text.chars().map(|c| if c.is_ascii_digit() { '0' } else { c }).collect();
        masked.dedup_by(|next, previous| *next == '0' && *previous == '0');
        let masked = String::from_iter(masked).replace("0.0 s", "0 s").replace("0m 0s", "0s");
        masked.split_whitespace().collect::<Vec<_>>().join(" ")
    };
    let line = words(line);
    quote.split('…').try_fold(line.as_str(), |rest, part| Some(rest.split_once(&words(part))?.1)).is_some()
}

#[test]
fn a_quote_may_differ_only_in_numbers_spacing_and_omissions() {
    assert!(is_quoted_as("shop  Online  lala (12s) moved", "shop Online lala (3s) …"));
    assert!(is_quoted_as("shop  Online  lala (12s) moved", "shop … moved"));
    assert!(!is_quoted_as("shop  Online  lala (12s) moved", "shop Online kiki (3s) …"));
    assert!(!is_quoted_as("shop  Online  lala (12s) moved", "moved … shop"));
}

/// The guide's endless client, which is killed when this is dropped.
struct Client {
    shell: Child,
    output: Receiver<String>,
    lines: Vec<String>,
}

impl Client {
    fn start(site: &Site, script: &str) -> Self {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &site.client().init().to_string(), "sh", "-c", script]);
        let mut shell = command.stdout(Stdio::piped()).spawn().unwrap();
        let (stdout, (sender, output)) = (BufReader::new(shell.stdout.take().unwrap()), mpsc::channel());
        thread::spawn(move || stdout.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Self { shell, output, lines: Vec::new() }
    }

    fn await_rows(&mut self, server: &str, count: usize) {
        let is_from_server = |line: &&String| acknowledged_row(line).is_some_and(|row| row.ends_with(server));
        while self.lines.iter().filter(is_from_server).count() < count {
            assert!(self.lines.len() < 100, "{server} takes no rows: {:#?}", self.lines);
            self.lines.push(self.output.recv_timeout(Duration::from_secs(60)).unwrap());
        }
    }

    /// Returns all its lines, once its last insert has ended.
    fn stop(mut self) -> Vec<String> {
        self.shell.kill().unwrap();
        self.lines.drain(..).chain(self.output.iter()).collect()
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        let _has_ended = self.shell.kill();
        let _ = self.shell.wait();
    }
}

/// The id and the server in a line of the client, unless that line is an error.
fn acknowledged_row(line: &str) -> Option<&str> {
    let (_time, row) = line.split_once(' ')?;
    row.split_once('\t').is_some_and(|(id, _)| id.parse::<u64>().is_ok()).then_some(row)
}

fn query(site: &Site, sql: &str) -> String {
    site.on_client(&format!("{QUERY} \"{sql}\"")).unwrap()
}

fn orders(site: &Site) -> String {
    query(site, "SELECT id, taken_by FROM orders ORDER BY id")
}

/// Fails unless a client finds exactly these orders on `server`, and the file that it has put on the share.
fn assert_serves(site: &Site, server: &str, expected_orders: &str) {
    assert_eq!(query(site, "SELECT @@hostname"), server);
    assert_eq!(orders(site), expected_orders);
    let compare =
        "smbclient //10.1.0.90/files -U anna%secret -c 'get hello.txt' && cmp hello.txt /etc/os-release";
    site.on_client(compare).unwrap();
}

fn await_groups_on(site: &Site, server: &str) {
    let machine = site.on(server);
    for group in ["shop", "files"] {
        let is_online = format!("tasuki group status {group} | grep '^{group}  *Online  *{server}'");
        machine.until(&format!("{group} is online"), || machine.is(&is_online));
    }
}

/// Types a block that ends with `reboot`, and boots the machine again.
fn reboot(site: &mut Site, machine: &str, block: &str) {
    let before = block.strip_suffix("reboot\n").unwrap();
    site.on(machine).sh(&format!("set -e\n{before}")).unwrap();
    let _may_be_killed_by_the_shutdown = site.on(machine).sh("reboot");
    site.finish_reboot(machine);
}
