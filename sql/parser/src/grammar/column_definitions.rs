//! `FROM f() AS (a int)`. sqlparser needs an alias before a column definition list.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

/// What can begin the parenthesized statement in `name (...) AS (...)`.
const STATEMENTS: [Keyword; 8] = [
    Keyword::DELETE,
    Keyword::INSERT,
    Keyword::MERGE,
    Keyword::SELECT,
    Keyword::TABLE,
    Keyword::UPDATE,
    Keyword::VALUES,
    Keyword::WITH,
];

/// Gives each such list the name of its function as an alias, as PostgreSQL does.
pub(crate) fn add_aliases(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens
        .iter()
        .any(|it| matches!(&it.token, Token::Word(word) if word.keyword == Keyword::AS))
    {
        return;
    }
    let solid: Vec<_> = tokens
        .iter()
        .enumerate()
        .filter(|(_, it)| !matches!(it.token, Token::Whitespace(_)))
        .collect();
    let (mut callers, mut aliases) = (Vec::new(), Vec::new());
    for (at, (_, own)) in solid.iter().enumerate() {
        if own.token == Token::LParen {
            callers.push(at.checked_sub(1).map(|before| solid[before].1));
        } else if own.token == Token::RParen
            && let Some(Some(name)) = callers.pop()
            && let [(_, word), (list, open), (_, column), (_, of), ..] = &solid[at + 1..]
            && let (
                Token::Word(_),
                Token::Word(word),
                Token::LParen,
                Token::Word(column),
                Token::Word(_),
            ) = (&name.token, &word.token, &open.token, &column.token, &of.token)
            && word.keyword == Keyword::AS
            && !STATEMENTS.contains(&column.keyword)
        {
            aliases.push((*list, TokenWithSpan::new(name.token.clone(), open.span)));
        }
    }
    for (at, alias) in aliases.into_iter().rev() {
        tokens.insert(at, alias);
    }
}
