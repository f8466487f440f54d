//! Tests of forced recovery on a surviving server, including interrupted attempts.

#![allow(clippy::unwrap_used)]

use std::{collections::BTreeSet, sync::Arc};

use tasuki_core::{
    config::ClusterConfig,
    ids::{BootId, Epoch, Generation, Incarnation, Lineage, RaftId},
    mirror::{DiskState, geometry::Geometry},
    registry::{Command, Item, Proposal, Reply, State, apply, mirror::Volume},
    time::WallTime,
};
use tasuki_identity::create_cluster;
use tasuki_storage::volume::{FileArea, Management, Owner};
use tempfile::TempDir;

use super::*;
use crate::local::{backups::Backup, registry::LocalRegistry};

const TEXT: &str = "# ours, with a comment\n";

/// Addresses on which nothing listens.
fn config(areas: &Path) -> ClusterConfig {
    let server = |last: usize| {
        let name = ["kiki", "lala", "mimi"][last - 1];
        format!(
            "[[server]]\nname = \"{name}\"\naddresses = {{ public = \"127.99.2.{last}\", cable = \"127.99.1.{last}\" }}\n\n"
        )
    };
    let servers: String = (1..=3).map(server).collect();
    let text = format!(
        r#"[cluster]
name = "office"

[[network]]
name = "public"
subnet = "127.99.2.0/24"
use = "public"

[[network]]
name = "cable"
subnet = "127.99.1.0/24"
use = "interconnect"

{servers}[[heartbeat]]
kind = "lan"
network = "public"
[[heartbeat]]
kind = "lan"
network = "cable"

[[group]]
name = "database"
servers = ["kiki", "lala"]

[[group.resource]]
name = "disk"
type = "mirror_disk"
data = "{areas}/data"
metadata = "{areas}/meta"
size = "1 MiB"
"#,
        areas = areas.display()
    );
    tasuki_config::parse(&text, "office.toml").unwrap().config
}

fn apply_command(state: &mut State, command: Command) {
    let proposal = Proposal {
        id: None,
        author: Author::Operator("test".into()),
        at: WallTime(1000),
        lineage: state.lineage.clone(),
        read: Vec::new(),
        reason: None,
        command,
    };
    let reply = apply(state, &proposal);
    assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
}

/// The data directory of kiki, the only survivor. `good` determines whether its replica of `disk` is in sync.
fn left(good: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let (data, me) = (dir.path(), ServerName::from("kiki"));
    let config = config(data);
    let identity = create_cluster(data, "office", &me, &[]).unwrap();
    let lineage = identity.lineage().clone();
    let mut state = State::default();
    let (founder, text) = (me.clone(), Some(TEXT.to_owned()));
    apply_command(
        &mut state,
        Command::Initialise { lineage: lineage.clone(), config: config.clone(), founder, text },
    );
    for server in ["lala", "mimi"] {
        let (id, digest) = (server.to_owned(), "secret".to_owned());
        apply_command(
            &mut state,
            Command::IssueToken {
                id: id.clone(),
                digest: digest.clone(),
                server: None,
                expires: WallTime(9000),
            },
        );
        apply_command(&mut state, Command::Join { token: id, digest, server: server.into() });
        let (incarnation, boot) = (Incarnation(1), BootId::new("b"));
        apply_command(&mut state, Command::ServerStarted { server: server.into(), incarnation, boot });
    }
    let volume = Volume {
        group: "database".into(),
        size: 1 << 20,
        epoch: Epoch(7),
        owner: Some("lala".into()),
        opened_by: Some("lala".into()),
        good: BTreeSet::from([good.into()]),
        generation: Generation(1),
        compare: BTreeSet::new(),
        forced: None,
        verified: None,
    };
    let revision = state.revision;
    let item = Item { value: volume, created: revision, modified: revision, at: WallTime(1000) };
    state.volumes.insert("disk".into(), item);
    let whose = registry::Identity { server: me.clone(), lineage: lineage.clone(), raft_id: RaftId(1) };
    let member = Member { server: me.clone(), addresses: Vec::new(), port: 1, generation: 1 };
    registry::begin_with(&data.join("registry"), &whose, member, &state).unwrap();
    fs::write(data.join("registry.made"), b"").unwrap();
    SignedProfile::sign(&identity, Profile::of(&state).unwrap()).unwrap().save(data).unwrap();
    LocalRegistry::create(data, &me, None, WallTime(1)).unwrap();
    Bootstrap::Found { config, text: None }.save(data).unwrap();
    let area = Arc::new(FileArea::management(&data.join("meta")).unwrap());
    let owner = Owner { lineage, volume: "disk".into(), server: me.clone() };
    let management = Management::create(area, &owner, Geometry::of(1 << 20)).unwrap();
    management.store(|superblock| superblock.history.step(Generation(1), &me)).unwrap();
    dir
}

