//! The limits on the size of a configuration, and of the errors about it.

use tasuki_config::{parse, parse_change};

const CLUSTER: &str = r#"
[cluster]
name = "one"

[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = "public"

[[server]]
name = "kiki"
addresses = { public = "10.1.0.85" }

[[heartbeat]]
kind = "lan"
network = "public"
"#;

fn program(section: &str, name: &str) -> String {
    format!("[[{section}]]\nname = \"{name}\"\ntype = \"exec\"\nstart = [\"/bin/true\"]\n")
}

fn group(at: usize) -> String {
    format!("[[group]]\nname = \"g{at}\"\nservers = [\"kiki\"]\n")
}

fn with_instances(counts: &[usize]) -> String {
    let resource = |(at, count)| program("resource", &format!("r{at}")) + &format!("cardinality = {count}\n");
    counts.iter().enumerate().map(resource).fold(CLUSTER.to_owned(), |text, section| text + &section)
}

fn only_error(text: &str) -> String {
    let errors = parse(text, "one.toml").unwrap_err();
    let [problem] = errors.problems() else { panic!("{errors}") };
    format!("{}: {}", problem.code, problem.message)
}

#[test]
fn more_groups_or_resources_than_the_limit_are_refused() {
    let member = |at: usize| program("group.resource", &format!("r{at}"));
    let groups: String = (0..5001).map(|at| group(at) + &member(at)).collect();
    assert_eq!(
        only_error(&format!("{CLUSTER}{groups}")),
        "TSK-1018: 5001 groups are too many for one cluster"
    );
    let members: String = (0..20_001).map(member).collect();
    assert_eq!(
        only_error(&format!("{CLUSTER}{}{members}", group(0))),
        "TSK-1018: 20001 resources are too many for one cluster"
    );
}

#[test]
fn instances_count_as_groups_and_a_larger_stored_configuration_may_keep_its_size() {
    let mut stored = parse(&with_instances(&[1000; 5]), "one.toml").unwrap().config;
    let larger = with_instances(&[1000; 6]);
    assert_eq!(only_error(&larger), "TSK-1018: 6000 groups are too many for one cluster");

    let resource = stored.resources.values().next().unwrap().clone();
    stored.resources.insert("r5".into(), resource);
    parse_change(&larger, "one.toml", Some(&stored)).unwrap();
    parse_change(&with_instances(&[1000; 7]), "one.toml", Some(&stored)).unwrap_err();
}

#[test]
fn an_error_quotes_only_a_part_of_a_huge_line() {
    let long = "襷".repeat(100_000);
    let lines = [
        format!("nested = {}", "[".repeat(400_000)),
        format!("\"{long}\" = 1"),
        format!("[[server]]\nname = \"{long}\""),
    ];
    for line in lines {
        let errors = parse(&format!("{CLUSTER}{line}"), "one.toml").unwrap_err();
        let longest = errors.problems().iter().map(|problem| problem.to_string().len()).max().unwrap();
        assert!(longest < 10_000, "{longest} bytes");
    }
}

#[test]
fn the_mark_stays_under_a_problem_at_the_end_of_a_huge_line() {
    let line = format!("[[server]]\nname = \"lala\"\naddresses = {{{}public = 7 }}", " ".repeat(5000));
    let errors = parse(&format!("{CLUSTER}{line}"), "one.toml").unwrap_err().to_string();
    let lines: Vec<&str> = errors.lines().collect();
    let at = lines.iter().position(|line| line.contains("public = 7")).unwrap();
    let column = |line: &str, mark| line.chars().rev().skip_while(|it| *it != mark).count();
    assert!(lines[at].contains("| …") && lines[at].len() < 300, "{errors}");
    assert_eq!(column(lines[at], '7'), column(lines[at + 1], '^'), "{errors}");
}
