//! `tasuki log collect` builds one archive of all servers, whichever one is asked.

use std::{fs, path::Path, process::Command, sync::Arc};

use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use tasuki_app::{
    App, Caller, Role,
    ports::Machine,
    support_bundle::{CollectRequest, FileChunk},
};
use tasuki_core::{
    config::ResourceKind,
    registry::{Author, Command as Registered},
    time::WallTime,
};

use crate::support::{
    FakeNode, Registry, app,
    program::{run, served},
};

/// kiki, which logs its password, cut in two.
struct Logs;

impl Machine for Logs {
    fn logs(&self, since: WallTime) -> BoxStream<'static, FileChunk> {
        assert!(since > WallTime(0));
        let pieces = ["connects with hun", "ter2\n"];
        stream::iter(pieces.map(|data| FileChunk { file: "log/system.log".into(), data: data.into() }))
            .boxed()
    }

    fn clock_keeper(&self) -> Option<String> {
        Some("chronyd".to_owned())
    }
}

fn cluster() -> App {
    let mut registry = Registry::running();
    let mut config = registry.0.config().unwrap();
    let web = config.groups.get_mut(&"web".into()).unwrap();
    let ResourceKind::Exec(exec) = &mut web.resources.get_mut(&"app".into()).unwrap().kind else { panic!() };
    exec.environment.insert("PGPASSWORD".to_owned(), "hunter2".to_owned());
    registry.must(Author::Operator("root".into()), None, Registered::SetConfig { config });
    app(FakeNode::new(registry, true), Err("nobody".into())).with_machine(Arc::new(Logs))
}

fn read(archive: &Path, file: &str) -> String {
    let done = Command::new("tar").arg("-xzOf").arg(archive).arg(file).output().unwrap();
    assert!(done.status.success(), "{file}: {done:?}");
    String::from_utf8(done.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_archive_has_all_servers_and_no_passwords() {
    let (data, _stop) = served(cluster()).await;
    let archive = data.path().join("all.tar.gz");
    let archive_path = archive.display().to_string();
    let done = run(data.path(), &["log", "collect", "--output", &archive_path]).await;
    assert_eq!((done.code, done.out.trim()), (Some(0), archive_path.as_str()), "{done:?}");
    assert!(
        done.err.contains("kiki: ") && done.err.contains("lala: the data of lala is missing"),
        "{done:?}"
    );
    assert!(done.err.contains("mimi: it has not joined yet"), "{done:?}");
    assert_eq!(read(&archive, "kiki/log/system.log"), "connects with ***\n");
    assert!(read(&archive, "kiki/config/cluster.toml").contains("PGPASSWORD = \"***\""));
    assert!(read(&archive, "kiki/state/status.json").contains("\"cluster\": \"demo\""));
    assert!(read(&archive, "kiki/history.txt").contains("operator root"));
    assert!(read(&archive, "lala/missing.txt").contains("cannot be queried"));
    let list = Command::new("tar").arg("-xzOf").arg(&archive).output().unwrap();
    assert!(!String::from_utf8_lossy(&list.stdout).contains("hunter2"));

    // One server's logs, into a directory, with machine-readable output.
    let dir = data.path().display().to_string();
    let args = ["log", "collect", "--json", "--server", "kiki", "--output", &dir];
    let json = run(data.path(), &args).await.json();
    let file = json["file"].as_str().unwrap();
    assert!(file.starts_with(&format!("{dir}/tasuki-demo-20")) && file.ends_with(".tar.gz"), "{file}");
    assert_eq!((json["servers"].as_array().unwrap().len(), &json["servers"][0]["missing"]), (1, &().into()));
    assert!(read(Path::new(file), "kiki/state/parts.txt").contains("ohas"));
    let left: Vec<_> = fs::read_dir(data.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert!(left.iter().all(|name| !name.to_string_lossy().ends_with(".new")), "{left:?}");

    let wrong = run(data.path(), &["log", "collect", "--server", "momo"]).await;
    assert!(wrong.code == Some(3) && wrong.err.contains("momo"), "{wrong:?}");
    let wrong = run(data.path(), &["log", "collect", "--output", "/no/such/folder/x.tar.gz"]).await;
    assert!(wrong.err.contains("/no/such/folder/x.tar.gz: No such file"), "{wrong:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn clocks_are_shown_with_what_keeps_them() {
    let (data, _stop) = served(cluster()).await;
    let clocks = run(data.path(), &["cluster", "clocks"]).await.out;
    let lines: Vec<String> =
        clocks.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(
        lines,
        ["SERVER CLOCK SYNCHRONISED BY", "kiki reference chronyd", "lala unknown: cannot be queried"]
    );
}

#[tokio::test]
async fn a_read_only_user_cannot_collect_logs() {
    let viewer = Caller { name: "mei".into(), role: Role::Viewer };
    let refused = cluster().log_collect(&viewer, CollectRequest::default()).err();
    assert_eq!(refused.map(|error| error.code().to_owned()), Some("TSK-1630".to_owned()));
}
