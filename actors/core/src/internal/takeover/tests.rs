#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;

use super::*;
use crate::config::{ClusterSettings, GroupConfig, MirrorDiskConfig, ResourceConfig};

const GIB: u64 = 1 << 30;

fn data_move() -> DataMove {
    DataMove {
        directory: "/var/lib/mysql".into(),
        data_area: "/dev/sdb".into(),
        metadata_area: "/var/lib/tasuki/shop-disk.metadata".into(),
        is_database: true,
    }
}

fn takeover() -> Takeover {
    Takeover {
        group: "shop".into(),
        server: "kiki".into(),
        unit: "mariadb.service".into(),
        address: [10, 1, 0, 89].into(),
        port: 3306,
        disk: Some(data_move()),
        is_container: false,
    }
}

fn cluster(groups: BTreeMap<GroupName, GroupConfig>) -> ClusterConfig {
    ClusterConfig {
        settings: ClusterSettings::new("test"),
        servers: BTreeMap::new(),
        groups,
        types: BTreeMap::new(),
        pools: BTreeMap::new(),
        resources: BTreeMap::new(),
        monitors: BTreeMap::new(),
    }
}

/// Two servers as Debian's package leaves them, with blank drives.
struct Site {
    local: LocalFacts,
    kiki: ServerFacts,
    lala: ServerFacts,
}

impl Site {
    fn data(&mut self) -> &mut DirectoryFacts {
        self.local.old_data.as_mut().unwrap()
    }
}

fn review(stage: Stage, change: impl FnOnce(&mut Site)) -> Review {
    let id = "mariadb.service".to_owned();
    let server = ServerFacts {
        unit: UnitFacts { starters: vec![id.clone()], id, is_running: true, ..UnitFacts::default() },
        areas: vec![AreaFacts { path: "/dev/sdb".into(), size: 10 * GIB, ..AreaFacts::default() }],
        accounts: ["mysql", "aoi"].map(|user| Account { user: user.into(), uid: 101, gid: 101 }).into(),
        files: vec![FileDigest { path: "/etc/mysql/my.cnf".into(), digest: "1".into() }],
        bytes: GIB,
        ..ServerFacts::default()
    };
    let local = LocalFacts {
        listens_everywhere: true,
        working_directory: Some("/var/lib/mysql".into()),
        open_files: ["/var/lib/mysql/ibdata1", "/var/log/mysql/error.log", "/tmp/ibXyZ (deleted)"]
            .map(Into::into)
            .into(),
        samba_settings: String::new(),
        old_data: Some(DirectoryFacts {
            bytes: GIB,
            owner: Some("mysql".into()),
            ..DirectoryFacts::default()
        }),
    };
    let mut site = Site { local, kiki: server.clone(), lala: server };
    change(&mut site);
    takeover().review(stage, &site.local, &[("kiki".into(), site.kiki), ("lala".into(), site.lala)])
}

type Change = fn(&mut Site);

#[test]
fn r61_what_would_lose_data_or_break_a_failover_is_refused() {
    let cases: [(Change, &str); 16] = [
        (
            |it| it.local.open_files.push("/var/log/mysql/bin.000007".into()),
            "also writes /var/log/mysql/bin.000007",
        ),
        (|it| it.kiki.address_conflicts.push("10.1.0.89 is in use".into()), "is in use"),
        (|it| it.kiki.unit.is_running = false, "start it first"),
        (|it| it.kiki.areas[0].content = "swap space".into(), "on kiki, /dev/sdb holds swap space"),
        (|it| it.lala.areas[0].content = "a file system".into(), "on lala, /dev/sdb holds a file system"),
        (|it| it.lala.areas.clear(), "on lala, /dev/sdb does not exist"),
        (|it| it.lala.areas[0].size -= 1, "at least as large"),
        (|it| it.kiki.areas[0].size = GIB / 2, "the data takes 1024 MiB"),
        (
            |it| it.lala.areas.push(AreaFacts { path: data_move().metadata_area, ..AreaFacts::default() }),
            "not blank",
        ),
        (|it| it.lala.accounts[0].uid = 102, "has 102:101 on lala"),
        (|it| it.lala.unit.starters.push("shop.service".into()), "shop.service starts mariadb.service"),
        (|it| it.local.listens_everywhere = false, "port 3306"),
        (|it| it.local.working_directory = Some("/var/lib/mysql2".into()), "works in /var/lib/mysql2"),
        (|it| it.lala.mounts.push("/var/lib/mysql/log".into()), "mounted at /var/lib/mysql/log"),
        (|it| it.data().outside_links.push("/var/lib/mysql/big".into()), "would not be mirrored"),
        (|it| it.lala.other_users.push("rsync (7)".into()), "rsync (7)"),
    ];
    for (change, expected) in cases {
        let objections = review(Stage::New, change).objections;
        assert!(matches!(&objections[..], [only] if only.contains(expected)), "{expected}: {objections:?}");
    }
}

