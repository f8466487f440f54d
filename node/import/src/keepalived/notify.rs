//! Converts notify scripts into resources, and mail alerts into `[notify.mail]`.
//!
//! A member of the group calls the scripts when a server gains or loses the group. keepalived also calls them when it
//! starts and stops, on every server; a uniform resource that the group depends on does that.

use super::{Converter, Group, global, tree::Statement};
use crate::Section;

/// The resources for the scripts of one group.
#[derive(Default)]
pub(super) struct Scripts {
    pub(super) members: Vec<Section>,
    pub(super) uniform: Vec<Section>,
}

/// The call of a script for one state.
struct Call<'a> {
    script: &'a Statement,
    words: Vec<String>,
    user: Option<&'a str>,
}

impl Call<'_> {
    fn line(&self) -> String {
        shell_words::join(&self.words)
    }

    /// keepalived ignores the exit code, and a script often fails where it has nothing to undo.
    fn ignoring_failure(&self, prelude: Option<String>) -> String {
        in_shell(&format!("{}{} || true", prelude.unwrap_or_default(), self.line()))
    }
}

const STATES: [&str; 4] = ["MASTER", "BACKUP", "FAULT", "STOP"];

/// A shell test for whether this server has a floating address, and so is its master. It fails on a booting server, where
/// the group waits for the uniform resources. With direct routing, a backup has the address too, on `lo`.
pub(super) fn master_test(address: &Section) -> Option<String> {
    let device = address.get("device").and_then(|label| label.as_str()?.split(':').next());
    let filter = device.map_or_else(|| "| grep -vw lo".to_owned(), |name| format!("dev {name}"));
    Some(format!("[ -n \"$(ip -o address show to {} {filter})\" ]", address.get("address")?.as_str()?))
}

fn keyword(state: &str) -> String {
    format!("notify_{}", state.to_lowercase())
}

impl<'a> Converter<'a> {
    pub(super) fn notify_scripts(&mut self, group: &Group<'a>) -> Scripts {
        let mut scripts = Scripts::default();
        for block in group.blocks() {
            let named = STATES.map(|state| self.call(block, &keyword(state)));
            let generic = STATES.map(|state| self.generic_call(block, state));
            for [master, backup, fault, stop] in [named, generic] {
                if let Some(service) = self.service(block, master.as_ref(), backup.as_ref()) {
                    scripts.members.push(service);
                    let others =
                        |call: &Call<'a>| backup.as_ref().is_none_or(|backup| backup.words != call.words);
                    scripts.members.extend(self.member(block, None, None, fault.filter(others).as_ref()));
                    scripts.uniform.extend(self.uniform(block, None, stop.filter(others).as_ref()));
                } else {
                    scripts.members.extend(self.member(
                        block,
                        master.as_ref(),
                        backup.as_ref(),
                        fault.as_ref(),
                    ));
                    scripts.uniform.extend(self.uniform(block, backup.as_ref(), stop.as_ref()));
                }
            }
        }
        scripts
    }

