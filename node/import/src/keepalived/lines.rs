//! keepalived's preprocessor: comments, includes, `@ID` conditions and `$NAME` parameters.

use std::collections::BTreeMap;

use crate::{ImportError, Includes, Location, MAX_DEPTH, Model, Source, source::MAX_BYTES};

/// The key of the answer that stands for `keepalived --config-id`.
const CONFIG_ID: &str = "config_id";
/// Each line counts as a word too.
const MAX_WORDS: usize = 100_000;
const MAX_SUBSTITUTIONS: usize = 200_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    Word(String),
    Open,
    Close,
}

/// A line that is not empty. Lines from a parameter have the place where it is used.
pub(super) struct Line {
    pub(super) at: Location,
    pub(super) tokens: Vec<Token>,
}

pub(super) fn read(source: &Source, model: &mut Model) -> Result<Vec<Line>, ImportError> {
    let mut reader = Reader {
        id: model.answer(CONFIG_ID),
        model,
        includes: Includes::default(),
        parameters: BTreeMap::new(),
        lines: Vec::new(),
        words: 0,
        substitutions: 0,
        substituted_bytes: 0,
    };
    reader.file(source, 0)?;
    Ok(reader.lines)
}

struct Reader<'a> {
    model: &'a mut Model,
    /// The server whose conditional lines apply; by default, the first that a condition names.
    id: Option<String>,
    includes: Includes,
    parameters: BTreeMap<String, String>,
    lines: Vec<Line>,
    words: usize,
    substitutions: usize,
    substituted_bytes: usize,
}

impl Reader<'_> {
    fn file(&mut self, source: &Source, depth: usize) -> Result<(), ImportError> {
        let mut lines = source.text.lines().enumerate();
        while let Some((index, line)) = lines.next() {
            let mut line = without_comment(line).to_owned();
            if line.is_empty() {
                continue;
            }
            let is_definition = definition(split_condition(&line).1).is_some();
            while is_definition && line.ends_with('\\') {
                line.pop();
                line.push('\n');
                line += lines.next().map_or("", |(_, next)| without_comment(next));
            }
            self.line(source, &source.line(index + 1), &line, depth)?;
        }
        Ok(())
    }

    fn line(&mut self, source: &Source, at: &Location, line: &str, depth: usize) -> Result<(), ImportError> {
        if depth > MAX_DEPTH {
            let message =
                format!("includes or parameters nest more than {MAX_DEPTH} deep, or refer to themselves");
            return Err(ImportError::too_large(at.clone(), message));
        }
        if self.words >= MAX_WORDS {
            return Err(too_many_words(at));
        }
        self.words += 1;
        let (condition, line) = split_condition(line.trim());
        if condition.is_some_and(|condition| !self.applies(at, condition, line)) {
            return Ok(());
        }
        if let Some((name, value)) = definition(line) {
            self.parameters.insert(name.to_owned(), value.trim().to_owned());
            return Ok(());
        }
        if line.starts_with("~SEQ") || line.starts_with("~LST") {
            let remedy = "write out the lines that it generates";
            return Err(ImportError::refused(at.clone(), "~SEQ and ~LST are not expanded", remedy));
        }
        if let Some(expanded) = self.substitute(source, at, line)? {
            return expanded.lines().try_for_each(|line| self.line(source, at, line, depth + 1));
        }
        // A command may have a template of its own, as in `docker inspect -f`.
        let is_command = line.starts_with("script") || line.starts_with("notify");
        if line.starts_with("{%") || line.starts_with("<%") || !is_command && line.contains("{{ ") {
            let remedy =
                "import the file that was generated from it, /etc/keepalived/keepalived.conf on a server";
            return Err(ImportError::refused(at.clone(), "this is a template", remedy));
        }
        let tokens = tokens(at, line, MAX_WORDS - self.words)?;
        self.words += tokens.len();
        if let Some(Token::Word(first)) = tokens.first()
            && let Some("" | "r" | "m" | "w" | "b" | "a") = first.strip_prefix("include")
            && let Some((_, pattern)) = line.split_once(char::is_whitespace)
        {
            let pattern = pattern.trim().trim_matches('"');
            let files = self.includes.read(source, at, pattern)?;
            if files.is_empty() {
                let text = format!("include `{pattern}` matches no file on this machine");
                self.model.unsupported(at.clone(), text);
            }
            return files.iter().try_for_each(|file| self.file(file, depth + 1));
        }
        if !tokens.is_empty() {
            self.lines.push(Line { at: at.clone(), tokens });
        }
        Ok(())
    }

    /// Whether a line with this condition applies. One that does not is listed.
    fn applies(&mut self, at: &Location, condition: &str, line: &str) -> bool {
        let named = condition.trim_start_matches('^');
        let id = self.id.get_or_insert_with(|| {
            let text =
                format!("conditions are read as on `{named}`; --set {CONFIG_ID}=ID chooses another server");
            self.model.note(at.clone(), text);
            named.to_owned()
        });
        let applies = (id == named) != condition.starts_with('^');
        if !applies {
            let keyword = line.split([' ', '\t', '\n', '=']).next().unwrap_or_default();
            let text = format!(
                "`@{condition} {keyword}` is for another server; all servers share one configuration"
            );
            self.model.unsupported(at.clone(), text);
        }
        applies
    }

    /// Replaces the defined parameters once; `None` if the line has none.
    fn substitute(
        &mut self,
        source: &Source,
        at: &Location,
        line: &str,
    ) -> Result<Option<String>, ImportError> {
        let mut parts = line.split('$');
        let mut text = parts.next().unwrap_or_default().to_owned();
        let mut changed = false;
        for part in parts {
            let (name, rest) = match part.strip_prefix('{') {
                Some(braced) => braced.split_once('}').unwrap_or_default(),
                None => part.split_at(part.find(char::is_whitespace).unwrap_or(part.len())),
            };
            let value = match name {
                "_HASH" => Some("#".to_owned()),
                "_BANG" => Some("!".to_owned()),
                "_INSTANCE" => self.id.clone(),
                "_PWD" => std::path::absolute(&source.path)
                    .ok()
                    .and_then(|path| Some(path.parent()?.display().to_string())),
                _ => self.parameters.get(name).cloned(),
            };
            let Some(value) = value else {
                text.extend(["$", part]);
                continue;
            };
            self.substitutions += 1;
            self.substituted_bytes += value.len() + rest.len();
            if self.substitutions > MAX_SUBSTITUTIONS || self.substituted_bytes > MAX_BYTES {
                return Err(ImportError::too_large(at.clone(), "the parameters expand to too much text"));
            }
            text.extend([value.as_str(), rest]);
            changed = true;
        }
        Ok(changed.then_some(text))
    }
}