fn lost() -> BTreeSet<ServerName> {
    ["lala", "mimi"].into_iter().map(ServerName::from).collect()
}

fn author() -> Author {
    Author::Operator("mei".into())
}

/// The cluster ID and registry that the server would start with.
fn begun(data: &Path) -> (Lineage, State) {
    let identity = Identity::load(data).unwrap();
    let expected = ExpectedIdentity {
        server: "kiki".into(),
        lineage: Some(identity.lineage().clone()),
        raft_id: Some(identity.raft_id()),
    };
    let options = StoreOptions { expected: Some(expected), must_exist: true, ..StoreOptions::default() };
    let store = registry::left_over(&data.join("registry"), &options).unwrap();
    assert_eq!(store.state.lineage.as_ref(), Some(identity.lineage()));
    assert!(SignedProfile::load(&identity, data).unwrap().is_some());
    (identity.lineage().clone(), store.state)
}

fn disk_of(data: &Path, lineage: &Lineage) -> Result<Management, String> {
    let area = Arc::new(FileArea::management(&data.join("meta")).unwrap());
    let owner = Owner { lineage: lineage.clone(), volume: "disk".into(), server: "kiki".into() };
    Management::open(area, &owner).map_err(|error| error.to_string())
}

#[tokio::test]
async fn one_server_goes_on_with_configuration_text_and_disk() {
    let dir = left("kiki");
    let data = dir.path();
    let before = begun(data);
    let plan = inspect_survivor(data).await.unwrap().plan(&BTreeSet::new()).unwrap();
    assert_eq!(plan.given_up, lost().into_iter().collect::<Vec<_>>());
    assert_eq!(plan.groups[0].outcome, Outcome::Starts);
    assert!(plan.disks[0].goes_on && plan.last_entry == WallTime(1000));

    let manifest = inspect_survivor(data).await.unwrap().prepare(&lost(), BTreeSet::new(), author()).unwrap();
    assert_eq!(begun(data), before, "the old one is in force until it is all there");
    assert!(is_unfinished(data));
    let recovered = finish(data, &manifest).unwrap();
    assert!(!is_unfinished(data) && recovered.kept.join("identity/identity.json").exists());
    let (lineage, state) = begun(data);
    assert_ne!(lineage, before.0);
    assert_eq!(state.config(), before.1.config());
    assert_eq!(state.versions.back().unwrap().text.as_deref(), Some(TEXT));
    let superblock = disk_of(data, &lineage).unwrap().superblock();
    let volume = &state.volumes[&"disk".into()].value;
    assert_eq!(superblock.history.generation(), volume.generation);
    assert_eq!(superblock.disk, DiskState::Consistent);
    assert!(disk_of(data, &before.0).is_err(), "R24");

    // A recovered cluster can be recovered again.
    let alone =
        inspect_survivor(data).await.unwrap().prepare(&lost(), BTreeSet::new(), author()).unwrap_err();
    assert_eq!(alone.code(), "TSK-1213");
}

#[tokio::test]
async fn an_interrupted_recovery_leaves_the_old_directory_or_continues() {
    let dir = left("kiki");
    let data = dir.path();
    let before = begun(data);
    // After a partial preparation, the next attempt starts over.
    fs::create_dir_all(data.join("recovery/registry")).unwrap();
    assert!(!is_unfinished(data));
    let manifest = inspect_survivor(data).await.unwrap().prepare(&lost(), BTreeSet::new(), author()).unwrap();
    // Interrupted between any two steps of the final phase.
    let kept = data.join("before-recovery").join(manifest.from.as_str());
    fs::create_dir_all(&kept).unwrap();
    fs::rename(data.join("registry"), kept.join("registry")).unwrap();
    fs::rename(data.join("recovery/registry"), data.join("registry")).unwrap();
    fs::rename(data.join("registry.made"), kept.join("registry.made")).unwrap();
    let manifest = unfinished(data).unwrap().unwrap();
    finish(data, &manifest).unwrap();
    let (lineage, state) = begun(data);
    assert_ne!(lineage, before.0);
    assert_eq!(state.config(), before.1.config());
    assert_eq!(unfinished(data).unwrap(), None);
}

