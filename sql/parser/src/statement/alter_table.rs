//! ALTER TABLE that changes an identity beside other clauses. sqlparser's tree has no place for the
//! clauses on identities, so such a statement has several [steps](super::Statement::steps).

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::Kind;
use super::control::words;
use super::definition::Definition;
use super::object::{IdentityChange, ObjectStatement, identity};

/// The steps of such a statement. For any other, it returns none and consumes no tokens.
pub(crate) fn steps(parser: &mut Parser<'_>) -> Result<Vec<Kind>, ParserError> {
    Ok(parser.maybe_parse(parse)?.unwrap_or_default())
}

/// What such a statement is to a caller that does not look at its steps.
pub(crate) fn kind() -> Kind {
    let feature = "ALTER TABLE that changes an identity beside other clauses".to_owned();
    Kind::Definition(Arc::new(Definition::Object(ObjectStatement::Unsupported(feature))))
}

/// Makes `maybe_parse` go back.
fn other() -> ParserError {
    ParserError::ParserError(String::new())
}

/// As in PostgreSQL, identities are dropped before the other clauses, and added or changed after them.
fn parse(parser: &mut Parser<'_>) -> Result<Vec<Kind>, ParserError> {
    if !words(parser, &["alter", "table"]) {
        return Err(other());
    }
    let (if_exists, only) = (words(parser, &["if", "exists"]), words(parser, &["only"]));
    let name = parser.parse_object_name(false)?;
    let (mut before, mut operations, mut after) = (Vec::new(), Vec::new(), Vec::new());
    loop {
        let step = |own| Kind::Definition(Arc::new(Definition::Object(own)));
        match parser.maybe_parse(|parser| identity(parser, name.clone())?.ok_or_else(other))? {
            Some(own @ ObjectStatement::Identity { change: IdentityChange::Drop(_), .. }) => {
                before.push(step(own));
            }
            Some(own) => after.push(step(own)),
            None => operations.push(parser.parse_alter_table_operation()?),
        }
        if !parser.consume_token(&Token::Comma) {
            break;
        }
    }
    if before.len() + after.len() + usize::from(!operations.is_empty()) < 2 {
        return Err(other());
    }
    if !operations.is_empty() {
        let end_token = AttachedToken::empty();
        let alter = ast::AlterTable {
            name,
            if_exists,
            only,
            operations,
            location: None,
            on_cluster: None,
            table_type: None,
            end_token,
        };
        before.push(Kind::Sql(Arc::new(alter.into())));
    }
    Ok([before, after].concat())
}
