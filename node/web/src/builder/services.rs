//! Templates of whole services. Each asks for the few values that the draft does not tell, and appends a group with
//! its resources and monitor. A draft without servers also gets its network, servers and heartbeat path.

use std::collections::BTreeMap;

use maud::{Markup, html};
use tasuki_config::form::{FormDocument, SectionKind, names};

use super::{field::words, notes};
use crate::{
    language::{self, msg, t},
    page::Badge,
};

/// The typed answers, by the name of their control.
pub type Answers = BTreeMap<String, String>;

/// The prefix of those names.
pub const ANSWER: &str = "ask ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    Web,
    Postgres,
    Mirrored,
    Program,
}

struct Question {
    key: &'static str,
    label: &'static str,
    about: &'static str,
    default: String,
}

/// The one answer that may be empty.
const WITNESS: &str = "witness";
/// The one answer with several lines.
const MACHINES: &str = "machines";

/// A TOML string.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

/// The names of all sections of a kind.
fn names_of(written: &FormDocument<'_>, kind: SectionKind) -> Vec<String> {
    written.places(kind).into_iter().map(|section| written.name(section)).collect()
}

impl Service {
    pub const ALL: [Self; 4] = [Self::Web, Self::Postgres, Self::Mirrored, Self::Program];

    /// Its value in the form, and the default name of its group.
    pub fn word(self) -> &'static str {
        match self {
            Self::Web => "web",
            Self::Postgres => "db",
            Self::Mirrored => "store",
            Self::Program => "app",
        }
    }

    pub fn of(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|service| service.word() == word)
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Web => t!("Web server"),
            Self::Postgres => t!("PostgreSQL on a mirrored disk"),
            Self::Mirrored => t!("systemd service on a mirrored disk"),
            Self::Program => t!("Any program"),
        }
    }

    fn about(self) -> &'static str {
        match self {
            Self::Web => t!("A floating IP address, a systemd unit and an HTTP health check."),
            Self::Postgres => {
                t!("A floating IP address, a disk on two servers, the database and a health check.")
            }
            Self::Mirrored => t!("A floating IP address, a disk on two servers and a systemd unit."),
            Self::Program => t!("A floating IP address and a supervised process."),
        }
    }

    fn has_mirror(self) -> bool {
        matches!(self, Self::Postgres | Self::Mirrored)
    }

    /// The name of the new group.
    pub fn name(self, written: &FormDocument<'_>, answers: &Answers) -> String {
        self.values(written, answers).remove("name").unwrap_or_default()
    }

    fn questions(self, written: &FormDocument<'_>) -> Vec<Question> {
        let ask =
            |key, label, about, default: &str| Question { key, label, about, default: default.to_owned() };
        let (servers, groups) =
            (names_of(written, SectionKind::Server), names_of(written, SectionKind::Group));
        let numbered = (2..).map(|number| format!("{}{number}", self.word()));
        let name =
            std::iter::once(self.word().to_owned()).chain(numbered).find(|name| !groups.contains(name));
        let mut all = Vec::new();
        if servers.is_empty() {
            all.extend([
                ask(
                    "subnet",
                    msg!("Subnet"),
                    msg!("The network of the servers and their clients, such as `10.1.0.0/24`."),
                    "",
                ),
                ask(
                    MACHINES,
                    msg!("Servers"),
                    msg!("One per line: host name and address, such as `kiki 10.1.0.85`."),
                    "",
                ),
                ask(
                    WITNESS,
                    msg!("Witness"),
                    msg!("Only with two servers: the address of a third machine, which breaks ties."),
                    "",
                ),
            ]);
        }
        all.extend([
            ask("name", msg!("Name"), msg!("The name of the new group."), &name.unwrap_or_default()),
            ask(
                "address",
                msg!("Floating IP address"),
                msg!("An unused address on the clients' network."),
                "",
            ),
        ]);
        let (unit, unit_about) =
            (msg!("systemd unit"), msg!("Installed on every server of the group, and not enabled."));
        all.extend(match self {
            Self::Web => Some(ask("unit", unit, unit_about, "nginx.service")),
            Self::Mirrored => Some(ask("unit", unit, unit_about, "")),
            Self::Program => {
                Some(ask("command", msg!("Command"), msg!("A program that stays in the foreground."), ""))
            }
            Self::Postgres => None,
        });
        if self.has_mirror() {
            if servers.len() > 2 {
                all.push(ask(
                    "pair",
                    msg!("Servers"),
                    msg!("The two servers with a replica."),
                    &servers[..2].join(", "),
                ));
            }
            let (data_about, mount_about, mount) = match self {
                Self::Postgres => (
                    msg!(
                        "On the first server, an ext4 file system with the database. The second server's is overwritten."
                    ),
                    msg!("The data directory is `data` below it, made by `initdb`."),
                    "/srv/postgresql",
                ),
                _ => (
                    msg!("Empty on both servers. It gets a new file system."),
                    msg!("Where the service keeps its data."),
                    "",
                ),
            };
            all.extend([
                ask("data", msg!("Data partition"), data_about, ""),
                ask(
                    "metadata",
                    msg!("Metadata partition"),
                    msg!("At least 10 MB on both servers. It is overwritten."),
                    "",
                ),
                ask("mount", msg!("Mount point"), mount_about, mount),
            ]);
        }
        all
    }

    fn control(self, key: &str) -> String {
        format!("{ANSWER}{} {key}", self.word())
    }

    /// Whether a control belongs to this template's form.
    pub fn asks(self, control: &str) -> bool {
        control.starts_with(&self.control(""))
    }

    fn values(self, written: &FormDocument<'_>, answers: &Answers) -> BTreeMap<&'static str, String> {
        let value = |question: Question| {
            (
                question.key,
                answers.get(&self.control(question.key)).unwrap_or(&question.default).trim().to_owned(),
            )
        };
        self.questions(written).into_iter().map(value).collect()
    }

    /// The sections to append to the draft, and whether every question is answered.
    pub fn sections(self, written: &FormDocument<'_>, answers: &Answers) -> (String, bool) {
        let values = self.values(written, answers);
        let value = |key: &str| values.get(key).map_or("", String::as_str);
        let own = |suffix: &str| quoted(&format!("{}-{suffix}", value("name")));
        let (mut text, mut servers) = match names_of(written, SectionKind::Server) {
            none if none.is_empty() => cluster_sections(value("subnet"), value(MACHINES), value(WITNESS)),
            servers => (String::new(), servers),
        };
        if values.contains_key("pair") {
            servers = names(value("pair"));
        } else if self.has_mirror() {
            servers.truncate(2);
        }
        let servers: Vec<String> = servers.iter().map(|server| quoted(server)).collect();
        text +=
            &format!("\n[[group]]\nname = {}\nservers = [{}]\n", quoted(value("name")), servers.join(", "));
        let resource = |suffix: &str, kind: &str, keys: &[(&str, &str)]| {
            let keys: Vec<String> =
                keys.iter().map(|(key, answer)| format!("{key} = {}\n", quoted(value(answer)))).collect();
            format!("\n[[group.resource]]\nname = {}\ntype = \"{kind}\"\n{}", own(suffix), keys.concat())
        };
        text += &resource("ip", "floating_ip", &[("address", "address")]);
        if self.has_mirror() {
            text += &resource(
                "disk",
                "mirror_disk",
                &[("data", "data"), ("metadata", "metadata"), ("mount", "mount")],
            );
        }
        if self == Self::Postgres {
            text += "initial_mkfs = false\n";
        }
        text += &match self {
            Self::Web | Self::Mirrored => resource("service", "systemd", &[("unit", "unit")]),
            Self::Program => {
                format!("{}wait = false\n", resource("service", "exec", &[("start", "command")]))
            }
            // The draft replaces the two paths with the scripts.
            Self::Postgres => format!(
                "{}user = \"postgres\"\nenvironment = {{ PGDATA = {} }}\n\
                 start = \"scripts/start.sh\"\nstop = \"scripts/stop.sh\"\n",
                resource("service", "exec", &[]),
                quoted(&format!("{}/data", value("mount").trim_end_matches('/')))
            ),
        };
        let address = value("address").split('%').next().unwrap_or_default();
        let url =
            if address.contains(':') { format!("http://[{address}]/") } else { format!("http://{address}/") };
        let check = match self {
            // A server that refuses `/` is alive.
            Self::Web => Some(format!("type = \"http\"\nurl = {}\nstatus = [\"200-499\"]", quoted(&url))),
            Self::Postgres => {
                Some("type = \"postgresql\"\naddress = \"/run/postgresql/.s.PGSQL.5432\"".to_owned())
            }
            Self::Mirrored | Self::Program => None,
        };
        if let Some(check) = check {
            let (name, target) = (own("check"), own("service"));
            text += &format!(
                "\n[[monitor]]\nname = {name}\n{check}\ntarget = {target}\ntiming = \"while_active\"\n\
                 interval = \"10s\"\ntimeout = \"10s\"\nretries = 2\nrecovery = {{ target = {target}, restarts = 1 }}\n"
            );
        }
        (text, values.iter().all(|(key, value)| *key == WITNESS || !value.is_empty()))
    }

    /// The template's questions. `is_refused` marks the missing answers.
    pub fn form(self, written: &FormDocument<'_>, answers: &Answers, is_refused: bool) -> Markup {
        html! {
            p { (self.about()) }
            @for Question { key, label, about, default } in self.questions(written) {
                @let (id, name) = (format!("ask-{key}"), self.control(key));
                @let typed = answers.get(&name);
                @let about_id = format!("{id}-a");
                div.field {
                    label for=(id) { (language::text(label)) @if key == WITNESS { " " small { (t!("(optional)")) } } }
                    @if key == MACHINES {
                        textarea id=(id) name=(name) rows="3" aria-required="true" spellcheck="false" aria-describedby=(about_id) {
                            "\n" (typed.unwrap_or(&default))
                        }
                    } @else {
                        input id=(id) name=(name) value=(typed.unwrap_or(&default)) aria-required=[(key != WITNESS).then_some("true")] spellcheck="false"
                            autocapitalize="off" aria-describedby=(about_id);
                    }
                    div.notes data-notes=(name) {
                        @if is_refused && key != WITNESS && typed.unwrap_or(&default).trim().is_empty() {
                            p role="alert" { (Badge::Bad.says(t!("This value is required."))) }
                        }
                    }
                    small.about id=(about_id) { (words(language::text(about))) }
                }
            }
            p.bar {
                button name="go" value="to cluster" { (t!("Back")) } " "
                button.go name="go" value="apply" { (t!("Add and review")) }
            }
        }
    }

    /// What the template would add to `text`, and the errors that this would cause.
    pub fn preview(self, text: &str, written: &FormDocument<'_>, answers: &Answers) -> Markup {
        let (sections, is_complete) = self.sections(written, answers);
        let (found, _) = notes::read(&format!("{text}\n{sections}"));
        let first_line = text.split('\n').count();
        let errors = found.iter().filter(|note| is_complete && !note.warning && note.line > first_line);
        html! {
            h2 { (t!("The template adds")) }
            pre tabindex="0" { (sections.trim_start()) }
            @for error in errors { p { (Badge::Bad.explains(&error.text)) } }
        }
    }
}

