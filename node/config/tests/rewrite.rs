//! Edits preserve the operator's comments, order and formatting.

use std::{fs, net::IpAddr, path::Path};

use tasuki_config::{
    Kind, NewServer, edit_add, edit_define, edit_delete, edit_member_add, edit_modify, edit_server_add,
    edit_server_remove, load, parse, rewrite, to_toml,
};
use tasuki_core::config::{ClusterConfig, web_address};

/// A file with comments everywhere, formatted unlike the writer's output.
const OWN: &str = r##"# The lab of the third floor.
[cluster]
name = "lab"   # do not rename
detect = '1s'

# Clients come from here.
[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = ["public"]

[[network]]
name = "interconnect"
subnet = "192.168.0.0/24"
use = "interconnect"

[[server]]
name = "kiki"
addresses = { interconnect = "192.168.0.1", public = "10.1.0.85" }
[[server]]
name = "lala"
addresses.public = "10.1.0.86"       # a cable of its own
addresses.interconnect = "192.168.0.2"

# Goes when the new one is there.
[[server]]
name = "momo"
addresses = { public = "10.1.0.87", interconnect = "192.168.0.3" }

[[heartbeat]]
kind = "lan"
network = "interconnect"

[[heartbeat]]
kind = "lan"
network = "public"

[[group]]
name = "web"
servers = [
    "kiki",  # first
    "lala",
]

[[group.resource]]
name = "app"
type = "exec"
start = "scripts/start.sh --port 80"  # 443 comes later
wait = false

[group.resource.environment]
LANG = "C"

[[group.resource]]
name = "ip"
type = "floating_ip"
address = "10.1.0.90"

[[group]]
name = "mail"
servers = ["lala", "kiki"]

[[group.resource]]
name = "queue"
type = "exec"
start = "/bin/queue"

# The end.
"##;

fn means(text: &str) -> ClusterConfig {
    parse(text, "cluster.toml").unwrap_or_else(|errors| panic!("{errors}\n{text}")).config
}

fn owned_pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// The removed and added lines. First asserts that the text parses to the new configuration.
fn difference(change: impl FnOnce(&ClusterConfig) -> ClusterConfig) -> (Vec<String>, Vec<String>) {
    let before = means(OWN);
    let after = change(&before);
    let text = rewrite(OWN, &before, &after).expect("it is simple");
    assert_eq!(means(&text), after, "{text}");
    let only = |these: &str, those: &str| -> Vec<String> {
        let mut others: Vec<&str> = those.lines().collect();
        let mut mine = these.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect::<Vec<_>>();
        mine.retain(|line| match others.iter().position(|other| other == line) {
            Some(at) => {
                others.remove(at);
                false
            }
            None => true,
        });
        mine
    };
    (only(OWN, &text), only(&text, OWN))
}

#[test]
fn a_value_is_changed_where_it_stands() {
    let (went, came) = difference(|config| {
        let changes = owned_pairs(&[("start", "/srv/app --port 443"), ("stop", "/srv/stop")]);
        edit_modify(config, Kind::Resource, "app", &changes).unwrap()
    });
    assert_eq!(went, ["start = \"scripts/start.sh --port 80\"  # 443 comes later"]);
    assert_eq!(
        came,
        ["start = [\"/srv/app\", \"--port\", \"443\"]  # 443 comes later", "stop = [\"/srv/stop\"]"]
    );
}

#[test]
fn a_key_that_has_its_default_again_goes_with_its_line() {
    let (went, came) = difference(|config| {
        edit_modify(config, Kind::Resource, "app", &owned_pairs(&[("wait", "true")])).unwrap()
    });
    assert_eq!((went, came), (vec!["wait = false".to_owned()], Vec::new()));
}

#[test]
fn new_sections_follow_those_of_their_kind() {
    let (went, came) = difference(|config| {
        let config = edit_define(config, Kind::Pool, "front", &owned_pairs(&[("min", "1")])).unwrap();
        let more = owned_pairs(&[("type", "exec"), ("start", "/bin/more")]);
        let config = edit_member_add(&config, "web", "more", &more, "resource add").unwrap();
        let watch = "name = \"gate\"\ntype = \"ip\"\naddresses = [\"10.1.0.1\"]\n\
                     recovery = { target = \"web\", restarts = 0, failovers = 1, final = \"none\" }\n";
        edit_add(&config, Kind::Monitor, watch).unwrap()
    });
    assert_eq!(went, [""; 0]);
    for line in ["[[pool]]", "[[group.resource]]", "name = \"more\"", "[[monitor]]"] {
        assert!(came.iter().any(|new| new == line), "{line}: {came:?}");
    }
}

#[test]
fn a_section_goes_with_the_comment_above_it() {
    let (went, came) = difference(|config| edit_server_remove(config, &"momo".into()).unwrap());
    assert_eq!(went[..2], ["# Goes when the new one is there.", "[[server]]"]);
    assert_eq!((went.len(), came.len()), (4, 0), "{went:?} {came:?}");
    let (went, _) = difference(|config| edit_delete(config, Kind::Resource, "app").unwrap());
    assert!(went.iter().any(|line| line == "[group.resource.environment]"), "{went:?}");
}

#[test]
fn servers_come_and_go() {
    let addresses = [("public", [10, 1, 0, 88]), ("interconnect", [192, 168, 0, 4])];
    let addresses = addresses.map(|(network, address)| (network.into(), IpAddr::from(address))).into();
    let new = NewServer { name: "nana".to_owned(), addresses, ..NewServer::default() };
    let (went, came) = difference(|config| {
        let config = edit_server_add(config, &new).unwrap();
        edit_server_remove(&config, &"momo".into()).unwrap()
    });
    assert!(went.iter().any(|line| line == "name = \"momo\""), "{went:?}");
    assert!(came.iter().any(|line| line == "number = 4"), "the others keep their numbers: {came:?}");
}

#[test]
fn a_table_under_its_own_header_is_edited_there() {
    let before = means(OWN);
    let changes = owned_pairs(&[("environment.LANG", "de")]);
    let after = edit_modify(&before, Kind::Resource, "app", &changes).unwrap();
    assert_eq!(rewrite(OWN, &before, &after), Some(OWN.replace("LANG = \"C\"", "LANG = \"de\"")));
    assert_eq!(rewrite("[cluster]\n", &after, &before), None, "a text that means something else");
    assert_eq!(rewrite(OWN, &before, &before).as_deref(), Some(OWN));
}

#[test]
fn a_pushed_file_is_the_operators_own_with_paths_that_mean_the_same_everywhere() {
    let dir = tempfile::tempdir().unwrap();
    let pushed = |text: &str| {
        let file = dir.path().join("cluster.toml");
        fs::write(&file, text).unwrap();
        let loaded = load(&file).unwrap();
        let pushed = loaded.to_push();
        assert_eq!(means(&pushed), loaded.config, "{pushed}");
        pushed
    };
    let here = dir.path().canonicalize().unwrap();
    let absolute = |path: &str| Path::new(&here).join(path).display().to_string();
    assert_eq!(pushed(OWN), OWN.replace("scripts/start.sh", &absolute("scripts/start.sh")));

    // The text is too long to be stored, but its configuration is still pushed, with its base revision.
    let line =
        "# Revision 00000007 of 0a1b: keep this line, and a push of this file undoes nobody else's change";
    let long = format!("{line}\n{OWN}{}", "# more\n".repeat(20_000));
    assert_eq!(
        pushed(&long),
        format!("{line}\n{}", to_toml(&load(dir.path().join("cluster.toml")).unwrap().config))
    );
}

#[test]
fn the_web_managers_group_follows_the_servers_and_keeps_its_short_form() {
    let own = format!("{OWN}\n[web] # for the night shift\nfloating_ip = \"10.1.0.80\"\n");
    let before = means(&own);
    let group = &before.groups[&"WebManager".into()];
    assert_eq!(group.servers, ["kiki".into(), "lala".into(), "momo".into()]);
    assert_eq!(web_address("WebManager", group), Some(IpAddr::from([10, 1, 0, 80])));
    assert_eq!(means(&to_toml(&before)), before, "also where it is written at length");

    let addresses = [("public", [10, 1, 0, 88]), ("interconnect", [192, 168, 0, 4])];
    let addresses = addresses.map(|(network, address)| (network.into(), IpAddr::from(address))).into();
    let new = NewServer { name: "nana".to_owned(), addresses, ..NewServer::default() };
    let more = edit_server_add(&before, &new).unwrap();
    assert_eq!(more.groups[&"WebManager".into()].servers.len(), 4);
    let less = edit_server_remove(&before, &"momo".into()).unwrap();
    for after in [more, less] {
        let text = rewrite(&own, &before, &after).unwrap();
        assert!(text.contains("[web] # for the night shift") && !text.contains("WebManager"), "{text}");
        assert_eq!(means(&text), after);
    }

    // A user's group of that name is left alone.
    let theirs = OWN.replace("name = \"mail\"", "name = \"WebManager\"");
    assert_eq!(web_address("WebManager", &means(&theirs).groups[&"WebManager".into()]), None);
    assert!(parse(&format!("{theirs}\n[web]\nfloating_ip = \"10.1.0.80\"\n"), "both").is_err());
}

#[test]
fn a_new_server_gets_the_default_fence_but_not_that_of_other_servers() {
    let addresses = [("public", [10, 1, 0, 88]), ("interconnect", [192, 168, 0, 4])];
    let addresses = addresses.map(|(network, address)| (network.into(), IpAddr::from(address))).into();
    let new = NewServer { name: "nana".to_owned(), addresses, ..NewServer::default() };
    for (header, levels) in [("[cluster]\n", 1), ("[[server]]\n", 0)] {
        let own = OWN.replace(header, &format!("{header}fence = \"pdu\"\n"))
            + "\n[[fence]]\nname = \"pdu\"\nkind = \"agent\"\nprogram = \"fence_apc\"\n";
        let before = means(&own);
        let after = new.add_to(&before, &own).unwrap();
        assert_eq!(after.servers[&"nana".into()].fencing.len(), levels);
        assert!(rewrite(&own, &before, &after).unwrap().contains(&format!("{header}fence")));
    }
}