#[test]
fn a_guess_only_warns() {
    let cases: [(Change, &str); 3] = [
        (|it| it.lala.files[0].digest = "2".into(), "differs on lala, in /etc/mysql/my.cnf;"),
        (|it| it.lala.accounts.truncate(1), "aoi owns data"),
        (|it| it.lala.bytes = 2 * GIB, "lala has more data"),
    ];
    for (change, expected) in cases {
        let Review { objections, warnings } = review(Stage::New, change);
        assert_eq!(objections, [""; 0]);
        assert!(matches!(&warnings[..], [only] if only.contains(expected)), "{expected}: {warnings:?}");
    }
}

#[test]
fn only_a_writable_share_on_the_disk_must_sync_its_writes() {
    let warns = |global: &str, share: &str| {
        let settings = format!("# Global parameters\n[global]\n\t{global}\n\n[team]\n\t{share}\n");
        let warnings = review(Stage::New, |it| it.local.samba_settings = settings).warnings;
        warnings.iter().any(|warning| warning.contains("the share team"))
    };
    let share = "path = /var/lib/mysql/team\n\tread only = No";
    assert!(warns("", share) && warns("sync always = Yes", &format!("{share}\n\tsync always = No")));
    assert!(warns("strict sync = No", &format!("{share}\n\tsync always = Yes")));
    assert!(!warns("sync always = Yes", share) && !warns("", &format!("{share}\n\tsync always = Yes")));
    assert!(!warns("", "path = /var/lib/mysql") && !warns("", "path = /srv\n\tread only = No"));
}

#[test]
fn an_ordinary_site_and_its_interrupted_takeover_pass() {
    assert_eq!(
        review(Stage::New, |it| it.kiki.unit.starters.push("mariadb.socket".into())),
        Review::default()
    );
    let interrupted = review(Stage::Staging, |it| {
        it.kiki.areas[0].content = "a file system (ext4)".into();
        (it.kiki.unit.is_running, it.local.listens_everywhere, it.local.working_directory) =
            (false, false, None);
    });
    assert_eq!(interrupted, Review::default());
}

#[test]
fn only_a_services_own_starters_are_disabled() {
    let unit = UnitFacts { id: "postgresql@15-main.service".into(), ..UnitFacts::default() };
    assert!(unit.is_own("postgresql@15-main.service") && unit.is_own("postgresql.service"));
    assert!(!unit.is_own("postgresql@16-main.service") && !unit.is_own("postgresql-exporter.service"));
}

