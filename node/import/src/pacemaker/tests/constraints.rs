//! Groups, orders, colocations and locations.

use super::*;

const PROMOTED: &str = "with-rsc-role='Promoted'";

pub(super) fn at(resource: &str, node: &str, score: &str) -> String {
    format!("<rsc_location id='{resource}-at-{node}' rsc='{resource}' node='{node}' score='{score}'/>\n")
}

/// Each test is `ATTRIBUTE OPERATION [VALUE]`.
pub(super) fn rule(resource: &str, attributes: &str, tests: &[&str]) -> String {
    let expression = |test: &&str| {
        let words: Vec<&str> = test.split(' ').chain([""]).collect();
        format!("<expression attribute='{}' operation='{}' value='{}'/>", words[0], words[1], words[2])
    };
    let tests: String = tests.iter().map(expression).collect();
    format!(
        "<rsc_location id='{resource}-rule' rsc='{resource}'><rule {attributes}>{tests}</rule></rsc_location>\n"
    )
}

fn resource_set(attributes: &str, ids: &str) -> String {
    let references: String = ids.split(' ').map(|id| format!("<resource_ref id='{id}'/>")).collect();
    format!("<resource_set {attributes}>{references}</resource_set>")
}

#[test]
fn a_group_is_a_sequence_even_with_its_address_last() {
    let inside =
        [primitive("db", "lsb:db", ""), dummies("app"), primitive("ip", "IPaddr2", "ip=10.1.0.92")].concat();
    let imported = import(&[&wrap("group", "shop", &[&inside])], &[], "");
    assert_eq!(members(&imported), ["db app ip"]);
    expect(&imported, "shop", &["servers = ['kiki', 'lala']", "!failback"]);
    expect(&imported, "db", &["type = 'lsb:db'", "depends_on = []"]);
    expect(&imported, "ip", &["depends_on = ['app']"]);

    let imported = import(&[&wrap("group", "shop", &[&meta("ordered=false"), &inside])], &[], "");
    expect(&imported, "ip", &["depends_on = []"]);
}

#[test]
fn colocations_merge_groups_and_orders_sort_their_members() {
    let resources = [
        wrap("group", "late", &[&dummies("c d")]),
        wrap("group", "early", &[&dummies("a b x")]),
        dummies("side other"),
    ];
    let constraints = [
        with("late", "early", "INFINITY", ""),
        order("early", "late", ""),
        with("side", "a", "+INFINITY", ""),
        order("side", "a", "first-action='stop'"),
        order("late", "other", ""),
    ];
    let imported = import(&[&resources.concat()], &[&constraints.concat()], "");
    assert_eq!(members(&imported), ["a b side x c d", "other"]);
    expect(&imported, "c", &["depends_on = ['x']"]);
    expect(&imported, "side", &["depends_on = ['a']"]);
    let dependencies =
        ["start_dependencies = 'hard(global:d) pullup(global:d)'", "stop_dependencies = 'hard(global:d)'"];
    expect(&imported, "other-group", &dependencies);
    assert_eq!(imported.unsupported, []);
}

#[test]
fn sets_and_tags_stand_for_their_resources() {
    let together = format!("<rsc_colocation score='INFINITY'>{}</rsc_colocation>", resource_set("", "a b c"));
    let ordered = format!(
        "<rsc_order>{}{}</rsc_order>",
        resource_set("sequential='false'", "b c"),
        resource_set("", "a")
    );
    let any = format!(
        "<rsc_order id='any'>{}{}</rsc_order>",
        resource_set("require-all='false'", "a b"),
        resource_set("", "d")
    );
    let tags = "<tags><tag id='both'><obj_ref id='a'/><obj_ref id='d'/></tag></tags>";
    let imported =
        import(&[&dummies("a b c d")], &[&together, &ordered, &any, &at("both", "lala", "5")], tags);
    assert_eq!(members(&imported), ["b c a", "d"]);
    expect(&imported, "a", &["depends_on = ['b', 'c']"]);
    for group in ["a-group", "d-group"] {
        expect(&imported, group, &["servers = ['lala', 'kiki']"]);
    }
    expect_remarks(&imported.unsupported, &["constraint any is left out"]);
}

