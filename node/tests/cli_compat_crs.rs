//! The commands of Oracle Clusterware, as their operators type them.

use tasuki_core::reason::Reason;

use crate::{
    cli_compat::{Cluster, EXAMPLE, made},
    support::golden,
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
        ("srvctl status database -d orcl", "crsctl status resource -t"),
        ("oifcfg setif -global eth0/10.1.0.0:public", "[[network]]"),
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
