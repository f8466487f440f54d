//! A three-way merge of TOML: applies the difference between two generated documents, `old` and `new`, to the
//! operator's `own`. The caller verifies the result.

use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, RawString, Table, TableLike, Value};

/// How much of a changed section is written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Only the keys that differ.
    Keys,
    /// All its keys, because the operator may have set a changed value through another key.
    Sections,
}

/// Marks a line for [`render`] to cut; TOML cannot contain it. Removing an item from the document would also remove
/// every comment between it and the previous item.
const CUT: char = '\0';

pub(super) fn merge(own: &mut dyn TableLike, old: &dyn TableLike, new: &dyn TableLike, scope: Scope) {
    let differs = |key: &str| old.get(key).map(content) != new.get(key).map(content);
    let whole = scope == Scope::Sections
        && old.iter().chain(new.iter()).any(|(key, item)| item.is_value() && differs(key));
    let keys: Vec<String> = own.iter().map(|(key, _)| key.to_owned()).collect();
    for key in keys.iter().filter(|key| !new.contains_key(key) && (whole || old.contains_key(key))) {
        remove_key(own, key);
    }
    for (key, item) in new.iter().filter(|(key, item)| differs(key) || (whole && item.is_value())) {
        match own.get_mut(key) {
            Some(there) => merge_item(there, old.get(key), item, scope),
            None => {
                own.insert(key, detached(item));
            }
        }
    }
}

/// Removes a key, but not its comments; or a section, with the comments in it and directly above it.
pub(super) fn remove_key(own: &mut dyn TableLike, key: &str) {
    if let Some(item) = own.get_mut(key) {
        cut(item);
    }
}

/// The document as text, with the line ends of `original`.
pub(super) fn render(document: &DocumentMut, original: &str) -> String {
    let end = if original.contains("\r\n") { "\r\n" } else { "\n" };
    let mut text = String::new();
    for line in document.to_string().lines() {
        match line.rsplit_once(CUT).map(|(_, comment)| comment.trim()) {
            Some("") => {}
            comment => text.extend([comment.unwrap_or(line), end]),
        }
    }
    text
}

fn merge_item(own: &mut Item, old: Option<&Item>, new: &Item, scope: Scope) {
    if let Some(new) = new.as_array_of_tables() {
        merge_sections(
            own,
            old.and_then(Item::as_array_of_tables).unwrap_or(&ArrayOfTables::new()),
            new,
            scope,
        );
    } else if let Some(new) = new.as_table_like().filter(|_| own.is_table_like()) {
        merge_table(own, old.and_then(Item::as_table_like), new, scope);
    } else if let (Some(own), Some(new)) = (own.as_value_mut(), new.as_value()) {
        set_value(own, new);
    } else {
        *own = detached(new);
    }
}

fn merge_table(own: &mut Item, old: Option<&dyn TableLike>, new: &dyn TableLike, scope: Scope) {
    let Some(table) = own.as_table_like_mut() else { return };
    let count = table.len();
    merge(table, old.unwrap_or(&Table::new()), new, scope);
    // The entries of an inline table have no lines to cut.
    if let Some(table) = own.as_inline_table_mut() {
        let merged = table.len();
        table.retain(|_, value| !raw(value.decor().suffix()).contains(CUT));
        if [merged, table.len()] != [count; 2] && !table.to_string().contains('\n') {
            table.fmt();
        }
    }
}

/// Sections are matched by name, or by position if they have none.
fn merge_sections(own: &mut Item, old: &ArrayOfTables, new: &ArrayOfTables, scope: Scope) {
    fn ids<'a>(sections: impl Iterator<Item = Option<&'a Item>>) -> Vec<String> {
        sections.enumerate().map(|(at, name)| name.map_or_else(|| at.to_string(), content)).collect()
    }
    let own_ids = ids((0_usize..).map_while(|at| own.get(at)).map(|section| section.get("name")));
    let [old_ids, new_ids] = [old, new].map(|list| ids(list.iter().map(|section| section.get("name"))));
    for (id, section) in new_ids.iter().zip(new.iter()) {
        let position = |ids: &[String]| ids.iter().position(|other| other == id);
        if let Some(there) = position(&own_ids).and_then(|at| own.get_mut(at)) {
            let before = position(&old_ids).and_then(|at| old.get(at));
            merge_table(there, before.map(|table| table as &dyn TableLike), section, scope);
        } else if let Some(list) = own.as_array_mut() {
            insert_element(list, list.len(), section.clone().into_inline_table().into());
        } else if let Some(list) = own.as_array_of_tables_mut() {
            list.push(detached_table(section));
        }
    }
    for (at, id) in own_ids.iter().enumerate().rev() {
        if !old_ids.contains(id) || new_ids.contains(id) {
            continue;
        }
        if let Some(list) = own.as_array_mut() {
            remove_element(list, at);
        } else if let Some(section) = own.get_mut(at) {
            cut(section);
        }
    }
}

fn set_value(own: &mut Value, new: &Value) {
    if let (Some(own), Some(new)) = (own.as_array_mut(), new.as_array()) {
        set_elements(own, new);
    } else if value_content(own) != value_content(new) {
        let decor = own.decor().clone();
        *own = with_program(own, new).unwrap_or_else(|| new.clone());
        *own.decor_mut() = decor;
    }
}

