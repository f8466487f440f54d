//! Templates of whole services: the recipes, and two for any unit or program. Each asks for the few values that the draft does not tell, and appends a group with
//! its resources and monitor. A draft without servers also gets its network, servers and heartbeat path.

use std::collections::BTreeMap;

use maud::{Markup, html};
use tasuki_config::{
    form::{FormDocument, SectionKind, names},
    internal::recipes::{Data, Disk, RECIPES, Recipe, Runs, Values},
};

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
    Recipe(&'static Recipe),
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
    fn all() -> impl Iterator<Item = Self> {
        RECIPES.iter().map(Self::Recipe).chain([Self::Mirrored, Self::Program])
    }

    /// Its value in the form.
    pub fn word(self) -> &'static str {
        match self {
            Self::Recipe(recipe) => recipe.name,
            Self::Mirrored => "store",
            Self::Program => "app",
        }
    }

    pub fn of(word: &str) -> Option<Self> {
        Self::all().find(|service| service.word() == word)
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Recipe(recipe) => recipe.title,
            Self::Mirrored => t!("systemd service on a mirrored disk"),
            Self::Program => t!("Any program"),
        }
    }

    fn about(self) -> &'static str {
        match self {
            Self::Recipe(Recipe { runs: Runs::Replicated, .. }) => {
                t!("A floating IP address on the primary, and a standby on every other server.")
            }
            Self::Recipe(_) if self.has_mirror() => {
                t!("A floating IP address, a disk on two servers, the service and a health check.")
            }
            Self::Recipe(_) => t!("A floating IP address, a systemd unit and a health check."),
            Self::Mirrored => t!("A floating IP address, a disk on two servers and a systemd unit."),
            Self::Program => t!("A floating IP address and a supervised process."),
        }
    }

    fn has_mirror(self) -> bool {
        match self {
            Self::Recipe(recipe) => recipe.data != Data::Optional,
            Self::Mirrored => true,
            Self::Program => false,
        }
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
        let usual = if let Self::Recipe(recipe) = self { recipe.group } else { self.word() };
        let numbered = (2..).map(|number| format!("{usual}{number}"));
        let name = std::iter::once(usual.to_owned()).chain(numbered).find(|name| !groups.contains(name));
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
        let clients =
            ask("clients", msg!("Clients"), msg!("The subnet of the clients, such as `10.1.0.0/24`."), "");
        match self {
            Self::Recipe(Recipe { runs: Runs::Unit(names), .. }) => {
                let usual = names.iter().find(|name| !name.contains('*'));
                all.push(ask("unit", unit, unit_about, usual.unwrap_or(&"")));
            }
            Self::Recipe(Recipe { runs: Runs::NfsServer, .. }) => all.push(clients),
            Self::Recipe(Recipe { runs: Runs::Replicated, .. }) => {
                let about =
                    msg!("The directory of PostgreSQL's programs, such as `/usr/lib/postgresql/17/bin`.");
                all.extend([clients, ask("bindir", msg!("Programs"), about, "")]);
            }
            Self::Mirrored => all.push(ask("unit", unit, unit_about, "")),
            Self::Program => {
                all.push(ask(
                    "command",
                    msg!("Command"),
                    msg!("A program that stays in the foreground."),
                    "",
                ));
            }
        }
        if let Self::Recipe(recipe) = self {
            let usual = recipe.port.map(|port| port.to_string()).unwrap_or_default();
            all.push(ask("port", msg!("Port"), msg!("The TCP port on which the service listens."), &usual));
        }
        if self.has_mirror() {
            if servers.len() > 2 {
                all.push(ask(
                    "pair",
                    msg!("Servers"),
                    msg!("The two servers with a replica."),
                    &servers[..2].join(", "),
                ));
            }
            let data_about = match self {
                Self::Recipe(_) => msg!(
                    "On the first server, an ext4 file system with the service's data. The second server's is overwritten."
                ),
                _ => msg!("Empty on both servers. It gets a new file system."),
            };
            let mount =
                if let Self::Recipe(Recipe { data: Data::Database(usual), .. }) = self { usual } else { "" };
            all.extend([
                ask("data", msg!("Data partition"), data_about, ""),
                ask(
                    "metadata",
                    msg!("Metadata partition"),
                    msg!("At least 10 MB on both servers. It is overwritten."),
                    "",
                ),
                ask("mount", msg!("Mount point"), msg!("Where the service keeps its data."), mount),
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
        let (text, mut servers) = match names_of(written, SectionKind::Server) {
            none if none.is_empty() => cluster_sections(value("subnet"), value(MACHINES), value(WITNESS)),
            servers => (String::new(), servers),
        };
        if values.contains_key("pair") {
            servers = names(value("pair"));
        } else if self.has_mirror() {
            servers.truncate(2);
        }
        let given = Values {
            group: value("name").to_owned(),
            servers,
            address: value("address").to_owned(),
            port: value("port").to_owned(),
            unit: value("unit").to_owned(),
            clients: value("clients").to_owned(),
            bindir: value("bindir").to_owned(),
            network: names_of(written, SectionKind::Network).pop().unwrap_or_else(|| "lan".to_owned()),
            disk: self.has_mirror().then(|| Disk {
                data: value("data").to_owned(),
                metadata: value("metadata").to_owned(),
                directory: value("mount").to_owned(),
                is_prepared: self != Self::Mirrored,
            }),
        };
        let group = [given.group_section(), given.address_member(), given.disk_member()].concat();
        let sections = match self {
            Self::Recipe(recipe) => recipe.sections(&given),
            Self::Mirrored => group + &given.member("service", "systemd", &[("unit", &given.unit)]),
            Self::Program => {
                group + &given.member("service", "exec", &[("start", value("command"))]) + "wait = false\n"
            }
        };
        (text + &sections, values.iter().all(|(key, value)| *key == WITNESS || !value.is_empty()))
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
        ul.services { @for service in Service::all() {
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

    fn recipe(name: &str) -> Service {
        Service::of(name).unwrap()
    }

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
            ("port", "8080"),
            ("clients", "10.1.0.0/24"),
            ("bindir", "/usr/lib/postgresql/17/bin"),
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
            (recipe("nginx"), 1, 2),
            (recipe("mariadb"), 3, 3),
            (recipe("postgresql"), 4, 3),
            (recipe("postgresql-replication"), 3, 3),
            (recipe("nfs"), 5, 4),
            (recipe("container"), 3, 2),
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
        let (draft, _) = applied(recipe("nginx"), "[cluster]\n", " ");
        assert_eq!((draft.text.as_str(), draft.service), ("[cluster]\n", Some(recipe("nginx"))));
        let text = applied(Service::Program, "[cluster]\n", "10.1.0.90").0.text;
        let preview = |address: &str| {
            let typed = [("address", address), ("data", "/dev/sdb2"), ("metadata", "/dev/sdb1")];
            let answers: Answers =
                typed.map(|(key, value)| (recipe("mariadb").control(key), value.to_owned())).into();
            recipe("mariadb").preview(&text, &FormDocument::read(&text).unwrap(), &answers).into_string()
        };
        assert!(!preview("10.1.0.91").contains('✖'), "{}", preview("10.1.0.91"));
        let wrong = preview("<b>\"\n[[server]]");
        assert!(
            wrong.contains('✖') && !wrong.contains("<b>") && !wrong.contains("\n[[server]]\n"),
            "{wrong}"
        );
    }
}