fn too_many_words(at: &Location) -> ImportError {
    ImportError::too_large(at.clone(), format!("there are more than {MAX_WORDS} lines and words"))
}

/// Splits off a leading `@ID` or `@^ID`.
fn split_condition(line: &str) -> (Option<&str>, &str) {
    let Some(rest) = line.strip_prefix('@') else { return (None, line) };
    let (condition, rest) = rest.split_once(char::is_whitespace).unwrap_or((rest, ""));
    (Some(condition), rest.trim_start())
}

/// The name and the value of `$NAME=VALUE`.
fn definition(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.strip_prefix('$')?.split_once('=')?;
    (!name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')).then_some((name, value))
}

fn without_comment(line: &str) -> &str {
    let (mut quote, mut escaped) = (None, false);
    for (at, c) in line.char_indices() {
        match (quote, c) {
            _ if escaped => escaped = false,
            (Some(_), '\\') => escaped = true,
            (Some(open), _) if c == open => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, '#' | '!') => return line[..at].trim(),
            _ => {}
        }
    }
    line.trim()
}

/// Splits a line into at most `most` tokens. The value of `auth_pass` is skipped, so nothing can repeat it.
fn tokens(at: &Location, line: &str, most: usize) -> Result<Vec<Token>, ImportError> {
    let mut tokens = Vec::new();
    let mut rest = line.trim_start();
    while let Some(first) = rest.chars().next() {
        if tokens.len() >= most {
            return Err(too_many_words(at));
        }
        let (token, after) = match first {
            '{' => (Token::Open, &rest[1..]),
            '}' => (Token::Close, &rest[1..]),
            _ => match word(rest) {
                Some((text, _)) if text == "auth_pass" => {
                    let closes = rest.split_whitespace().rev().take_while(|word| *word == "}").count();
                    tokens.push(Token::Word(text));
                    tokens.extend(std::iter::repeat_n(Token::Close, closes.min(most - tokens.len())));
                    break;
                }
                Some((text, after)) => (Token::Word(text), after),
                None => return Err(ImportError::malformed(at.clone(), "a quotation is not closed")),
            },
        };
        tokens.push(token);
        rest = after.trim_start();
    }
    Ok(tokens)
}

/// The first word without its quotes, and the rest; `None` if a quotation is not closed.
fn word(text: &str) -> Option<(String, &str)> {
    let mut word = String::new();
    let (mut quote, mut in_parameter) = (None, false);
    let mut chars = text.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            // Other escapes stay for the split of a command into its arguments.
            (Some(open), '\\') => {
                word.push(
                    chars.next_if(|(_, next)| *next == open || *next == '\\').map_or(c, |(_, next)| next),
                );
            }
            (Some(open), _) if c == open => quote = None,
            (None, '"' | '\'') => quote = Some(c),
            (None, '{') if word.ends_with('$') => {
                in_parameter = true;
                word.push(c);
            }
            (None, '}') if in_parameter => {
                in_parameter = false;
                word.push(c);
            }
            (None, _) if c.is_whitespace() || c == '{' || c == '}' => return Some((word, &text[at..])),
            _ => word.push(c),
        }
    }
    quote.is_none().then_some((word, ""))
}
