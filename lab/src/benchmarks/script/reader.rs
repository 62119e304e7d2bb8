//! Splits a file into SQL commands and backslash commands, as psql and pgbench do.

use super::lexer::{Kind, Lexer, Token};
use super::source::{ScriptError, Source};

pub(super) enum Item<'a> {
    /// The statements that `\;` joins. Each starts and ends with a token that is not blank.
    Sql(Vec<Vec<Token<'a>>>),
    /// A backslash command, with its continuation lines joined.
    Meta { line: usize, name: String, arguments: String },
}

pub(super) struct Reader<'a> {
    file: &'a str,
    lexer: Lexer<'a>,
}

impl<'a> Reader<'a> {
    pub fn new(source: &'a Source) -> Result<Self, ScriptError> {
        if let Some((before, _)) = source.text.split_once('\0') {
            let line = before.matches('\n').count() + 1;
            return Err(ScriptError::new(&source.file, line, "the file contains a NUL byte"));
        }
        Ok(Self { file: &source.file, lexer: Lexer::new(&source.text) })
    }

    /// The next command; `None` at the end of the file.
    pub fn item(&mut self) -> Result<Option<Item<'a>>, ScriptError> {
        let mut statements = Vec::new();
        loop {
            let statement = self.statement()?;
            if !statement.is_empty() {
                statements.push(statement);
            }
            let before = self.lexer.clone();
            match self.lexer.next() {
                Some(end) if end.is("\\;") || (end.is(";") && statements.is_empty()) => {}
                Some(end) if end.is(";") => return Ok(Some(Item::Sql(statements))),
                Some(backslash) if statements.is_empty() => {
                    return Ok(Some(self.meta(backslash.line)));
                }
                _ => {
                    self.lexer = before;
                    return Ok((!statements.is_empty()).then_some(Item::Sql(statements)));
                }
            }
        }
    }

    /// The tokens before the next `;`, `\;` or backslash command.
    fn statement(&mut self) -> Result<Vec<Token<'a>>, ScriptError> {
        let mut tokens: Vec<Token<'a>> = Vec::new();
        let mut parentheses = Vec::new();
        // The open `BEGIN ATOMIC` of a routine's body and the CASEs in it, which END closes.
        let (mut blocks, mut after_begin) = (Vec::new(), false);
        loop {
            let mut ahead = self.lexer.clone();
            let Some(token) = ahead.next() else { break };
            let nested = !parentheses.is_empty() || !blocks.is_empty();
            if token.is("\\") || (!nested && token.is_any(&[";", "\\;"])) {
                break;
            }
            self.lexer = ahead;
            if token.kind == Kind::Unterminated {
                let what = if token.text.starts_with('/') { "comment" } else { "quoted text" };
                return Err(self.error(token.line, format!("unterminated {what}")));
            } else if token.is("(") {
                parentheses.push(token);
            } else if token.is(")") && parentheses.pop().is_none() {
                return Err(self.error(token.line, "\")\" has no matching \"(\""));
            } else if (after_begin && token.is("atomic") && tokens[0].is("create"))
                || (token.is("case") && !blocks.is_empty())
            {
                blocks.push(token);
            } else if token.is("end") {
                blocks.pop();
            }
            if !token.is_blank() {
                after_begin = token.is("begin");
            }
            if !token.is_blank() || !tokens.is_empty() {
                tokens.push(token);
            }
        }
        if let Some(open) = parentheses.first().or(blocks.first()) {
            return Err(self.error(open.line, format!("\"{}\" is not closed", open.text)));
        }
        while tokens.last().is_some_and(Token::is_blank) {
            tokens.pop();
        }
        Ok(tokens)
    }

    fn meta(&mut self, line: usize) -> Item<'a> {
        let mut text = String::new();
        while let Some(part) = self.lexer.take_line() {
            let part = part.trim_end_matches(['\r', '\n']);
            text.push_str(part.strip_suffix('\\').unwrap_or(part));
            text.push(' ');
            if !part.ends_with('\\') {
                break;
            }
        }
        let (name, arguments) = first_word(&text);
        Item::Meta { line, name: name.to_ascii_lowercase(), arguments: arguments.to_owned() }
    }

    /// The lines after the `COPY ... FROM STDIN` at `line`, up to `\.` or the end of the file.
    pub fn copy_data(&mut self, line: usize) -> Result<String, ScriptError> {
        if !Lexer::new(self.lexer.take_line().unwrap_or_default()).all(|token| token.is_blank()) {
            return Err(self.error(line, "COPY FROM STDIN must be the last command on its line"));
        }
        Ok(self.copy_rows())
    }

    /// The next lines, up to `\.` or the end of the file.
    pub fn copy_rows(&mut self) -> String {
        let lines = std::iter::from_fn(|| self.lexer.take_line());
        lines.take_while(|row| row.trim_end_matches(['\r', '\n']) != "\\.").collect()
    }

    fn error(&self, line: usize, problem: impl Into<String>) -> ScriptError {
        ScriptError::new(self.file, line, problem)
    }
}

/// The text before the first white space, and the trimmed rest.
pub(super) fn first_word(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(|c: char| c.is_ascii_whitespace()).unwrap_or((text, ""));
    (word, rest.trim_ascii())
}