    fn call(&mut self, block: &'a Statement, keyword: &str) -> Option<Call<'a>> {
        let script = block.find(keyword)?;
        let user = script.words.get(2).map(String::as_str).or(self.script_user);
        Some(Call { script, words: self.command(script)?, user })
    }

    /// `notify`, with keepalived's four arguments.
    fn generic_call(&mut self, block: &'a Statement, state: &str) -> Option<Call<'a>> {
        let mut call = self.call(block, "notify")?;
        // Behind `sh -c LINE`, the arguments have to be passed on.
        if call.words.get(2).is_some_and(|line| line == call.script.word(1)) {
            call.words[2] += " \"$@\"";
            call.words.push("sh".into());
        }
        let (kind, priority) = match block.keyword() {
            "vrrp_instance" => ("INSTANCE", super::priority(block)),
            _ => ("GROUP", "0"),
        };
        call.words.extend([kind, block.word(1), state, priority].map(str::to_owned));
        Some(call)
    }

    /// A `systemd` resource, if the two scripts only start and stop one unit.
    fn service(
        &mut self,
        block: &Statement,
        master: Option<&Call<'a>>,
        backup: Option<&Call<'a>>,
    ) -> Option<Section> {
        let (master, stopped) = (master?, unit(&backup?.words, "stop")?);
        let unit = unit(&master.words, "start").filter(|unit| *unit == stopped)?;
        let text = format!("Tasuki starts and stops {unit}; disable it in systemd on every server");
        self.model.note(master.script.at.clone(), text);
        Some(self.resource(block, master.script, "service", "systemd").with("unit", unit))
    }

    fn member(
        &mut self,
        block: &Statement,
        master: Option<&Call<'a>>,
        backup: Option<&Call<'a>>,
        fault: Option<&Call<'a>>,
    ) -> Option<Section> {
        let first = master.or(backup).or(fault)?;
        if let Some(backup) = backup.filter(|backup| backup.user != first.user) {
            let text =
                "on a server that loses the group, `notify_backup` runs as the user of `notify_master`";
            self.model.note(backup.script.at.clone(), text);
        }
        let mut stop = backup.map(Call::line);
        if let Some(fault) = fault.filter(|fault| self.shares_user(fault, first)) {
            let text = format!(
                "some calls of `{}` for FAULT: it runs when a failure moves the group away, but not on a backup, \
                 nor on a server that is cut off. Demote the service in the script for BACKUP",
                fault.script.keyword()
            );
            self.model.unsupported(fault.script.at.clone(), text);
            if stop != Some(fault.line()) {
                let then = stop.as_deref().unwrap_or("true");
                stop = Some(in_shell(&format!(
                    "case $CLP_FACTOR in GROUPFAILOVER) {};; esac; {then}",
                    fault.line()
                )));
            }
        }
        let text = "on the group's server, the scripts for MASTER and BACKUP must exit with 0: a failed `start` moves \
                    the group, and a failed `stop` stops Tasuki there. `stop` runs before the addresses are removed, \
                    and ends the processes that the scripts have left. Make a service that must not run twice a resource";
        self.model.note(self.file.at.clone(), text);
        Some(self.program(block, first, "notify", master.map(Call::line), stop))
    }

    fn uniform(
        &mut self,
        block: &Statement,
        backup: Option<&Call<'a>>,
        stop: Option<&Call<'a>>,
    ) -> Option<Section> {
        let first = backup.or(stop)?;
        let stop = stop.filter(|stop| self.shares_user(stop, first));
        let skip = self.master_test.as_ref().map(|test| format!("{test} && exit"));
        let at_restart = skip.as_ref().map(|skip| format!("case $CLP_FACTOR in *RESTART) {skip};; esac; "));
        let start = backup.map(|call| call.ignoring_failure(skip.map(|skip| skip + "; ")));
        let stop = stop.map(|call| call.ignoring_failure(at_restart));
        let section = self.program(block, first, "backup", start, stop);
        let text = "like keepalived, each server runs the script for BACKUP when it starts, and that for STOP when it \
                    stops. While keepalived still runs, give each [[resource]] `auto_start = \"never\"`. Its commands \
                    recognise a master by its address, with `ip`: keep them in step with its group. Stop groups that \
                    share one service before you add or restart it";
        self.model.note(first.script.at.clone(), text);
        Some(Section { header: "[[resource]]", ..section }.with("cardinality", "uniform"))
    }

    /// Reports a call that cannot be in the resource of `first`.
    fn shares_user(&mut self, call: &Call<'a>, first: &Call<'a>) -> bool {
        if call.user != first.user {
            let text = format!(
                "`{}` is not called: its user is not that of `{}`",
                call.script.keyword(),
                first.script.keyword()
            );
            self.model.unsupported(call.script.at.clone(), text);
        }
        call.user == first.user
    }

    fn program(
        &mut self,
        block: &Statement,
        first: &Call<'a>,
        suffix: &str,
        start: Option<String>,
        stop: Option<String>,
    ) -> Section {
        let mut section = self
            .resource(block, first.script, suffix, "exec")
            .with("start", start.as_deref().unwrap_or("true"));
        if let Some(stop) = stop {
            section.set("stop", stop);
        }
        if let Some(user) = first.user {
            section.set("user", user);
        }
        // No process is expected, and the guard runs `stop` at lease expiry even if there is one.
        section.with("only_configures", true)
    }

    /// keepalived sends mail only with `smtp_alert`.
    pub(super) fn mail(&mut self, groups: &[Group<'a>]) {
        let file = self.file;
        let lists = file.entries("global_defs").filter(|one| one.keyword() == "notification_email");
        let to: Vec<String> =
            lists.flat_map(|list| &list.block).flat_map(|entry| entry.words.clone()).collect();
        let switches = groups.iter().flat_map(Group::blocks).map(|block| block.find("smtp_alert"));
        let mut switches =
            switches.chain(["smtp_alert", "smtp_alert_vrrp"].map(|it| global(file, it))).flatten();
        let alert = switches.find(|switch| !matches!(switch.word(1), "off" | "false" | "no"));
        let (server, from) = (global(file, "smtp_server"), global(file, "notification_email_from"));
        let (Some(server), Some(from), Some(_), false) = (server, from, alert, to.is_empty()) else {
            if let Some(first) =
                server.or(from).or(alert).or(to.first().and(global(file, "notification_email")))
            {
                let text =
                    "mail, which needs `smtp_alert`, a server, a sender and a recipient; see [notify.mail]";
                self.model.unsupported(first.at.clone(), text);
            }
            return;
        };
        let mut section = Section::new("[notify.mail]").origin(&server.at).with("server", server.word(1));
        if let Some(port) = server.words.get(2).and_then(|port| self.parse::<u16>(server, port, "a port")) {
            section.set("port", u32::from(port));
        }
        self.model.sections.push(section.with("tls", "never").with("from", from.word(1)).with("to", to));
    }
}

fn in_shell(line: &str) -> String {
    shell_words::join(["sh", "-c", line])
}

/// The unit of `systemctl VERB UNIT`.
fn unit(command: &[String], verb: &str) -> Option<String> {
    let [program, own, unit] = command else { return None };
    let name = unit.strip_suffix(".service").unwrap_or(unit);
    (program.rsplit('/').next() == Some("systemctl") && own == verb && !name.contains('.'))
        .then(|| format!("{name}.service"))
}
