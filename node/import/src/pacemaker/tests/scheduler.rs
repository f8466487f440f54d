//! Compares what Pacemaker's scheduler starts where with the forecast for the imported configuration.

use std::{collections::BTreeSet, fs, process::Command as Program};

use tasuki_core::{
    config::ClusterConfig,
    ids::{BootId, Incarnation, Lineage, ServerName},
    placement::forecast::{Change, ClusterSnapshot, ForecastOutcome, StepKind, forecast},
    registry::{
        Author, Command, Proposal, Reply, State, apply,
        level::{KNOWN, SupportedVersion},
    },
    time::WallTime,
};

use super::{
    constraints::{at, rule},
    *,
};

/// Each entry is `RESOURCE on SERVER`.
type Running = BTreeSet<String>;

/// What `crm_simulate` starts on these nodes.
fn under_pacemaker(cib: &str, nodes: &[&str]) -> Running {
    let directory = tempfile::tempdir().unwrap();
    let text = cib.replace("<cib>", "<cib validate-with='none'>").replace("<rule ", "<rule id='rule' ");
    fs::write(directory.path().join("cib.xml"), text).unwrap();
    let output = Program::new("crm_simulate")
        .current_dir(&directory)
        .env("CIB_shadow_dir", directory.path())
        .args(["--xml-file", "cib.xml", "--run", "--quorum", "true"])
        .args(nodes.iter().flat_map(|node| ["--node-up", node]))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    let start = |line: &str| match line.replace(['(', ')'], " ").split_whitespace().collect::<Vec<_>>()[..] {
        ["*", "Start", instance, node] => Some(format!("{} on {node}", instance.split(':').next()?)),
        _ => None,
    };
    String::from_utf8_lossy(&output.stdout).lines().filter_map(start).collect()
}

/// What the forecast behind `tasuki plan` starts in a new cluster whose other servers are on standby.
fn under_tasuki(config: &ClusterConfig, nodes: &[&str]) -> Running {
    let mut state = State::default();
    let mut submit = |command| {
        let (author, lineage) = (Author::Operator("root".into()), state.lineage.clone());
        let proposal =
            Proposal { id: None, author, at: WallTime(1), lineage, read: Vec::new(), reason: None, command };
        let reply = apply(&mut state, &proposal);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    };
    let servers: Vec<&ServerName> = config.servers.keys().collect();
    let (lineage, founder) = (Lineage::new("l"), servers[0].clone());
    submit(Command::Initialise { lineage, config: config.clone(), founder, text: None });
    for &server in &servers[1..] {
        let token = server.to_string();
        submit(Command::IssueToken {
            id: token.clone(),
            digest: "d".into(),
            server: None,
            expires: WallTime(9),
        });
        submit(Command::Join { token, digest: "d".into(), server: server.clone() });
    }
    for &server in &servers {
        let incarnation = Incarnation(1);
        submit(Command::ServerStarted {
            server: server.clone(),
            incarnation,
            boot: BootId::new(server.as_str()),
        });
        submit(Command::Announce {
            server: server.clone(),
            incarnation,
            speaks: SupportedVersion::here("1"),
        });
    }
    submit(Command::RaiseLevel { level: KNOWN });
    let others = servers.into_iter().filter(|server| !nodes.contains(&server.as_str()));
    let changes: Vec<Change> = others.map(|server| Change::Standby { server: server.clone() }).collect();
    let forecast = forecast(&ClusterSnapshot::of(state), &changes, "root").unwrap();
    assert_eq!(forecast.ended, ForecastOutcome::Settled);
    let mut running = Running::new();
    for step in forecast.steps {
        match step.what {
            StepKind::Start { resource, server, .. } => running.insert(format!("{resource} on {server}")),
            StepKind::Stop { resource, server, .. } => running.remove(&format!("{resource} on {server}")),
            _ => continue,
        };
    }
    running
}

/// Every case gives each resource one best node, because the two break ties differently.
#[test]
fn the_same_resources_start_on_the_same_servers_as_under_pacemaker() {
    if Program::new("crm_simulate").arg("--version").output().is_err() {
        return println!("skipped, because crm_simulate is not installed (package pacemaker-cli-utils)");
    }
    let (pair, group) = (dummies("a b"), wrap("group", "g", &[&dummies("a b c")]));
    let cloned = wrap("clone", "all", &[&dummies("a")]) + &dummies("b");
    let stopped = dummies("a b") + &primitive_with("off", "Dummy", "", &meta("target-role=Stopped"));
    let (home, together) = (at("a", "lala", "50"), with("b", "a", "INFINITY", ""));
    let cases = [
        (&pair, vec![home.clone(), at("b", "kiki", "5")]),
        (&pair, vec![home.clone(), at("a", "kiki", "0"), at("b", "lala", "-1")]),
        (&pair, vec![home.clone(), together.clone()]),
        (&pair, vec![home.clone(), together.clone(), at("b", "lala", "0")]),
        (&pair, vec![together.clone(), at("b", "lala", "50")]),
        (&pair, vec![home.clone(), together.clone(), at("b", "lala", "0"), at("b", "kiki", "90")]),
        (&pair, vec![home.clone(), together.clone(), rule("b", "score='-INFINITY'", &["#uname defined"])]),
        (&pair, vec![home.clone(), with("b", "a", "-INFINITY", "")]),
        (&pair, vec![home.clone(), at("b", "kiki", "5"), order("a", "b", "")]),
        (&pair, vec![at("a", "kiki", "-5"), together.clone(), at("b", "kiki", "90")]),
        (
            &pair,
            vec![
                home.clone(),
                rule("b", "score='-INFINITY'", &["#id eq 2.5"]).replace("value=", "type='integer' value="),
            ],
        ),
        (&group, vec![at("g", "lala", "50"), at("g", "kiki", "10")]),
        (&group, vec![home.clone(), at("c", "lala", "0")]),
        (&group, vec![rule("g", "score='50'", &["#uname ne kiki"])]),
        (
            &cloned,
            vec![
                at("all", "kiki", "0"),
                at("b", "lala", "50"),
                at("b", "kiki", "0"),
                with("b", "all", "INFINITY", ""),
            ],
        ),
        (&cloned, vec![at("all", "kiki", "-INFINITY"), at("b", "kiki", "50"), order("all", "b", "")]),
        (&stopped, vec![home.clone(), at("b", "kiki", "5"), order("off", "b", "")]),
    ];
    let mut differences = String::new();
    for (resources, constraints) in cases {
        let (constraints, mut starts) = (constraints.concat(), 0);
        for symmetric in [true, false] {
            let options = properties(&format!("stonith-enabled=false symmetric-cluster={symmetric}"));
            let text = cib(&[resources], &[&constraints], &options);
            let config = import_with(&[("cib.xml", &text)], FLAGS).config();
            for nodes in [&["kiki", "lala"][..], &["kiki"], &["lala"]] {
                let (theirs, ours) = (under_pacemaker(&text, nodes), under_tasuki(&config, nodes));
                starts += theirs.len();
                if theirs != ours {
                    differences += &format!(
                        "{constraints}symmetric: {symmetric}, {nodes:?}: {theirs:?} became {ours:?}\n\n"
                    );
                }
            }
        }
        assert!(starts > 0, "Pacemaker starts nothing: {constraints}");
    }
    assert!(differences.is_empty(), "{differences}");
}
