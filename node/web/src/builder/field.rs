//! Renders one form field: its label, description, default and validation messages.

use maud::{Markup, html};
use tasuki_config::form::{Choice, Field, Input, SectionRef};

use super::{draft::name, notes::Note, scripts::Template};
use crate::{
    language::{self, t, t_html},
    page::Badge,
};

pub struct FieldView<'a> {
    pub place: SectionRef,
    pub field: &'a Field,
    pub value: String,
    pub notes: Vec<&'a Note>,
    /// The field gets the focus.
    pub first: bool,
}

/// Turns a key such as `on_stop_failure.final` into a label.
fn key_label(key: &str) -> String {
    let label = match key.split_once('.') {
        Some(("addresses", network)) => return t!("Address on {network}", network),
        // Agent parameters keep their names.
        Some(("parameters", name)) => return name.to_owned(),
        Some((outer, entry)) => format!("{outer}: {entry}"),
        None => key.to_owned(),
    };
    let label = label.replace('_', " ");
    let mut letters = label.chars();
    let label: String = letters.next().into_iter().flat_map(char::to_uppercase).chain(letters).collect();
    language::term(label)
}

/// Renders the manual's Markdown: code spans become `<code>`, and links become their text.
pub fn words(text: &str) -> Markup {
    let mut plain = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("](") {
        let (start, link) = before.rsplit_once('[').unwrap_or((before, ""));
        plain.push_str(start);
        plain.push_str(link);
        rest = after.split_once(')').map_or("", |(_, rest)| rest);
    }
    plain.push_str(rest);
    language::code_spans(&plain)
}

/// Renders an error or a warning.
pub fn note(note: &Note) -> Markup {
    let badge = if note.warning { Badge::Caution } else { Badge::Bad };
    html! { (badge.says("")) (language::code_spans(&note.text)) " " small { "(" (note.code) ")" } }
}

impl FieldView<'_> {
    fn id(&self) -> String {
        // Keys may contain any character.
        let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
        let number =
            self.field.key.bytes().fold(7u32, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
        format!("f-{}-{number:x}", self.place.to_string().chars().map(plain).collect::<String>())
    }

    pub fn markup(&self) -> Markup {
        let (id, field) = (self.id(), self.field);
        let wrong = self.notes.iter().any(|note| !note.warning);
        let group = matches!(field.input, Input::Several(_));
        html! {
            div.field.wrong[wrong] {
                @let label = html! { (key_label(&field.key)) @if field.needed { " " small { (t!("(required)")) } } };
                @if group { span.label id={ (id) "-l" } { (label) } } @else { label for=(id) { (label) } }
                (self.control(&id, wrong))
                div.notes id={ (id) "-n" } data-notes=(name("now", self.place, &field.key)) {
                    @for one in &self.notes { p { (note(one)) } }
                }
                small.about id={ (id) "-a" } {
                    (words(&language::term(&field.about)))
                    @if !field.default.is_empty() { " " (t_html!("Default: {value}.", value = words(&language::term(&field.default)))) }
                }
                input type="hidden" name=(name("was", self.place, &field.key)) value=(self.value);
            }
        }
    }

    fn control(&self, id: &str, wrong: bool) -> Markup {
        let field = self.field;
        let name = name("now", self.place, &field.key);
        let about = format!("{id}-n {id}-a");
        let invalid = wrong.then_some("true");
        let value = self.value.as_str();
        let area = |least: usize| {
            let rows = value.lines().count().clamp(least, 24);
            // Browsers drop the first newline of a textarea.
            html! {
                textarea id=(id) name=(name) rows=(rows) spellcheck="false" aria-describedby=(about) aria-invalid=[invalid]
                    autofocus[self.first] { "\n" (value) }
            }
        };
        let line = |list: Option<&str>| {
            html! {
                input id=(id) name=(name) value=(value) list=[list] spellcheck="false" autocapitalize="off"
                    aria-describedby=(about) aria-invalid=[invalid] autofocus[self.first];
            }
        };
        let choice = |choices: &[Choice]| {
            let known = value.is_empty() || choices.iter().any(|one| one.word == value);
            html! {
                select id=(id) name=(name) aria-describedby=(about) aria-invalid=[invalid] autofocus[self.first] {
                    option value="" { @if field.needed { (t!("choose…")) } @else { (t!("not set")) } }
                    @if !known { option value=(value) selected { (value) " " (t!("(invalid)")) } }
                    @for one in choices {
                        option value=(one.word) selected[one.word == value] {
                            (one.word) @if !one.about.is_empty() { ": " (language::term(&one.about)) }
                        }
                    }
                }
            }
        };
        match &field.input {
            Input::Flag => choice(&["true", "false"].map(|literal| {
                let about = if literal == "true" { t!("yes") } else { t!("no") };
                Choice { word: literal.to_owned(), about: about.to_owned() }
            })),
            Input::Word(choices) => choice(choices),
            Input::Proposed(choices) => {
                let list = format!("{id}-p");
                html! {
                    (line(Some(&list)))
                    datalist id=(list) { @for one in choices { option value=(one.word) { (language::term(&one.about)) } } }
                }
            }
            Input::Several(choices) => checkboxes(id, &name, choices, value, &about),
            Input::Names(there) => html! {
                (line(None))
                @if !there.is_empty() { small { (t!("Order matters. Available: {names}.", names = there.join(", "))) } }
            },
            Input::Command => html! {
                (area(1))
                (template_selector(id, self.place, field))
            },
            Input::Pairs => html! { (area(2)) small { (t!("One per line:")) " " code { "NAME=value" } } },
            Input::Text | Input::Number | Input::Time | Input::Told | Input::Any if !value.contains('\n') => {
                line(None)
            }
            Input::Text | Input::Number | Input::Time | Input::Told | Input::Any => area(2),
        }
    }
}

/// A checkbox for each of `options`, and for each other value that is set.
fn checkboxes(id: &str, name: &str, options: &[String], value: &str, about: &str) -> Markup {
    let chosen = tasuki_config::form::names(value);
    let others: Vec<&String> = chosen.iter().filter(|one| !options.contains(one)).collect();
    html! {
        div.boxes role="group" aria-labelledby={ (id) "-l" } aria-describedby=(about) {
            @if options.is_empty() && others.is_empty() { small { (t!("There is nothing to choose from yet.")) } }
            @for word in options {
                label { input type="checkbox" name=(name) value=(word) checked[chosen.contains(word)]; (word) }
            }
            @for word in others {
                label { input type="checkbox" name=(name) value=(word) checked; (word) " " (t!("(unknown)")) }
            }
        }
    }
}

/// The selector of script templates.
fn template_selector(id: &str, section: SectionRef, field: &Field) -> Markup {
    html! {
        details.template {
            summary { (t!("Start from a template")) }
            label for={ (id) "-t" } { (t!("Template")) }
            select id={ (id) "-t" } name=(name("template", section, &field.key)) {
                option value="" { (t!("none")) }
                @for (word, title, _) in Template::ALL { option value=(word) { (language::text(title)) } }
            }
            " " button name="go" value="stay" { (t!("Use template")) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_of_the_manual_are_shown_without_their_marks() {
        let shown = |text: &str| words(text).into_string();
        assert_eq!(shown("as `a` or <b>"), "as <code>a</code> or &lt;b&gt;");
        assert_eq!(shown("see [here](#x), and [there](#y)."), "see here, and there.");
        assert_eq!(key_label("on_stop_failure.final"), "On stop failure: final");
        assert_eq!(key_label("addresses.lan_1"), "Address on lan_1");
    }
}
