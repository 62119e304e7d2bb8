//! A SQL statement with variables, and its effect on the transaction block.

use super::lexer::{Kind, Lexer, Token};
use super::value::{Value, Variable, Variables, name_length};

#[derive(Debug)]
enum Piece {
    Text(String),
    /// A reference as it is written, with its colon and quotes.
    Variable(String),
    /// The name of a variable inside quotes, and the character that ends them.
    Quoted(String, char),
}

/// A place where a statement names a variable.
#[derive(Debug)]
pub(super) struct Mention {
    pub name: String,
    pub line: usize,
    pub context: Context,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Context {
    /// It can only be a variable.
    Plain,
    /// In brackets, where it may be the upper bound of an array slice.
    Subscript,
}

#[derive(Debug)]
pub(super) struct Statement {
    pub line: usize,
    pub mentions: Vec<Mention>,
    pieces: Vec<Piece>,
}

fn variable_name(reference: &str) -> &str {
    reference.trim_matches([':', '\'', '"'])
}

/// Splits a string or a quoted identifier at each `:name`, which pgbench replaces there too.
fn quoted_pieces(mut text: &str) -> Vec<Piece> {
    let (mut pieces, quote) = (Vec::new(), text.chars().next_back().unwrap_or('\''));
    while let Some(colon) = text.find(':') {
        let name_at = text.len() - text[colon..].trim_start_matches(':').len();
        let end = name_at + name_length(&text[name_at..]);
        if name_at == colon + 1 && end > name_at {
            pieces.push(Piece::Text(text[..colon].to_owned()));
            pieces.push(Piece::Quoted(text[name_at..end].to_owned(), quote));
        } else {
            pieces.push(Piece::Text(text[..end].to_owned()));
        }
        text = &text[end..];
    }
    pieces.push(Piece::Text(text.to_owned()));
    pieces
}

impl Statement {
    /// From its tokens, of which there is at least one. Comments are dropped.
    pub fn new(tokens: &[Token<'_>]) -> Self {
        let (mut pieces, mut mentions, mut brackets) = (Vec::new(), Vec::new(), 0_usize);
        for token in tokens {
            let mut mention = |name: &str, context| {
                mentions.push(Mention { name: name.to_owned(), line: token.line, context });
            };
            let mut text = token.text;
            match token.kind {
                Kind::Variable => {
                    let context = if brackets > 0 { Context::Subscript } else { Context::Plain };
                    mention(variable_name(text), context);
                    pieces.push(Piece::Variable(text.to_owned()));
                    continue;
                }
                Kind::String | Kind::QuotedIdentifier => {
                    pieces.extend(quoted_pieces(text));
                    continue;
                }
                Kind::Comment => text = " ",
                Kind::Symbol if token.is("[") => brackets += 1,
                Kind::Symbol if token.is("]") => brackets = brackets.saturating_sub(1),
                Kind::Symbol => text = text.trim_start_matches('\\'),
                _ => {}
            }
            match pieces.last_mut() {
                Some(Piece::Text(last)) => last.push_str(text),
                _ => pieces.push(Piece::Text(text.to_owned())),
            }
        }
        Self { line: tokens[0].line, mentions, pieces }
    }

    /// The text to send. A reference to a variable that is not set stays as it is.
    pub fn render(&self, variables: &Variables) -> String {
        self.render_with(variables, variables)
    }

    /// The same, with other variables for the references inside of quotes.
    pub fn render_with(&self, variables: &Variables, quoted: &Variables) -> String {
        let mut sql = String::new();
        for piece in &self.pieces {
            match piece {
                Piece::Text(text) => sql.push_str(text),
                Piece::Variable(reference) => match variables.get(variable_name(reference)) {
                    Some(variable) => substitute(&mut sql, reference, variable),
                    None => sql.push_str(reference),
                },
                Piece::Quoted(name, quote) => sql.push_str(&match quoted.get(name) {
                    Some(variable) if *quote == '$' => variable.to_string(),
                    Some(variable) => {
                        variable.to_string().replace(*quote, &format!("{quote}{quote}"))
                    }
                    None => format!(":{name}"),
                }),
            }
        }
        sql
    }
}

fn substitute(sql: &mut String, reference: &str, variable: &Variable) {
    let text = variable.to_string();
    if reference.ends_with('\'') && *variable != Variable::Value(Value::Null) {
        sql.push_str(&format!("'{}'", text.replace('\'', "''")));
    } else if reference.ends_with('"') {
        sql.push_str(&format!("\"{}\"", text.replace('"', "\"\"")));
    } else {
        // `balance-:delta` must not turn into a comment.
        if sql.ends_with('-') && text.starts_with('-') {
            sql.push(' ');
        }
        sql.push_str(&text);
    }
}

/// The tokens outside parentheses and brackets that are not blank. An opening one stands for its
/// whole group.
pub(super) fn top_level<'a>(tokens: &[Token<'a>]) -> Vec<Token<'a>> {
    let (mut found, mut depth) = (Vec::new(), 0_usize);
    for token in tokens.iter().filter(|token| !token.is_blank()) {
        if depth == 0 {
            found.push(*token);
        }
        if token.is_any(&["(", "["]) {
            depth += 1;
        } else if token.is_any(&[")", "]"]) {
            depth = depth.saturating_sub(1);
        }
    }
    found
}