/// A command line that stays a string, if at most its program differs from the list `new`.
fn with_program(own: &Value, new: &Value) -> Option<Value> {
    let words = |line: &Value| shell_words::split(line.as_str()?).ok();
    let wanted: Vec<&str> = new.as_array()?.iter().map(Value::as_str).collect::<Option<_>>()?;
    let line = own.clone().decorated("", "").to_string();
    let line = line.replacen(words(own)?.first()?, wanted.first()?, 1).parse().ok()?;
    (words(&line)? == wanted).then_some(line)
}

fn set_elements(own: &mut Array, new: &Array) {
    let has = |list: &Array, from: usize, value: &Value| {
        list.iter().skip(from).any(|other| value_content(other) == value_content(value))
    };
    for (at, wanted) in new.iter().enumerate() {
        if has(own, at, wanted) {
            while own.get(at).is_some_and(|there| value_content(there) != value_content(wanted)) {
                remove_element(own, at);
            }
        } else if let Some(there) = own.get_mut(at).filter(|there| !has(new, at, there)) {
            set_value(there, wanted);
        } else {
            insert_element(own, at, wanted.clone());
        }
    }
    while own.len() > new.len() {
        remove_element(own, new.len());
    }
}

fn insert_element(list: &mut Array, at: usize, value: Value) {
    let gap = take_gap(list, at);
    let indent = list.iter().find_map(|value| raw(value.decor().prefix()).rsplit_once('\n'));
    let indent = indent.map_or("    ", |(_, indent)| indent);
    let (before, after) = match gap.split_once('\n') {
        Some((comment, rest)) => (format!("{comment}\n{indent}"), format!("\n{rest}")),
        None if at > 0 => (" ".to_owned(), gap),
        None => (gap, if list.is_empty() { "" } else { " " }.to_owned()),
    };
    list.insert_formatted(at, value.decorated(before, ""));
    set_gap(list, at + 1, after);
}

/// The comment beside an element goes with it, if the element has a line of its own.
fn remove_element(list: &mut Array, at: usize) {
    let (before, after) = (take_gap(list, at), take_gap(list, at + 1));
    list.remove(at);
    let gap = match (before.rsplit_once('\n'), after.split_once('\n')) {
        (Some((above, _)), Some((_, below))) => format!("{above}\n{below}"),
        (None, below) if below.is_some() || at == list.len() => after,
        _ => before,
    };
    set_gap(list, at, gap);
}

/// The space and comments before an element, or before the closing bracket.
fn take_gap(list: &mut Array, at: usize) -> String {
    let mut gap = String::new();
    if let Some(previous) = at.checked_sub(1).and_then(|at| list.get_mut(at)) {
        gap += raw(previous.decor().suffix());
        previous.decor_mut().set_suffix("");
    }
    gap + raw(list.get(at).map_or(Some(list.trailing()), |value| value.decor().prefix()))
}

fn set_gap(list: &mut Array, at: usize, gap: String) {
    match list.get_mut(at) {
        Some(value) => value.decor_mut().set_prefix(gap),
        None => list.set_trailing(gap),
    }
}

fn cut(item: &mut Item) {
    match item {
        Item::Value(value) => {
            *value = Value::from(0).decorated("", format!("{CUT}{}", raw(value.decor().suffix())));
        }
        Item::Table(table) if table.is_dotted() => table.iter_mut().for_each(|(_, item)| cut(item)),
        Item::Table(table) => cut_section(table),
        Item::ArrayOfTables(list) => list.iter_mut().for_each(cut_section),
        Item::None => {}
    }
}

fn cut_section(section: &mut Table) {
    let above: Vec<&str> = raw(section.decor().prefix()).split_inclusive('\n').collect();
    let blank = above.iter().rposition(|line| line.ends_with('\n') && line.trim().is_empty());
    let kept = above[..blank.unwrap_or(0)].concat();
    section.clear();
    section.decor_mut().set_prefix(kept);
    section.decor_mut().set_suffix(CUT.to_string());
}

/// A copy without its position in the generated document, so that it follows its predecessor in the operator's.
fn detached(item: &Item) -> Item {
    match item {
        Item::Table(table) => Item::Table(detached_table(table)),
        Item::ArrayOfTables(list) => Item::ArrayOfTables(list.iter().map(detached_table).collect()),
        Item::Value(value) => Item::Value(value.clone().decorated(" ", "")),
        Item::None => Item::None,
    }
}

fn detached_table(table: &Table) -> Table {
    let mut copy: Table = table.iter().map(|(key, item)| (key, detached(item))).collect();
    copy.set_dotted(table.is_dotted());
    copy.set_implicit(table.is_implicit());
    copy
}

/// A text for comparison, without the surrounding space, comments and style of quotes.
fn content(item: &Item) -> String {
    item.clone().into_value().map(|value| value_content(&value)).unwrap_or_default()
}

fn value_content(value: &Value) -> String {
    value.as_str().map_or_else(|| value.clone().decorated("", "").to_string(), |text| format!("{text:?}"))
}

fn raw(text: Option<&RawString>) -> &str {
    text.and_then(RawString::as_str).unwrap_or_default()
}
