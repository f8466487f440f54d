//! The cluster on which the recipes are tried, and its client.

use std::{
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use tasuki_tests::{
    systemd_container::SystemdContainer,
    tutorial::{PAIR_AND_WITNESS, Page, Site},
};

pub const PAIR: [&str; 2] = ["kiki", "lala"];
pub const MARIADB: &str =
    "mariadb --no-defaults --connect-timeout=1 -N -h 10.1.0.89 -u shop -psecret shop -e";
const DRIVE_BYTES: u64 = 256 << 20;

/// A formed cluster without groups. Each server has the blank drives `/dev/sdb`, `/dev/sdb1` and `/dev/sdb2`.
pub struct Shop {
    pub site: Site,
}

impl Shop {
    /// `None` after reporting a skip. `copied` are the paths that the service's package has outside `/usr`.
    pub fn open(copied: &[&str]) -> Option<Self> {
        let site = Site::boot_with_drives(
            &PAIR_AND_WITNESS,
            copied,
            &["dev/sdb", "dev/sdb1", "dev/sdb2"],
            DRIVE_BYTES,
        );
        let site = site.inspect_err(|why| println!("skipped, because {why}")).ok()?;
        let sample = site.on("kiki").sh("cat /usr/share/doc/tasuki/examples/proxy.toml").unwrap();
        site.on("kiki")
            .write("/etc/tasuki/cluster.toml", sample.split_once("# Runs on every server").unwrap().0);
        site.type_section(&Page::read("tutorials/proxy.md").replace("curl --fail", "true"), "## 3. ");
        Some(Self { site })
    }

    pub fn kiki(&self) -> &SystemdContainer {
        self.site.on("kiki")
    }

    pub fn on_both(&self, script: &str) {
        for server in PAIR {
            self.site.on(server).sh(&format!("set -e; {script}")).unwrap();
        }
    }

    pub fn refuses(&self, command: &str, why: &str) {
        let error = self.kiki().sh(command).unwrap_err();
        assert!(error.contains(why), "{error}");
    }

    /// Adds sections to the configuration, as an operator would.
    pub fn push(&self, sections: &str) {
        self.kiki().write("/root/sections.toml", sections);
        let push =
            "cd /root; tasuki config show | cat - sections.toml >new.toml && tasuki config push new.toml";
        self.kiki().sh(push).unwrap();
    }

    /// Cuts kiki's power while `write` is called with rising numbers. Returns those that it has acknowledged.
    pub fn fail_over_under(&mut self, write: impl Fn(usize) -> String + Sync) -> Vec<usize> {
        let (acknowledged, is_done) = (Mutex::new(Vec::new()), AtomicBool::new(false));
        let (client, count) = (self.site.client().init().to_string(), || acknowledged.lock().unwrap().len());
        thread::scope(|scope| {
            scope.spawn(|| {
                for number in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    let mut command = Command::new("nsenter");
                    command.args(["--net", "--target", &client, "timeout", "5", "sh", "-c", &write(number)]);
                    if command.output().unwrap().status.success() {
                        acknowledged.lock().unwrap().push(number);
                    }
                }
            });
            let _ends_the_client = EndOnDrop(&is_done);
            self.kiki().until("the client writes", || count() >= 5);
            self.site.power_off("kiki");
            let before = count();
            self.site.on("lala").until("the client writes again", || count() >= before + 5);
        });
        let lala = self.site.on("lala");
        if lala.is("tasuki config show | grep shop-answers") {
            lala.until("the check passes", || {
                lala.is("tasuki monitor status shop-answers | grep 'shop-answers.*Normal'")
            });
        }
        acknowledged.into_inner().unwrap()
    }

    /// Installs MariaDB on both servers, and starts it.
    pub fn install_mariadb(&self) {
        self.on_both(
            "printf '[mariadbd]\\nbind-address = 0.0.0.0\\nskip-name-resolve\\ninnodb_log_file_size = 8M\\n' \
                 >/etc/mysql/mariadb.conf.d/90-cluster.cnf
             install -d -o mysql -g mysql /var/lib/mysql
             mariadb-install-db --user=mysql --skip-test-db
             systemctl enable --now mariadb",
        );
        let sql = "CREATE DATABASE shop; CREATE TABLE shop.t (n INT); INSERT INTO shop.t VALUES (1000001);
                   GRANT ALL ON shop.* TO shop IDENTIFIED BY 'secret'";
        self.kiki().sh(&format!("mariadb -e \"{sql}\"")).unwrap();
    }

    /// Fails unless the output of `list`, on the client, has a line for each number.
    pub fn assert_has(&self, list: &str, numbers: &[usize]) {
        let listed = self.site.on_client(list).unwrap();
        let lost: Vec<_> =
            numbers.iter().filter(|number| !listed.lines().any(|line| line == number.to_string())).collect();
        assert!(lost.is_empty(), "lost {lost:?} of {} acknowledged writes", numbers.len());
    }
}

struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

pub fn add(recipe: &str, more: &str) -> String {
    format!("tasuki group add shop --recipe {recipe} --virtual-ip 10.1.0.89 {more}")
}
