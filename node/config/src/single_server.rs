//! Completes a single-server configuration with the sections that only a cluster needs.

use toml::de::{DeTable, DeValue};

use crate::write::text::quoted;

const SINGLE_SERVER_COMMENT: &str =
    "# A single server, not reachable from the network; `tasuki single open` changes that.";

/// Adds what the text omits: the server, its loopback network, and the servers of each group. Invalid TOML is
/// returned unchanged, for the parser to report.
pub(crate) fn complete(text: &str, server: &str) -> String {
    let Ok(root) = DeTable::parse(text) else { return text.to_owned() };
    let has = |key: &str| root.get_ref().contains_key(key);
    let mut completed = with_servers(text, root.get_ref(), server);
    if !completed.ends_with('\n') {
        completed.push('\n');
    }
    let server = quoted(server);
    if !has("cluster") {
        completed += &format!("\n[cluster]\nname = {server}\n");
    }
    if !["network", "server", "heartbeat"].into_iter().any(has) {
        completed += &format!(
            "\n{SINGLE_SERVER_COMMENT}\n[[network]]\nname = \"local\"\nsubnet = \"127.0.0.0/8\"\nuse = \"interconnect\"\n\n\
             [[server]]\nname = {server}\naddresses = {{ local = \"127.0.0.1\" }}\n\n\
             [[heartbeat]]\nkind = \"lan\"\nnetwork = \"local\"\n"
        );
    }
    completed
}

/// Gives each group without `servers` or `server_pools` the one server.
fn with_servers(text: &str, root: &DeTable<'_>, server: &str) -> String {
    let groups = match root.get("group").map(|groups| groups.get_ref()) {
        Some(DeValue::Array(groups)) => groups.iter().collect(),
        _ => Vec::new(),
    };
    let is_header = |line: &str| {
        let line = line.split('#').next().unwrap_or_default();
        line.split_whitespace().collect::<String>() == "[[group]]"
    };
    // Groups in inline syntax are left alone.
    if text.lines().filter(|line| is_header(line)).count() != groups.len() {
        return text.to_owned();
    }
    let has_servers = |group: &DeValue<'_>| match group {
        DeValue::Table(group) => ["servers", "server_pools"].iter().any(|key| group.contains_key(*key)),
        _ => true,
    };
    let mut groups = groups.into_iter();
    let mut completed = String::new();
    for line in text.split_inclusive('\n') {
        completed += line;
        if is_header(line) && !groups.next().is_none_or(|group| has_servers(group.get_ref())) {
            let end = if line.ends_with('\n') { "" } else { "\n" };
            completed += &format!("{end}servers = [{}]\n", quoted(server));
        }
    }
    completed
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::parse;

    #[test]
    fn a_group_is_enough() {
        let text = "[[group]] # ours\nname = \"web\"\n[[group.resource]]\nname = \"app\"\ntype = \"exec\"\n\
                    start = \"/bin/true\"\n[[group]]\nname = \"db\"\nservers = [\"kiki\"]\n\
                    [[group.resource]]\nname = \"base\"\ntype = \"exec\"\nstart = \"/bin/true\"";
        let config = parse(&complete(text, "kiki"), "x.toml").unwrap().config;
        assert_eq!(config.settings.name, "kiki");
        assert_eq!(config.servers[&"kiki".into()].addresses[&"local".into()].to_string(), "127.0.0.1");
        assert!(config.groups.values().all(|group| group.servers == ["kiki".into()]));
    }

    #[test]
    fn explicit_values_in_the_file_are_kept() {
        let whole = include_str!("../tests/three_servers.toml");
        assert_eq!(complete(whole, "kiki"), whole);
        let named = "[cluster]\nname = \"shop\"\ndetect = \"3s\"\n";
        assert_eq!(parse(&complete(named, "kiki"), "").unwrap().config.settings.name, "shop");
        assert_eq!(complete("[[group]", "kiki"), "[[group]", "a mistake keeps its place");
    }
}