/// The buttons that open the templates.
pub fn chooser() -> Markup {
    html! {
        h2 { (t!("Add a service from a template")) }
        ul.services { @for service in Service::ALL {
            li { button name="go" value={ "service " (service.word()) } { strong { (service.title()) } " " small { (service.about()) } } }
        } }
    }
}

/// The sections of a new cluster on one network, and the names of its servers.
fn cluster_sections(subnet: &str, machines: &str, witness: &str) -> (String, Vec<String>) {
    let mut text = format!(
        "\n[[network]]\nname = \"lan\"\nsubnet = {}\nuse = [\"public\", \"interconnect\"]\n",
        quoted(subnet)
    );
    let mut servers = Vec::new();
    for line in machines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (name, address) = line.split_once(char::is_whitespace).unwrap_or((line, ""));
        text += &format!(
            "\n[[server]]\nname = {}\naddresses = {{ lan = {} }}\n",
            quoted(name),
            quoted(address.trim())
        );
        servers.push(name.to_owned());
    }
    if !witness.is_empty() {
        text += &format!("\n[[witness]]\nname = \"witness\"\naddress = {}\n", quoted(witness));
    }
    (text + "\n[[heartbeat]]\nkind = \"lan\"\nnetwork = \"lan\"\n", servers)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{
        super::{draft::Draft, steps::Step},
        *,
    };

    /// Answers the questions that have no default, and presses the button. Also returns how many those were.
    fn applied(service: Service, text: &str, address: &str) -> (Draft, usize) {
        let answers = BTreeMap::from([
            ("subnet", "10.1.0.0/24"),
            (MACHINES, "kiki 10.1.0.85\r\n\r\nlala\t10.1.0.86\r\nmimi  10.1.0.87"),
            ("address", address),
            ("unit", "redis.service"),
            ("command", "/usr/bin/app --name \"a \\\" b\""),
            ("data", "/dev/sdb2"),
            ("metadata", "/dev/sdb1"),
            ("mount", "/srv/store"),
        ]);
        let questions = service.questions(&FormDocument::read(text).unwrap());
        let open = questions.iter().filter(|question| question.default.is_empty() && question.key != WITNESS);
        let mut typed: Vec<_> =
            open.map(|question| (service.control(question.key), answers[question.key].to_owned())).collect();
        let count = typed.len();
        let form = [("file", text), ("service", service.word()), ("go", "apply")];
        typed.extend(form.map(|(name, value)| (name.to_owned(), value.to_owned())));
        (Draft::read(typed, false), count)
    }

    #[test]
    fn every_template_makes_a_valid_configuration_from_few_answers() {
        let (first, _) = applied(Service::Program, "[cluster]\n", "10.1.0.90");
        for (service, asked, resources) in [
            (Service::Web, 1, 2),
            (Service::Postgres, 3, 3),
            (Service::Mirrored, 5, 3),
            (Service::Program, 2, 2),
        ] {
            for (text, asked, groups) in [("[cluster]\n", asked + 2, 1), (first.text.as_str(), asked, 2)] {
                let (draft, count) = applied(service, text, "10.1.0.91");
                let (found, loaded) = notes::read(&draft.text);
                let config = loaded.unwrap_or_else(|| panic!("{found:#?}\n{}", draft.text)).config;
                assert_eq!(
                    (count, config.groups.len(), draft.step, draft.service),
                    (asked, groups, Step::Finish, None)
                );
                assert_eq!(config.all_resources().count(), resources + 2 * (groups - 1), "{}", draft.text);
            }
        }
    }

    #[test]
    fn a_missing_answer_adds_nothing_and_a_wrong_one_is_shown() {
        let (draft, _) = applied(Service::Web, "[cluster]\n", " ");
        assert_eq!((draft.text.as_str(), draft.service), ("[cluster]\n", Some(Service::Web)));
        let text = applied(Service::Program, "[cluster]\n", "10.1.0.90").0.text;
        let preview = |address: &str| {
            let typed = [("address", address), ("data", "/dev/sdb2"), ("metadata", "/dev/sdb1")];
            let answers: Answers =
                typed.map(|(key, value)| (Service::Postgres.control(key), value.to_owned())).into();
            Service::Postgres.preview(&text, &FormDocument::read(&text).unwrap(), &answers).into_string()
        };
        assert!(!preview("10.1.0.91").contains('✖'), "{}", preview("10.1.0.91"));
        let wrong = preview("<b>\"\n[[server]]");
        assert!(
            wrong.contains('✖') && !wrong.contains("<b>") && !wrong.contains("\n[[server]]\n"),
            "{wrong}"
        );
    }
}
