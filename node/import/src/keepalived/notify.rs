//! Converts notify scripts into resources, and mail alerts into `[notify.mail]`.

use super::{Converter, Group, global, tree::Statement};
use crate::Section;

impl<'a> Converter<'a> {
    /// The scripts start after the addresses, in the order in which keepalived calls them.
    pub(super) fn notify_scripts(&mut self, group: &Group<'a>) -> Vec<Section> {
        let mut resources = Vec::new();
        for block in group.blocks() {
            let (master, backup) = (block.find("notify_master"), block.find("notify_backup"));
            if let Some(first) = master.or(backup) {
                let start = master.and_then(|script| self.command(script));
                let stop = backup.and_then(|script| self.command(script));
                if let Some(backup) = backup.filter(|backup| backup.word(2) != first.word(2)) {
                    self.model.note(backup.at.clone(), "`notify_backup` runs as the user of `notify_master`");
                }
                resources.push(self.program(
                    block,
                    first,
                    start.unwrap_or_else(|| vec!["true".into()]),
                    stop,
                ));
            }
            if let Some(script) = block.find("notify")
                && let Some(mut command) = self.command(script)
            {
                // Behind `sh -c LINE`, the arguments have to be passed on.
                if command.get(2).is_some_and(|line| line == script.word(1)) {
                    command[2] += " \"$@\"";
                    command.push("sh".into());
                }
                let (kind, priority) = match block.keyword() {
                    "vrrp_instance" => ("INSTANCE", block.value("priority").unwrap_or("100")),
                    _ => ("GROUP", "0"),
                };
                let on = |state: &str| {
                    let arguments = [kind, block.word(1), state, priority].map(str::to_owned);
                    command.iter().cloned().chain(arguments).collect::<Vec<_>>()
                };
                resources.push(self.program(block, script, on("MASTER"), Some(on("BACKUP"))));
                self.model.unsupported(script.at.clone(), "the calls of `notify` with FAULT and STOP");
            }
        }
        resources
    }

    fn program(
        &mut self,
        owner: &Statement,
        script: &Statement,
        start: Vec<String>,
        stop: Option<Vec<String>>,
    ) -> Section {
        if let Some(unit) = unit(&start, "start")
            && stop.as_ref().is_some_and(|stop| self::unit(stop, "stop").as_ref() == Some(&unit))
        {
            let text = format!("Tasuki starts and stops {unit}; disable it in systemd on every server");
            self.model.note(script.at.clone(), text);
            return self.resource(owner, script, "service", "systemd").with("unit", unit);
        }
        let mut section =
            self.resource(owner, script, "notify", "exec").with("start", shell_words::join(&start));
        if let Some(stop) = stop {
            section.set("stop", shell_words::join(stop));
        }
        if let Some(user) = script.words.get(2).map(String::as_str).or(self.script_user) {
            section.set("user", user);
        }
        if let Some(handover) = tasuki_config::hands_over(&start) {
            section.set("only_configures", true);
            let text = format!(
                "Tasuki cannot stop what `{}` starts; if it must run on one server only, make it a resource",
                handover.command
            );
            self.model.note(script.at.clone(), text);
        }
        let text = "notify scripts become `start` and `stop`, and must now exit with 0: a failed start moves the \
                    group, and a failed stop stops Tasuki on that server. `stop` runs only where the group ran, \
                    before its addresses are removed. What they start through systemd is not stopped if the server \
                    is cut off";
        self.model.note(self.file.at.clone(), text);
        section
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

/// The unit of `systemctl VERB UNIT`.
fn unit(command: &[String], verb: &str) -> Option<String> {
    let [program, own, unit] = command else { return None };
    let name = unit.strip_suffix(".service").unwrap_or(unit);
    (program.rsplit('/').next() == Some("systemctl") && own == verb && !name.contains('.'))
        .then(|| format!("{name}.service"))
}
