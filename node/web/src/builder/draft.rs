//! A configuration being edited. Applies the submitted fields to the text, then the action of the pressed
//! button. While the text is not valid TOML, field edits stay pending in the form.

use std::collections::BTreeMap;

use tasuki_config::form::{Field, FormDocument, Input, SectionKind, SectionRef, listed, names};

use super::{
    scripts::{self, Template},
    services::{ANSWER, Answers, Service},
    steps::Step,
};

/// The submitted form fields, in order.
pub type FormPairs = Vec<(String, String)>;

/// The action of a button, after the fields have been applied to the text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ButtonAction {
    #[default]
    Stay,
    /// Download the text as a file.
    Take,
    /// Save or push the text.
    Finish,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Draft {
    /// The configuration file: the single source of truth.
    pub text: String,
    pub step: Step,
    /// The template whose questions are shown instead of the step.
    pub service: Option<Service>,
    pub answers: Answers,
    /// The template was not added for that reason.
    pub lacks_answers: bool,
    /// The text has just been saved or pushed.
    pub is_saved: bool,
    /// The expanded section, in a long list.
    pub open: Option<SectionRef>,
    /// The resource that the page edits alone, without the steps and the file, by its name when the edit began. Its
    /// section stays open.
    pub only: Option<String>,
    /// The open section has just been added.
    pub is_new: bool,
    /// Field edits that are pending because the text is not valid TOML.
    pub waiting: FormPairs,
    /// Edited scripts, by path relative to the configuration file.
    pub scripts: BTreeMap<String, String>,
    /// The names that references still use for renamed sections whose new names are empty or taken.
    old_names: BTreeMap<SectionRef, String>,
    /// A digest of the state that the page was rendered from: see `deliver` and `alone`.
    pub seen: String,
    pub wish: ButtonAction,
}

/// The name of a form control. The prefix `was` marks the value that the page was rendered with.
pub fn name(prefix: &str, section: SectionRef, key: &str) -> String {
    format!("{prefix} {section} {key}")
}

