//! Resources of the type `lsb:NAME`.

use std::path::Path;

use tasuki_config::{Loaded, parse, to_toml};
use tasuki_core::{
    config::ResourceKind,
    registry::{Level, level},
    types::Call,
};

const BEGINNING: &str = r#"
[cluster]
name = "manual"

[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = ["public", "interconnect"]

[[heartbeat]]
kind = "lan"
network = "public"

[[server]]
name = "kiki"
addresses = { public = "10.1.0.85" }

[[group]]
name = "files"
servers = ["kiki"]
"#;

/// The manual's example, with another type.
fn example(type_name: &str) -> Result<Loaded, String> {
    let page = include_str!("../../../docs/services/lsb.md");
    let text = page.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    parse(&format!("{BEGINNING}{}", text.replace("lsb:vsftpd", type_name)), "lsb.toml")
        .map_err(|errors| errors.to_string())
}

fn kind(loaded: &Loaded) -> &ResourceKind {
    &loaded.config.groups[&"files".into()].resources[&"ftp".into()].kind
}

#[test]
fn an_init_script_round_trips_and_needs_level_14() {
    let loaded = example("lsb:vsftpd").unwrap();
    assert_eq!(parse(&to_toml(&loaded.config), "").unwrap().config, loaded.config);
    assert_eq!(level::of_config(&loaded.config), Level::MAINTENANCE);
    let programs = kind(&loaded).programs(&"ftp".into(), Call::Check).unwrap();
    assert_eq!(programs.check.as_ref().unwrap().command, ["/etc/init.d/vsftpd", "status"]);
}

#[test]
fn status_codes_follow_the_lsb() {
    let loaded = example("lsb:vsftpd").unwrap();
    let (running, stopped, unknown) = (0, 1, 3);
    assert_eq!(
        [0, 1, 2, 3, 4, 150].map(|code| kind(&loaded).check_code(code)),
        [running, stopped, stopped, stopped, unknown, 150]
    );
}

#[test]
fn a_script_must_be_named_and_installed() {
    for wrong in ["lsb", "lsb:", "lsb:..", "lsb:../passwd", "lsb:/etc/init.d/vsftpd"] {
        let refused = example(wrong).unwrap_err();
        assert!(refused.contains("TSK-1020") && refused.contains("write lsb:NAME"), "{refused}");
    }
    let refused =
        example("lsb:no-such-script").unwrap().check_scripts(Path::new("/")).unwrap_err().to_string();
    assert!(refused.contains("TSK-1016") && refused.contains("/etc/init.d/no-such-script"), "{refused}");
}
