//! `tasuki import`: its output file, exit codes and JSON.

use std::{fs, path::Path, process::Command};

const SOURCE: &str =
    "vrrp_instance web {\n  interface eth0\n  use_vmac\n  virtual_ipaddress {\n    10.1.0.88/24\n  }\n}\n";
const PAIR: &str = "--server kiki=10.1.0.85 --server lala=10.1.0.86";

fn run(dir: &Path, line: &str) -> (Option<i32>, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tasuki"));
    let output = command.args(line.split(' ')).current_dir(dir).env_clear().output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

#[test]
fn the_result_passes_the_check_and_overwrites_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    fs::write(dir.join("k.conf"), SOURCE).unwrap();

    let (code, _, stderr) = run(dir, "import k.conf -o c.toml");
    assert_eq!((code, stderr.contains("TSK-1982")), (Some(1), true), "{stderr}");
    assert_eq!(run(dir, "config check c.toml").0, Some(1));
    let first = fs::read_to_string(dir.join("c.toml")).unwrap();

    for (flags, file, text) in [("-o c.toml", "c.toml", &*first), ("-o ./k.conf --force", "k.conf", SOURCE)] {
        let (code, _, stderr) = run(dir, &format!("import k.conf {PAIR} {flags}"));
        assert_eq!((code, stderr.contains("TSK-1979")), (Some(4), true), "{stderr}");
        assert_eq!(fs::read_to_string(dir.join(file)).unwrap(), text);
    }

    let (code, _, stderr) = run(dir, &format!("import k.conf {PAIR} -o c.toml --force"));
    assert_eq!((code, stderr.contains("tie-break")), (Some(0), true), "{stderr}");
    let (code, _, stderr) = run(dir, "config check c.toml");
    assert_eq!(code, Some(0), "{stderr}");
    assert_eq!(run(dir, &format!("import k.conf {PAIR}")).1, fs::read_to_string(dir.join("c.toml")).unwrap());
}

#[test]
fn json_has_the_lists_and_the_text() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("k.conf"), SOURCE).unwrap();
    let (code, stdout, stderr) = run(dir.path(), &format!("import k.conf {PAIR} --json"));
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    let value: serde_json::Value = serde_json::from_str(&stdout).unwrap();
    assert!(value["format"] == "keepalived" && value["complete"] == true, "{value}");
    assert!(value["questions"][0]["key"] == "tie_break" && value["unsupported"][0]["line"] == 3, "{value}");
    assert!(value["text"].as_str().unwrap().contains("[[group]]"));

    let (code, stdout, stderr) = run(dir.path(), "import k.conf --witness ruru --json");
    let error: serde_json::Value = serde_json::from_str(&stderr).unwrap();
    assert_eq!((code, stdout.as_str(), error["code"].as_str()), (Some(2), "", Some("TSK-1981")));
}
