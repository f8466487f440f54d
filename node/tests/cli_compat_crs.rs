//! The commands of Oracle Clusterware, as their operators type them.

use tasuki_core::{
    reason::Reason,
    registry::{Author, Command, Level},
};

use crate::{
    cli_compat::{Cluster, EXAMPLE, made},
    support::{AT, Registry, golden},
};

/// Per-server and cluster-wide addresses, each with its listener.
const DOORS: &str = r#"
[[resource]]
name = "public-net"
type = "network"
subnet = "10.1.0.0/24"

[[resource]]
name = "kiki-vip"
type = "vip"
address = "10.1.0.91"
home = "kiki"
network = "public-net"

[[resource]]
name = "lala-vip"
type = "vip"
address = "10.1.0.92"
home = "lala"
network = "public-net"

[[resource]]
name = "LIS112"
type = "listener"
port = 1525
user = "grid"
wait = false
start = "/bin/true"

[[group]]
name = "scan1"
servers = ["kiki", "lala"]
[[group.resource]]
name = "scan1-vip"
type = "scan_vip"
address = "10.1.0.95"
network = "public-net"
[[group.resource]]
name = "LISTENER_SCAN1"
type = "scan_listener"
port = 1521
wait = false
start = "/bin/true"

[[resource]]
name = "apps1"
type = "exec"
start = "/bin/true"
cardinality = 2
"#;

async fn cluster() -> Cluster {
    let mut registry = made(&format!("{EXAMPLE}{DOORS}"));
    let up =
        [("public-net#1", "kiki"), ("public-net#2", "lala"), ("kiki-vip#1", "kiki"), ("lala-vip#1", "lala")];
    let more = [
        ("LIS112#1", "kiki"),
        ("LIS112#2", "lala"),
        ("scan1", "kiki"),
        ("apps1#1", "kiki"),
        ("apps1#2", "lala"),
    ];
    for (unit, server) in up.into_iter().chain(more) {
        registry.own(unit, server, Reason::ClusterStarted);
    }
    Cluster::of(registry).await
}

/// A transcript of commands and their output.
async fn session(cluster: &Cluster, lines: &[&str]) -> String {
    let mut text = String::new();
    for line in lines {
        text.push_str(&format!("$ {line}\n{}\n", cluster.ok(line).await));
    }
    text
}

