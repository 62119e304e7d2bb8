//! Moves through the tokens of a routine's text.

use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_parser::fold;
use meridian_sql_types::SqlError;

use super::{Reader, is, missing, near};

impl<'t> Reader<'t> {
    pub(super) fn solid(&self) -> impl Iterator<Item = (usize, &'t Token)> + use<'t> {
        let rest = self.tokens.iter().enumerate().skip(self.at);
        rest.map(|(at, token)| (at, &token.token))
            .filter(|(_, token)| !matches!(token, Token::Whitespace(_) | Token::EOF))
    }

    pub(super) fn peek(&self) -> Option<&'t Token> {
        self.solid().next().map(|(_, token)| token)
    }

    pub(super) fn next(&mut self, what: &str) -> Result<&'t Token, SqlError> {
        let (at, token) = self.solid().next().ok_or_else(|| missing(what))?;
        self.at = at + 1;
        Ok(token)
    }

    pub(super) fn line(&self) -> u64 {
        let next = self.solid().next().and_then(|(at, _)| self.tokens.get(at));
        next.or(self.tokens.last()).map_or(1, |token| token.span.start.line)
    }

    pub(super) fn takes(&mut self, token: &Token) -> bool {
        let there = self.peek() == Some(token);
        if there {
            let _ = self.next("");
        }
        there
    }

    /// Whether the next words are these; takes them if so.
    pub(super) fn says(&mut self, words: &[&str]) -> bool {
        let next: Vec<_> = self.solid().take(words.len()).collect();
        let same = next.len() == words.len()
            && next.iter().zip(words).all(|((_, token), word)| is(token, word));
        if let (true, Some((last, _))) = (same, next.last()) {
            self.at = last + 1;
        }
        same
    }

    pub(super) fn expect(&mut self, word: &str) -> Result<(), SqlError> {
        if self.says(&[word]) {
            return Ok(());
        }
        Err(self.peek().map_or_else(|| missing(&word.to_uppercase()), near))
    }

    pub(super) fn end(&mut self) -> Result<(), SqlError> {
        match self.next("a semicolon")? {
            Token::SemiColon => Ok(()),
            other => Err(near(other)),
        }
    }

    pub(super) fn name(&mut self) -> Result<String, SqlError> {
        match self.next("a name")? {
            Token::Word(word) => Ok(fold(&ast::Ident {
                quote_style: word.quote_style,
                ..ast::Ident::new(&word.value)
            })),
            other => Err(near(other)),
        }
    }

    pub(super) fn expect_token(&mut self, token: &Token) -> Result<(), SqlError> {
        if self.takes(token) {
            return Ok(());
        }
        Err(self.peek().map_or_else(|| missing(&token.to_string()), near))
    }

    /// Takes `:=` or `=`.
    pub(super) fn takes_assignment(&mut self) -> bool {
        self.takes(&Token::Assignment) || self.takes(&Token::Eq)
    }

    /// Whether the next token is one of these words.
    pub(super) fn is_at(&self, words: &[&str]) -> bool {
        self.peek().is_some_and(|next| words.iter().any(|word| is(next, word)))
    }

    /// Takes the tokens before one of `ends` outside of parentheses, and leaves that. An end is a word or
    /// one of `; , ) ]`.
    pub(super) fn before(&mut self, ends: &[&str]) -> Result<&'t [TokenWithSpan], SqlError> {
        let (start, mut depth) = (self.at, 0_usize);
        for (at, token) in self.solid() {
            let symbol = match token {
                Token::SemiColon => ";",
                Token::Comma => ",",
                Token::RParen => ")",
                Token::RBracket => "]",
                _ => "",
            };
            let is_end = ends.iter().any(|end| *end == symbol || is(token, end));
            match token {
                _ if is_end && (depth == 0 || symbol == ";") => {
                    self.at = at;
                    return Ok(&self.tokens[start..at]);
                }
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                Token::SemiColon => return Err(near(token)),
                _ => {}
            }
        }
        Err(missing(&ends.join(" or ").to_uppercase()))
    }

    /// The same for one end, which is taken too.
    pub(super) fn until(&mut self, end: &str) -> Result<&'t [TokenWithSpan], SqlError> {
        let tokens = self.before(&[end])?;
        self.next(end).map(|_| tokens)
    }
}
