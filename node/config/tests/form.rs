//! Forms: input into a field changes that key in the text, and nothing else.

use tasuki_config::{
    form::{Field, FormDocument, Input, SectionKind, SectionRef, listed},
    parse,
};

const SAMPLE: &str = include_str!("three_servers.toml");
/// Inputs that could be read back differently from how they were typed.
const ODD: [&str; 6] =
    ["it's \"x\" <b>&amp;</b>", "two\nlines", "名前 \\ # no comment", "'''", "= [[group]]", "a, b"];

fn now(text: &str) -> FormDocument<'_> {
    FormDocument::read(text).unwrap_or_else(|| panic!("no TOML any more:\n{text}"))
}

fn field(text: &str, section_ref: SectionRef, key: &str) -> Field {
    let found = now(text).fields(section_ref).into_iter().find(|field| field.key == key);
    found.unwrap_or_else(|| panic!("{section_ref} has no {key}"))
}

fn set(text: &str, section_ref: &str, key: &str, typed: &str) -> String {
    let section_ref = section_ref.parse().unwrap();
    now(text).set(section_ref, &field(text, section_ref, key), typed)
}

/// Sample inputs for a field.
fn examples(input: &Input) -> Vec<String> {
    let odd = ODD.map(str::to_owned).to_vec();
    let own = |own: &[&str]| own.iter().map(|text| (*text).to_owned()).collect();
    match input {
        Input::Text => odd,
        Input::Number => own(&["17", "-3", "seventeen"]),
        Input::Flag => own(&["true", "false", "perhaps"]),
        Input::Time => own(&["90s", "soon"]),
        Input::Word(choices) => {
            choices.iter().map(|one| one.word.clone()).chain(["\"another\"".to_owned()]).collect()
        }
        Input::Proposed(_) => own(&["another one", "it's <b>"]),
        Input::Several(_) | Input::Names(_) => vec![listed(["kiki"]), listed(ODD)],
        Input::Command => own(&["sh -c 'a \"b\" <c>'", "#!/bin/sh\necho \"it's\" $1\n", "a\n'''\nb"]),
        Input::Pairs => own(&["A=1", "A=it's\nB=x = \"y\"\n\"a=b\"=\"1\\n2\""]),
        Input::Told => own(&["17", "true", "007", "it's <b>", "two\nlines"]),
        Input::Any => {
            own(&["ipmi", "{ lala = \"x\", momo = { a = 1 } }", "[[\"a\"], [\"b\", \"c\"]]", "\"5\""])
        }
    }
}

/// Sets each field, reads it back, and clears it.
fn each_field_of(text: &str, section_ref: SectionRef) -> usize {
    let fields = now(text).fields(section_ref);
    for field in &fields {
        let before = now(text).set(section_ref, field, "");
        for typed in examples(&field.input) {
            let after = now(&before).set(section_ref, field, &typed);
            assert_eq!(now(&after).value(section_ref, field), typed, "{section_ref} {}:\n{after}", field.key);
            let gone = now(&after).set(section_ref, field, "");
            assert_eq!(gone, before, "{section_ref} {} after {typed:?}", field.key);
        }
    }
    fields.len()
}

#[test]
fn every_field_of_every_type_can_be_set_read_back_and_taken_out() {
    let mut fields = 0;
    for part in SectionKind::ALL {
        let (text, section_ref) = now(SAMPLE).add(part, 0);
        let (text, section_ref) =
            if part.is_single() { (SAMPLE.to_owned(), SectionRef::of(part, 0)) } else { (text, section_ref) };
        fields += each_field_of(&text, section_ref);
        if ![SectionKind::Member, SectionKind::Resource, SectionKind::Monitor].contains(&part) {
            continue;
        }
        let of_type = field(&text, section_ref, "type");
        let (Input::Word(types) | Input::Proposed(types)) = &of_type.input else { panic!("{of_type:?}") };
        assert!(types.len() > 5, "{types:?}");
        for one in types {
            let text = now(&text).set(section_ref, &of_type, &one.word);
            let count = each_field_of(&text, section_ref);
            assert!(count > 3 || one.word.ends_with(':'), "{} has no fields of its own", one.word);
            fields += count;
        }
    }
    assert!(fields > 500, "{fields}");
}

