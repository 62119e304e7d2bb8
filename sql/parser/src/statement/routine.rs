//! CREATE FUNCTION and DROP FUNCTION.

use datafusion::sql::sqlparser::ast::{DataType, ObjectName};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;
use meridian_sql_types::PgType;
use serde::{Deserialize, Serialize};

use super::command::{Command, Parsed, object};
use super::control::words;
use super::definition::{Mode, NewArgument, argument, text};
use super::object::{ObjectStatement, unsupported};
use crate::build;
use crate::identifier::fold;

/// CREATE FUNCTION.
#[derive(Clone, Debug)]
pub struct NewFunction {
    /// The function's name.
    pub name: ObjectName,
    /// OR REPLACE.
    pub or_replace: bool,
    /// Its parameters; those without a name have an empty one.
    pub arguments: Vec<NewArgument>,
    /// RETURNS.
    pub returns: DataType,
    /// Its other clauses.
    pub traits: Traits,
    /// Its source text.
    pub body: String,
}

/// How a function is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traits {
    /// It is written in SQL, and not in PL/pgSQL.
    pub is_sql: bool,
    /// `i`, `s` or `v`, as in `pg_proc`.
    pub volatility: char,
    /// A NULL argument gives NULL without a call.
    pub strict: bool,
}

/// What follows CREATE [OR REPLACE] FUNCTION.
pub(super) fn create_function(
    parser: &mut Parser<'_>,
    or_replace: bool,
) -> Result<Parsed, ParserError> {
    let unsupported = |parser: &mut Parser<'_>, feature: &str| object(unsupported(parser, feature));
    let name = parser.parse_object_name(false)?;
    let mut arguments = argument_list(parser)?;
    let mut form: fn(NewFunction) -> Parsed = |it| object(ObjectStatement::CreateFunction(it));
    let has_outputs = arguments.iter().any(|it| it.mode != Mode::In);
    let mut returns = None;
    if !has_outputs && words(parser, &["returns", "table"]) {
        let columns = argument_list(parser)?.into_iter();
        arguments.extend(columns.map(|it| NewArgument { mode: Mode::Out, ..it }));
        form = |it| Command::CreateTableFunction(it).parsed();
    } else if words(parser, &["returns", "trigger"]) {
        form = |it| Command::CreateTriggerFunction(it).parsed();
        returns = Some(build::data_type(PgType::Record));
    } else if !is_null_clause(parser) && words(parser, &["returns"]) {
        if words(parser, &["setof"]) {
            form = |it| Command::CreateSetFunction(it).parsed();
        }
        returns = Some(parser.parse_data_type()?);
    }
    let Some(returns) = returns.or_else(|| type_of_outputs(&arguments)) else {
        return parser.expected_ref("RETURNS", parser.peek_token_ref());
    };
    let (mut traits, mut body) = (Traits { is_sql: true, volatility: 'v', strict: false }, None);
    while parser.peek_token_ref().token != Token::EOF {
        let mut volatilities = [("immutable", 'i'), ("stable", 's'), ("volatile", 'v')].into_iter();
        if let Some((_, letter)) = volatilities.find(|(word, _)| words(parser, &[*word])) {
            traits.volatility = letter;
        } else if words(parser, &["language"]) {
            match fold(&parser.parse_identifier()?).as_str() {
                language @ ("sql" | "plpgsql") => traits.is_sql = language == "sql",
                other => return Ok(unsupported(parser, &format!("language \"{other}\""))),
            }
        } else if words(parser, &["as"]) {
            body = Some(text(parser, "the body as a text")?);
        } else if words(parser, &["return"]) {
            body = Some(format!("SELECT {}", parser.parse_expr()?));
        } else if words(parser, &["strict"])
            || words(parser, &["returns", "null", "on", "null", "input"])
        {
            traits.strict = true;
        } else if ["parallel", "cost", "rows"].into_iter().any(|it| words(parser, &[it])) {
            // These are hints for PostgreSQL's planner.
            parser.advance_token();
        } else if !(words(parser, &["called", "on", "null", "input"])
            || words(parser, &["security", "invoker"])
            || words(parser, &["leakproof"]))
        {
            let clause =
                format!("{} {}", parser.peek_token_ref().token, parser.peek_nth_token_ref(1).token);
            return Ok(unsupported(
                parser,
                &format!("{} in CREATE FUNCTION", clause.to_uppercase()),
            ));
        }
    }
    let Some(body) = body else {
        return parser.expected_ref("AS and the body", parser.peek_token_ref());
    };
    Ok(form(NewFunction { name, or_replace, arguments, returns, traits, body }))
}

fn argument_list(parser: &mut Parser<'_>) -> Result<Vec<NewArgument>, ParserError> {
    parser.expect_token(&Token::LParen)?;
    let arguments = parser.parse_comma_separated0(argument, Token::RParen)?;
    parser.expect_token(&Token::RParen)?;
    Ok(arguments)
}

/// Whether the next RETURNS is that of RETURNS NULL ON NULL INPUT.
fn is_null_clause(parser: &Parser<'_>) -> bool {
    matches!(&parser.peek_nth_token_ref(1).token, Token::Word(word) if word.keyword == Keyword::NULL)
}

/// The result type that output parameters imply.
fn type_of_outputs(arguments: &[NewArgument]) -> Option<DataType> {
    let mut outputs = arguments.iter().filter(|it| it.mode != Mode::In);
    let first = outputs.next()?.data_type.clone();
    Some(if outputs.next().is_some() { build::data_type(PgType::Record) } else { first })
}

/// DROP FUNCTION or DROP PROCEDURE.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DropRoutines {
    /// Whether it is the latter.
    pub are_procedures: bool,
    /// The names, each with its parameters if they are given.
    pub routines: Vec<(ObjectName, Option<Vec<NewArgument>>)>,
    /// IF EXISTS.
    pub if_exists: bool,
    /// CASCADE.
    pub cascade: bool,
}

/// The command for a DROP that lists parameters, which a released statement has no place for. It
/// consumes no tokens.
pub(crate) fn peek_drop(parser: &mut Parser<'_>) -> Option<Command> {
    let keyword = |token| if let Token::Word(word) = token { Some(word.keyword) } else { None };
    let are_procedures = match parser.peek_tokens().map(keyword) {
        [Some(Keyword::DROP), Some(Keyword::PROCEDURE)] => true,
        [Some(Keyword::DROP), Some(Keyword::FUNCTION)] => false,
        _ => return None,
    };
    let mut found = None;
    let _: Result<(), _> = parser.try_parse(|parser| {
        (0..2).for_each(|_| parser.advance_token());
        let if_exists = words(parser, &["if", "exists"]);
        let routines = parser.parse_comma_separated(super::object::signature)?;
        found = Some(DropRoutines {
            are_procedures,
            routines,
            if_exists,
            cascade: words(parser, &["cascade"]),
        });
        Err(ParserError::ParserError(String::new()))
    });
    found
        .filter(|it| it.routines.iter().any(|(_, given)| given.is_some()))
        .map(Command::DropRoutines)
}
