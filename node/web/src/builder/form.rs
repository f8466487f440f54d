//! Renders the builder page: the step list, the forms of the current step, and the file beside them.

use std::path::Path;

use maud::{Markup, html};
use tasuki_config::{
    Loaded,
    form::{Field, FieldGroup, FormDocument, Input, SectionKind, SectionRef},
};

use super::{
    agents::Agents,
    draft::{Draft, name},
    field::{FieldView, note, words},
    notes::{self, Note},
    scripts, services,
    steps::{Step, noun},
};
use crate::{
    language::{t, t_html},
    page::Badge,
    requests::quoted,
};

pub struct View<'a> {
    pub draft: &'a Draft,
    pub notes: Vec<Note>,
    /// The parsed configuration, if it has no errors.
    pub loaded: Option<&'a Loaded>,
    /// The form's action URL.
    pub to: &'a str,
    /// The user or the file for which the browser stores the draft.
    pub user: &'a str,
    /// The file's directory, if any. Scripts in it can be edited too.
    pub folder: Option<&'a Path>,
    pub agents: &'a Agents,
    /// The result of the last action.
    pub said: Markup,
    /// The content of the last step.
    pub finish: Markup,
}

impl View<'_> {
    pub fn markup(&self) -> Markup {
        let draft = self.draft;
        let written = FormDocument::read(&draft.text);
        let only = draft.only_section().zip(written.as_ref());
        html! {
            link rel="stylesheet" href="/build.css";
            script src="/build.js" defer {}
            // The anchor scrolls to the open section.
            form #build method="post" action={ (self.to) "#here" } autocomplete="off" data-torn[written.is_none()]
                data-user=(self.user) data-view=(draft.view()) data-saved[draft.is_saved] {
                // The default button, for Enter in a field.
                button hidden name="go" value=(if draft.service.is_some() { "apply" } else { "stay" }) { (t!("Update")) }
                input type="hidden" name="step" value=(draft.step.word());
                input type="hidden" name="seen" value=(draft.seen);
                @if let Some(open) = draft.open { input type="hidden" name="open" value=(open); }
                @if let Some(name) = &draft.only { input type="hidden" name="only" value=(name); }
                @for (name, value) in &draft.waiting { input type="hidden" name=(name) value=(value); }
                @if let Some(service) = draft.service { input type="hidden" name="service" value=(service.word()); }
                @let is_shown = |name: &str| written.is_some() && draft.service.is_some_and(|service| service.asks(name));
                @if only.is_none() { (self.step_nav()) }
                p #unchecked .changed role="alert" hidden {}
                p #restored .changed role="status" hidden {
                    (t!("This is your unsaved draft.")) " " button #discard type="button" { (t!("Discard the draft")) }
                }
                #here tabindex="-1" { (self.said) }
                div.both[only.is_none()] {
                    div.forms {
                        @for (name, value) in &draft.answers { @if !is_shown(name) { input type="hidden" name=(name) value=(value); } }
                        @if let (Some(service), Some(written)) = (draft.service, &written) {
                            h2 { (service.title()) }
                            (service.form(written, &draft.answers, draft.lacks_answers))
                            (self.hidden_script_fields(None))
                        } @else if let Some((section, written)) = only {
                            (self.resource_form(written, section))
                        } @else {
                            (self.step_form(written.as_ref()))
                        }
                    }
                    (self.file_editor(written.as_ref(), only.is_some()))
                }
            }
        }
    }

    fn step_form(&self, written: Option<&FormDocument<'_>>) -> Markup {
        let step = self.draft.step;
        html! {
            @if step == Step::Cluster && written.is_some() { (services::chooser()) }
            h2 { (step.title()) }
            @if !step.about().is_empty() { p { (words(step.about())) } }
            @match written {
                None => p.changed role="alert" {
                    (Badge::Bad.says(t!("The file is not valid TOML, so the form is unavailable.")))
                    " " (t!("Correct the marked line; your input is kept."))
                },
                Some(written) => {
                    @if step == Step::Finish { (self.finish) }
                    @for part in step.parts() { (self.render_sections(written, *part)) }
                    @if step == Step::Monitors { (self.implicit_monitors(written)) }
                }
            }
            (self.hidden_script_fields(written))
            p.bar {
                @if step != Step::Cluster { button name="go" value="back" { (t!("Back")) } " " }
                @if step != Step::Finish { button.go name="go" value="next" { (t!("Next")) } " " }
                button name="go" value="stay" { (t!("Update the text")) }
            }
        }
    }

    /// The form of one resource, and then the review of its change.
    fn resource_form(&self, written: &FormDocument<'_>, section: SectionRef) -> Markup {
        let draft = self.draft;
        let is_review = draft.step == Step::Finish;
        let name =
            if draft.is_saved { written.name(section) } else { draft.only.clone().unwrap_or_default() };
        html! {
            @if is_review { (self.finish) } @else { (self.render_section(written, section, 1)) }
            p.bar {
                @if is_review { button name="go" value="to resources" { (t!("Back")) } }
                @else { button.go name="go" value="to finish" { (t!("Review the change")) } }
                a.act href={ "/resource/" (quoted(&name)) } { (t!("Resource {name}", name)) }
            }
        }
    }

    fn step_nav(&self) -> Markup {
        html! {
            div.steps role="group" aria-label=(t!("Steps")) {
                @for (number, step) in (1..).zip(Step::ALL) {
                    @let wrong = self.notes.iter().filter(|note| !note.warning && note.step() == Some(step)).count();
                    @let current = (step == self.draft.step).then_some("step");
                    button name="go" value={ "to " (step.word()) } aria-current=[current] {
                        (number) " " (step.title())
                        span data-count=(step.word()) { @if wrong > 0 { " " (Badge::Caution.says(wrong)) } }
                    }
                }
            }
        }
    }

    /// All sections of a kind.
    fn render_sections(&self, written: &FormDocument<'_>, render_sections: SectionKind) -> Markup {
        if render_sections.is_single() {
            return self.render_section(written, SectionRef::of(render_sections, 0), 1);
        }
        if render_sections != SectionKind::Member {
            return self.section_list(written, render_sections, 0);
        }
        let groups = written.places(SectionKind::Group);
        html! {
            @if groups.is_empty() { p { (t!("There is no group yet: add one in the previous step.")) } }
            @for group in groups {
                h3 { (t!("Group {name}", name = written.name(group))) }
                (self.section_list(written, render_sections, group.number))
            }
        }
    }

    /// Lists the implicit monitors.
    fn implicit_monitors(&self, written: &FormDocument<'_>) -> Markup {
        let own: Vec<String> =
            written.places(SectionKind::Monitor).into_iter().map(|section| written.name(section)).collect();
        let all = self.loaded.iter().flat_map(|loaded| loaded.config.monitors.keys());
        let others: Vec<String> = all
            .map(ToString::to_string)
            .filter(|name| !own.contains(name))
            .map(|name| format!("`{name}`"))
            .collect();
        html! {
            p {
                @let userw = html! { code { "userw" } };
                @if others.is_empty() { (t_html!("Added automatically: {userw}, which detects a hung server.", userw)) }
                @else {
                    (t_html!("Added automatically: {userw}, which detects a hung server, and the monitors of mirrored disks: {others}.", userw, others = words(&others.join(", "))))
                }
            }
        }
    }

    fn section_list(&self, written: &FormDocument<'_>, part: SectionKind, group: usize) -> Markup {
        let count = written.count(part, group);
        let next = SectionRef { part, group, number: count };
        html! {
            @for number in 0..count { (self.render_section(written, SectionRef { part, group, number }, count)) }
            p { button name="go" value={ "add " (next) } { (t!("Add a {kind}", kind = noun(part))) } }
        }
    }

    fn render_section(&self, written: &FormDocument<'_>, section: SectionRef, count: usize) -> Markup {
        let own =
            self.notes.iter().filter(|note| note.about.as_ref().is_some_and(|(there, _)| *there == section));
        let wrong = own.filter(|note| !note.warning).count();
        let name = written.name(section);
        let title = match section.part {
            SectionKind::Heartbeat => format!("{} {}", noun(section.part), section.number + 1),
            part if part.is_single() => noun(part).to_owned(),
            part if name.is_empty() => t!("new {kind}", kind = noun(part)),
            part => format!("{} {name}", noun(part)),
        };
        let all = if section.part == SectionKind::Member {
            written.places(SectionKind::Member).len()
        } else {
            count
        };
        if !self.draft.is_open(section, all) {
            let kind = written.text_of(section, "type");
            return html! {
                p.closed {
                    button name="go" value={ "open " (section) } { (t!("Edit {name}", name = title)) }
                    " " small { (kind) " " (written.text_of(section, "comment")) }
                    span data-item=(section) { @if wrong > 0 { " " (Badge::Bad.says(wrong)) } }
                }
            };
        }
        let fields = self.agents.fields(written, section);
        let field_groups = [
            (FieldGroup::Front, ""),
            (FieldGroup::Told, t!("Optional agent parameters")),
            (FieldGroup::Failure, t!("Failure handling")),
            (FieldGroup::Times, t!("Timing overrides")),
            (FieldGroup::More, t!("More")),
        ];
        html! {
            fieldset.item {
                legend { (title) }
                @if fields.iter().any(|field| field.key == "name") {
                    // The name that references use until the new one is usable.
                    input type="hidden" name={ "called " (section) " name" } value=(self.draft.called(section, &name));
                }
                (self.section_notes(written, section, &fields))
                @for (shelf, heading) in field_groups {
                    @let here: Vec<&Field> = fields.iter().filter(|field| field.shelf == shelf).collect();
                    @let shown: Vec<FieldView<'_>> = here.iter().map(|field| self.field_view(written, section, field, &fields)).collect();
                    @let content = html! { @for one in &shown { (one.markup()) (self.script_editor(one)) } };
                    @if heading.is_empty() { (content) }
                    @else if !here.is_empty() {
                        details open[shown.iter().any(|one| !one.notes.is_empty())] {
                            summary {
                                (heading)
                                @let given = shown.iter().filter(|one| !one.value.is_empty()).count();
                                @if given > 0 { " " small { (t!("({count} set)", count = given)) } }
                            }
                            (content)
                        }
                    }
                }
                @if !section.part.is_single() && self.draft.only.is_none() {
                    p.acts {
                        @if section.number > 0 {
                            button name="go" value={ "earlier " (section) } { (t!("Move up")) } " "
                        }
                        button name="go" value={ "remove " (section) } { (t!("Remove {name}", name = title)) }
                    }
                }
            }
        }
    }

    fn field_view<'b>(
        &'b self,
        written: &FormDocument<'_>,
        section: SectionRef,
        field: &'b Field,
        all: &[Field],
    ) -> FieldView<'b> {
        let outer = |key: &str| key.split_once('.').map(|(outer, _)| outer.to_owned());
        let first = all.iter().find(|one| outer(&one.key).is_some() && outer(&one.key) == outer(&field.key));
        let is_first = first.is_some_and(|one| one.key == field.key);
        FieldView {
            place: section,
            field,
            value: written.value(section, field),
            notes: notes::at(&self.notes, section, &field.key, is_first).collect(),
            first: self.draft.is_new && self.draft.open == Some(section) && field.key == all[0].key,
        }
    }

    /// Messages about the section itself, and about keys that have no field.
    fn section_notes(&self, written: &FormDocument<'_>, section: SectionRef, fields: &[Field]) -> Markup {
        let has = |about: &str| {
            fields.iter().any(|field| {
                field.key == about || field.key.split_once('.').is_some_and(|(outer, _)| outer == about)
            })
        };
        let own = self.notes.iter().filter_map(|note| Some((note, note.about.as_ref()?)));
        let own: Vec<_> = own.filter(|(_, (there, about))| *there == section && !has(about)).collect();
        html! {
            div.notes data-notes=(name("now", section, "")) {
                @for (one, (_, about)) in own {
                    p {
                        (note(one))
                        @if written.has(section, about) && !one.warning {
                            " " button name="go" value={ "drop " (section) " " (about) } { (t!("Remove {name}", name = about)) }
                        }
                    }
                }
            }
        }
    }

    /// An editor for the script that a command runs, if that is in the configuration's directory.
    fn script_editor(&self, shown: &FieldView<'_>) -> Markup {
        let Some((dir, path)) = self.folder.zip(script_path(shown)) else { return html! {} };
        let own = self.draft.scripts.get(&path).cloned();
        let (text, there) = match own.or_else(|| scripts::read(dir, &path)) {
            Some(text) => (text, true),
            None if dir.join(&path).exists() => return html! {},
            None => (String::new(), false),
        };
        let id = format!("s-{}-{}", shown.place, shown.field.key).replace(['/', '.', ' '], "-");
        html! {
            div.field {
                label for=(id) { (t_html!("The script {path}", path = html! { code { (path) } })) @if !there { " " (t!("(does not exist yet)")) } }
                textarea id=(id) name={ "script " (path) } rows=(text.lines().count().clamp(6, 24)) spellcheck="false" {
                    "\n" (text)
                }
            }
        }
    }

    /// Hidden fields for edited scripts that are not in view.
    fn hidden_script_fields(&self, written: Option<&FormDocument<'_>>) -> Markup {
        let open = |path: &String| {
            let Some(written) = written else { return false };
            let parts = self.draft.step.parts().iter().flat_map(|part| written.places(*part));
            let open = parts.filter(|section| {
                let count = if section.part == SectionKind::Member {
                    written.places(SectionKind::Member).len()
                } else {
                    written.count(section.part, 0)
                };
                self.draft.is_open(*section, count)
            });
            open.flat_map(|section| written.fields(section).into_iter().map(move |field| (section, field)))
                .filter(|(_, field)| field.input == Input::Command)
                .any(|(section, field)| {
                    scripts::of_command(&written.value(section, &field)).as_ref() == Some(path)
                })
        };
        html! {
            @for (path, text) in self.draft.scripts.iter().filter(|(path, _)| !open(path)) {
                input type="hidden" name={ "script " (path) } value=(text);
            }
        }
    }

    /// The file's editor, with marks on the lines that have errors or warnings. These are listed even if it is hidden.
    fn file_editor(&self, written: Option<&FormDocument<'_>>, is_hidden: bool) -> Markup {
        let text = &self.draft.text;
        let count = text.split('\n').count();
        let marked = |line: usize| {
            self.notes.iter().filter(move |note| note.line == line).map(|note| note.warning).min()
        };
        html! {
            div.text {
                #preview { @if let Some((service, written)) = self.draft.service.zip(written) {
                    (service.preview(text, written, &self.draft.answers))
                } }
                h2 #text hidden[is_hidden] { (t!("The file")) }
                div.paper hidden[is_hidden] {
                    pre #lines aria-hidden="true" {
                        @for line in 1..=count {
                            @match marked(line) {
                                Some(false) => b.bad { "✖" (line) },
                                Some(true) => b.caution { "▲" (line) },
                                None => (line),
                            }
                            "\n"
                        }
                    }
                    textarea name="file" wrap="off" rows=(count + 1) spellcheck="false" autocapitalize="off" aria-labelledby="text"
                        aria-describedby="wrong" { "\n" (text) }
                }
                ul #wrong {
                    @for one in self.notes.iter().take(tasuki_config::MOST_SHOWN) {
                        li {
                            @if one.line > 0 { (t!("Line {number}:", number = one.line)) " " }
                            (note(one))
                            @if let Some((place, _)) = &one.about {
                                " " button name="go" value={ "open " (place) } { (t!("Go to field")) }
                            }
                        }
                    }
                    @if self.notes.is_empty() { li { (Badge::Good.says(t!("No errors."))) } }
                }
                p hidden[is_hidden] { button name="go" value="take" { (t!("Download the file")) } }
            }
        }
    }
}

fn script_path(shown: &FieldView<'_>) -> Option<String> {
    (shown.field.input == Input::Command).then(|| scripts::of_command(&shown.value))?
}
