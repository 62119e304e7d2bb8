//! `OVERRIDING {SYSTEM | USER} VALUE`, which sqlparser does not know.
//!
//! The clause is removed from the tokens, and kept in the parsed INSERT as another dialect's priority, which
//! PostgreSQL's grammar never sets.

use crate::walk::visit_statements_mut;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Insert, MysqlInsertPriority, Statement};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};

/// Whose value of an identity column is overridden.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overriding {
    /// The given value is stored, even under GENERATED ALWAYS.
    System,
    /// The given value is ignored.
    User,
}

impl Overriding {
    /// The clause of an INSERT.
    #[must_use]
    pub fn of(insert: &Insert) -> Option<Self> {
        insert.priority.map(|priority| match priority {
            MysqlInsertPriority::HighPriority => Self::System,
            _ => Self::User,
        })
    }
}

pub(super) fn is(token: &TokenWithSpan, wanted: &str) -> bool {
    matches!(&token.token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(wanted))
}

/// Removes the clauses, and returns that of each INSERT.
pub(crate) fn take(tokens: &mut [TokenWithSpan]) -> Vec<Option<Overriding>> {
    if !tokens.iter().any(|token| is(token, "overriding")) {
        return Vec::new();
    }
    let is_solid = |token: &&mut TokenWithSpan| !matches!(token.token, Token::Whitespace(_));
    let (mut solid, mut clauses) =
        (tokens.iter_mut().filter(is_solid).collect::<Vec<_>>(), Vec::new());
    for at in 0..solid.len() {
        match (&mut solid[at..], clauses.last_mut()) {
            ([insert, into, ..], _) if is(insert, "insert") && is(into, "into") => {
                clauses.push(None);
            }
            ([first, whose, value, ..], Some(clause))
                if is(first, "overriding")
                    && (is(whose, "system") || is(whose, "user"))
                    && is(value, "value") =>
            {
                *clause =
                    Some(if is(whose, "system") { Overriding::System } else { Overriding::User });
                for token in [first, whose, value] {
                    token.token = Token::Whitespace(Whitespace::Space);
                }
            }
            _ => {}
        }
    }
    clauses
}

/// Gives each INSERT of a statement its clause.
pub(crate) fn restore(statement: &mut Statement, clauses: Vec<Option<Overriding>>) {
    let mut clauses = clauses.into_iter();
    let _: ControlFlow<()> = visit_statements_mut(statement, |statement| {
        if let Statement::Insert(insert) = statement {
            insert.priority = clauses.next().flatten().map(|clause| match clause {
                Overriding::System => MysqlInsertPriority::HighPriority,
                Overriding::User => MysqlInsertPriority::LowPriority,
            });
        }
        ControlFlow::Continue(())
    });
}
