//! Secrets are masked wherever they are shown, and nothing else is.

use std::{collections::BTreeMap, fs, sync::Arc};

use futures::StreamExt as _;
use tasuki_app::{App, Caller, Role, resources::log::OutputRequest, secrets};
use tasuki_config::{parse, to_toml};
use tasuki_core::{
    config::{ExecConfig, ResourceKind},
    ids::Revision,
    reason::Reason,
    registry::{
        Author, Command,
        state::{FailedResource, FailureKind, GroupState, ResourceState},
    },
    time::WallTime,
};

use crate::{
    resource_log::Prints,
    support::{
        FakeNode, Registry, app, config,
        program::{run, served},
    },
};

fn caller(role: Role) -> Caller {
    Caller { name: "mei".into(), role }
}

/// The program of `web` has failed, and an earlier version has stored `detail`.
fn failed(detail: &str, change: impl FnOnce(&mut ExecConfig)) -> App {
    let mut registry = Registry::running().at_newest_level();
    let mut config = registry.0.config().unwrap();
    let web = config.groups.get_mut(&"web".into()).unwrap();
    let ResourceKind::Exec(exec) = &mut web.resources.get_mut(&"app".into()).unwrap().kind else { panic!() };
    change(exec);
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    let mut report = registry.0.groups[&"web".into()].report.as_ref().unwrap().value.clone();
    let resource = report.resources.get_mut(&"app".into()).unwrap();
    (report.state, resource.state, resource.detail) =
        (GroupState::Error, ResourceState::OnlineFailure, detail.into());
    report.failed = Some(FailedResource { resource: "app".into(), kind: FailureKind::Ended, monitor: None });
    let reason = Reason::said(format!("app: {detail}"));
    registry.must(Author::Server("kiki".into()), reason, Command::Report { group: "web".into(), report });
    app(FakeNode::new(registry, true), Err("nobody".into())).with_resources(Arc::new(Prints))
}

/// The content of a support bundle's files below `path`.
async fn bundled(app: &App, path: &str) -> String {
    let (data, _stop) = served(app.clone()).await;
    let archive = data.path().join("all.tar.gz").display().to_string();
    run(data.path(), &["log", "collect", "--output", &archive]).await;
    let done = std::process::Command::new("tar").args(["-xzOf", &archive, path]).output().unwrap();
    assert!(done.status.success(), "{done:?}");
    String::from_utf8(done.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_secret_is_redacted_when_shown() {
    let app = failed("last output: not hunter2", |exec| exec.start.push("--password=hunter2".into()));
    let (data, _stop) = served(app.clone()).await;
    for line in [
        "cluster status",
        "group status web",
        "history",
        "alert list",
        "incident show 1",
        "registry get groups/web/report",
    ] {
        let done = run(data.path(), &line.split(' ').chain(["--json"]).collect::<Vec<_>>()).await;
        assert!(done.out.contains("not ***") && !done.out.contains("hunter2"), "{line}: {done:?}");
    }
    let before = Revision(app.applied().revision.0 - 1);
    let mut events = Box::pin(app.event_watch(&caller(Role::Viewer), String::new(), Some(before)).unwrap());
    assert!(events.next().await.unwrap().text.ends_with("not ***"));
    assert!(!bundled(&app, "kiki").await.contains("hunter2"));
    assert!(format!("{:?}", app.applied().history).contains("not hunter2"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_that_is_an_ordinary_word_damages_no_name_key_or_sentence() {
    let detail = "TSK-1305: kiki has no licence";
    let variables = [("PASSWORD", "kiki"), ("TOKEN", "cluster"), ("PASSIVE_PORT", "1305")];
    let variables = BTreeMap::from(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
    let app = failed(detail, |exec| exec.environment = variables);
    let shown = app.history(&caller(Role::Viewer), "", None).unwrap();
    assert!(shown.iter().eq(app.applied().history.iter().map(Arc::as_ref)), "{shown:#?}");
    let status = bundled(&app, "kiki/state/status.json").await;
    assert!(status.contains("\"cluster\": \"demo\"") && status.contains(detail), "{status}");
    assert!(bundled(&app, "kiki/config/cluster.toml").await.contains("[cluster]"));
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_hide_the_secrets_of_an_environment_file_or_are_withheld() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, "PGPASSWORD=hunter2\n").unwrap();
    let app = failed("", |exec| exec.environment_file = Some(file.path().to_owned()));
    let log = async |role| {
        let asked =
            OutputRequest { name: "app".into(), server: None, lines: None, since: WallTime(0), here: true };
        app.resource_log(&caller(role), asked).await.unwrap()
    };
    assert!(log(Role::Viewer).await.lines[0].text.starts_with("1: *** "));
    file.close().unwrap();
    let withheld = log(Role::Viewer).await;
    assert!(withheld.lines.is_empty() && withheld.notes[0].contains("environment_file"), "{withheld:?}");
    assert!(log(Role::Admin).await.lines[0].text.starts_with("1: hunter2 "));
}

#[test]
fn a_pulled_configuration_is_pushed_unchanged_or_refused() {
    let resource = "[[group.resource]]\nname = \"db\"\ntype =";
    let exec = format!("{resource} \"exec\"\nstart = \"/bin/true\"\nenvironment =");
    let ocf = format!("{resource} \"ocf:heartbeat:Dummy\"\nparameters =");
    let monitor =
        "[[monitor]]\nname = \"m\"\ntype = \"exec\"\ntarget = \"app\"\nrecovery.target = \"app\"\ncommand =";
    let webhook = "[[notify.receiver]]\nname = \"chat\"\ntype = \"webhook\"\nurl =";
    for added in [
        format!("{exec} {{ DATABASE_URL = \"postgres://app:hunter2@db/app\" }}"),
        format!("{exec} {{ DATABASE_URL = \"postgres://app@db:5432/app\", BANNER = \"***\" }}"),
        format!("{ocf} {{ passwd = \"hunter2\" }}"),
        format!("{ocf} {{ url = \"http://app:hunter2@db/\" }}"),
        format!("{ocf} {{ url = \"http://db:80/a@b\", banner = \"***\" }}"),
        format!("{monitor} \"/bin/mysqladmin -phunter2 ping\""),
        format!("{monitor} \"/bin/ssh -p2222 db\""),
        format!("{webhook} \"http://chat/hunter2\""),
        format!("{webhook} \"http://chat/\"\ntemplate = '{{\"key\": \"hunter2\"}}'"),
    ] {
        let whole = parse(&format!("{}\n{added}\n", to_toml(&config())), "").unwrap().config;
        let pulled = |role| to_toml(&secrets::shown_to(&caller(role), &whole));
        let pushed = |role| parse(&pulled(role), "").ok().map(|loaded| loaded.config);
        assert_eq!(pushed(Role::Admin).as_ref(), Some(&whole), "{added}");
        assert_eq!(pushed(Role::Viewer).as_ref(), (!added.contains("hunter2")).then_some(&whole), "{added}");
        let mut json = serde_json::to_value(&whole).unwrap();
        secrets::hide(&mut json);
        assert!(!format!("{json}{}", pulled(Role::Viewer)).contains("hunter2"), "{added}");
    }
}
