//! The syntax of `drbd.conf`: statements of words that end in `;` or in a `{ … }` block.
//!
//! No error quotes the text, because any word may be a shared secret.

use crate::{ImportError, Location, MAX_DEPTH, Source};

/// Per file. A resource with 32 hosts and a full mesh has a few thousand.
const MAX_TOKENS: usize = 100_000;

#[derive(Clone, Debug)]
pub(super) struct Statement {
    pub at: Location,
    pub keyword: String,
    pub arguments: Vec<String>,
    pub block: Option<Vec<Statement>>,
}

impl Statement {
    /// Its only argument.
    pub fn argument(&self) -> Result<&str, ImportError> {
        match self.arguments.as_slice() {
            [only] => Ok(only),
            _ => Err(self.malformed("takes one value; is a `;` missing?")),
        }
    }

    pub fn malformed(&self, why: &str) -> ImportError {
        ImportError::malformed(self.at.clone(), format!("`{}` {why}", self.keyword))
    }
}

enum Token {
    Word(String),
    Open,
    Close,
    Semicolon,
}

struct Parser<'a> {
    source: &'a Source,
    rest: &'a str,
    tokens: usize,
}

pub(super) fn parse(source: &Source) -> Result<Vec<Statement>, ImportError> {
    Parser { source, rest: &source.text, tokens: 0 }.statements(None, 0)
}

impl Parser<'_> {
    /// Reads to the end of the block that began at `opened`, or of the file.
    fn statements(&mut self, opened: Option<&Location>, depth: usize) -> Result<Vec<Statement>, ImportError> {
        let mut statements = Vec::new();
        loop {
            match (self.token()?, opened) {
                (None, None) | (Some((_, Token::Close)), Some(_)) => return Ok(statements),
                (None, Some(at)) => {
                    return Err(ImportError::malformed(at.clone(), "this `{` is never closed"));
                }
                (Some((at, Token::Close)), None) => {
                    return Err(ImportError::malformed(at, "this `}` closes nothing"));
                }
                (Some((at, Token::Open)), _) => {
                    return Err(ImportError::malformed(at, "this block has no keyword"));
                }
                (Some((_, Token::Semicolon)), _) => {}
                (Some((at, Token::Word(keyword))), _) if keyword == "skip" => self.skip_block(at)?,
                (Some((at, Token::Word(keyword))), _) => statements.push(self.statement(at, keyword, depth)?),
            }
        }
    }

    fn statement(&mut self, at: Location, keyword: String, depth: usize) -> Result<Statement, ImportError> {
        let mut arguments = Vec::new();
        let block = loop {
            match self.token()?.map(|(_, token)| token) {
                Some(Token::Word(word)) => arguments.push(word),
                Some(Token::Semicolon) => break None,
                Some(Token::Open) if depth >= MAX_DEPTH => {
                    return Err(ImportError::too_large(
                        at,
                        format!("blocks are nested over {MAX_DEPTH} deep"),
                    ));
                }
                Some(Token::Open) => break Some(self.statements(Some(&at), depth + 1)?),
                Some(Token::Close) | None => {
                    return Err(ImportError::malformed(at, "this statement lacks its `;`"));
                }
            }
        };
        Ok(Statement { at, keyword, arguments, block })
    }

    /// `skip … { … }` is a comment, in which only the braces have to match.
    fn skip_block(&mut self, at: Location) -> Result<(), ImportError> {
        let mut depth = 0_usize;
        while let Some((_, token)) = self.token()? {
            match token {
                Token::Open => depth += 1,
                Token::Close if depth == 1 => return Ok(()),
                Token::Close | Token::Semicolon if depth == 0 => break,
                Token::Close => depth -= 1,
                Token::Word(_) | Token::Semicolon => {}
            }
        }
        Err(ImportError::malformed(at, "`skip` needs a block"))
    }

    fn token(&mut self) -> Result<Option<(Location, Token)>, ImportError> {
        self.rest = self.rest.trim_start();
        while self.rest.starts_with('#') {
            self.rest = self.rest.split_once('\n').map_or("", |(_, rest)| rest).trim_start();
        }
        let Some(first) = self.rest.chars().next() else { return Ok(None) };
        let at = self.source.at(self.source.text.len() - self.rest.len());
        self.tokens += 1;
        if self.tokens > MAX_TOKENS {
            return Err(ImportError::too_large(at, format!("the file has more than {MAX_TOKENS} words")));
        }
        let (token, length) = match first {
            '{' => (Token::Open, 1),
            '}' => (Token::Close, 1),
            ';' => (Token::Semicolon, 1),
            '"' => match quoted(self.rest) {
                Some((word, length)) => (Token::Word(word), length),
                None => return Err(ImportError::malformed(at, "this quote is not closed on its line")),
            },
            _ => {
                let ends = |c: char| c.is_whitespace() || "{};\"#".contains(c);
                let length = self.rest.find(ends).unwrap_or(self.rest.len());
                (Token::Word(self.rest[..length].to_owned()), length)
            }
        };
        self.rest = &self.rest[length..];
        Ok(Some((at, token)))
    }
}

/// The string in quotes at the start of `text`, and its length in bytes with them.
fn quoted(text: &str) -> Option<(String, usize)> {
    let mut word = String::new();
    let mut chars = text.char_indices().skip(1);
    loop {
        match chars.next()? {
            (end, '"') => return Some((word, end + 1)),
            (_, '\n') => return None,
            (_, '\\') => word.push(chars.next()?.1),
            (_, other) => word.push(other),
        }
    }
}
