//! Nests the lines of a keepalived.conf into statements with blocks.

use super::lines::{Line, Token};
use crate::{ImportError, Location, MAX_DEPTH};

/// A keyword with its arguments, or an entry of a list.
#[derive(Debug)]
pub(super) struct Statement {
    pub(super) at: Location,
    /// Never empty.
    pub(super) words: Vec<String>,
    pub(super) block: Vec<Statement>,
}

impl Statement {
    pub(super) fn keyword(&self) -> &str {
        self.word(0)
    }

    /// Empty if there is no such word.
    pub(super) fn word(&self, index: usize) -> &str {
        self.words.get(index).map_or("", String::as_str)
    }

    pub(super) fn text(&self) -> String {
        self.words.join(" ")
    }

    /// The last statement of its block with this keyword.
    pub(super) fn find(&self, keyword: &str) -> Option<&Self> {
        self.block.iter().rfind(|one| one.keyword() == keyword)
    }

    /// The first argument of [`Self::find`].
    pub(super) fn value(&self, keyword: &str) -> Option<&str> {
        self.find(keyword).map(|one| one.word(1))
    }

    /// The entries of all lists in its block with this keyword.
    pub(super) fn entries<'a>(&'a self, keyword: &'a str) -> impl Iterator<Item = &'a Self> {
        self.block.iter().filter(move |one| one.keyword() == keyword).flat_map(|list| &list.block)
    }
}

pub(super) fn parse(lines: Vec<Line>) -> Result<Vec<Statement>, ImportError> {
    // The statements whose blocks are open, each with the statements before it.
    let mut open: Vec<(Statement, Vec<Statement>)> = Vec::new();
    let mut current: Vec<Statement> = Vec::new();
    // A `{` may be on the line after its keyword.
    let mut may_open = false;
    for Line { at, tokens } in lines {
        let mut continues = false;
        for token in tokens {
            let is_word = matches!(token, Token::Word(_));
            match token {
                Token::Word(word) => match current.last_mut().filter(|_| continues) {
                    Some(statement) => statement.words.push(word),
                    None => current.push(Statement { at: at.clone(), words: vec![word], block: Vec::new() }),
                },
                Token::Open if open.len() == MAX_DEPTH => {
                    return Err(ImportError::too_large(
                        at,
                        format!("blocks are nested more than {MAX_DEPTH} deep"),
                    ));
                }
                Token::Open => match current.pop().filter(|_| may_open) {
                    Some(statement) => open.push((statement, std::mem::take(&mut current))),
                    None => return Err(ImportError::malformed(at, "this `{` follows no keyword")),
                },
                Token::Close => {
                    let Some((mut statement, before)) = open.pop() else {
                        return Err(ImportError::malformed(at, "this `}` closes no block"));
                    };
                    statement.block = std::mem::replace(&mut current, before);
                    current.push(statement);
                }
            }
            (continues, may_open) = (is_word, is_word);
        }
    }
    match open.pop() {
        Some((statement, _)) => {
            let message = format!("the block of `{}` is not closed", statement.keyword());
            Err(ImportError::malformed(statement.at, message))
        }
        None => Ok(current),
    }
}
