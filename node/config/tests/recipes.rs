//! Every recipe makes a valid configuration, and the manual shows what the recipes say.

use tasuki_config::{
    Code,
    internal::recipes::{Data, Disk, RECIPES, Recipe, Runs, Values},
    parse,
};

const CLUSTER: &str = include_str!("../../../deploy/samples/three-servers.toml");
const PAGE: &str = include_str!("../../../docs/services/recipes.md");

fn example(recipe: &Recipe) -> Values {
    let disk = |directory: &str| Disk {
        data: "/dev/sdb2".into(),
        metadata: "/dev/sdb1".into(),
        directory: directory.into(),
        is_prepared: true,
    };
    Values {
        group: "shop".into(),
        servers: vec!["kiki".into(), "lala".into()],
        address: "10.1.0.89".into(),
        port: recipe.port.unwrap_or(8080).to_string(),
        unit: "mariadb.service".into(),
        clients: "10.1.0.0/24".into(),
        bindir: "/usr/lib/postgresql/15/bin".into(),
        network: "interconnect".into(),
        disk: match recipe.data {
            Data::Optional => None,
            Data::Files => Some(disk("/srv/files")),
            Data::Database(directory) => Some(disk(directory)),
        },
    }
}

#[test]
fn every_recipe_is_valid_and_checks_its_service() {
    for recipe in &RECIPES {
        let text = format!("{CLUSTER}{}", recipe.sections(&example(recipe)));
        let loaded = parse(&text, recipe.name).unwrap_or_else(|errors| panic!("{errors}"));
        // The manual says that the OCF agents of NFS need a longer `guard_budget`.
        let expected = Vec::from_iter((recipe.runs == Runs::NfsServer).then_some(Code::SlowAgent));
        assert_eq!(Vec::from_iter(loaded.warnings.iter().map(|it| it.code)), expected, "{}", recipe.name);
        let has_check = loaded.config.monitors.contains_key(&"shop-answers".into());
        assert_eq!(has_check, recipe.runs != Runs::Replicated, "{}", recipe.name);
    }
}

#[test]
fn a_value_cannot_add_a_key() {
    let text = "1\"\n[[server]]\nname = \"x".to_owned();
    for recipe in &RECIPES {
        let values =
            Values { port: text.clone(), unit: text.clone(), clients: text.clone(), ..example(recipe) };
        assert!(!recipe.sections(&values).contains("\n[[server]]"), "{}", recipe.name);
    }
}

#[test]
fn the_manual_has_a_row_for_each_recipe_and_the_sections_of_mariadb() {
    let code = |text: &str| format!("`{text}`");
    for recipe in &RECIPES {
        let unit = match recipe.runs {
            Runs::Unit([]) => code("--unit"),
            Runs::Unit(names) => names.iter().map(|name| code(name)).collect::<Vec<_>>().join(" or "),
            Runs::NfsServer | Runs::Replicated => "none".to_owned(),
        };
        let directory = match recipe.data {
            Data::Optional => "none".to_owned(),
            Data::Files => code("--directory"),
            Data::Database(directory) => code(directory),
        };
        let check = if recipe.check.is_empty() { "built in".to_owned() } else { code(recipe.check) };
        let port = recipe.port.map_or_else(|| code("--port"), |port| port.to_string());
        let row = format!("| `{}` | {unit} | {directory} | {check} | {port} |", recipe.name);
        assert!(PAGE.contains(&row), "docs/services/recipes.md lacks {row}");
    }
    let mariadb = Recipe::named("mariadb").unwrap();
    let block = format!("```toml{}```", mariadb.sections(&example(mariadb)));
    assert!(PAGE.contains(&block), "docs/services/recipes.md lacks\n{block}");
}