#[test]
fn of_two_opposite_one_way_orders_the_address_stays_up_longest() {
    let operations = "<operations><op name='monitor' interval='15s' role='Master'/><op name='promote' timeout='30'/>\
                      <op name='monitor' interval='16s' role='Slave'/></operations>";
    let database = primitive_with("pg", "pgsqlms", "pgdata=/srv/pg", operations);
    let constraints = [
        with("ip", "ha", "INFINITY", "with-rsc-role='Master'"),
        order("ha", "ip", "first-action='promote' then-action='start' symmetrical='false'"),
        order("ha", "ip", "first-action='demote' then-action='stop' symmetrical='false'"),
    ];
    let old = wrap("master", "ha", &[&database]);
    let new = wrap("clone", "ha", &[&meta("promotable=true notify=true"), &database]);
    for clone in [old, new] {
        let imported =
            import(&[&clone, &primitive("ip", "IPaddr2", "ip=10.1.0.94")], &[&constraints.concat()], "");
        assert_eq!(members(&imported), ["ip pg-promoted"]);
        expect(&imported, "pg", &["cardinality = 'uniform'", "promotable = true", "check_interval = '16s'"]);
        expect(
            &imported,
            "pg-promoted",
            &["of = 'pg'", "check_interval = '15s'", "start_timeout = '30s'", "depends_on = ['ip']"],
        );
        expect_remarks(&imported.notes, &["applies both ways: ip starts before promoted pg", "gives way"]);
        assert_eq!(imported.unsupported, []);
    }
}

#[test]
fn a_finite_colocation_follows_a_role_or_a_clone_only_against_less_stickiness() {
    let resources = [
        wrap("master", "db", &[&dummies("pg")]),
        wrap("clone", "proxies", &[&primitive("proxy", "systemd:haproxy", "")]),
        dummies("a b"),
        primitive_with("sticky", "Dummy", "", &meta("resource-stickiness=500")),
    ];
    let constraints = [
        with("a", "db", "200", PROMOTED),
        with("b", "proxies", "200", ""),
        with("sticky", "db", "200", PROMOTED),
    ];
    let imported = import(&[&resources.concat()], &[&constraints.concat()], "");
    assert_eq!(members(&imported), ["pg-promoted a", "b", "sticky"]);
    expect(&imported, "proxy", &["unit = 'haproxy.service'", "cardinality = 'uniform'"]);
    expect(&imported, "b-group", &["prefer_healthy = ['proxy-runs']"]);
    expect(&imported, "sticky-group", &["start_dependencies = 'attraction(pg-promoted)'"]);
}

#[test]
fn a_group_needs_its_clone_locally_and_shares_its_limits() {
    let resources =
        [wrap("clone", "base", &[&wrap("group", "stack", &[&dummies("low high")])]), dummies("app")];
    let constraints =
        [with("app", "base", "INFINITY", ""), order("base", "app", ""), at("low", "kiki", "-INFINITY")];
    let imported = import(&[&resources.concat()], &[&constraints.concat()], "");
    expect(
        &imported,
        "high",
        &["hosting_members = ['lala']", "start_dependencies = 'hard(low) pullup(low)'"],
    );
    let needs = [
        "servers = ['lala']",
        "start_dependencies = 'hard(low, high) pullup(low, high)'",
        "stop_dependencies = 'hard(low, high)'",
    ];
    expect(&imported, "app-group", &needs);
}

#[test]
fn only_groups_that_all_ban_each_other_are_exclusive() {
    let constraints = [with("a", "b", "-INFINITY", ""), with("c", "d", "-INFINITY", "")];
    let imported = import(&[&dummies("a b c d")], &[&constraints.concat()], "");
    expect(&imported, "a-group", &["exclusive = 'complete'"]);
    expect(&imported, "b-group", &["exclusive = 'complete'", "placement = 'balanced'"]);
    expect(&imported, "c-group", &["!exclusive", "start_dependencies = 'dispersion(d)'"]);
    expect_remarks(&imported.unsupported, &["c only prefers to avoid d"]);
    expect_remarks(&imported.notes, &["Pacemaker runs b and not a"]);
}

#[test]
fn a_group_fails_back_if_its_preference_exceeds_the_stickiness_of_all_its_members() {
    let group = wrap("group", "web", &[&dummies("a b")]);
    let new = |value: &str| {
        format!("<rsc_defaults>{}</rsc_defaults>", meta(&format!("resource-stickiness={value}")))
    };
    for (score, defaults, returns) in [
        ("50", String::new(), true),
        ("150", new("100"), false),
        ("250", new("100"), true),
        ("INFINITY", new("1000"), true),
        ("INFINITY", properties("default-resource-stickiness=INFINITY"), false),
    ] {
        let imported = import(&[&group], &[&at("web", "lala", score)], &defaults);
        expect(
            &imported,
            "web",
            &["servers = ['lala', 'kiki']", if returns { "failback = 'auto'" } else { "!failback" }],
        );
    }
}

