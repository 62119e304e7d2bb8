//! Splits SQL into tokens, as far as is needed to find the ends of statements and the variables.

use super::value::{is_name_character, name_length};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Space,
    Comment,
    /// A keyword or an identifier without quotes.
    Word,
    QuotedIdentifier,
    /// A string in single quotes or dollar quotes.
    String,
    Number,
    /// `:name`, `:'name'` or `:"name"`.
    Variable,
    /// `::`, `\;`, `\:` or any other single character.
    Symbol,
    /// A quote or a comment that is not closed. It extends to the end of the text.
    Unterminated,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Token<'a> {
    pub kind: Kind,
    pub text: &'a str,
    /// The line on which it starts.
    pub line: usize,
}

impl Token<'_> {
    /// Whether it is this keyword or symbol.
    pub fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }

    pub fn is_any(&self, texts: &[&str]) -> bool {
        texts.iter().any(|text| self.is(text))
    }

    pub fn is_blank(&self) -> bool {
        matches!(self.kind, Kind::Space | Kind::Comment)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Lexer<'a> {
    rest: &'a str,
    line: usize,
}

impl<'a> Lexer<'a> {
    pub fn new(text: &'a str) -> Self {
        Self { rest: text.strip_prefix('\u{feff}').unwrap_or(text), line: 1 }
    }

    /// The rest of the current line, with its line break; `None` at the end of the text.
    pub fn take_line(&mut self) -> Option<&'a str> {
        let length = self.rest.split_inclusive('\n').next()?.len();
        Some(self.take(length))
    }

    fn take(&mut self, length: usize) -> &'a str {
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        self.line += taken.matches('\n').count();
        taken
    }
}

impl<'a> Iterator for Lexer<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        let text = self.rest;
        let until = |end: fn(char) -> bool| Some(text.find(end).unwrap_or(text.len()));
        let (kind, length) = match text.as_bytes() {
            [] => return None,
            [b'-', b'-', ..] => (Kind::Comment, until(|c| c == '\n' || c == '\r')),
            [b'/', b'*', ..] => (Kind::Comment, block_comment(text.as_bytes())),
            [b'\'', ..] => (Kind::String, quoted(text.as_bytes(), 0, false)),
            [b'e' | b'E', b'\'', ..] => (Kind::String, quoted(text.as_bytes(), 1, true)),
            [b'"', ..] => (Kind::QuotedIdentifier, quoted(text.as_bytes(), 0, false)),
            [b'$', ..] if text[1 + name_length(&text[1..])..].starts_with('$') => {
                let (tag, body) = text.split_at(name_length(&text[1..]) + 2);
                (Kind::String, body.find(tag).map(|length| length + 2 * tag.len()))
            }
            [b':', b':', ..] | [b'\\', b';' | b':', ..] => (Kind::Symbol, Some(2)),
            [b':', ..] if variable(text).is_some() => (Kind::Variable, variable(text)),
            [b'0'..=b'9', ..] => (Kind::Number, until(|c| !c.is_ascii_alphanumeric() && c != '.')),
            [first, ..] if first.is_ascii_whitespace() => {
                (Kind::Space, until(|c| !c.is_ascii_whitespace()))
            }
            _ if text.starts_with(is_name_character) => {
                (Kind::Word, until(|c| !is_name_character(c) && c != '$'))
            }
            _ => (Kind::Symbol, Some(1)),
        };
        let (kind, length) = length.map_or((Kind::Unterminated, text.len()), |n| (kind, n));
        let line = self.line;
        Some(Token { kind, text: self.take(length), line })
    }
}

/// The length of the variable reference that starts with the colon at the start of `text`.
fn variable(text: &str) -> Option<usize> {
    let quote = text[1..].chars().next().filter(|first| matches!(first, '\'' | '"'));
    let start = 1 + usize::from(quote.is_some());
    let end = start + name_length(&text[start..]);
    match quote {
        _ if end == start => None,
        Some(quote) => text[end..].starts_with(quote).then_some(end + 1),
        None => Some(end),
    }
}

/// The end of the text whose opening quote is at `start`.
fn quoted(text: &[u8], start: usize, backslash_escapes: bool) -> Option<usize> {
    let (quote, mut at) = (text[start], start + 1);
    loop {
        match *text.get(at)? {
            b'\\' if backslash_escapes => at += 2,
            byte if byte != quote => at += 1,
            _ if text.get(at + 1) == Some(&quote) => at += 2,
            _ => return Some(at + 1),
        }
    }
}

/// The length of a block comment. They nest.
fn block_comment(text: &[u8]) -> Option<usize> {
    let (mut depth, mut at) = (1_usize, 2);
    while depth > 0 {
        (depth, at) = match text.get(at..at + 2)? {
            b"/*" => (depth + 1, at + 2),
            b"*/" => (depth - 1, at + 2),
            _ => (depth, at + 1),
        };
    }
    Some(at)
}