#[tokio::test]
async fn nothing_is_done_before_exactly_the_lost_servers_are_named() {
    let dir = left("kiki");
    let data = dir.path();
    let before = begun(data);
    for off in [&[][..], &["lala"], &["lala", "mimi", "momo"], &["kiki"]] {
        let off = off.iter().map(|name| ServerName::from(*name)).collect();
        let refused =
            inspect_survivor(data).await.unwrap().prepare(&off, BTreeSet::new(), author()).unwrap_err();
        assert_eq!(refused.code(), "TSK-1210");
        assert!(refused.remedy().contains("--lost-are-off lala,mimi"), "{}", refused.remedy());
    }
    assert!(!data.join("recovery").exists());
    assert_eq!(begun(data), before);
    let _the_guard = Lock::take(data).unwrap();
    assert_eq!(Lock::take(data).unwrap_err().code(), "TSK-1208");
}

#[tokio::test]
async fn an_old_replica_waits_until_its_disk_is_named() {
    let dir = left("lala");
    let data = dir.path();
    let found = inspect_survivor(data).await.unwrap();
    let plan = found.plan(&BTreeSet::new()).unwrap();
    assert_eq!(plan.groups[0].outcome, Outcome::WaitsForDisk { disk: "disk".into() });
    let other = BTreeSet::from(["dsik".into()]);
    assert!(found.plan(&other).unwrap_err().to_string().contains("known disks: disk"));
    let accepted_loss = BTreeSet::from([VolumeName::from("disk")]);
    assert_eq!(found.plan(&accepted_loss).unwrap().groups[0].outcome, Outcome::Starts);
    let manifest = found.prepare(&lost(), accepted_loss, author()).unwrap();
    finish(data, &manifest).unwrap();
    let volume = &begun(data).1.volumes[&"disk".into()].value;
    assert_eq!(volume.good, BTreeSet::from(["kiki".into()]));
    assert_eq!(volume.forced.as_ref().unwrap().instead_of, BTreeSet::from(["lala".into()]));
}

#[tokio::test]
async fn a_disk_that_is_not_there_is_asked_for() {
    let dir = left("kiki");
    let data = dir.path();
    fs::rename(data.join("meta"), data.join("elsewhere")).unwrap();
    let refused =
        inspect_survivor(data).await.unwrap().prepare(&lost(), BTreeSet::new(), author()).unwrap_err();
    assert_eq!(refused.code(), "TSK-1211");
    let accepted_loss = BTreeSet::from(["disk".into()]);
    let manifest = inspect_survivor(data).await.unwrap().prepare(&lost(), accepted_loss, author()).unwrap();
    finish(data, &manifest).unwrap();
    assert!(begun(data).1.volumes.is_empty(), "it is formed anew");
}

#[tokio::test]
async fn r24_an_abandoned_server_is_notified_and_others_can_be_admitted() {
    let dir = left("kiki");
    let data = dir.path();
    let old = Identity::load(data).unwrap();
    let manifest = inspect_survivor(data).await.unwrap().prepare(&lost(), BTreeSet::new(), author()).unwrap();
    finish(data, &manifest).unwrap();
    let new = Identity::load(data).unwrap();
    assert!(!new.link_keys().have_signed(b"beat", old.link_keys().sign(b"beat").as_ref()));
    assert_ne!(old.raft_id(), new.raft_id());
    assert_eq!(old.ca_fingerprint(), new.ca_fingerprint(), "a lost server hears why it is refused");
    assert_eq!(new.judges(&old).unwrap_err().code(), "TSK-1121");
    assert_eq!(old.judges(&new).unwrap_err().code(), "TSK-1111");

    let joins = tempfile::tempdir().unwrap();
    let server = ServerName::from("lala");
    let request = tasuki_identity::KeyRequest::new(joins.path(), &server).unwrap();
    let welcome = new.issue_server(&server, RaftId(9), &[], &request.public_key(), Incarnation(0)).unwrap();
    let lala = request.store(welcome, &new.new_token().unwrap()).unwrap();
    new.judges(&lala).unwrap();
    lala.judges(&new).unwrap();
}

/// A backup of the registry in this data directory.
fn backup_of(data: &Path) -> Backup {
    Backup::of(&begun(data).1, &"kiki".into(), WallTime(2000)).unwrap()
}

