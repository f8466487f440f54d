//! Types the pages of `docs/migrate/` on DRBD, CLUSTERPRO, Oracle and the import, on machines with systemd.

use std::path::Path;

use tasuki_tests::{
    hosts::postgres,
    needs::{missing_program, skips},
    systemd_container::SystemdContainer,
    tutorial::{PAIR_AND_WITNESS, Page, Site},
};

const PAIR: [&str; 2] = ["kiki", "lala"];
const DRBD_RESOURCE: &str = "resource r0 {
    device /dev/drbd0;
    disk /dev/sdb1;
    meta-disk internal;
    on kiki { address 192.168.0.1:7789; }
    on lala { address 192.168.0.2:7789; }
}
";
const KEEPALIVED: &str = "vrrp_instance front {
    interface public
    virtual_router_id 51
    unicast_src_ip 10.1.0.85
    unicast_peer {
        10.1.0.86
    }
    virtual_ipaddress {
        10.1.0.88/24
    }
}
";

fn booted(site: Result<Site, String>) -> Option<Site> {
    site.inspect_err(|why| println!("skipped, because {why}")).ok()
}

#[track_caller]
fn sh(machine: &SystemdContainer, script: &str) -> String {
    match machine.sh(&format!("set -e; cd /root; {script}")) {
        Ok(printed) => printed,
        Err(error) => panic!("{script}\n{error}"),
    }
}

fn await_success(machine: &SystemdContainer, command: &str) {
    machine.until(command, || machine.is(command));
}

/// Types a block on a terminal, where its commands ask questions.
#[track_caller]
fn type_on_terminal(machine: &SystemdContainer, block: &str, answers: &str) -> String {
    machine.write("/root/block.sh", block);
    let typed = machine.typed("cd /root; timeout 120 script -qec 'sh -e block.sh' /dev/null", answers);
    match typed {
        Ok(printed) => printed,
        Err(error) => panic!("{block}\n{error}"),
    }
}

/// Forms the cluster of kiki's `/root/cluster.toml`, in which ruru has the name `witness`.
fn form(site: &Site, witness: &str) {
    let kiki = site.on("kiki");
    sh(kiki, "tasuki cluster init --config cluster.toml --server kiki; systemctl enable --now tasuki");
    await_success(kiki, "tasuki cluster status");
    for (machine, member, unit) in [("lala", "lala", "tasuki"), ("ruru", witness, "tasuki-witness")] {
        let join =
            sh(kiki, &format!("tasuki cluster token --server {member} | grep -o 'tasuki [a-z]* join .*'"));
        sh(site.on(machine), &format!("{join}; systemctl enable --now {unit}"));
    }
    await_success(kiki, "tasuki cluster status | grep 'one more server? yes'");
}

/// Forms a cluster that has only a virtual IP, in the group `front`.
fn form_plain(site: &Site) {
    let sample = "sed -e '/^# Runs on every/,/^recovery/d' -e /^prefer_healthy/d \
                  /usr/share/doc/tasuki/examples/proxy.toml";
    sh(site.on("kiki"), &format!("{sample} >cluster.toml"));
    form(site, "ruru");
}

#[test]
fn drbds_backing_devices_are_taken_over_and_given_back() {
    // `drbdadm down r0` would reach the resources of this host.
    let has_module = Path::new("/proc/drbd").exists().then(|| "DRBD's kernel module is loaded".to_owned());
    if skips(missing_program(&["drbdadm", "script"]).or(has_module)) {
        return;
    }
    let Some(site) = booted(Site::boot_with_drives(&PAIR_AND_WITNESS, &[], &["dev/sdb1"], 64 << 20)) else {
        return;
    };
    // Only this command needs the module.
    let page = Page::read("migrate/from-drbd.md").replace("\ndrbdadm up r0\n", "\ntrue\n");
    let [kiki, lala] = PAIR.map(|server| site.on(server));
    for machine in [kiki, lala] {
        machine.write("/etc/drbd.conf", "global { usage-count no; }\ninclude \"drbd.d/*.res\";\n");
        machine.write("/etc/drbd.d/r0.res", DRBD_RESOURCE);
        sh(machine, "mkdir files; echo DRBD >files/old; mkfs.ext4 -q -b 1024 -d files /dev/sdb1 63M");
        sh(machine, "drbdadm create-md --force r0");
    }

    site.type_block_on("kiki", &page, "## 1. ", 0);
    // The host may be busy.
    sh(
        kiki,
        r#"sed -i '/^\[cluster\]/a detect = "3s"' cluster.toml; echo 'mount = "/srv/files"' >>cluster.toml"#,
    );
    for machine in [kiki, lala] {
        type_on_terminal(machine, &page.block("## 3. ", "sh"), "yes\n");
        sh(machine, "grep -q la-size-sect r0.metadata.txt; test ! -e /etc/drbd.d/r0.res");
        assert!(!machine.is("drbdmeta --force - v09 /dev/sdb1 internal dump-md"));
    }
    form(&site, "witness");
    await_success(kiki, "[ $(tasuki mirror status | grep -cw green) = 2 ]");
    let printed = site.type_block_on("kiki", &page, "## 4. ", 0);
    assert_eq!(printed.matches("UpToDate").count(), 2, "{printed}");
    sh(kiki, "tasuki --idempotent group move r0-group --to lala");
    assert_eq!(sh(lala, "test -b /dev/drbd0; echo Tasuki >/srv/files/new; cat /srv/files/old"), "DRBD");

    sh(kiki, r"sed '/^\[\[group\]\]/,$d' cluster.toml >without-r0.toml");
    site.type_block_on("kiki", &page, "## Go back to DRBD", 0);
    for machine in [kiki, lala] {
        await_success(machine, "wipefs --no-act --all /dev/sdb1");
        type_on_terminal(machine, &page.nth_block("## Go back to DRBD", "sh", 1), "yes\n");
        sh(
            machine,
            "drbdadm dump-md r0 >/dev/null; e2fsck -fn /dev/sdb1; mount -t ext4 -o ro /dev/sdb1 /mnt",
        );
        assert_eq!(sh(machine, "cat /mnt/old /mnt/new; umount /mnt"), "DRBD\nTasuki");
    }
}