#[test]
fn comments_and_order_are_preserved() {
    for (section_ref, key, typed, old, new) in [
        ("cluster/0", "detect", "2s", "detect = \"1s\"  ", "detect = \"2s\"  "),
        ("server/0", "addresses.public", "10.1.0.90", "public = \"10.1.0.85\"", "public = \"10.1.0.90\""),
        ("group/0", "servers", "lala, kiki", "[\"kiki\", \"lala\"] ", "[\"lala\", \"kiki\"] "),
        ("member/0/2", "wait", "", "wait = false\n", ""),
        ("server/1", "addresses.interconnect", "", ", interconnect = \"192.168.0.2\"", ""),
        ("network/1", "use", "interconnect", "use = \"interconnect\"", "use = \"interconnect\""),
        (
            "member/0/1",
            "environment",
            "PGDATA=/srv/postgres\nLANG=C",
            "postgres\" }",
            "postgres\", LANG = \"C\" }",
        ),
        (
            "member/0/1",
            "on_stop_failure.final",
            "reset",
            "stop_timeout = \"2m\"\n",
            "stop_timeout = \"2m\"\non_stop_failure = { final = \"reset\" }\n",
        ),
    ] {
        assert_eq!(set(SAMPLE, section_ref, key, typed), SAMPLE.replacen(old, new, 1), "{section_ref} {key}");
        assert!(SAMPLE.contains(old), "{old}");
    }
}

#[test]
fn tables_are_changed_however_they_are_written() {
    let dots = "[[server]]\nname = \"a\"\naddresses.x = \"1\"\naddresses.y = \"2\" # here\n";
    let head = "[[server]]\nname = \"a\"\n\n[server.addresses]\nx = \"1\"\ny = \"2\" # here\n";
    let networks = "\n[[network]]\nname = \"x\"\n[[network]]\nname = \"y\"\n[[network]]\nname = \"z\"\n";
    for text in [dots, head].map(|text| format!("{text}{networks}")) {
        let changed = set(&text, "server/0", "addresses.y", "3");
        assert_eq!(changed, text.replace("\"2\" # here", "\"3\" # here"));
        assert_eq!(set(&text, "server/0", "addresses.x", "").matches("\"1\"").count(), 0);
        let more = set(&text, "server/0", "addresses.z", "9");
        let section_ref = "server/0".parse().unwrap();
        let read = |key: &str| now(&more).value(section_ref, &field(&more, section_ref, key));
        assert_eq!(
            ["x", "y", "z"].map(|network| read(&format!("addresses.{network}"))),
            ["1", "2", "9"],
            "{more}"
        );
    }
    let short = "server = [{ name = \"a\" }, { name = \"b\" }]\n";
    assert_eq!(set(short, "server/1", "comment", "x"), short.replace("\"b\"", "\"b\", comment = \"x\""));
    let (more, section_ref) = now(short).add(SectionKind::Server, 0);
    assert_eq!(
        set(&more, &section_ref.to_string(), "name", "c"),
        short.replace("}]", "}, { name = \"c\" }]")
    );
    assert_eq!(now(short).remove("server/0".parse().unwrap()), "server = [{ name = \"b\" }]\n");
    assert_eq!(
        now(short).earlier("server/1".parse().unwrap()),
        "server = [{ name = \"b\" }, { name = \"a\" }]\n"
    );
}

#[test]
fn sections_come_and_go_with_their_comments() {
    let member = SectionRef { part: SectionKind::Member, group: 0, number: 2 };
    let without = now(SAMPLE).remove(member);
    assert!(!without.contains("Keeps running") && !without.contains("database-watch"), "{without}");
    assert!(SAMPLE.starts_with(&without));
    let (more, section_ref) = now(&without).add(SectionKind::Member, 0);
    assert_eq!((section_ref, more.trim_end()), (member, format!("{without}\n[[group.resource]]").as_str()));
    let (more, section_ref) = now(SAMPLE).add(SectionKind::Server, 0);
    assert_eq!(section_ref.to_string(), "server/3");
    assert!(more.contains("192.168.0.3\" }\n\n[[server]]\n\n# In order of priority."), "{more}");

    let first = now(SAMPLE).earlier("heartbeat/1".parse().unwrap());
    let networks =
        [0, 1].map(|number| now(&first).text_of(SectionRef::of(SectionKind::Heartbeat, number), "network"));
    assert_eq!(networks, ["public", "interconnect"]);
    assert_eq!(parse(&first, "").unwrap().config.groups, parse(SAMPLE, "").unwrap().config.groups);
    // The last section has no empty line after it, and no empty line is lost.
    let last = now(SAMPLE.trim_end()).earlier(member);
    assert_eq!(parse(&last, "").unwrap().config, parse(SAMPLE, "").unwrap().config);
}

