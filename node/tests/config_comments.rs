//! An edit keeps the operator's comments, in each of the ways in which a file can spell a setting.

use tasuki_config::{
    Kind, NewServer, edit_delete, edit_modify, edit_server_add, edit_server_remove, parse, rewrite,
};
use tasuki_core::config::ClusterConfig;

const PAIR: &str = r#"# Ours.
[cluster]
name = 'lab'   # do not rename

[[network]]
name = "lan"
subnet = "10.1.0.0/24"
use = ["public", "interconnect"]

[[server]]
name = "kiki"
addresses.lan = "10.1.0.1"  # rack 1

[[server]]
name = "lala"
addresses = { lan = "10.1.0.2" }

# One cable.
[[heartbeat]]
kind = "lan"
network = "lan"
"#;
const MOMO: &str = "\n[[server]]\nname = \"momo\"\naddresses = { lan = \"10.1.0.3\" }\n";
const APP: &str = "\n[[resource]]\nname = 'app'  # the shop\ntype = 'exec'\nstart = '/bin/app -v'\n";

fn edited(text: &str, change: impl Fn(&ClusterConfig) -> ClusterConfig) -> String {
    let means = |text: &str| parse(text, "").unwrap_or_else(|errors| panic!("{errors}\n{text}")).config;
    let before = means(text);
    let after = change(&before);
    assert_ne!(before, after);
    let result = rewrite(text, &before, &after).unwrap_or_else(|| panic!("not edited in place:\n{text}"));
    assert_eq!(means(&result), after, "{result}");
    result
}

fn assert_keeps_comments(text: &str, change: impl Fn(&ClusterConfig) -> ClusterConfig) {
    let result = edited(text, change);
    for comment in text.lines().filter_map(|line| line.find('#').map(|at| &line[at..])) {
        assert!(result.contains(comment), "{comment}:\n{result}");
    }
}

fn add_momo(config: &ClusterConfig) -> ClusterConfig {
    let addresses = [("lan".into(), [10, 1, 0, 3].into())].into();
    edit_server_add(config, &NewServer { name: "momo".to_owned(), addresses, ..NewServer::default() })
        .unwrap()
}

fn modify(kind: Kind, name: &str, key: &str, value: &str) -> impl Fn(&ClusterConfig) -> ClusterConfig {
    move |config| edit_modify(config, kind, name, &[(key.to_owned(), value.to_owned())]).unwrap()
}

fn in_cluster(lines: &str) -> String {
    PAIR.replace("[cluster]\n", &format!("[cluster]\n{lines}  # short\n"))
}

#[test]
fn a_new_server_follows_the_others_and_keeps_the_line_ends() {
    let expected = PAIR.replace("\n# One cable.", &format!("{MOMO}\n# One cable."));
    for end in ["\n", "\r\n"] {
        assert_eq!(edited(&PAIR.replace('\n', end), add_momo), expected.replace('\n', end));
    }
}

#[test]
fn a_third_server_joins_a_pair_with_a_witness() {
    assert_keeps_comments(&in_cluster("witness = '10.1.0.9'"), add_momo);
    assert_keeps_comments(
        &format!("{PAIR}[[witness]]\nname = 'w'  # cellar\naddress = '10.1.0.9'\n"),
        add_momo,
    );
}

#[test]
fn a_server_joins_a_cluster_with_one_fence_for_all() {
    let fence = "[[fence]]\nname = 'pdu'\nkind = 'script'\nprogram = '/bin/true'\n";
    assert_keeps_comments(&(in_cluster("witness = '10.1.0.9'\nfence = 'pdu'") + fence), add_momo);
}

#[test]
fn servers_may_be_an_inline_list() {
    let (head, tail) = (&PAIR[..PAIR.find("[[server]]").unwrap()], &PAIR[PAIR.find("# One").unwrap()..]);
    let text =
        format!("server = [\n  {{ name = 'kiki', addresses.lan = '10.1.0.1' }},  # old\n]\n{head}{tail}");
    let more = edited(&text, add_momo);
    assert_eq!(edited(&more, |config| edit_server_remove(config, &"momo".into()).unwrap()), text);
}

#[test]
fn a_short_form_gives_way_to_a_change_that_it_cannot_express() {
    assert_keeps_comments(&in_cluster("voting_file = '/a'"), |config| {
        let mut config = config.clone();
        config.settings.votes.files.extend(["/b".into(), "/c".into()]);
        config
    });
    let web = format!("{PAIR}[web]\nfloating_ip = '10.1.0.80'\n");
    assert_keeps_comments(&web, modify(Kind::Resource, tasuki_core::config::WEB_ADDRESS, "comment", "x"));
    let timeouts = format!("{PAIR}{APP}script_timeout = '7s'  # slow\n");
    assert_keeps_comments(&timeouts, modify(Kind::Resource, "app", "script_timeout", ""));
}

#[test]
fn a_removed_server_takes_only_its_own_comment_out_of_a_list() {
    for (before, after) in [
        ("['momo', 'kiki']", "['kiki']"),
        ("[ 'kiki', 'momo' ]", "[ 'kiki' ]"),
        ("[\n 'kiki', # a\n 'momo', # b\n 'lala', # c\n]", "[\n 'kiki', # a\n 'lala', # c\n]"),
        ("[\n 'kiki', # a\n 'momo' # b\n]", "[\n 'kiki' # a\n]"),
    ] {
        let text = format!("{PAIR}{MOMO}{APP}placement = 'favored'\nhosting_members = {before}\n");
        let result = edited(&text, |config| edit_server_remove(config, &"momo".into()).unwrap());
        assert_eq!(result, format!("{PAIR}{APP}placement = 'favored'\nhosting_members = {after}\n"));
    }
}

#[test]
fn an_entry_of_a_table_changes_in_place_and_leaves_no_old_value() {
    for (table, without) in [
        ("environment = { A = 'a', KEY = \"old\" } # b\n", "environment = { A = 'a' } # b\n"),
        ("environment.A = 'a'\n# b\nenvironment.KEY = \"old\"\n", "environment.A = 'a'\n# b\n"),
        ("[resource.environment]\nKEY = \"old\" # b\nA = 'a'\n", "[resource.environment]\n# b\nA = 'a'\n"),
    ] {
        let text = format!("{PAIR}{APP}{table}");
        let set = |value| edited(&text, modify(Kind::Resource, "app", "environment.KEY", value));
        assert_eq!(set("new"), text.replace("old", "new"));
        assert_eq!(set(""), format!("{PAIR}{APP}{without}"));
    }
}

#[test]
fn a_types_default_changes_with_its_resources() {
    let kind = "[[type]]\nname = 'shop'\nbase = 'exec'\nattributes.port = { kind = 'integer', default = 80 } # http\n";
    let text = format!("{PAIR}{kind}{}port = 80\n", APP.replace("exec", "shop"));
    assert_keeps_comments(&text, modify(Kind::Type, "shop", "attributes.port", "integer default=81"));
}

#[test]
fn a_heading_outlasts_the_section_below_it() {
    let kept = format!("{PAIR}\n# --- Resources ---\n");
    let text = format!("{kept}\n# Until March.{APP}");
    assert_eq!(edited(&text, |config| edit_delete(config, Kind::Resource, "app").unwrap()), kept);
}