#[test]
fn the_import_asks_for_what_the_source_lacks() {
    if skips(missing_program(&["script"])) {
        return;
    }
    let Some(site) = booted(Site::boot(&PAIR_AND_WITNESS[..1], &[])) else { return };
    let (kiki, page) = (site.on("kiki"), Page::read("migrate/import.md"));
    kiki.write("/etc/keepalived/keepalived.conf", KEEPALIVED);
    let printed = type_on_terminal(kiki, &page.block("# Importing", "sh"), "kiki lala\n10.1.0.10:29004\n");
    assert!(printed.contains("cluster.toml: no errors"), "{printed}");
    sh(
        kiki,
        r#"grep 'servers *= \["kiki", "lala"\]' cluster.toml; grep 'witness *= "10.1.0.10' cluster.toml"#,
    );
}

#[test]
fn clp_conf_is_converted_and_the_compatibility_commands_are_installed_and_removed() {
    let Some(site) = booted(Site::boot(&PAIR_AND_WITNESS, &[])) else { return };
    let (kiki, page) = (site.on("kiki"), Page::read("migrate/from-clusterpro.md"));
    kiki.write(
        "/opt/nec/clusterpro/etc/clp.conf",
        include_str!("../../node/import/src/clusterpro/fixture.conf"),
    );
    site.type_block_on("kiki", &page, "## Convert clp.conf", 0);
    let printed = sh(kiki, "tasuki config check --no-scripts cluster.toml");
    assert!(printed.contains("no errors; cluster shop"), "{printed}");

    form_plain(&site);
    kiki.write("/usr/local/bin/crsctl", "Oracle's");
    let before = sh(kiki, "ls /usr/local/bin");
    let printed = site.type_block_on("kiki", &page, "## Compatibility commands", 0);
    assert!(printed.contains("clpgrp") && printed.contains("front"), "{printed}");
    assert_eq!(sh(kiki, "ls /usr/local/bin"), before);
    assert_eq!(sh(kiki, "cat /usr/local/bin/crsctl"), "Oracle's");
}

/// PostgreSQL takes Oracle's place, behind an imitation of `sqlplus`.
#[test]
fn srvctl_adds_and_starts_a_database_with_a_service() {
    let Some(postgresql) = postgres::programs() else {
        return println!("skipped, because PostgreSQL is not installed");
    };
    let Some(site) = booted(Site::boot(&PAIR_AND_WITNESS, &[])) else { return };
    for machine in PAIR.map(|server| site.on(server)) {
        machine.write("/usr/lib/tasuki/oracle/common.sh", include_str!("../../deploy/oracle/common.sh"));
        machine.write("/usr/lib/tasuki/oracle/database", include_str!("../../deploy/oracle/database"));
        machine.write("/usr/lib/tasuki/oracle/service", include_str!("../../deploy/oracle/service"));
        machine.write("/opt/oracle/db/bin/sqlplus", include_str!("proc_compat_sqlplus.sh"));
        sh(machine, &format!("ln -s {} /opt/oracle/db/postgresql", postgresql.display()));
        sh(
            machine,
            "tasuki compat install /usr/bin; cd /opt/oracle/db; chmod +x bin/sqlplus /usr/lib/tasuki/oracle/*
             mkdir dbs oradata; chown nobody . dbs oradata",
        );
    }
    form_plain(&site);
    site.type_block_on("kiki", &Page::read("migrate/from-oracle.md"), "### Databases and services", 0);
    let kiki = site.on("kiki");
    await_success(kiki, "srvctl status service -d orcl | grep 'srv1.* is running'");
    let active_services = PAIR.map(|server| {
        let query = "psql -h /opt/oracle/db/oradata/orcl_? -U oracle -d postgres \
                     -Atc 'SELECT name FROM services WHERE active'";
        sh(site.on(server), &format!("{}/{query}", postgresql.display()))
    });
    assert_eq!(active_services.concat(), "srv1");
}