#[test]
fn a_file_can_begin_with_nothing() {
    let text = set("", "cluster/0", "name", "ours");
    assert_eq!(text, "[cluster]\nname = \"ours\"\n");
    let (text, section_ref) = now(&text).add(SectionKind::Network, 0);
    assert_eq!(
        set(&text, &section_ref.to_string(), "name", "public"),
        "[cluster]\nname = \"ours\"\n\n[[network]]\nname = \"public\"\n"
    );
    assert_eq!(set("[cluster.timing]\nbeat = \"1s\"\n", "cluster/0", "name", "x").matches("name").count(), 1);
}

#[test]
fn each_mistake_belongs_to_its_field() {
    let text = SAMPLE
        .replace("interconnect = \"192.168.0.2\"", "interconnect = \"192.168.0\"")
        .replace("wait = false", "wait = \"no\"")
        .replace("address = \"10.1.0.88\"", "")
        .replace("detect = \"1s\"", "detect = \"soon\"");
    let errors = parse(&text, "").unwrap_err();
    let mut locations: Vec<String> = errors
        .problems()
        .iter()
        .filter_map(|problem| now(&text).belongs(problem))
        .map(|(section_ref, key)| format!("{section_ref} {key}"))
        .collect();
    locations.dedup();
    assert_eq!(
        locations,
        ["cluster/0 detect", "server/1 addresses.interconnect", "member/0/0 address", "member/0/2 wait"],
        "{errors}"
    );
}

#[test]
fn a_value_in_the_wrong_quotes_is_known() {
    let text = "[cluster]\nname = 5\nport = \"29001\"\n";
    let section_ref = "cluster/0".parse().unwrap();
    for (key, right) in [("name", "name = \"5\""), ("port", "port = 29001")] {
        let field = field(text, section_ref, key);
        assert!(now(text).is_misspelt(section_ref, &field), "{key}");
        let value = now(text).value(section_ref, &field);
        let mended = now(text).set(section_ref, &field, &value);
        assert!(mended.contains(right) && !now(&mended).is_misspelt(section_ref, &field), "{mended}");
    }
}

#[test]
fn agent_parameters_have_their_own_fields() {
    let text = "[[resource]]\nname = \"ip\"\ntype = \"ocf:heartbeat:IPaddr2\"\nparameters = { ip = \"10.1.0.9\", nic = \"d0\" }\n";
    let section_ref = SectionRef::of(SectionKind::Resource, 0);
    assert_eq!(now(text).entries(section_ref, "parameters"), ["ip", "nic"]);
    let changed = now(text).set(section_ref, &Field::told("cidr_netmask"), "24");
    assert!(changed.contains(r#"{ ip = "10.1.0.9", nic = "d0", cidr_netmask = 24 }"#), "{changed}");
    assert_eq!(now(&changed).value(section_ref, &Field::told("cidr_netmask")), "24");
    let first = now("[[resource]]\nname = \"x\"\n").set(section_ref, &Field::told("on"), "true");
    assert!(first.contains("parameters = { on = true }"), "{first}");
    assert_eq!(now(&first).set(section_ref, &Field::told("on"), ""), "[[resource]]\nname = \"x\"\n");
}

#[test]
fn the_default_of_a_list_of_names_is_shown_as_it_is_typed() {
    let status = field("[[monitor]]\ntype = \"http\"\n", "monitor/0".parse().unwrap(), "status");
    assert_eq!(status.default, "`200-399`");
}