/// Converts the browser's line endings to LF.
fn normalize_newlines(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

impl Draft {
    pub fn new(text: String, seen: String) -> Self {
        Self { text, seen, ..Self::default() }
    }

    /// Opens one resource alone, if the text has a section for it.
    pub fn edit_only(&mut self, resource: &str) {
        let Some(written) = FormDocument::read(&self.text) else { return };
        let mut sections = Step::Resources.parts().iter().flat_map(|kind| written.places(*kind));
        self.open = sections.find(|section| written.name(*section) == resource);
        self.only = self.open.map(|_| resource.to_owned());
        self.step = Step::Resources;
    }

    /// The section of the resource that the page edits alone.
    pub fn only_section(&self) -> Option<SectionRef> {
        self.open.filter(|_| self.only.is_some())
    }

    /// Builds the draft from a submitted form. `has_script_dir`: there is a directory for scripts.
    pub fn read(typed: FormPairs, has_script_dir: bool) -> Self {
        let typed: FormPairs =
            typed.into_iter().map(|(name, value)| (name, normalize_newlines(&value))).collect();
        let one =
            |wanted: &str| typed.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.clone());
        let mut draft = Self {
            text: one("file").unwrap_or_default(),
            step: one("step").and_then(|text| Step::of(&text)).unwrap_or_default(),
            open: one("open").and_then(|section| section.parse().ok()),
            only: one("only"),
            seen: one("seen").unwrap_or_default(),
            service: one("service").and_then(|word| Service::of(&word)),
            answers: typed.iter().filter(|(name, _)| name.starts_with(ANSWER)).cloned().collect(),
            ..Self::default()
        };
        for (name, value) in &typed {
            if let Some(path) = name.strip_prefix("script ").filter(|path| scripts::is_beside(path)) {
                draft.scripts.insert(path.to_owned(), value.clone());
            }
        }
        if FormDocument::read(&draft.text).is_some() {
            draft.apply_fields(&typed, has_script_dir);
        } else {
            let of_field = |name: &str| ["now ", "was ", "called "].iter().any(|text| name.starts_with(text));
            draft.waiting = typed.iter().filter(|(name, _)| of_field(name)).cloned().collect();
        }
        match one("go").unwrap_or_default().as_str() {
            "apply" => draft.add_service(),
            button => draft.press(button),
        }
        draft
    }

    /// Appends the open template's sections, if all its questions are answered.
    fn add_service(&mut self) {
        let (Some(service), Some(written)) = (self.service, FormDocument::read(&self.text)) else { return };
        let (sections, true) = service.sections(&written, &self.answers) else {
            self.lacks_answers = true;
            return;
        };
        let (cluster, name) =
            (SectionRef::of(SectionKind::Cluster, 0), service.name(&written, &self.answers));
        let is_unnamed = written.name(cluster).is_empty();
        self.text = format!("{}\n{sections}", self.text.trim_end());
        if is_unnamed {
            self.fill(cluster, "name", &name);
        }
        self.answers.clear();
        self.go_to_step(Step::Finish);
    }

    /// Sets one field of a section.
    fn fill(&mut self, section: SectionRef, key: &str, value: &str) {
        let fields =
            FormDocument::read(&self.text).map(|written| written.fields(section)).unwrap_or_default();
        if let Some(field) = fields.iter().find(|field| field.key == key) {
            self.set(section, field, "", value);
        }
    }

    /// The button that leads to what the page shows.
    pub fn view(&self) -> String {
        match self.service {
            Some(service) => format!("service {}", service.word()),
            None => format!("to {}", self.step.word()),
        }
    }

    /// Applies the changed fields to the text.
    fn apply_fields(&mut self, typed: &FormPairs, has_script_dir: bool) {
        let key = |name: &str, prefix: &str| {
            let (section, key) = name.strip_prefix(prefix)?.split_once(' ')?;
            Some((section.parse::<SectionRef>().ok()?, key.to_owned()))
        };
        let mut was: BTreeMap<SectionRef, BTreeMap<String, &str>> = BTreeMap::new();
        let mut now: BTreeMap<(SectionRef, String), Vec<&str>> = BTreeMap::new();
        let mut templates: BTreeMap<(SectionRef, String), Template> = BTreeMap::new();
        let mut called: BTreeMap<SectionRef, &str> = BTreeMap::new();
        for (name, value) in typed {
            if let Some((section, _)) = key(name, "called ") {
                called.insert(section, value);
            } else if let Some((section, key)) = key(name, "was ") {
                was.entry(section).or_default().insert(key, value);
            } else if let Some(field) = key(name, "now ") {
                now.entry(field).or_default().push(value);
            } else if let Some(field) = key(name, "template ") {
                templates.extend(Template::of(value).map(|template| (field, template)));
            }
        }
        for (section, was) in was {
            let Some(written) = FormDocument::read(&self.text) else { return };
            let name = was.get("name").copied().unwrap_or_default();
            let there = locate_section(&written, section, name);
            let typed = now.get(&(section, "name".to_owned())).and_then(|typed| typed.first().copied());
            let parameters = was.keys().filter_map(|key| key.strip_prefix("parameters.")).map(Field::told);
            for field in written.fields(there).into_iter().chain(parameters) {
                let Some(was) = was.get(&field.key) else { continue };
                let values = now.remove(&(section, field.key.clone())).unwrap_or_default();
                let value = match field.input {
                    Input::Several(_) => ticked_values(values, was),
                    _ => values.first().map_or_else(String::new, |value| (*value).to_owned()),
                };
                let value = match templates.get(&(section, field.key.clone())) {
                    Some(template) => self.begin_script(*template, name, &field, has_script_dir),
                    None => value,
                };
                self.set(there, &field, was, &value);
            }
            // A name that was edited in the text itself is not propagated.
            if let Some(called) =
                called.get(&section).filter(|called| typed != Some(name) || **called != name)
            {
                self.update_references(there, called);
            }
        }
    }

    /// Updates the references to a renamed section, or defers that until the new name is usable.
    fn update_references(&mut self, section: SectionRef, called: &str) {
        let Some(written) = FormDocument::read(&self.text) else { return };
        if called.is_empty() || written.name(section) == called {
            return;
        }
        match written.followed(section, called) {
            Some(text) => self.text = text,
            None => _ = self.old_names.insert(section, called.to_owned()),
        }
    }

    /// The name that references use for this section.
    pub fn called<'a>(&'a self, section: SectionRef, name: &'a str) -> &'a str {
        self.old_names.get(&section).map_or(name, String::as_str)
    }

    /// Writes a field only if it changed in the form, so that direct edits of the text survive.
    fn set(&mut self, section: SectionRef, field: &Field, was: &str, value: &str) {
        let Some(written) = FormDocument::read(&self.text) else { return };
        let odd = || written.is_misspelt(section, field) && written.value(section, field) == value;
        if value != was || odd() {
            let is_name = field.key == "name" && written.has(section, "name");
            let text = match value {
                "" if is_name => written.unnamed(section),
                _ => written.set(section, field, value),
            };
            self.text = text;
            if section.part == SectionKind::Fence {
                self.suggest_fence_action(section, &field.key, was, value);
            }
        }
    }

    /// A new device that cuts the power reboots. The key's default is `off`, for the sake of stored configurations.
    fn suggest_fence_action(&mut self, section: SectionRef, key: &str, was: &str, value: &str) {
        let Some(written) = FormDocument::read(&self.text) else { return };
        let action = match (key, was, value) {
            ("kind", "", "agent" | "script") if !written.has(section, "action") => "reboot",
            ("kind", _, "reservation" | "watchdog") | ("fabric", _, "true") => "",
            _ => return,
        };
        if let Some(field) = written.fields(section).iter().find(|field| field.key == "action") {
            self.text = written.set(section, field, action);
        }
    }

    /// Creates a script from a template: in its own file, or inline if there is no directory for scripts.
    fn begin_script(
        &mut self,
        template: Template,
        name: &str,
        field: &Field,
        has_script_dir: bool,
    ) -> String {
        if !has_script_dir {
            return template.text().to_owned();
        }
        let path = scripts::path_for(name, &field.key);
        self.scripts.entry(path.clone()).or_insert_with(|| template.text().to_owned());
        path
    }

    fn press(&mut self, button: &str) {
        let (verb, about) = button.split_once(' ').unwrap_or((button, ""));
        let section = about.parse::<SectionRef>();
        match (verb, section) {
            ("next", _) => self.go_to_step(self.step.next()),
            ("back", _) => self.go_to_step(self.step.back()),
            ("to", _) => self.go_to_step(Step::of(about).unwrap_or(self.step)),
            ("service", _) => self.service = Service::of(about),
            ("take", _) => self.wish = ButtonAction::Take,
            ("finish", _) => self.wish = ButtonAction::Finish,
            ("open", Ok(section)) => {
                self.only.take_if(|_| self.open != Some(section));
                self.go_to_step(Step::with(section.part));
                self.open = Some(section);
            }
            (_, Ok(section)) => {
                let Some(written) = FormDocument::read(&self.text) else { return };
                // These buttons renumber the sections.
                self.old_names.clear();
                let text = match verb {
                    "add" => {
                        let (text, section) = written.add(section.part, section.group);
                        (self.open, self.is_new) = (Some(section), true);
                        text
                    }
                    "remove" => {
                        self.open = None;
                        written.remove(section)
                    }
                    "earlier" => {
                        let before = SectionRef { number: section.number.saturating_sub(1), ..section };
                        self.open = self.open.map(|open| if open == section { before } else { open });
                        written.earlier(section)
                    }
                    _ => return,
                };
                self.text = text;
            }
            ("drop", Err(())) => {
                // A key that has no form field.
                let Some((section, key)) = about.split_once(' ') else { return };
                let (Ok(section), Some(written)) = (section.parse(), FormDocument::read(&self.text)) else {
                    return;
                };
                self.text = written.without(section, key);
            }
            _ => {}
        }
    }

    fn go_to_step(&mut self, step: Step) {
        self.service = None;
        if step != self.step {
            (self.step, self.open) = (step, self.only_section());
        }
    }

    /// Whether a section's form is expanded. Short lists are expanded entirely.
    pub fn is_open(&self, section: SectionRef, count: usize) -> bool {
        let few = match section.part {
            SectionKind::Member | SectionKind::Resource | SectionKind::Monitor => 1,
            _ => 4,
        };
        count <= few || self.open == Some(section)
    }
}

