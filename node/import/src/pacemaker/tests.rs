//! CIBs written for these tests, imported whole.
#![allow(clippy::unwrap_used)]

mod constraints;
mod resources;
mod scheduler;

use proptest::prelude::*;

use crate::{ImportError, Imported, Remark, testing};

const FLAGS: &str = "--server kiki=10.1.0.85 --server lala=10.1.0.86";
const NODES: &str = "<nodes><node id='2' uname='lala'/><node id='1' uname='kiki'/></nodes>";

/// A set of pairs from `name=value name=value`.
fn set(tag: &str, pairs: &str) -> String {
    let pairs = pairs.split_whitespace().map(|pair| pair.split_once('=').unwrap());
    let pairs: String =
        pairs.map(|(name, value)| format!("<nvpair name='{name}' value='{value}'/>")).collect();
    format!("<{tag}>{pairs}</{tag}>")
}

fn meta(pairs: &str) -> String {
    set("meta_attributes", pairs)
}

fn properties(pairs: &str) -> String {
    format!("<crm_config>{}</crm_config>", set("cluster_property_set", pairs))
}

/// `kind` is `CLASS:TYPE`, or the name of an agent of the provider `heartbeat`.
fn primitive_with(id: &str, kind: &str, parameters: &str, inside: &str) -> String {
    let (class, agent) = kind.split_once(':').unwrap_or(("ocf", kind));
    let parameters = set("instance_attributes", parameters);
    format!(
        "<primitive id='{id}' class='{class}' provider='heartbeat' type='{agent}'>{parameters}{inside}</primitive>\n"
    )
}

fn primitive(id: &str, kind: &str, parameters: &str) -> String {
    primitive_with(id, kind, parameters, "")
}

fn dummies(ids: &str) -> String {
    ids.split_whitespace().map(|id| primitive(id, "Dummy", "")).collect()
}

fn wrap(tag: &str, id: &str, inside: &[&str]) -> String {
    format!("<{tag} id='{id}'>\n{}</{tag}>\n", inside.concat())
}

fn with(dependent: &str, target: &str, score: &str, more: &str) -> String {
    format!(
        "<rsc_colocation id='{dependent}-with-{target}' rsc='{dependent}' with-rsc='{target}' score='{score}' {more}/>\n"
    )
}

fn order(first: &str, then: &str, more: &str) -> String {
    format!("<rsc_order id='{first}-then-{then}' first='{first}' then='{then}' {more}/>\n")
}

fn cib(resources: &[&str], constraints: &[&str], rest: &str) -> String {
    let (resources, constraints) = (resources.concat(), constraints.concat());
    let nodes = if rest.contains("<nodes>") { "" } else { NODES };
    format!(
        "<cib><configuration>{nodes}{rest}<resources>\n{resources}</resources><constraints>\n{constraints}\
         </constraints></configuration><status/></cib>"
    )
}

/// The result must have no errors, though it may have open questions.
fn import_with(files: &[(&str, &str)], flags: &str) -> Imported {
    let imported = testing::import(files, flags).unwrap_or_else(|error| panic!("{error}"));
    assert!(imported.problems.is_empty(), "{}", imported.text);
    imported
}

fn import(resources: &[&str], constraints: &[&str], rest: &str) -> Imported {
    import_with(&[("cib.xml", &cib(resources, constraints, rest))], FLAGS)
}

fn refusal(text: &str) -> ImportError {
    testing::import(&[("cib.xml", text)], "").unwrap_err()
}

/// The lines of the section with this name.
fn section<'a>(imported: &'a Imported, name: &str) -> Vec<&'a str> {
    let line = format!("name = \"{name}\"");
    let mut sections = imported.text.split("\n\n").map(|section| section.lines().collect::<Vec<_>>());
    sections
        .find(|lines| lines.contains(&line.as_str()))
        .unwrap_or_else(|| panic!("no {name}: {}", imported.text))
}

/// Each line must be in the section; one that starts with `!` must not begin any of its lines.
#[track_caller]
fn expect(imported: &Imported, name: &str, lines: &[&str]) {
    let section = section(imported, name);
    for line in lines.iter().map(|line| line.replace('\'', "\"")) {
        let holds = match line.strip_prefix('!') {
            Some(key) => !section.iter().any(|own| own.starts_with(key)),
            None => section.contains(&line.as_str()),
        };
        assert!(holds, "{name}: {line}\n{}", imported.text);
    }
}

/// The members of each group, in the order of the file.
fn members(imported: &Imported) -> Vec<String> {
    let groups = imported.text.split("\n[[group]]\n").skip(1);
    let of_group = |group: &str| {
        let members = group.split("[[group.resource]]\nname = \"").skip(1);
        members.map(|rest| rest.split('"').next().unwrap()).collect::<Vec<_>>().join(" ")
    };
    groups.map(of_group).collect()
}

#[track_caller]
fn expect_remarks(remarks: &[Remark], parts: &[&str]) {
    for part in parts {
        assert!(remarks.iter().any(|remark| remark.text.contains(part)), "{part}: {remarks:#?}");
    }
}

