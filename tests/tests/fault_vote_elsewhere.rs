//! A voting file that one server does not find: the same path leads somewhere else there.

use std::{fs, path::Path, process::Output};

use tasuki_tests::{
    hosts::{Cluster, ClusterOptions},
    network::Lab,
};

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

fn run(cluster: &Cluster, server: usize, args: &[&str]) {
    let output = cluster.lab().run(server, args).unwrap();
    assert!(output.status.success(), "{args:?}: {}", text(&output));
}

/// How many voting files the cluster has.
fn configured(cluster: &Cluster) -> usize {
    let output = cluster.tasuki(0, &["vote", "list", "--json"]).unwrap();
    let value: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    value.as_array().unwrap().len()
}

#[test]
fn a_voting_file_that_not_every_server_finds_is_refused_and_taken_out_of_use_again() {
    if let Some(why) = Lab::impossible() {
        return println!("skipped, because {why}");
    }
    let cluster = Cluster::start(ClusterOptions::new().unwrap()).unwrap();
    let dir = cluster.lab().folder().join("votes");
    fs::create_dir(&dir).unwrap();
    let (dir, file) = (dir.to_str().unwrap().to_owned(), dir.join("a").to_str().unwrap().to_owned());
    let add = || cluster.tasuki(0, &["vote", "add", &file]).unwrap();

    // On lala something else is mounted there, and the file is missing.
    run(&cluster, 1, &["mount", "-t", "tmpfs", "none", &dir]);
    let refused = add();
    let message = text(&refused);
    assert_eq!(refused.status.code(), Some(4), "{message}");
    assert!(
        message.contains("TSK-1747") && message.contains("lala") && !message.contains("mimi"),
        "{message}"
    );
    assert_eq!(configured(&cluster), 0);

    // Now the path leads to a different voting file.
    run(&cluster, 1, &["truncate", "-s", "2M", &file]);
    let message = text(&add());
    assert!(message.contains("TSK-1747") && message.contains("lala"), "{message}");
    assert_eq!(configured(&cluster), 0);

    run(&cluster, 1, &["umount", &dir]);
    let added = add();
    assert!(added.status.success(), "what was made before is blank again: {}", text(&added));
    assert_eq!(configured(&cluster), 1);
    assert!(Path::new(&file).is_file());
}