/// The ticked values. Keeps the old value if only the order differs.
fn ticked_values(ticked: Vec<&str>, was: &str) -> String {
    let mut before = names(was);
    let mut now: Vec<String> = ticked.iter().map(|value| (*value).to_owned()).collect();
    before.sort();
    now.sort();
    if before == now { was.to_owned() } else { listed(ticked) }
}

/// Finds the section that was at `section` under `name`: a direct edit of the text may have moved it.
fn locate_section(written: &FormDocument<'_>, section: SectionRef, name: &str) -> SectionRef {
    if name.is_empty() || written.name(section) == name {
        return section;
    }
    let all = written.places(section.part);
    all.into_iter().find(|other| written.name(*other) == name).unwrap_or(section)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const TEXT: &str = "# ours\n[cluster]\nname = \"ours\"  # short\n\n[[server]]\nname = \"kiki\"\n\n[[server]]\nname = \"lala\"\n";

    fn sent(text: &str, fields: &[(&str, &str)]) -> Draft {
        let own = fields.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let typed = std::iter::once(("file".to_owned(), text.replace('\n', "\r\n"))).chain(own).collect();
        Draft::read(typed, false)
    }

    #[test]
    fn input_goes_into_the_text_and_the_rest_is_preserved() {
        let changed = sent(
            TEXT,
            &[
                ("step", "cluster"),
                ("was cluster/0 name", "ours"),
                ("now cluster/0 name", "it's \"<b>\"\r\nmine"),
                // The name was edited directly in the text.
                ("was server/1 name", "old"),
                ("now server/1 name", "old"),
                ("go", "next"),
            ],
        );
        assert_eq!(changed.text, TEXT.replace("\"ours\"", r#""it's \"<b>\"\nmine""#));
        assert_eq!((changed.step, changed.wish), (Step::Networks, ButtonAction::Stay));
    }

    #[test]
    fn a_new_fencing_device_reboots_if_it_cuts_the_power() {
        let choose = |text: &str, key: &str, was: &str, now: &str| {
            sent(text, &[(&format!("was fence/0 {key}"), was), (&format!("now fence/0 {key}"), now)]).text
        };
        let agent = choose("[[fence]]\n", "kind", "", "agent");
        assert_eq!(agent, "[[fence]]\nkind = \"agent\"\naction = \"reboot\"\n");
        assert!(!choose(&agent, "fabric", "", "true").contains("action"));
        assert!(!choose(&agent, "kind", "agent", "watchdog").contains("action"));
        assert!(!choose("[[fence]]\nkind = \"agent\"\n", "kind", "agent", "script").contains("action"));
    }

    #[test]
    fn boxes_keep_the_order_of_the_file() {
        let text = "[[network]]\nuse = [\"public\", \"mirror\"]\n";
        let ticked = |values: &[&'static str]| {
            let values = values.iter().map(|value| ("now network/0 use", *value));
            let fields: Vec<_> =
                std::iter::once(("was network/0 use", "public, mirror")).chain(values).collect();
            sent(text, &fields).text
        };
        assert_eq!(ticked(&["mirror", "public"]), text);
        assert_eq!(ticked(&["mirror"]), "[[network]]\nuse = [\"mirror\"]\n");
        assert_eq!(ticked(&[]), "[[network]]\n");
    }

    #[test]
    fn a_section_that_was_moved_by_hand_is_found_by_its_name() {
        let turned = TEXT.replace("kiki", "x").replace("lala", "kiki").replace("\"x\"", "\"lala\"");
        let fields = [
            ("was server/0 name", "kiki"),
            ("now server/0 name", "kiki"),
            ("was server/0 comment", ""),
            ("now server/0 comment", "the first"),
        ];
        let changed = sent(&turned, &fields).text;
        assert_eq!(changed, turned.replace("\"kiki\"\n", "\"kiki\"\ncomment = \"the first\"\n"));
    }

    #[test]
    fn input_waits_until_invalid_text_is_fixed() {
        let torn = format!("{TEXT}x = \n");
        let fields = [("was cluster/0 name", "ours"), ("now cluster/0 name", "mine"), ("go", "next")];
        let waits = sent(&torn, &fields);
        assert_eq!((waits.text.as_str(), waits.waiting.len()), (torn.as_str(), 2));
        let waiting: Vec<(&str, &str)> =
            waits.waiting.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(sent(TEXT, &waiting).text, TEXT.replace("\"ours\"", "\"mine\""));
    }

    #[test]
    fn sections_are_added_moved_and_removed() {
        let added = sent(TEXT, &[("step", "servers"), ("go", "add server/0")]);
        assert_eq!(
            (added.open, added.text.matches("[[server]]").count()),
            (Some(SectionRef::of(SectionKind::Server, 2)), 3)
        );
        assert!(added.is_new && added.is_open(SectionRef::of(SectionKind::Server, 2), 9));
        let gone = sent(TEXT, &[("go", "remove server/0")]);
        assert!(!gone.text.contains("kiki") && gone.text.contains("# ours") && gone.text.contains("lala"));
        let turned = sent(TEXT, &[("go", "earlier server/1")]).text;
        assert!(turned.find("lala") < turned.find("kiki"), "{turned}");
        let dropped = sent(
            &TEXT.replace("name = \"kiki\"", "name = \"kiki\"\nodd = 1"),
            &[("go", "drop server/0 odd")],
        );
        assert_eq!(dropped.text, TEXT);
    }

    #[test]
    fn others_follow_a_name_as_soon_as_it_is_one_of_its_own() {
        let text = format!("{TEXT}\n[[group]]\nname = \"web\"\nservers = [\"lala\", \"kiki\"]\n");
        let section = SectionRef::of(SectionKind::Server, 1);
        let typing = |text: &str, was: &str, called: &str, now: &str| {
            let fields =
                [("was server/1 name", was), ("called server/1 name", called), ("now server/1 name", now)];
            sent(text, &fields)
        };
        // While `kikimora` is being typed, the name collides with another server's.
        let mut draft = typing(&text, "lala", "lala", "kiki");
        assert!(draft.text.contains("[\"lala\", \"kiki\"]") && draft.called(section, "kiki") == "lala");
        draft = typing(&draft.text, "kiki", "lala", "");
        assert!(draft.text.contains("name = \"\"\n"), "its line stays where it is: {}", draft.text);
        draft = typing(&draft.text, "", draft.called(section, ""), "kikimora");
        assert!(draft.text.contains("[\"kikimora\", \"kiki\"]"), "{}", draft.text);
        assert_eq!(draft.called(section, "kikimora"), "kikimora");
    }

    #[test]
    fn agent_parameters_are_entered_one_by_one() {
        let text = "[[resource]]\nname = \"ip\"\ntype = \"ocf:heartbeat:IPaddr2\"\n";
        let fields = [("was resource/0 parameters.ip", ""), ("now resource/0 parameters.ip", "10.1.0.9")];
        assert_eq!(sent(text, &fields).text, format!("{text}parameters = {{ ip = \"10.1.0.9\" }}\n"));
    }

    #[test]
    fn scripts_begin_with_a_template() {
        let text = "[[group]]\n[[group.resource]]\nname = \"db\"\ntype = \"exec\"\n";
        let fields = [
            ("was member/0/0 name", "db"),
            ("now member/0/0 name", "db"),
            ("was member/0/0 start", ""),
            ("now member/0/0 start", ""),
            ("template member/0/0 start", "start"),
        ];
        let inside = sent(text, &fields);
        assert!(inside.text.contains("start = [\"sh\", \"-c\", '''\n#!/bin/sh\n"), "{}", inside.text);
        let typed = std::iter::once(("file", text)).chain(fields);
        let typed = typed.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let beside = Draft::read(typed, true);
        assert!(beside.text.contains("start = \"scripts/db-start.sh\""), "{}", beside.text);
        assert!(beside.scripts["scripts/db-start.sh"].starts_with("#!/bin/sh"));
    }
}
