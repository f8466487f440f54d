//! Monitor resources. A conversion that fails returns why the monitor is left out.

use super::{
    Converted,
    element::Element,
    final_action, note_scripts, script, section,
    servers::{Servers, ip_address},
    set_some,
};
use crate::{Kind, Model, Section};

/// Monitors of a service at `ipaddress` and `port`, with their types in the result.
const SERVICES: [(&str, &str); 8] = [
    ("mysqlw", "mysql"),
    ("psqlw", "postgresql"),
    ("sambaw", "samba"),
    ("smtpw", "smtp"),
    ("pop3w", "pop3"),
    ("imap4w", "imap4"),
    ("ftpw", "ftp"),
    ("nfsw", "nfs"),
];

pub(super) fn convert(
    root: Element<'_>,
    servers: &Servers<'_>,
    converted: &Converted<'_>,
    model: &mut Model,
) {
    for element in root.find("monitor").into_iter().flat_map(Element::children) {
        let name = element.name();
        let built_in = match element.tag() {
            "userw" => "the guard, which resets a hung server only with a watchdog (docs/install/guard.md)",
            "mdw" | "mdnw" => "a monitor that every mirrored disk gets, and that only reports",
            "volmgrw" | "azureppw" => "its resource's own health check",
            _ => {
                match monitor(element, servers, converted, model) {
                    Ok(monitor) => model.sections.push(monitor),
                    Err(why) => element.leave_out(model, format!("monitor {name} is left out: {why}")),
                }
                continue;
            }
        };
        for path in ["comment", "target", "relation", "parameters/object", "parameters/devname"] {
            element.skip(path);
        }
        model.note(element.at(), format!("monitor {name} is replaced by {built_in}"));
    }
}

fn monitor(
    element: Element<'_>,
    servers: &Servers<'_>,
    converted: &Converted<'_>,
    model: &mut Model,
) -> Result<Section, String> {
    if element.name().is_empty() {
        return Err("it has no name".to_owned());
    }
    let target = match element.text("target") {
        Some(raw) => {
            Some(converted.resources.get(raw).ok_or_else(|| format!("its target {raw} is not converted"))?)
        }
        None if ["pidw", "fipw"].contains(&element.tag()) => return Err("it has no target".to_owned()),
        None => None,
    };
    let recovers = recovery_target(element, converted)?;
    let name = model.name(Kind::Monitor, element.name());
    let mut monitor = section("[[monitor]]", &name, element);
    set_check(element, &name, &mut monitor, model)?;
    let is_always = element.flag("polling/timing") == Some(false);
    if let Some(target) = target {
        monitor.set("target", target.as_str());
        monitor.set("timing", if is_always { "always" } else { "while_active" });
    }
    set_some(&mut monitor, "interval", element.seconds("polling/interval"));
    set_some(&mut monitor, "timeout", element.seconds("polling/timeout"));
    set_some(&mut monitor, "retries", element.number("polling/reconfirmation"));
    set_some(&mut monitor, "start_delay", element.seconds("firstmonwait"));
    let only = element.all("polling/servers").filter_map(|one| servers.resolve(one.text("name")?, one));
    let only: Vec<String> = only.collect();
    set_some(&mut monitor, "servers", (!only.is_empty()).then_some(only));

    let count = |path: &str| element.number(&format!("emergency/threshold/{path}"));
    let counts = (count("restart"), count("fo2").or_else(|| count("fo")));
    // With the local server as its target, a monitor only has a final action.
    let (restarts, failovers) = if recovers.is_some() { counts } else { (Some(0), Some(0)) };
    monitor.set("recovery.target", recovers.unwrap_or("cluster"));
    set_some(&mut monitor, "recovery.restarts", restarts);
    set_some(&mut monitor, "recovery.failovers", failovers);
    set_some(&mut monitor, "recovery.final", final_action(element, "emergency/action", model));
    Ok(monitor)
}

/// `None` for the local server.
fn recovery_target<'c>(
    element: Element<'_>,
    converted: &'c Converted<'_>,
) -> Result<Option<&'c str>, String> {
    let raw = element.text("relation/name").unwrap_or_default();
    let found = match element.text("relation/type") {
        Some("cls") => return Ok(None),
        // All groups.
        Some("grp") if raw.is_empty() => return Ok(Some("cluster")),
        Some("grp") => converted.groups.get(raw),
        Some("rsc") => converted.resources.get(raw),
        _ => return Err("it has no recovery target".to_owned()),
    };
    found.map(|name| Some(name.as_str())).ok_or_else(|| format!("its recovery target {raw} is not converted"))
}