/// Whether it is a COPY with this direction and end, such as `FROM STDIN`.
pub(super) fn is_copy(tokens: &[Token<'_>], direction: &str, end: &str) -> bool {
    tokens[0].is("copy")
        && top_level(tokens).windows(2).any(|pair| pair[0].is(direction) && pair[1].is(end))
}

/// What a statement does to the transaction block. [`Client`](crate::Client) does not report the
/// session's transaction status, so it is derived from the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Control {
    None,
    Begin,
    Commit { chain: bool },
    Rollback { chain: bool },
}

impl Control {
    pub fn of(sql: &str) -> Self {
        let mut words = Lexer::new(sql).filter(|token| !token.is_blank());
        let Some(verb) = words.next() else { return Self::None };
        if verb.is_any(&["begin", "start"]) {
            return Self::Begin;
        }
        if !verb.is_any(&["commit", "end", "rollback", "abort"]) {
            return Self::None;
        }
        let mut words = words.filter(|word| !word.is_any(&["work", "transaction", "and"]));
        let next = words.next();
        let chain = next.is_some_and(|word| word.is("chain"));
        if next.is_some_and(|word| word.is_any(&["to", "prepared"])) {
            Self::None
        } else if verb.is_any(&["commit", "end"]) {
            Self::Commit { chain }
        } else {
            Self::Rollback { chain }
        }
    }

    /// The line at which the block that is open after the statement at `line` began, given that of
    /// the block that was open before it.
    pub fn block_after(self, before: Option<usize>, line: usize) -> Option<usize> {
        match self {
            Self::None => before,
            Self::Begin => before.or(Some(line)),
            Self::Commit { chain } | Self::Rollback { chain } => chain.then_some(line),
        }
    }
}

pub(super) const UNFINISHED_BLOCK: &str =
    "the transaction block that begins here is still open at the end of the file";

/// Whether a text is one statement that splits, merges or places Meridian's tablets.
#[must_use]
pub fn places_tablets(sql: &str) -> bool {
    let words: Vec<_> = Lexer::new(sql).filter(|token| !token.is_blank()).collect();
    let [verb, schema, _, function, rest @ .., _] = &words[..] else { return false };
    verb.is("select")
        && schema.is("meridian")
        && function.is_any(&["split", "merge", "place"])
        && rest.iter().all(|it| it.text != ";")
}

/// Whether a text changes databases, roles or the server as a whole, or switches to another database.
#[must_use]
pub fn changes_other_databases(sql: &str) -> bool {
    let words: Vec<_> = Lexer::new(sql).filter(|token| !token.is_blank()).collect();
    words.split(|it| it.text == ";").any(|statement| match statement {
        [verb, object, ..] if verb.is_any(&["create", "drop", "alter", "reassign"]) => {
            object.is_any(&["database", "system", "tablespace", "role", "user", "group", "owned"])
        }
        [verb, object, ..] => verb.is("use") || verb.is("set") && object.is("database"),
        _ => false,
    })
}
