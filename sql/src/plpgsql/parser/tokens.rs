//! Moves through the tokens of a procedure's text.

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

    /// What comes before a word, or a semicolon, outside of parentheses; takes that, too.
    pub(super) fn until(&mut self, end: Option<&str>) -> Result<&'t [TokenWithSpan], SqlError> {
        let (start, mut depth) = (self.at, 0_usize);
        for (at, token) in self.solid() {
            match token {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth = depth.saturating_sub(1),
                Token::SemiColon => match end {
                    None => {
                        self.at = at + 1;
                        return Ok(&self.tokens[start..at]);
                    }
                    Some(_) => return Err(near(token)),
                },
                token if depth == 0 && end.is_some_and(|end| is(token, end)) => {
                    self.at = at + 1;
                    return Ok(&self.tokens[start..at]);
                }
                _ => {}
            }
        }
        Err(missing(&end.map_or_else(|| "a semicolon".to_owned(), str::to_uppercase)))
    }
}