#[test]
fn r61_the_directory_that_was_set_aside_counts_only_while_nothing_else_could() {
    use Found::{Directory, EmptyDirectory, Nothing, Other};
    let mut accepted = Vec::new();
    for stage in [Stage::New, Stage::Staging, Stage::Copied] {
        for original in [Nothing, EmptyDirectory, Directory, Other] {
            for aside in [Nothing, Directory, Other] {
                accepted.extend(
                    old_data(&data_move(), stage, original, aside).map(|path| (stage, original, path)),
                );
            }
        }
    }
    let expected = [
        (Stage::New, Directory, "/var/lib/mysql".into()),
        (Stage::Staging, Nothing, "/var/lib/mysql.before-tasuki".into()),
        (Stage::Staging, Directory, "/var/lib/mysql".into()),
        (Stage::Copied, Nothing, "/var/lib/mysql.before-tasuki".into()),
        (Stage::Copied, EmptyDirectory, "/var/lib/mysql.before-tasuki".into()),
    ];
    assert_eq!(accepted, expected);
    for directory in ["/", "/var/lib", "/usr", "/var/lib/tasuki"] {
        let disk = DataMove { directory: directory.into(), ..data_move() };
        assert!(old_data(&disk, Stage::New, Directory, Nothing).is_err(), "{directory}");
    }
}

#[test]
fn r61_only_this_servers_own_staging_group_is_continued() {
    let stage = |mount: &str, servers: [&str; 2], members: &[&str]| {
        let disk = MirrorDiskConfig {
            mount: Some(mount.into()),
            ..MirrorDiskConfig::of("/dev/sdb".into(), "/m".into())
        };
        let member =
            |name: &&str| ((*name).into(), ResourceConfig::of(ResourceKind::MirrorDisk(disk.clone())));
        let (servers, resources) = (servers.map(Into::into).into(), members.iter().map(member).collect());
        let groups = [("shop".into(), GroupConfig { servers, resources, ..GroupConfig::default() })].into();
        takeover().stage(&cluster(groups))
    };
    let (staging, pair) = ("/var/lib/tasuki-staging/shop", ["kiki", "lala"]);
    assert_eq!(takeover().stage(&cluster(BTreeMap::new())), Some(Stage::New));
    assert_eq!(stage(staging, pair, &["disk"]), Some(Stage::Staging));
    assert_eq!(stage("/var/lib/mysql", pair, &["disk"]), None);
    assert_eq!(stage(staging, pair, &["disk", "other"]), None);
    assert_eq!(stage(staging, ["lala", "kiki"], &["disk"]), None, "another server's takeover");
}

#[test]
fn r61_only_a_disk_with_nothing_but_an_unfinished_copy_is_filled_again() {
    let verdicts = |names: &[&str]| [false, true].map(|is_set_aside| needs_copy(names, is_set_aside).ok());
    assert_eq!(verdicts(&[]), [Some(true); 2]);
    assert_eq!(verdicts(&[UNFINISHED_COPY]), [Some(true); 2]);
    // An operator has finished the takeover by hand, and the service has run.
    assert_eq!(verdicts(&[UNFINISHED_COPY, "ibdata1"]), [None; 2]);
    for finished in [&["ibdata1"][..], &[FINISHED_COPY], &[FINISHED_COPY, "ibdata1"]] {
        assert_eq!(verdicts(finished), [None, Some(false)], "{finished:?}");
    }
}

#[test]
fn the_server_with_the_service_is_shut_off_last_and_no_step_is_repeated() {
    let (takeover, disk) = (takeover(), data_move());
    let running = ServerFacts {
        unit: UnitFacts { is_running: true, ..UnitFacts::default() },
        ..ServerFacts::default()
    };
    let [kiki, lala]: [ServerName; 2] = ["kiki".into(), "lala".into()];
    let both = [(kiki.clone(), running.clone()), (lala.clone(), running)];
    let all = [
        Step::CreateDisk(&disk),
        Step::ShutOff(&lala),
        Step::ShutOff(&kiki),
        Step::Copy,
        Step::SetAside(&disk),
        Step::Start,
    ];
    assert_eq!(takeover.steps(Stage::New, &both, false), all);
    let neither = [(kiki.clone(), ServerFacts::default()), (lala.clone(), ServerFacts::default())];
    assert_eq!(takeover.steps(Stage::Staging, &neither, true), [all[0], Step::Copy, Step::Start]);
    assert_eq!(takeover.steps(Stage::Copied, &neither, true), [Step::Start]);
}