#[tokio::test(flavor = "multi_thread")]
async fn output_matches_what_scripts_expect() {
    let cluster = cluster().await;
    let lines = [
        "crsctl status resource -t",
        "crsctl status resource apps1",
        "crsctl stat res -w \"(TYPE = vip) AND (STATE co lala)\"",
        "crsctl status resource -init -t",
        "crsctl status server",
        "crsctl check crs",
        "crsctl check cluster -all",
        "crsctl get css disktimeout",
        "crsctl query css votedisk",
    ];
    golden("compat/crsctl.txt", &session(&cluster, &lines).await);
    let lines = [
        "srvctl status vip",
        "srvctl status vip -n lala",
        "srvctl status scan -i 1",
        "srvctl status scan_listener",
        "srvctl status listener -l LIS112",
        "srvctl config listener -l LIS112",
        "srvctl config scan",
        "srvctl status service -d orcl -s apps1",
    ];
    golden("compat/srvctl.txt", &session(&cluster, &lines).await);
    golden(
        "compat/olsnodes.txt",
        &session(&cluster, &["olsnodes", "olsnodes -n -p -i -s -t", "oifcfg getif"]).await,
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_stop_start_and_move_and_the_output_names_the_server() {
    let cluster = cluster().await;
    let stopped = cluster.ok("crsctl stop resource apps1 -n lala").await;
    assert_eq!(
        stopped,
        "CRS-2673: Attempting to stop 'apps1' on 'lala'\nCRS-2677: Stop of 'apps1' on 'lala' succeeded\n"
    );
    let started = cluster.ok("crsctl start resource apps1").await;
    assert!(started.contains("CRS-2676: Start of 'apps1' on '"), "{started}");
    // An address and its listener move together, without output.
    assert_eq!(cluster.ok("srvctl relocate scan -i 1 -n lala").await, "");
    assert_eq!(cluster.owner("scan1").as_deref(), Some("lala"));
    cluster.ok("srvctl relocate scan_listener -i 1").await;
    assert_eq!(cluster.owner("scan1").as_deref(), Some("kiki"));
    let member = cluster.typed("crsctl stop resource scan1-vip").await;
    assert!(member.code != Some(0) && member.err.contains("member of group scan1"), "{member:?}");
    cluster.ok("crsctl stop resource -all").await;
    assert_eq!((cluster.owner("scan1"), cluster.owner("LIS112#2")), (None, None));
    let planned = cluster.ok("crsctl eval start resource apps1").await;
    assert!(planned.contains("apps1"), "{planned}");
    assert_eq!(cluster.owner("apps1#1"), None, "it was only asked what would follow");
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_are_added_changed_and_deleted_with_the_attributes_that_they_had() {
    let cluster = cluster().await;
    let attributes =
        "ACTION_SCRIPT=/bin/true,CHECK_INTERVAL=30,START_DEPENDENCIES='hard(apps1) pullup(apps1)',ENABLED=0";
    cluster.ok(&format!("crsctl add resource apps2 -type cluster_resource -attr \"{attributes}\"")).await;
    let made = cluster.state().definitions[&"apps2".into()].value.clone();
    assert_eq!((made.type_name.as_str(), made.enabled, made.start.len()), ("script", false, 2));
    cluster.ok("crsctl modify resource apps2 -attr \"ENABLED=1,DESCRIPTION='one, two'\"").await;
    assert!(cluster.state().definitions[&"apps2".into()].value.enabled);
    cluster.ok("crsctl delete resource apps2 -f").await;
    assert!(!cluster.state().definitions.contains_key(&"apps2".into()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_registry_is_checked_shown_and_goes_into_a_file() {
    let cluster = cluster().await;
    let checked = cluster.ok("ocrcheck").await;
    assert!(checked.contains("Cluster registry integrity check succeeded"), "{checked}");
    let shown = cluster.ok("ocrdump -stdout -keyname servers/kiki").await;
    assert!(shown.starts_with("servers/kiki/") && !shown.contains("servers/lala"), "{shown}");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("kept").display().to_string();
    assert!(cluster.ok(&format!("ocrconfig -export {file}")).await.contains("is whole: cluster ml-cluster"));
    let kept = cluster.ok(&format!("ocrdump -backupfile {file}")).await;
    assert!(kept.contains("groups/scan1/config"), "{kept}");
    assert_eq!(cluster.ok("ocrconfig -showbackup").await.trim(), "", "it is kept elsewhere");
    let wrong = cluster.typed("ocrconfig -showbackup often").await;
    assert!(wrong.code == Some(2) && wrong.err.contains("auto or manual"), "{wrong:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_crs_commands_name_the_alternative() {
    let cluster = cluster().await;
    for (line, remedy) in [
        ("ocrconfig -add +DATA", "every server has a copy"),
        ("ocrdump -xml", "tasuki registry list --json"),
        ("crs_stat -t", "crsctl status resource -t"),
        ("crsctl set css misscount 60", "`detect` in [cluster]"),
        ("crsctl stop resource ora.crf -init", "systemctl restart tasuki"),
        ("crsctl enable crs", "systemctl enable tasuki"),
        ("srvctl add vip -n kiki", "crsctl add resource"),
        ("srvctl status nodeapps", "crsctl status resource -t"),
        ("oifcfg setif -global eth2/10.9.0.0:cluster_interconnect", "[[network]]"),
    ] {
        cluster.instead(line, remedy).await;
    }
    let wrong = cluster.typed("crsctl sing").await;
    assert!(wrong.code == Some(2) && wrong.err.contains("it knows status, start"), "{wrong:?}");
    let none = cluster.typed("srvctl status scan -i 7").await;
    assert!(none.code == Some(2) && none.err.contains("there is no scan 7"), "{none:?}");
    let none = cluster.typed("srvctl stop vip -n nobody").await;
    assert!(none.code == Some(2) && none.err.contains("there is no vip of nobody"), "{none:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_command_acts_on_more_than_it_names_or_succeeds_without_acting() {
    let cluster = cluster().await;
    for (line, reason) in [
        ("srvctl stop listener LIS112", "does not know \"LIS112\""),
        ("srvctl stop listener -i 1", "takes no -i"),
        ("srvctl stop vip -s kiki-vip", "takes no -s"),
        ("srvctl disable listener -l LIS112 -n lala", "takes no -n"),
        ("srvctl stop listener -n kiki -n lala", "only once"),
        ("srvctl stop scan_listener -i 1", "also affect scan1-vip"),
        ("srvctl stop scan -i 1 -n lala -f", "does not run on lala"),
        ("srvctl relocate vip", "needs -i"),
        ("srvctl stop service -d orcl", "no database orcl"),
        ("crsctl stop resource -all apps1", "does not know \"apps1\""),
        ("crsctl stop resource -all -w \"NAME = apps1\"", "takes no -w"),
        ("crsctl stop resource -all -n nobody", "TSK-1602"),
        ("crsctl stop resource apps1 -s lala", "takes no -s"),
        ("crsctl stop resource apps1 -w \"TYPE = vip\"", "does not know \"apps1\""),
        ("crsctl stop resource -w \"NAME = nothing\"", "no resource matches"),
        ("crsctl stop resource -w \"(NAME = apps1) AND (STATE co lala)\"", "not its instance on kiki"),
        ("crsctl delete resource apps1 -init", "TSK-1661"),
        ("crsctl stop cluster lala", "does not know \"lala\""),
        ("crsctl stop cluster -all -n lala", "takes no -n"),
        ("crsctl start cluster -n nobody", "TSK-1602"),
        ("crsctl check crs -n lala", "takes no -n"),
        ("olsnodes nobody", "TSK-1602"),
        ("ocrdump -stdout -keyname SYSTEM.css", "no key SYSTEM.css"),
        ("ocrdump -local dump.txt", "TSK-1661"),
        ("oifcfg delif -global", "needs a network"),
        ("oifcfg delif -global eth0/10.9.0.0", "no network 10.9.0.0"),
        ("oifcfg delif -global eth0/10.1.0.0", "TSK-1650"),
        ("clpdown lala", "does not know \"lala\""),
        ("clpstdn lala", "does not know \"lala\""),
        ("clpcl -t lala", "does not know \"lala\""),
        ("clpcl -t -a -h lala", "takes no -h"),
        ("clpcl --suspend -h lala", "takes no -h"),
        ("clpgrp -t scan1 -h lala", "does not run on lala"),
        ("clpgrp -t scan1 failover", "does not know \"failover\""),
        ("clprsc -t apps1 lala", "does not know \"lala\""),
        ("clpmdctrl --resize 32M md1", "omit the size"),
        ("clpmdctrl -r md1 md2", "does not know \"md2\""),
    ] {
        let before = cluster.state().revision;
        let done = cluster.typed(line).await;
        assert!(done.code != Some(0) && done.err.contains(reason), "{line}: {done:?}");
        assert_eq!(cluster.state().revision, before, "{line} changed something");
    }
    cluster.ok("clpgrp -t -h lala").await;
    assert_eq!(cluster.owner("scan1").as_deref(), Some("kiki"));
    cluster.ok("srvctl stop scan_listener -i 1 -f").await;
    assert_eq!(cluster.owner("scan1"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn srvctl_selects_by_oracles_names_and_leaves_the_rest_of_a_group_alone() {
    let doors = DOORS.replace("scan1-vip", "ora.scan2.vip").replace("\"LIS112\"", "\"ora.LIS112.lsnr\"");
    let with_member = doors.replace(
        "[[resource]]\nname = \"apps1\"",
        "[[group.resource]]\nname = \"shop\"\ntype = \"exec\"\nstart = \"/bin/true\"\n[[resource]]\nname = \"apps1\"",
    );
    let mut registry = made(EXAMPLE);
    let config = tasuki_config::parse(&format!("{EXAMPLE}{with_member}"), "dotted.toml").unwrap().config;
    let (by, push) = (Author::Operator("root".into()), Command::SetConfig { config });
    let mut older = Registry(registry.0.clone());
    older.0.level.as_mut().unwrap().value = Level::QUORUM_SHUTDOWN;
    assert!(
        older.command(by.clone(), AT, None, push.clone()).is_err(),
        "older members cannot read the names"
    );
    registry.must(by, None, push);
    registry.own("scan1", "kiki", Reason::ClusterStarted);
    let cluster = Cluster::of(registry).await;
    assert!(cluster.ok("srvctl status scan -i 2").await.contains("ora.scan2.vip is running"));
    assert!(cluster.ok("srvctl config listener -l LIS112").await.contains("TCP:1525"));
    for (line, reason) in [
        ("srvctl stop scan -i 1 -f", "there is no scan 1"),
        ("srvctl stop service -s shop -f", "TSK-1663"),
        ("srvctl relocate scan -i 2", "shop"),
    ] {
        let done = cluster.typed(line).await;
        assert!(done.code != Some(0) && done.err.contains(reason), "{line}: {done:?}");
    }
    assert_eq!(cluster.owner("scan1").as_deref(), Some("kiki"));
}

#[tokio::test(flavor = "multi_thread")]
async fn oifcfg_changes_adds_and_removes_networks() {
    let cluster = cluster().await;
    let before = cluster.state().config().unwrap();
    cluster.ok("oifcfg setif -global eth0/10.1.0.0:public,cluster_interconnect lo/127.0.0.0:public").await;
    let listed = cluster.ok("oifcfg getif").await;
    for line in ["*  10.1.0.0  global  public,cluster_interconnect\n", "*  127.0.0.0  global  public\n"] {
        assert!(listed.contains(line), "{listed}");
    }
    cluster.ok("oifcfg delif -global lo/127.0.0.0").await;
    cluster.ok("oifcfg setif -global eth0/10.1.0.0:public").await;
    assert_eq!(cluster.state().config().unwrap(), before);
    let last = cluster.typed("oifcfg setif -global eth1/192.168.102.0:public").await;
    assert!(last.code == Some(0) && last.err.contains("no network is an interconnect"), "{last:?}");
}

/// With a site's own types for databases and services, which are used as they are.
async fn cluster_with_database_types() -> Cluster {
    let own_type = |name: &str, attributes: &str| {
        let names = ["oracle_home", "db_unique_name"].into_iter().chain(attributes.split(' '));
        let lines: String =
            names.map(|name| format!("attributes.{name} = {{ kind = \"string\" }}\n")).collect();
        format!(
            "[[type]]\nname = \"ora.{name}.type\"\nbase = \"script\"\n{lines}\
             attributes.action_script = {{ kind = \"string\", default = \"/bin/true\" }}\n"
        )
    };
    let types = own_type("database", "db_name database_type") + &own_type("service", "service_name");
    Cluster::of(made(&format!("{EXAMPLE}{types}"))).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_singleton_that_runs_elsewhere_does_not_keep_the_other_services_from_starting() {
    let cluster = cluster_with_database_types().await;
    let home = tempfile::tempdir().unwrap();
    cluster.ok(&format!("srvctl add database -d one -o {} -x kiki", home.path().display())).await;
    for service in ["first", "second"] {
        let add = format!(
            "crsctl add resource ora.one.{service}.svc -type ora.service.type -attr AUTO_START=never"
        );
        cluster.ok(&add).await;
    }
    cluster.ok("srvctl start service -d one -s first -n kiki").await;
    let done = cluster.typed("srvctl start service -d one -n lala").await;
    assert!(done.code != Some(0) && done.err.contains("ora.one.first.svc"), "{done:?}");
    assert_eq!(cluster.owner("ora.one.first.svc#1").as_deref(), Some("kiki"));
    assert_eq!(cluster.owner("ora.one.second.svc#1").as_deref(), Some("lala"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_is_added_stopped_and_takes_only_its_own_services_along() {
    let cluster = cluster_with_database_types().await;
    let home = tempfile::tempdir().unwrap();
    for name in ["one", "two"] {
        cluster.ok(&format!("srvctl add database -d {name} -o {} -x kiki", home.path().display())).await;
        let added = cluster.typed(&format!("srvctl add service -d {name} -s shop")).await;
        assert!(added.code == Some(0) && added.err.contains("warning") == (name == "two"), "{added:?}");
        assert_eq!(
            cluster.ok(&format!("srvctl status database -d {name}")).await,
            "Database is not running.\n"
        );
        cluster.ok(&format!("srvctl start database -d {name}")).await;
    }
    assert_eq!(cluster.ok("srvctl status database -d one").await, "Instance one is running on node kiki\n");
    let report =
        "ACTION_SCRIPT=/bin/true,START_DEPENDENCIES=hard(ora.one.db),STOP_DEPENDENCIES=hard(ora.one.db)";
    cluster.ok(&format!("crsctl add resource report -type cluster_resource -attr {report}")).await;
    for (line, reason) in [
        ("srvctl stop database -d one", "report#1 depends on"),
        ("srvctl remove database -d one", "is running"),
        ("srvctl stop database", "needs -d"),
        ("srvctl stop service -d one -s report", "ora.one.report.svc"),
        ("srvctl stop service -d onee -s report", "no database onee"),
        ("srvctl relocate service -d one -s shop -i one", "takes no -i"),
        ("srvctl stop service -d one -s shop -f", "sessions"),
    ] {
        let before = cluster.state().revision;
        let done = cluster.typed(line).await;
        assert!(done.code != Some(0) && done.err.contains(reason), "{line}: {done:?}");
        assert_eq!(cluster.state().revision, before, "{line} changed something");
    }
    for (place, expected) in
        [("-n lala", "is not running on node lala"), ("-i one", "is running on node kiki")]
    {
        let status = cluster.ok(&format!("srvctl status service -d one -s shop {place}")).await;
        assert!(status.contains(expected), "{status}");
    }
    cluster.ok("srvctl stop database -d two").await;
    cluster.ok("srvctl remove database -d two").await;
    assert_eq!(cluster.ok("srvctl config database").await, "one\n");
    assert_eq!(cluster.owner("ora.one.shop.svc#1").as_deref(), Some("kiki"));
    assert!(!cluster.state().definitions.contains_key(&"ora.two.shop.svc".into()));
}