/// Sets the type, and the keys that it has.
fn set_check(
    element: Element<'_>,
    name: &str,
    monitor: &mut Section,
    model: &mut Model,
) -> Result<(), String> {
    let parameter = |key: &str| element.text(&format!("parameters/{key}"));
    let required = |key: &str| parameter(key).ok_or_else(|| format!("it has no parameters/{key}"));
    let (kind, key, value): (_, _, toml::Value) = match element.tag() {
        "pidw" | "fipw" => {
            monitor.set("type", if element.tag() == "pidw" { "pid" } else { "floating_ip" });
            return Ok(());
        }
        "ipw" => {
            let addresses: Vec<&str> =
                element.all("parameters/list").filter_map(|one| ip_address(one, "ip")).collect();
            if addresses.is_empty() {
                return Err("it has no address".to_owned());
            }
            ("ip", "addresses", addresses.into())
        }
        "genw" => {
            if parameter("sync") == Some("0") || parameter("normalval").is_some_and(|code| code != "0") {
                return Err("a command must exit after each check, and with 0 for success".to_owned());
            }
            let (path, directory) = (required("path")?, format!("monitor.s/{}", element.name()));
            element.skip("parameters/default");
            note_scripts(element, &[path], &directory, model);
            ("exec", "command", script(path, &directory).into())
        }
        "diskw" => ("disk", "device", required("object")?.into()),
        "miiw" => ("nic", "device", required("object")?.into()),
        "psw" => ("process", "program", required("processname")?.into()),
        "httpw" => ("http", "url", url(element).into()),
        "oraclew" => ("oracle", "database", required("database")?.into()),
        tag => {
            let service = SERVICES.iter().find(|(source, _)| *source == tag);
            let (_, kind) = service.ok_or_else(|| format!("the type `{tag}` has no equivalent"))?;
            (*kind, "address", parameter("ipaddress").unwrap_or("127.0.0.1").into())
        }
    };
    monitor.set("type", kind);
    monitor.set(key, value);
    if key == "address" {
        set_some(monitor, "port", element.number("parameters/port"));
    }
    match kind {
        // CLUSTERPRO reports an error only if no address answers.
        "ip" => monitor.set("answers", "any"),
        "process" => set_some(monitor, "least", element.number("parameters/processnum")),
        "mysql" | "postgresql" | "oracle" => set_login(element, name, kind, monitor, model),
        _ => {}
    }
    Ok(())
}

fn url(element: Element<'_>) -> String {
    let scheme = if element.flag("parameters/https") == Some(true) { "https" } else { "http" };
    let host = element.text("parameters/servername").unwrap_or("localhost");
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let port = element.number("parameters/port").map(|port| format!(":{port}")).unwrap_or_default();
    let path = element.text("parameters/requesturi").unwrap_or_default().trim_start_matches('/');
    format!("{scheme}://{host}{port}/{path}")
}

/// The login of a database monitor. The password is replaced by a file that the operator creates.
fn set_login(element: Element<'_>, name: &str, kind: &str, monitor: &mut Section, model: &mut Model) {
    // Tasuki needs no client library, and writes no table.
    for path in ["libraryfullpath", "docreatedrop", "table", "engine", "encrypwd"] {
        element.skip(&format!("parameters/{path}"));
    }
    if kind == "oracle" {
        set_some(monitor, "home", element.text("parameters/oraclehome"));
    }
    let has_password = element.text("parameters/password").is_some();
    let user = element.text("parameters/username").or((kind == "postgresql").then_some("postgres"));
    let Some(user) = user.filter(|_| has_password || kind != "oracle") else {
        return model.note(element.at(), format!("{name} does not log in; the database only has to respond"));
    };
    monitor.set("user", user);
    if kind != "oracle" {
        set_some(monitor, "database", element.text("parameters/database"));
    }
    monitor.set("query", if kind == "oracle" { "SELECT 1 FROM DUAL" } else { "SELECT 1" });
    model.note(element.at(), format!("{name} logs in and runs its `query`; it does not write to a table"));
    if has_password {
        let file = format!("/etc/tasuki/{name}.password");
        model.note(
            element.at(),
            format!("the password of {name} is not copied; write it to {file} on every server"),
        );
        monitor.set("password_file", file);
    }
}
