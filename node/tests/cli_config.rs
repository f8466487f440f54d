//! A configuration push loses neither the operator's comments nor concurrent changes.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use tasuki_app::{App, Caller, Node, Role};
use tasuki_core::{
    config::ClusterConfig,
    ids::Revision,
    reason::Reason,
    registry::{Author, Command},
};

use crate::support::{
    self, FakeNode, Registry, app,
    program::{Done, run, served, willing},
};

struct Served {
    node: Arc<FakeNode>,
    app: App,
    data: tempfile::TempDir,
    _stop: tokio_util::sync::CancellationToken,
}

impl Served {
    async fn of(registry: Registry) -> Self {
        let node = FakeNode::new(registry, true);
        let (data, stop) = served(app(node.clone(), willing())).await;
        Self { app: app(node.clone(), willing()), node, data, _stop: stop }
    }

    fn config(&self) -> ClusterConfig {
        self.node.watch().borrow().config().unwrap()
    }

    fn file(&self, name: &str, text: &str) -> PathBuf {
        let path = self.data.path().join(name);
        fs::write(&path, text).unwrap();
        path
    }

    async fn run(&self, arguments: &[&str]) -> Done {
        run(self.data.path(), arguments).await
    }

    async fn show(&self) -> String {
        let done = self.run(&["config", "show"]).await;
        assert_eq!(done.code, Some(0), "{done:?}");
        done.out
    }

    async fn push(&self, file: &Path) -> Done {
        self.run(&["config", "push", file.to_str().unwrap()]).await
    }
}

/// The present configuration with an operator's comments.
fn own() -> String {
    let text = tasuki_config::to_toml(&support::config());
    let text = text.replace("\n[[group]]", "\n# What clients see.\n[[group]]");
    format!("# Ours.\n{text}\n# The end.\n")
}