#[test]
fn the_example_of_the_manual_gives_the_group_that_it_shows() {
    let page = include_str!("../../../../docs/migrate/from-pacemaker.md");
    let block =
        |language: &str| page.split_once(&format!("```{language}\n")).unwrap().1.split_once("```").unwrap().0;
    let text = format!("<cib><configuration>{NODES}{}</configuration></cib>", block("xml"));
    let imported = import_with(&[("cib.xml", &text)], FLAGS);
    let head = imported.text.split_once("\n[[group]]").unwrap().0;
    let shown = tasuki_config::parse(&format!("{head}\n{}", block("toml")), "page").unwrap();
    assert_eq!(imported.config().groups, shown.config.groups);
}

#[test]
fn invalid_values_and_references_are_errors_with_their_line() {
    let slow =
        primitive_with("a", "Dummy", "", "\n<operations><op name='start' timeout='soon'/></operations>");
    let borrowed = primitive_with("a", "Dummy", "", "<meta_attributes id-ref='nowhere'/>");
    for (text, line) in [
        (cib(&[&slow], &[], ""), 3),
        (cib(&[&borrowed], &[], ""), 2),
        (cib(&["<primitive id='a' class='ocf'/>"], &[], ""), 2),
        (cib(&[&dummies("a b")], &[&with("a", "b", "lots", "")], ""), 5),
    ] {
        let error = refusal(&text);
        assert_eq!((error.code, error.at.line), ("TSK-1977", line), "{error}");
    }
}

#[test]
fn a_cib_with_nothing_to_run_is_refused_with_the_reasons() {
    let error = refusal(&cib(&["<bundle id='box'/>"], &[], ""));
    assert!(error.code == "TSK-1980" && error.to_string().contains("bundle box"), "{error}");
    assert_eq!(refusal(&cib(&[&dummies("a")], &[], "<nodes></nodes>")).code, "TSK-1980");
}

#[test]
fn references_and_sets_cannot_multiply_the_input_without_bound() {
    let many = |prefix: &str, count: usize| (0..count).map(|at| format!("{prefix}{at} ")).collect::<String>();
    let groups =
        [wrap("group", "a", &[&dummies(&many("a", 200))]), wrap("group", "b", &[&dummies(&many("b", 200))])];
    assert_eq!(refusal(&cib(&[&groups.concat()], &[&order("a", "b", "")], "")).code, "TSK-1978");
    let defaults =
        format!("<rsc_defaults>{}</rsc_defaults>", meta(&format!("comment={}", "x".repeat(200_000))));
    assert_eq!(refusal(&cib(&[&groups.concat()], &[], &defaults)).code, "TSK-1978");
}

/// Members, a group, clones, a promotable clone, DRBD with a file system, and two that cannot run.
fn every_form() -> String {
    [
        dummies("a b"),
        wrap(
            "group",
            "g",
            &[&primitive("ip", "IPaddr2", "ip=10.1.0.92"), &dummies("c"), &primitive("lb", "azure-lb", "")],
        ),
        wrap("clone", "one", &[&dummies("d")]),
        wrap("clone", "two", &[&primitive("e", "systemd:e", "")]),
        wrap("master", "db", &[&dummies("f")]),
        wrap("master", "ms", &[&primitive("drbd", "drbd", "drbd_resource=r0")]),
        primitive("fs", "Filesystem", "device=/dev/drbd0 directory=/srv fstype=xfs"),
        primitive_with("off", "Dummy", "", &meta("target-role=Stopped")),
        "<bundle id='box'/>".to_owned(),
    ]
    .concat()
}

fn any_constraint() -> impl Strategy<Value = String> {
    let pick = |words: &'static str| prop::sample::select(words.split(',').collect::<Vec<_>>());
    let id = move || pick("a,b,g,ip,c,lb,one,two,db,ms,fs,off,box");
    let roles = pick(",with-rsc-role='Promoted',rsc-role='Promoted'");
    let kinds = pick(
        ",kind='Optional',symmetrical='false',first-action='promote' then-action='start',\
         first-action='stop' symmetrical='false'",
    );
    prop_oneof![
        (id(), id(), pick("INFINITY,-INFINITY,50,-50"), roles)
            .prop_map(|(a, b, score, role)| with(a, b, score, role)),
        (id(), id(), kinds).prop_map(|(first, then, more)| order(first, then, more)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn any_constraints_give_a_valid_file(constraints in prop::collection::vec(any_constraint(), 0..12)) {
        let imported = import(&[&every_form()], &[&constraints.concat()], "");
        for id in ["a", "b", "ip", "c", "lb", "d", "e", "f", "off"] {
            let is_reported = imported.unsupported.iter().any(|one| one.text.starts_with(&format!("{id} is left out")));
            let is_written = imported.text.contains(&format!("\nname = \"{id}\"\n"));
            prop_assert!(is_reported != is_written, "{}: {}", id, imported.text);
        }
    }
}