#[tokio::test]
async fn a_server_that_has_nothing_left_begins_with_a_backup() {
    let dir = left("kiki");
    let (disk, backup) = (dir.path(), backup_of(dir.path()));
    let old = Identity::load(disk).unwrap();
    let new = tempfile::tempdir().unwrap();
    let data = new.path();
    let inspect = |server: Option<&str>| inspect_backup(data, backup.clone(), server.map(ServerName::from));
    let unnamed = inspect(None).await.err().unwrap().to_string();
    assert!(unnamed.contains("--server") && unnamed.contains("kiki, lala, mimi"), "{unnamed}");
    assert!(matches!(inspect(Some("nana")).await.err().unwrap(), AppError::NotFound { .. }));

    // Its replica still exists, but the others may be newer.
    let plan = inspect(Some("kiki")).await.unwrap().plan(&BTreeSet::new()).unwrap();
    assert!(plan.by_backup && plan.last_entry == WallTime(2000));
    assert_eq!(plan.groups[0].outcome, Outcome::WaitsForDisk { disk: "disk".into() });
    assert_eq!(plan.disks[0].standing, ReplicaFitness::Outdated { good: BTreeSet::new() });
    let refused = inspect(Some("kiki")).await.unwrap().prepare(&BTreeSet::new(), BTreeSet::new(), author());
    assert_eq!(refused.unwrap_err().code(), "TSK-1210");
    assert!(Identity::load(data).is_err(), "nothing is made before that");

    let accepted_loss = BTreeSet::from(["disk".into()]);
    let manifest = inspect(Some("kiki")).await.unwrap().prepare(&lost(), accepted_loss, author()).unwrap();
    finish(data, &manifest).unwrap();
    let (lineage, state) = begun(data);
    assert_eq!(
        (state.config(), state.desired_state().online),
        (backup.config(), backup.state.desired_state().online)
    );
    assert!(state.groups.values().all(|group| group.ownership.value.epoch > backup.state.highest_epoch()));
    assert!(disk_of(disk, &lineage).is_ok() && disk_of(disk, old.lineage()).is_err(), "R24");
    let new = Identity::load(data).unwrap();
    assert_ne!(old.ca_fingerprint(), new.ca_fingerprint());
    assert!(new.judges(&old).is_err() && old.judges(&new).is_err(), "neither hears the other");
}

#[tokio::test]
async fn a_server_whose_registry_is_damaged_goes_on_with_a_backup_of_its_own_history() {
    let dir = left("kiki");
    let (data, backup) = (dir.path(), backup_of(dir.path()));
    fs::remove_dir_all(data.join("registry")).unwrap();
    assert!(inspect_survivor(data).await.is_err());
    let mut other = backup.clone();
    other.origin.lineage = Lineage::new("another");
    let refused = inspect_backup(data, other, None).await.err().unwrap().to_string();
    assert!(refused.contains("of another cluster"), "{refused}");
    assert!(inspect_backup(data, backup.clone(), Some("lala".into())).await.is_err(), "it knows who it is");

    let old = Identity::load(data).unwrap();
    let found = inspect_backup(data, backup.clone(), None).await.unwrap();
    let manifest = found.prepare(&lost(), BTreeSet::from(["disk".into()]), author()).unwrap();
    finish(data, &manifest).unwrap();
    let new = Identity::load(data).unwrap();
    assert_eq!(begun(data).1.config(), backup.config());
    assert_eq!(old.ca_fingerprint(), new.ca_fingerprint(), "a lost server hears why it is refused");
    assert_ne!((old.lineage(), old.raft_id()), (new.lineage(), new.raft_id()));
}

#[tokio::test]
async fn r35_a_backup_from_the_future_needs_the_operators_bound() {
    let mut backup = backup_of(left("kiki").path());
    let ahead = floor::at(WallTime::of_date(2199, 1, 1)).unwrap();
    backup.state.retired_epoch = ahead;
    let new = tempfile::tempdir().unwrap();
    let inspect = || inspect_backup(new.path(), backup.clone(), Some("kiki".into()));
    let accepted_loss = || BTreeSet::from(["disk".into()]);
    assert_eq!(inspect().await.unwrap().plan(&accepted_loss()).unwrap_err().code(), "TSK-1215");
    let refused = inspect().await.unwrap().prepare(&lost(), accepted_loss(), author()).unwrap_err();
    assert!(refused.to_string().contains("in use at 2199-01-01"), "{refused}");

    let bound = Epoch(ahead.0 + 5_000_000);
    let manifest =
        inspect().await.unwrap().epochs_above(bound).prepare(&lost(), accepted_loss(), author()).unwrap();
    finish(new.path(), &manifest).unwrap();
    assert!(begun(new.path()).1.retired_epoch > bound);
}