fn first_line(text: &str) -> (&str, &str) {
    text.split_once('\n').unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn comments_are_given_back_and_stay_through_commands() {
    let served = Served::of(Registry::running().at_newest_level()).await;
    assert!(served.show().await.starts_with("[cluster]"), "of an earlier version: as it always was");

    let file = served.file("own.toml", &own());
    assert_eq!(served.push(&file).await.code, Some(0));
    let shown = served.show().await;
    let (line, text) = first_line(&shown);
    assert!(line.starts_with("# Revision 0") && line.contains(" of l1: "), "{line}");
    assert_eq!(text, own());

    let add = ["resource", "add", "cron", "--type", "exec", "--attr", "start=/bin/true"];
    let added = served.run(&add).await;
    assert_eq!(added.code, Some(0), "{added:?}");
    let shown = served.show().await;
    for kept in ["# Ours.", "# What clients see.", "# The end.", "name = \"cron\""] {
        assert!(shown.contains(kept), "{kept}: {shown}");
    }
    assert_eq!(tasuki_config::parse(&shown, "").unwrap().config, served.config());

    // A viewer sees the configuration without comments, which may contain secrets.
    let viewer = Caller { name: "mei".into(), role: Role::Viewer };
    let seen = served.app.config_show(&viewer).await.unwrap().text;
    assert_eq!(first_line(&seen).1, tasuki_config::to_toml(&served.config()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_from_before_undoes_nobodys_change() {
    let served = Served::of(Registry::running().at_newest_level()).await;
    assert_eq!(served.push(&served.file("own.toml", &own())).await.code, Some(0));
    let shown = served.show().await;
    let (mine, theirs) = (served.file("mine.toml", &shown), served.file("theirs.toml", &shown));

    let named = |text: &str, comment: &str| {
        text.replace("name = \"demo\"", &format!("name = \"demo\"\ncomment = \"{comment}\""))
    };
    fs::write(&theirs, named(&shown, "theirs")).unwrap();
    assert_eq!(served.push(&theirs).await.code, Some(0));
    // The push updates the file's base revision, so that it can be edited and pushed again.
    let again = fs::read_to_string(&theirs).unwrap();
    assert_eq!(again, served.show().await);
    fs::write(&theirs, again.replace("\"theirs\"", "\"theirs still\"")).unwrap();
    assert_eq!(served.push(&theirs).await.code, Some(0));

    let before = served.config();
    fs::write(&mine, shown.replace("startup = \"always\"", "startup = \"never\"")).unwrap();
    for args in [&["config", "push"][..], &["config", "push", "--dry-run"]] {
        let refused = served.run(&[args, &[mine.to_str().unwrap()]].concat()).await;
        assert_eq!((refused.code, refused.err.contains("TSK-1728")), (Some(4), true), "{refused:?}");
        assert!(refused.err.contains("+comment = \"theirs still\""), "{}", refused.err);
        let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).unwrap();
        let operator = format!("operator {}", user.map(|user| user.name).unwrap_or_default());
        assert!(refused.err.contains(&operator), "{}", refused.err);
    }
    assert_eq!(served.config(), before);

    // A comment is a change too.
    let shown_now = served.show().await;
    let noted = served.file("noted.toml", &shown_now.replace("# Ours.", "# Ours.\n# Ask mei first."));
    assert_eq!(served.push(&noted).await.code, Some(0));
    let silent = served.push(&served.file("silent.toml", &shown_now)).await;
    assert_eq!((silent.code, silent.err.contains("+# Ask mei first.")), (Some(4), true), "{silent:?}");
    let shown = shown.replace("# Ours.", "# Ours.\n# Ask mei first.");

    // A file that includes the other change is accepted, whatever its base revision.
    let both = named(&shown, "theirs still").replace("startup = \"always\"", "startup = \"never\"");
    let both = served.file("both.toml", &both);
    let pushed = served.push(&both).await;
    assert_eq!(pushed.code, Some(0), "{pushed:?}");
    assert_eq!(served.config().settings.comment, "theirs still");

    // A file without a base revision is pushed as it is.
    let plain = served.file("plain.toml", first_line(&shown).1);
    assert_eq!(served.push(&plain).await.code, Some(0));
    assert_eq!(served.config(), support::config());
}

#[tokio::test(flavor = "multi_thread")]
async fn stops_are_announced_before_they_happen() {
    let served = Served::of(Registry::running()).await;
    let mut without = support::config();
    without.groups.clear();
    let file = served.file("without.toml", &tasuki_config::to_toml(&without));
    let dry = served.run(&["config", "push", "--dry-run", file.to_str().unwrap()]).await;
    assert!(dry.out.contains("web    stops, since it is not in the configuration"), "{}", dry.out);
    assert!(!dry.out.contains("\n\n\n"), "{}", dry.out);
    assert!(served.config().groups.contains_key(&"web".into()));
    // There is no terminal for a prompt.
    let pushed = served.push(&file).await;
    assert_eq!(pushed.code, Some(0), "{pushed:?}");
    assert!(served.show().await.starts_with("[cluster]"), "not every member could read the text");
}

#[tokio::test(flavor = "multi_thread")]
async fn nested_mount_points_are_refused_unless_they_are_stored_already() {
    let group = |name: &str, mount: &str| {
        format!(
            "[[group]]\nname = \"{name}\"\nservers = [\"kiki\"]\n[[group.resource]]\nname = \"{name}-disk\"\n\
             type = \"disk\"\ndevice = \"/dev/{name}\"\nmount = \"{mount}\"\n"
        )
    };
    let stored = own() + &group("shop", "/srv/shop") + &group("logs", "/srv/shop/logs");
    let (mut registry, config) =
        (Registry::running().at_newest_level(), tasuki_config::parse(&stored, "").unwrap().config);
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    let served = Served::of(registry).await;
    assert!(served.run(&["cluster", "status"]).await.out.contains("TSK-1080"));

    let beside =
        served.push(&served.file("beside.toml", &(stored.clone() + &group("mail", "/srv/mail")))).await;
    assert!(beside.code == Some(0) && beside.out.contains("warning[TSK-1080]"), "{beside:?}");
    let below = served.push(&served.file("below.toml", &(stored + &group("mail", "/srv/shop/mail")))).await;
    assert!(below.code != Some(0) && below.err.contains("/srv/shop/mail of group mail"), "{below:?}");
}

const SPARE: &str = "[[group]]\nname = \"spare\"\nservers = [\"kiki\"]\n[[group.resource]]\nname = \"idle\"\n\
                     type = \"exec\"\nstart = \"/bin/true\"\n";

#[tokio::test(flavor = "multi_thread")]
async fn a_stored_disk_without_a_fence_blocks_only_changes_that_spread_it() {
    let text = |servers: &[&str], uuid: &str| {
        format!(
            "{}[[group]]\nname = \"db\"\nservers = {servers:?}\n[[group.resource]]\nname = \"fs\"\n\
             type = \"ocf:heartbeat:Filesystem\"\n\
             parameters = {{ device = \"UUID={uuid}\", directory = \"/srv/db\", fstype = \"xfs\" }}\n",
            own()
        )
    };
    let mut config = tasuki_config::parse(&text(&["kiki"], "1"), "").unwrap().config;
    config.groups.get_mut(&"db".into()).unwrap().servers.push("lala".into());
    let mut registry = Registry::running().at_newest_level();
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    let served = Served::of(registry).await;
    for worse in [text(&["kiki", "lala", "mimi"], "1"), text(&["kiki", "lala"], "2")] {
        let refused = served.push(&served.file("worse.toml", &worse)).await;
        assert!(refused.code == Some(1) && refused.err.contains("error[TSK-1080]"), "{refused:?}");
    }

    let other = text(&["lala", "kiki"], "1") + SPARE;
    let admin = Caller { name: "mei".into(), role: Role::Admin };
    assert!(served.app.config_check_here(&admin, &other, Revision(0)).await.unwrap().problems.is_empty());
    let file = served.file("other.toml", &other);
    let file = file.to_str().unwrap();
    for (command, warnings) in [
        (&["plan", "--apply", file][..], 0),
        (&["config", "push", "--no-stop", file], 1),
        (&["resource", "add", "cron", "--type", "exec", "--attr", "start=/bin/true"], 1),
        (&["group", "rename", "db", "data"], 0),
        (&["server", "remove", "mimi", "--yes"], 1),
    ] {
        let done = served.run(command).await;
        let shown = format!("{}{}", done.out, done.err).matches("warning[TSK-1080]").count();
        assert_eq!((done.code, shown), (Some(0), warnings), "{command:?}: {done:?}");
    }
    assert!(served.show().await.contains("# Ours."));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_script_refuses_only_a_push_that_brings_its_resource_to_that_server() {
    let text = |servers: &[&str], start: &str| {
        let group = SPARE.replace("[\"kiki\"]", &format!("{servers:?}")).replace("/bin/true", start);
        own() + &group
    };
    // The group runs on lala, and kiki checks the push.
    let both = ["lala", "kiki"];
    for (stored, pushed, code, label) in [
        (&both[..], text(&both, "/gone").replace("/bin/true", "/bin/sync"), 0, "warning"),
        (&both, text(&both, "/gone --again"), 4, "error"),
        (&both, text(&["kiki"], "/gone"), 4, "error"),
        (&["lala"], text(&both, "/gone"), 4, "error"),
    ] {
        let mut registry = Registry::running().at_newest_level();
        let config = tasuki_config::parse(&text(stored, "/gone"), "").unwrap().config;
        registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
        registry.own("spare", "lala", Reason::ClusterStarted);
        let served = Served::of(registry).await;
        let done = served.push(&served.file("new.toml", &pushed)).await;
        let wanted = format!("{label}[TSK-1651]: kiki: `start` of resource idle");
        assert!(done.code == Some(code) && format!("{}{}", done.out, done.err).contains(&wanted), "{done:?}");
    }
}
