//! The forms of the locking clause that sqlparser does not know: `FOR NO KEY UPDATE`, `FOR KEY SHARE`,
//! several tables after `OF`, and a clause in front of LIMIT.
//!
//! sqlparser reads one clause for each table, at the end of the query. The two weaker modes are
//! `FOR UPDATE` and `FOR SHARE` with a marker in front of the table's name.

use datafusion::sql::sqlparser::ast::{Ident, LockClause, LockType, ObjectNamePart};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::overriding::is;

const WEAKER: &str = "\u{1}weaker";

fn parts(clause: &LockClause) -> impl Iterator<Item = &Ident> {
    clause.of.iter().flat_map(|name| &name.0).filter_map(ObjectNamePart::as_ident)
}

/// Whether a clause is `FOR NO KEY UPDATE` or `FOR KEY SHARE`.
#[must_use]
pub fn is_weaker(clause: &LockClause) -> bool {
    parts(clause).any(|part| part.value == WEAKER)
}

/// The parts of the name after `OF`, if the clause has one.
#[must_use]
pub fn table(clause: &LockClause) -> Vec<&Ident> {
    parts(clause).filter(|part| part.value != WEAKER).collect()
}

/// The clause's keywords.
#[must_use]
pub fn name(clause: &LockClause) -> &'static str {
    match (clause.lock_type, is_weaker(clause)) {
        (LockType::Update, false) => "FOR UPDATE",
        (LockType::Update, true) => "FOR NO KEY UPDATE",
        (LockType::Share, false) => "FOR SHARE",
        (LockType::Share, true) => "FOR KEY SHARE",
    }
}

/// Brings all locking clauses into the form that sqlparser reads.
pub(crate) fn normalize(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(|token| is(token, "for")) {
        return;
    }
    let is_solid = |at: &usize| !matches!(tokens[*at].token, Token::Whitespace(_));
    let positions: Vec<usize> = (0..tokens.len()).filter(is_solid).collect();
    let solid: Vec<_> = positions.iter().map(|at| &tokens[*at]).collect();
    let (mut output, mut rest, mut copied) = (Vec::new(), &solid[..], 0);
    // The clauses that go to the end of each open parenthesis, and of the statement.
    let mut deferred = vec![Vec::new()];
    while let [first, others @ ..] = rest {
        output.extend_from_slice(&tokens[copied..positions[solid.len() - rest.len()]]);
        let mut clauses = Vec::new();
        while let Some(clause) = take_clause(&mut rest) {
            clauses.extend(clause.into_iter().map(|it| TokenWithSpan::new(it, first.span)));
        }
        let is_limit =
            |next: &&TokenWithSpan| ["limit", "offset", "fetch"].iter().any(|it| is(next, it));
        match (&first.token, deferred.last_mut()) {
            (_, Some(open)) if !clauses.is_empty() && rest.first().is_some_and(is_limit) => {
                open.append(&mut clauses);
            }
            _ if !clauses.is_empty() => output.append(&mut clauses),
            (token, open) => {
                match (token, open) {
                    (Token::LParen, _) => deferred.push(Vec::new()),
                    (Token::RParen, _) => output.extend(deferred.pop().unwrap_or_default()),
                    // These end the query of an INSERT.
                    (_, Some(open)) if is(first, "returning") || is(first, "on") => {
                        output.append(open);
                    }
                    _ => {}
                }
                output.push((*first).clone());
                rest = others;
            }
        }
        copied = positions[solid.len() - rest.len() - 1] + 1;
    }
    output.extend(deferred.into_iter().flatten());
    *tokens = output;
}

fn take(rest: &mut &[&TokenWithSpan], words: &[&str]) -> bool {
    let found = rest.len() >= words.len() && rest.iter().zip(words).all(|(it, word)| is(it, word));
    *rest = &rest[if found { words.len() } else { 0 }..];
    found
}

/// Takes one clause from the front of `rest`, and returns it in sqlparser's form.
fn take_clause(rest: &mut &[&TokenWithSpan]) -> Option<Vec<Token>> {
    let modes: [&[&str]; 4] = [
        &["for", "update"],
        &["for", "share"],
        &["for", "no", "key", "update"],
        &["for", "key", "share"],
    ];
    let mode = modes.into_iter().find(|words| take(rest, words))?;
    let mut tables = Vec::new();
    while let [before, name, after @ ..] = *rest
        && matches!(&name.token, Token::Word(word) if word.value != WEAKER)
        && if tables.is_empty() { is(before, "of") } else { before.token == Token::Comma }
    {
        tables.push(Some(name.token.clone()));
        *rest = after;
    }
    if tables.is_empty() {
        tables.push(None);
    }
    let policies: [&[&str]; 2] = [&["nowait"], &["skip", "locked"]];
    let policy = policies.into_iter().find(|words| take(rest, words)).unwrap_or_default();
    let mut clauses = Vec::new();
    for table in tables {
        clauses.extend(["for", mode[mode.len() - 1]].map(Token::make_keyword));
        let marker = (mode.len() > 2).then(|| Token::make_word(WEAKER, Some('"')));
        let separators = [Token::make_keyword("of"), Token::Period];
        let name = separators.into_iter().zip(marker.into_iter().chain(table));
        clauses.extend(name.flat_map(<[Token; 2]>::from));
        clauses.extend(policy.iter().copied().map(Token::make_keyword));
    }
    Some(clauses)
}
