//! The examples in the manual are valid configurations.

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
    // Both pages run nginx, and a server has a unit only once.
    let examples = examples.replacen("nginx.service", "nginx@site.service", 1);
    let fenced = BEGINNING.replace("[[server]]\n", "[[server]]\nfence = \"pdu\"\n");
    let file = format!("{fenced}\n{examples}");
    let loaded =
        tasuki_config::parse(&file, "services/recipes.md").unwrap_or_else(|errors| panic!("{errors}"));
    assert_eq!(loaded.warnings, []);
    let groups: Vec<&str> = loaded.config.groups.keys().map(|name| name.as_str()).collect();
    assert_eq!(groups, ["orders", "pgsql", "share", "shop", "site", "web"]);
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
