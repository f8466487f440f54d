//! The permitted dependencies between the workspace's crates, and the external dependencies of the pure core
//! and the wire types. Anything outside the golden list is an error.
//!
//! `UPDATE=1 cargo test -p tasuki-tests --test structure workspace_edges` regenerates the list. A new edge
//! needs a reason in `docs/decisions`.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    fmt::Write as _,
    fs,
    path::PathBuf,
};

use crate::workspace::{Dependency, Package, Target, packages};

/// Crates whose external dependencies are restricted too.
const NARROW: [&str; 4] = ["tasuki-config", "tasuki-core", "tasuki-proto", "tasuki-system"];

/// The crates that the program `tasuki` is layered into.
const LAYERS: [&str; 8] = ["identity", "net", "app", "agents", "render", "rpc", "web", "cli"];
/// The crates that may use tonic and prost.
const WITH_GRPC: [&str; 8] = [
    "tasuki",
    "tasuki-app",
    "tasuki-identity",
    "tasuki-net",
    "tasuki-proto",
    "tasuki-rpc",
    "tasuki-tests",
    "tasuki-web",
];

fn names<'a>(package: &'a Package, kinds: &[Option<&str>]) -> BTreeSet<&'a str> {
    let wanted = |dependency: &&Dependency| kinds.contains(&dependency.kind.as_deref());
    package.dependencies.iter().filter(wanted).map(|dependency| dependency.name.as_str()).collect()
}

#[test]
fn crates_use_only_what_they_may() {
    let packages = packages();
    let ours: BTreeSet<&str> = packages.iter().map(|package| package.name.as_str()).collect();
    let by_name: BTreeMap<&str, &Package> = packages.iter().map(|p| (p.name.as_str(), p)).collect();
    let mut found = String::new();
    for (name, package) in &by_name {
        let uses = names(package, &[None, Some("build")]);
        let inside: Vec<&str> = uses.intersection(&ours).copied().collect();
        writeln!(found, "{name} -> {}", inside.join(" ")).unwrap();
    }
    for name in NARROW {
        let uses = names(by_name[name], &[None]);
        let outside: Vec<&str> = uses.difference(&ours).copied().collect();
        writeln!(found, "{name} from outside: {}", outside.join(" ")).unwrap();
    }
    let found = found.replace(" \n", "\n");

    let golden = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("golden/workspace_edges.txt");
    if env::var_os("UPDATE").is_some() {
        fs::write(&golden, &found).unwrap();
    }
    let expected = fs::read_to_string(&golden).unwrap();
    assert_eq!(found, expected, "{} differs; UPDATE=1 writes it anew", golden.display());
}

/// The golden list could be rewritten by mistake; these hold whatever it says.
#[test]
fn the_core_stays_pure_and_no_arrow_points_up() {
    let packages = packages();
    let ours: BTreeSet<&str> = packages.iter().map(|package| package.name.as_str()).collect();
    let every = [None, Some("build"), Some("dev")];
    for package in &packages {
        let inside: BTreeSet<&str> = names(package, &every).intersection(&ours).copied().collect();
        let uses_at_most = |allowed: &[&str]| {
            let layers = inside.iter().filter_map(|name| name.strip_prefix("tasuki-"));
            let wrong: Vec<_> =
                layers.filter(|name| LAYERS.contains(name) && !allowed.contains(name)).collect();
            assert!(wrong.is_empty(), "{} must not depend on {wrong:?}", package.name);
        };
        match package.name.as_str() {
            "tasuki-core" | "tasuki-proto" => assert!(inside.is_empty(), "{}: {inside:?}", package.name),
            "tasuki-storage" | "tasuki-system" => {
                assert_eq!(inside, BTreeSet::from(["tasuki-core"]), "{}", package.name);
            }
            "tasuki-probes" => assert_eq!(inside, BTreeSet::from(["tasuki-core", "tasuki-system"])),
            // Each kind of monitor is described in the crate that implements it.
            "tasuki-config" => assert_eq!(inside, BTreeSet::from(["tasuki-core", "tasuki-probes"])),
            "tasuki-actors" => assert_eq!(inside, BTreeSet::from(["tasuki-core", "tasuki-storage"])),
            "tasuki-looks" => assert_eq!(inside, BTreeSet::from(["tasuki-probes"])),
            "tasuki-identity" => uses_at_most(&[]),
            "tasuki-net" | "tasuki-app" => uses_at_most(&["identity"]),
            "tasuki-agents" | "tasuki-render" => uses_at_most(&["app"]),
            "tasuki-rpc" => uses_at_most(&["app", "net", "identity"]),
            "tasuki-web" => uses_at_most(&["app", "render", "net", "identity"]),
            "tasuki-cli" => uses_at_most(&["app", "rpc", "render", "identity"]),
            "tasuki" => assert!(!inside.contains("tasuki-tests")),
            "tasuki-volume" => {
                // It depends on itself to enable mutations in its tests.
                let may = BTreeSet::from(["tasuki-core", "tasuki-storage", "tasuki-volume"]);
                assert!(inside.is_subset(&may), "{}: {inside:?}", package.name);
            }
            "tasuki-sim" => {
                // Not the node, which would be rebuilt with the mutations.
                let may = BTreeSet::from(["tasuki-core", "tasuki-storage", "tasuki-actors", "tasuki-system"]);
                assert_eq!(inside, may);
            }
            "tasuki-tests" => {}
            "tasuki-models" => assert!(inside.is_empty(), "a model is written afresh: {inside:?}"),
            "base2histogram" => assert!(names(package, &every).is_empty(), "it does nothing"),
            other => panic!("{other} has no place in this list"),
        }
        if !WITH_GRPC.contains(&package.name.as_str()) {
            let all = names(package, &every);
            let wire: Vec<&&str> =
                all.iter().filter(|n| n.starts_with("tonic") || n.starts_with("prost")).collect();
            assert!(wire.is_empty(), "{} must not use {wire:?}", package.name);
        }
        if package.name != "tasuki-actors" {
            assert!(!names(package, &every).contains("ractor"), "{}: actors are in one crate", package.name);
        }
    }
}

/// `cargo install --git` needs no package name only if a single package has binaries.
#[test]
fn installing_gives_the_program_and_its_guard() {
    let is_program = |target: &&Target| target.kind.iter().any(|kind| kind == "bin");
    let packages = packages();
    let programs = packages.iter().flat_map(|package| package.targets.iter().filter(is_program));
    let places: Vec<_> = programs.map(|target| &target.src_path).collect();
    let ours = ["node/src/main.rs", "node/src/guard.rs"];
    assert!(
        places.iter().zip(ours).all(|(place, ours)| place.ends_with(ours)) && places.len() == 2,
        "{places:?}"
    );
}