#[test]
fn negative_scores_and_opt_in_exclude_servers_but_leftovers_do_not() {
    let leftover = "<rsc_location id='cli-ban-b-on-kiki' rsc='b' node='kiki' score='-INFINITY'/>";
    let imported = import(&[&dummies("a b")], &[&at("a", "kiki", "-1"), leftover], "");
    expect(&imported, "a-group", &["servers = ['lala']"]);
    expect(&imported, "b-group", &["servers = ['kiki', 'lala']"]);
    expect_remarks(&imported.unsupported, &["cli-ban-b-on-kiki"]);

    let imported =
        import(&[&dummies("a b")], &[&at("a", "lala", "0")], &properties("symmetric-cluster=false"));
    expect(&imported, "a-group", &["servers = ['lala']", "!enabled"]);
    expect(&imported, "b-group", &["enabled = false"]);
}

#[test]
fn rules_become_servers_or_conditions_or_are_reported() {
    let site =
        |name: &str, site: &str| format!("<node uname='{name}'>{}</node>", set("instance_attributes", site));
    let nodes = format!("<nodes>{}{}</nodes>", site("kiki", "site=west"), site("lala", "site=East"));
    let resources =
        [wrap("clone", "pings", &[&primitive("ping", "ping", "name=uplink")]), dummies("a b c d e")];
    let constraints = [
        rule("a", "score='100'", &["site eq east"]),
        rule("b", "score='-INFINITY' boolean-op='or'", &["uplink not_defined", "uplink lte 0"]),
        rule("c", "score='-INFINITY'", &["pingd not_defined"]),
        rule("d", "score='-INFINITY'", &["#uname ne lala"]),
        "<rsc_location id='nights' rsc='e'><rule score='-INFINITY'><date_expression/></rule></rsc_location>"
            .to_owned(),
    ];
    let imported = import(&[&resources.concat()], &[&constraints.concat()], &nodes);
    expect(&imported, "a-group", &["servers = ['lala', 'kiki']"]);
    expect(&imported, "b-group", &["require_attributes = 'uplink > 0'"]);
    expect(&imported, "c-group", &["!require_attributes"]);
    expect(&imported, "d-group", &["servers = ['lala']"]);
    expect(&imported, "e-group", &["servers = ['kiki', 'lala']"]);
    expect_remarks(&imported.unsupported, &["no resource here is known to set `pingd`", "constraint nights"]);
}

#[test]
fn what_pacemaker_keeps_stopped_does_not_start() {
    let stopped = |id: &str| primitive_with(id, "Dummy", "", &meta("target-role=stopped"));
    let resources = [
        wrap("group", "whole", &[&stopped("a"), &dummies("b")]),
        wrap("group", "part", &[&dummies("c"), &stopped("d"), &dummies("e")]),
    ];
    let imported = import(&[&resources.concat()], &[], "");
    assert_eq!(members(&imported), ["a b", "c"]);
    expect(&imported, "whole", &["startup = 'manual'"]);
    expect(&imported, "part", &["!startup"]);
    expect_remarks(&imported.unsupported, &["d is left out", "e is left out"]);
}

#[test]
fn what_requires_something_that_is_left_out_is_disabled() {
    let resources = [wrap("clone", "locks", &[&primitive("dlm", "controld", "")]), dummies("needs likes")];
    let constraints = [order("locks", "needs", ""), order("locks", "likes", "kind='Optional'")];
    let imported = import(&[&resources.concat()], &[&constraints.concat()], "");
    expect(&imported, "needs-group", &["enabled = false"]);
    expect(&imported, "likes-group", &["!enabled"]);
    expect_remarks(&imported.unsupported, &["dlm is left out", "needs requires dlm"]);
}

#[test]
fn each_member_of_a_group_opts_in_by_itself() {
    let constraints = [
        at("a", "kiki", "1"),
        at("a", "lala", "0"),
        at("b", "lala", "0"),
        with("b", "a", "INFINITY", ""),
        with("spare", "a", "INFINITY", ""),
    ];
    let imported =
        import(&[&dummies("a b spare")], &[&constraints.concat()], &properties("symmetric-cluster=false"));
    assert_eq!(members(&imported), ["a b"]);
    expect(&imported, "b-group", &["servers = ['lala']", "!enabled", "!startup"]);
    expect_remarks(&imported.unsupported, &["spare is left out"]);
    expect_remarks(&imported.notes, &["b may not run on kiki"]);
}

#[test]
fn a_preference_for_the_promoted_role_is_reported_as_no_promotion_score() {
    let preference = rule("db", "role='Promoted' score='100'", &["#uname eq lala"]);
    let imported = import(&[&wrap("master", "db", &[&dummies("pg")])], &[&preference], "");
    expect_remarks(&imported.notes, &["not added to the agent's promotion score"]);
}
