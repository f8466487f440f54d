//! The examples in the manual are valid configurations.

use std::{fs, path::Path};

const BEGINNING: &str = r#"
[cluster]
name = "manual"
timing = { guard_budget = "5s" }

[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = "public"

[[network]]
name = "interconnect"
subnet = "192.168.0.0/24"
use = "interconnect"

[[server]]
name = "kiki"
addresses = { public = "10.1.0.85", interconnect = "192.168.0.1" }

[[server]]
name = "lala"
addresses = { public = "10.1.0.86", interconnect = "192.168.0.2" }

[[server]]
name = "mimi"
addresses = { public = "10.1.0.87", interconnect = "192.168.0.3" }

[[heartbeat]]
kind = "lan"
network = "interconnect"

[[heartbeat]]
kind = "lan"
network = "public"
"#;

/// The TOML examples of a page, concatenated.
fn examples(page: &str) -> String {
    let mut text = String::new();
    let mut inside = false;
    for line in page.lines() {
        match line {
            "```toml" => inside = true,
            "```" => inside = false,
            _ if inside => {
                text.push_str(line);
                text.push('\n');
            }
            _ => {}
        }
    }
    text
}

#[test]
fn the_examples_about_resources_make_one_configuration() {
    let examples = examples(concat!(
        include_str!("../../../docs/services/resources.md"),
        include_str!("../../../docs/services/ocf.md"),
        include_str!("../../../docs/services/addresses.md"),
        include_str!("../../../docs/services/placement.md"),
        include_str!("../../../docs/services/monitors.md"),
    ));
    assert!(examples.contains("[[pool]]") && examples.contains("[[monitor]]"), "{examples}");
    let file = format!("{BEGINNING}\n{examples}");
    let loaded = tasuki_config::parse(&file, "resources.toml").unwrap_or_else(|errors| panic!("{errors}"));
    assert_eq!(loaded.warnings, [], "the manual gives no advice that is warned about");
    assert_eq!(loaded.config.pools.len(), 2);
}

#[test]
fn the_example_about_shared_disks_is_one() {
    let examples = examples(include_str!("../../../docs/disks/shared-disk.md"));
    let fenced = BEGINNING.replace("[[server]]\n", "[[server]]\nfence = \"disks\"\n");
    let file = format!("{fenced}\n{examples}");
    let loaded =
        tasuki_config::parse(&file, "disks/shared-disk.md").unwrap_or_else(|errors| panic!("{errors}"));
    assert_eq!(loaded.warnings, []);
}

#[test]
fn the_example_about_mirrored_disks_is_one() {
    let examples = examples(include_str!("../../../docs/disks/mirror.md"));
    let file = format!("{BEGINNING}\n{examples}");
    let loaded = tasuki_config::parse(&file, "disks/mirror.md").unwrap_or_else(|errors| panic!("{errors}"));
    assert_eq!(loaded.warnings, []);
    let monitors: Vec<&str> = loaded.config.monitors.keys().map(|name| name.as_str()).collect();
    assert_eq!(monitors, ["mdnw1", "mdw1"]);
}

#[test]
fn the_examples_for_who_comes_from_elsewhere_make_one_configuration() {
    let examples = examples(concat!(
        include_str!("../../../docs/services/recipes.md"),
        include_str!("../../../docs/migrate/from-pacemaker.md"),
    ));
    let fenced = BEGINNING.replace("[[server]]\n", "[[server]]\nfence = \"pdu\"\n");
    let file = format!("{fenced}\n{examples}");
    let loaded =
        tasuki_config::parse(&file, "services/recipes.md").unwrap_or_else(|errors| panic!("{errors}"));
    assert_eq!(loaded.warnings, []);
    let groups: Vec<&str> = loaded.config.groups.keys().map(|name| name.as_str()).collect();
    assert_eq!(groups, ["pgsql", "shop", "web"]);
}

#[test]
fn the_example_about_alerts_is_one() {
    let examples = examples(include_str!("../../../docs/observe/notifications.md"));
    let file = format!("{BEGINNING}\n{examples}");
    let loaded = tasuki_config::parse(&file, "observe/alerts.md").unwrap_or_else(|errors| panic!("{errors}"));
    assert_eq!(loaded.warnings, []);
    let notify = &loaded.config.settings.notify;
    assert!(notify.receivers.len() > 5 && notify.ping.is_some(), "{notify:?}");
    assert!(notify.mail.is_some() && notify.webhook.is_some() && notify.programs.is_some(), "{notify:?}");
    let again = tasuki_config::to_toml(&loaded.config);
    let again = tasuki_config::parse(&again, "again.toml").unwrap_or_else(|errors| panic!("{errors}"));
    assert_eq!(again.config.settings.notify, *notify);
}

/// Pages whose examples depend on each other, and have a test of their own.
const TESTED_TOGETHER: [&str; 10] = [
    "disks/shared-disk",
    "install/fencing",
    "migrate/from-pacemaker",
    "observe/notifications",
    "services/addresses",
    "services/monitors",
    "services/ocf",
    "services/placement",
    "services/recipes",
    "services/resources",
];

/// The file that an example is part of. `None` if it is not checked here.
fn completed(page: &str, example: &str) -> Option<String> {
    let group = "[[group]]\nname = \"g\"\nservers = [\"kiki\", \"lala\"]\n";
    let resource = "[[resource]]\nname = \"r\"\n";
    let context = match page {
        // Its example configures `tasuki log collect`.
        "operate/daily-tasks" => return None,
        // Its example is an excerpt of a sample, with which `tutorial_guide.rs` compares it.
        "guide/install" => return None,
        _ if TESTED_TOGETHER.contains(&page) => return None,
        _ if example.contains("[cluster]") => return Some(example.to_owned()),
        "services/postgresql-adoption" | "services/postgresql-standby-cluster" => {
            let tutorial = examples(include_str!("../../../docs/tutorials/postgres-replication.md"));
            let (database, group) = tutorial.split_at(tutorial.find("[[group]]").unwrap());
            format!("{group}{database}")
        }
        _ if example.starts_with("[[group.resource]]") => group.to_owned(),
        _ if example.starts_with("type") => resource.to_owned(),
        _ if example.starts_with("start") => format!("{resource}type = \"exec\"\n"),
        _ => String::new(),
    };
    let is_pair = ["install/timing", "install/two-nodes"].contains(&page);
    let sections = BEGINNING.split_inclusive("\n\n").filter(|section| !(is_pair && section.contains("mimi")));
    let cluster = sections.collect::<String>().replace("mimi", "momo").replace("timing =", "# timing =");
    Some(format!("{cluster}{context}{example}"))
}

#[test]
fn the_examples_of_every_other_page_are_valid() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let entries =
        |directory: &Path| fs::read_dir(directory).into_iter().flatten().map(|it| it.unwrap().path());
    let (mut checked, mut invalid) = (0, Vec::new());
    for path in entries(&docs).flat_map(|directory| entries(&directory)) {
        let Some(page) = path.strip_prefix(&docs).unwrap().to_str().unwrap().strip_suffix(".md") else {
            continue;
        };
        let text = fs::read_to_string(&path).unwrap();
        let examples = text.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next());
        for file in examples.filter_map(|example| completed(page, example)) {
            invalid.extend(tasuki_config::parse(&file, page).err().map(|errors| errors.to_string()));
            checked += 1;
        }
    }
    assert!(checked > 10 && invalid.is_empty(), "of {checked} examples:\n{}", invalid.join("\n"));
}
