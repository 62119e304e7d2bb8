//! The DDL statements whose PostgreSQL syntax sqlparser lacks.

use datafusion::sql::sqlparser::ast::{
    DataType, Expr, Ident, ObjectName, OnCommit, Query, SetExpr, SqlOption, Statement,
};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;
use serde::{Deserialize, Serialize};

use super::control::{expect, words};
use super::object::{self, ObjectStatement};

/// One of these.
#[derive(Clone, Debug)]
pub enum Definition {
    /// ALTER VIEW.
    AlterView {
        /// The view.
        name: ObjectName,
        /// IF EXISTS.
        if_exists: bool,
        /// The change.
        change: ViewChange,
    },
    /// CREATE TABLE AS, or SELECT INTO.
    TableAs(TableAs),
    /// COMMENT ON; `None` removes the comment.
    Comment(Commented, Option<String>),
    /// VACUUM or ANALYZE of these tables, or of all where none is named.
    Maintenance {
        /// Whether it is VACUUM.
        vacuums: bool,
        /// Whether it analyzes.
        analyzes: bool,
        /// The tables; all if empty.
        tables: Vec<ObjectName>,
    },
    /// CREATE SCHEMA.
    CreateSchema(NewSchema),
    /// ALTER SCHEMA ... RENAME TO.
    RenameSchema(Ident, Ident),
    /// A statement on another kind of object.
    Object(ObjectStatement),
    /// LOCK TABLE.
    Lock {
        /// The tables.
        tables: Vec<ObjectName>,
        /// Whether the mode conflicts with writes.
        excludes_writers: bool,
        /// NOWAIT.
        nowait: bool,
    },
    /// SET CONSTRAINTS.
    SetConstraints {
        /// The constraints; none for ALL.
        names: Vec<ObjectName>,
        /// DEFERRED, and not IMMEDIATE.
        deferred: bool,
    },
    /// ALTER ... SET SCHEMA.
    SetSchema(Move),
    /// CREATE PROCEDURE.
    CreateProcedure(NewProcedure),
    /// DROP PROCEDURE of all of these.
    DropProcedures {
        /// The procedures.
        names: Vec<ObjectName>,
        /// IF EXISTS.
        if_exists: bool,
    },
}

/// What CREATE PROCEDURE says.
#[derive(Clone, Debug)]
pub struct NewProcedure {
    /// The procedure's name.
    pub name: ObjectName,
    /// OR REPLACE.
    pub or_replace: bool,
    /// Its parameters.
    pub arguments: Vec<NewArgument>,
    /// LANGUAGE.
    pub language: Option<Ident>,
    /// Its source text.
    pub body: String,
}

/// An argument there.
#[derive(Clone, Debug)]
pub struct NewArgument {
    /// The parameter's name.
    pub name: Ident,
    /// IN, OUT or INOUT.
    pub mode: Mode,
    /// Its type.
    pub data_type: DataType,
    /// The text of its default.
    pub default: Option<String>,
}

/// What CREATE SCHEMA says.
#[derive(Clone, Debug)]
pub struct NewSchema {
    /// The owner's, if there is none.
    pub name: Option<Ident>,
    /// AUTHORIZATION.
    pub owner: Option<Ident>,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
}

/// ALTER ... SET SCHEMA.
#[derive(Clone, Debug)]
pub struct Move {
    /// `table`, `view` or `sequence`.
    pub kind: &'static str,
    /// The relation.
    pub name: ObjectName,
    /// IF EXISTS.
    pub if_exists: bool,
    /// The new schema.
    pub to: Ident,
}

impl Move {
    /// The statement's command tag.
    #[must_use]
    pub fn tag(&self) -> &'static str {
        match self.kind {
            "view" => "ALTER VIEW",
            "sequence" => "ALTER SEQUENCE",
            _ => "ALTER TABLE",
        }
    }
}

/// What a comment is on.
#[derive(Clone, Debug)]
pub enum Commented {
    /// A table, index, view or sequence, and which of them.
    Relation(&'static str, ObjectName),
    /// A column, with its table.
    Column(ObjectName),
    /// The constraint of a table.
    Constraint(Ident, ObjectName),
    /// A schema.
    Schema(Ident),
    /// The database.
    Database(Ident),
    /// Anything else.
    Other(String),
}

/// A table that is made of a query's answer.
#[derive(Clone, Debug)]
pub struct TableAs {
    /// The new table.
    pub table: NewTable,
    /// The query that fills it.
    pub query: Box<Query>,
    /// False for WITH NO DATA.
    pub with_data: bool,
}

/// What is said of such a table itself.
#[derive(Clone, Debug)]
pub struct NewTable {
    /// The table's name.
    pub name: ObjectName,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// Names for the first of its columns.
    pub columns: Vec<Ident>,
    /// WITH (...).
    pub options: Vec<SqlOption>,
    /// TEMPORARY.
    pub temporary: bool,
    /// ON COMMIT.
    pub on_commit: Option<OnCommit>,
}

impl NewTable {
    fn new(name: ObjectName, temporary: bool) -> Self {
        let (columns, options) = (Vec::new(), Vec::new());
        Self { name, if_not_exists: false, columns, options, temporary, on_commit: None }
    }
}

/// What ALTER VIEW does.
#[derive(Clone, Debug)]
pub enum ViewChange {
    /// RENAME TO.
    RenameTo(Ident),
    /// RENAME COLUMN, with the old and the new name.
    RenameColumn(Ident, Ident),
    /// Something else, by its words.
    Other(String),
}

impl Definition {
    /// The command tag, which is also what errors call it.
    #[must_use]
    pub fn tag(&self) -> &'static str {
        match self {
            Self::AlterView { .. } => "ALTER VIEW",
            Self::TableAs(_) => "CREATE TABLE AS",
            Self::Comment(..) => "COMMENT",
            Self::Maintenance { vacuums: true, .. } => "VACUUM",
            Self::Maintenance { .. } => "ANALYZE",
            Self::CreateSchema(_) => "CREATE SCHEMA",
            Self::RenameSchema(..) => "ALTER SCHEMA",
            Self::Object(own) => own.tag(),
            Self::Lock { .. } => "LOCK TABLE",
            Self::SetConstraints { .. } => "SET CONSTRAINTS",
            Self::SetSchema(how) => how.tag(),
            Self::CreateProcedure(_) => "CREATE PROCEDURE",
            Self::DropProcedures { .. } => "DROP PROCEDURE",
        }
    }
}

/// The statement, if it is one of these.
pub(crate) fn parse(parser: &mut Parser<'_>) -> Result<Option<Definition>, ParserError> {
    if parser.peek_keyword(Keyword::ALTER)
        && let Some(moved) = parser.maybe_parse(set_schema)?
    {
        return Ok(Some(Definition::SetSchema(moved)));
    }
    if let Some(own) = object::parse(parser)? {
        return Ok(Some(Definition::Object(own)));
    }
    if words(parser, &["set", "constraints"]) {
        return set_constraints(parser).map(Some);
    }
    if words(parser, &["create", "schema"]) {
        return create_schema(parser).map(Some);
    }
    if words(parser, &["alter", "schema"]) {
        return alter_schema(parser).map(Some);
    }
    if words(parser, &["alter", "view"]) {
        return alter_view(parser).map(Some);
    }
    if words(parser, &["create", "procedure"]) {
        return create_procedure(parser, false).map(Some);
    }
    if words(parser, &["create", "or", "replace", "procedure"]) {
        return create_procedure(parser, true).map(Some);
    }
    if words(parser, &["drop", "procedure"]) {
        return drop_procedures(parser).map(Some);
    }
    if words(parser, &["comment", "on"]) {
        return comment(parser).map(Some);
    }
    if words(parser, &["vacuum"]) {
        return tend(parser, true).map(Some);
    }
    if words(parser, &["analyze"]) || words(parser, &["analyse"]) {
        return tend(parser, false).map(Some);
    }
    // Any other CREATE is left to sqlparser.
    if !parser.peek_keyword(Keyword::CREATE) {
        return Ok(None);
    }
    let Some(table) = parser.maybe_parse(table_as)? else { return Ok(None) };
    let query = parser.parse_query()?;
    let with_data = !words(parser, &["with", "no", "data"]);
    let _ = with_data && words(parser, &["with", "data"]);
    Ok(Some(Definition::TableAs(TableAs { table, query, with_data })))
}

/// What comes behind VACUUM or ANALYZE. Old versions of rows go by themselves, so of the options only ANALYZE
/// means something; all columns that count are counted, whichever are named.
fn tend(parser: &mut Parser<'_>, vacuums: bool) -> Result<Definition, ParserError> {
    let mut analyzes = !vacuums;
    let is_analyze =
        |word: &str| ["analyze", "analyse"].iter().any(|own| word.eq_ignore_ascii_case(own));
    if parser.consume_token(&Token::LParen) {
        for option in parser.parse_comma_separated(option)? {
            let (name, on) = option;
            analyzes |= on && is_analyze(&name);
        }
        parser.expect_token(&Token::RParen)?;
    }
    while let Some(word) = ["full", "freeze", "verbose", "analyze", "analyse"]
        .into_iter()
        .find(|word| words(parser, &[*word]))
    {
        analyzes |= is_analyze(word);
    }
    let mut tables = Vec::new();
    if parser.peek_token_ref().token != Token::EOF {
        tables = parser.parse_comma_separated(|parser| {
            let table = parser.parse_object_name(false)?;
            if parser.consume_token(&Token::LParen) {
                parser.parse_comma_separated(Parser::parse_identifier)?;
                parser.expect_token(&Token::RParen)?;
            }
            Ok(table)
        })?;
    }
    Ok(Definition::Maintenance { vacuums, analyzes, tables })
}

/// An option's name, and whether it is on.
fn option(parser: &mut Parser<'_>) -> Result<(String, bool), ParserError> {
    let name = parser.parse_identifier()?.value;
    let is_last = matches!(parser.peek_token_ref().token, Token::Comma | Token::RParen);
    let value = if is_last { String::new() } else { parser.next_token().token.to_string() };
    let off =
        ["false", "off", "0"].iter().any(|off| value.trim_matches('\'').eq_ignore_ascii_case(off));
    Ok((name, !off))
}

/// `ALTER {TABLE | VIEW | SEQUENCE} [IF EXISTS] r SET SCHEMA s`
fn set_schema(parser: &mut Parser<'_>) -> Result<Move, ParserError> {
    expect(parser, "alter")?;
    let kinds = ["table", "view", "sequence"];
    let Some(kind) = kinds.into_iter().find(|kind| words(parser, &[*kind])) else {
        return parser.expected_ref("a relation", parser.peek_token_ref());
    };
    let if_exists = words(parser, &["if", "exists"]);
    let _ = words(parser, &["only"]);
    let name = parser.parse_object_name(false)?;
    expect(parser, "set")?;
    expect(parser, "schema")?;
    Ok(Move { kind, name, if_exists, to: parser.parse_identifier()? })
}

/// `[IF NOT EXISTS] [s] [AUTHORIZATION r]`
fn create_schema(parser: &mut Parser<'_>) -> Result<Definition, ParserError> {
    let if_not_exists = words(parser, &["if", "not", "exists"]);
    let mut owner = words(parser, &["authorization"]);
    let name = if owner { None } else { Some(parser.parse_identifier()?) };
    owner = owner || words(parser, &["authorization"]);
    let owner = owner.then(|| parser.parse_identifier()).transpose()?;
    Ok(Definition::CreateSchema(NewSchema { name, owner, if_not_exists }))
}

/// `name ([[mode] name type [DEFAULT expression], ...]) [LANGUAGE l] AS body`, where the last two may come in any
/// order, and among them what says how it is planned and who may call it.
fn create_procedure(parser: &mut Parser<'_>, or_replace: bool) -> Result<Definition, ParserError> {
    let name = parser.parse_object_name(false)?;
    parser.expect_token(&Token::LParen)?;
    let arguments = parser.parse_comma_separated0(argument, Token::RParen)?;
    parser.expect_token(&Token::RParen)?;
    let (mut language, mut body) = (None, None);
    while parser.peek_token_ref().token != Token::EOF {
        if words(parser, &["language"]) {
            language = Some(parser.parse_identifier()?);
        } else if words(parser, &["as"]) {
            body = Some(text(parser, "the body as a text")?);
        } else if words(parser, &["security", "definer"]) {
            return Ok(Definition::Object(object::unsupported(parser, "SECURITY DEFINER")));
        } else if words(parser, &["set"]) {
            return Ok(Definition::Object(object::unsupported(parser, "SET in CREATE PROCEDURE")));
        } else if !words(parser, &["security", "invoker"]) {
            return parser.expected_ref("LANGUAGE or AS", parser.peek_token_ref());
        }
    }
    let Some(body) = body else {
        return parser.expected_ref("AS and the body", parser.peek_token_ref());
    };
    let new = NewProcedure { name, or_replace, arguments, language, body };
    Ok(Definition::CreateProcedure(new))
}

fn mode(parser: &mut Parser<'_>) -> Option<Mode> {
    if words(parser, &["inout"]) || words(parser, &["in", "out"]) {
        Some(Mode::InOut)
    } else if words(parser, &["out"]) {
        Some(Mode::Out)
    } else {
        words(parser, &["in"]).then_some(Mode::In)
    }
}

/// `[mode] [name] type [DEFAULT expression]`, where the mode may also follow the name.
pub(super) fn argument(parser: &mut Parser<'_>) -> Result<NewArgument, ParserError> {
    let mut given = mode(parser);
    if super::control::is_next(parser, "variadic") {
        return parser.expected_ref("a parameter that is not VARIADIC", parser.peek_token_ref());
    }
    let unnamed = parser.maybe_parse(|parser| {
        let data_type = parser.parse_data_type()?;
        let ends =
            matches!(parser.peek_token_ref().token, Token::Comma | Token::RParen | Token::Eq)
                || parser.peek_keyword(Keyword::DEFAULT);
        if ends {
            Ok(data_type)
        } else {
            parser.expected_ref("the end of an argument", parser.peek_token_ref())
        }
    })?;
    let (name, data_type) = match unnamed {
        Some(data_type) => (Ident::new(""), data_type),
        None => {
            let name = parser.parse_identifier()?;
            given = given.or_else(|| mode(parser));
            (name, parser.parse_data_type()?)
        }
    };
    let mode = given.unwrap_or(Mode::In);
    let has_default = words(parser, &["default"]) || parser.consume_token(&Token::Eq);
    let default = has_default.then(|| parser.parse_expr()).transpose()?;
    Ok(NewArgument { name, mode, data_type, default: default.map(|expr| expr.to_string()) })
}

/// `[IF EXISTS] name [(types)], ... [CASCADE | RESTRICT]`; there is one of each name.
fn drop_procedures(parser: &mut Parser<'_>) -> Result<Definition, ParserError> {
    let if_exists = words(parser, &["if", "exists"]);
    let names = parser.parse_comma_separated(object::object_name)?;
    let _ = words(parser, &["cascade"]) || words(parser, &["restrict"]);
    Ok(Definition::DropProcedures { names, if_exists })
}

/// A text, however it is quoted.
pub(super) fn text(parser: &mut Parser<'_>, what: &str) -> Result<String, ParserError> {
    match parser.next_token().token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => Ok(text),
        Token::DollarQuotedString(text) => Ok(text.value),
        _ => {
            parser.prev_token();
            parser.expected_ref(what, parser.peek_token_ref())
        }
    }
}

/// `LOCK [TABLE] [ONLY] t, ... [IN mode MODE] [NOWAIT]`, and its [mode](super::Statement::lock_mode).
pub(crate) fn lock(parser: &mut Parser<'_>) -> Result<Option<(Definition, usize)>, ParserError> {
    if !words(parser, &["lock"]) {
        return Ok(None);
    }
    let _ = words(parser, &["table"]);
    let tables = parser.parse_comma_separated(|parser| {
        let _ = words(parser, &["only"]);
        parser.parse_object_name(false)
    })?;
    let modes: [&[&str]; 8] = [
        &["access", "share", "mode"],
        &["row", "share", "mode"],
        &["row", "exclusive", "mode"],
        &["share", "update", "exclusive", "mode"],
        &["share", "mode"],
        &["share", "row", "exclusive", "mode"],
        &["exclusive", "mode"],
        &["access", "exclusive", "mode"],
    ];
    let mode = match words(parser, &["in"]) {
        true => modes.iter().position(|mode| words(parser, mode)),
        false => Some(modes.len() - 1),
    };
    let Some(mode) = mode else {
        return parser.expected_ref("a lock mode", parser.peek_token_ref());
    };
    let nowait = words(parser, &["nowait"]);
    Ok(Some((Definition::Lock { tables, excludes_writers: mode >= 4, nowait }, mode)))
}

/// `{ALL | name, ...} {DEFERRED | IMMEDIATE}`
fn set_constraints(parser: &mut Parser<'_>) -> Result<Definition, ParserError> {
    let names = match words(parser, &["all"]) {
        true => Vec::new(),
        false => parser.parse_comma_separated(|parser| parser.parse_object_name(false))?,
    };
    let deferred = words(parser, &["deferred"]);
    if !deferred {
        expect(parser, "immediate")?;
    }
    Ok(Definition::SetConstraints { names, deferred })
}

fn alter_schema(parser: &mut Parser<'_>) -> Result<Definition, ParserError> {
    let name = parser.parse_identifier()?;

    expect(parser, "rename")?;
    expect(parser, "to")?;
    Ok(Definition::RenameSchema(name, parser.parse_identifier()?))
}

fn comment(parser: &mut Parser<'_>) -> Result<Definition, ParserError> {
    let relations = ["table", "index", "view", "sequence"];
    let relation = relations.into_iter().find(|kind| words(parser, &[*kind]));
    let on = if let Some(kind) = relation {
        Commented::Relation(kind, parser.parse_object_name(false)?)
    } else if words(parser, &["column"]) {
        Commented::Column(parser.parse_object_name(false)?)
    } else if words(parser, &["constraint"]) {
        let name = parser.parse_identifier()?;
        expect(parser, "on")?;
        Commented::Constraint(name, parser.parse_object_name(false)?)
    } else if words(parser, &["schema"]) {
        Commented::Schema(parser.parse_identifier()?)
    } else if words(parser, &["database"]) {
        Commented::Database(parser.parse_identifier()?)
    } else {
        let kind = parser.next_token().token.to_string().to_uppercase();
        rest(parser)?;
        return Ok(Definition::Comment(Commented::Other(kind), None));
    };
    expect(parser, "is")?;
    let text = match words(parser, &["null"]) {
        true => None,
        false => Some(text(parser, "a text or NULL")?),
    };
    Ok(Definition::Comment(on, text))
}

/// `CREATE TABLE ... AS`, up to the query.
fn table_as(parser: &mut Parser<'_>) -> Result<NewTable, ParserError> {
    expect(parser, "create")?;
    let mut temporary = false;
    while ["local", "global", "temporary", "temp"].into_iter().any(|word| words(parser, &[word])) {
        temporary = true;
    }

    let _ = words(parser, &["unlogged"]);
    expect(parser, "table")?;
    let if_not_exists = words(parser, &["if", "not", "exists"]);
    let mut table = NewTable::new(parser.parse_object_name(false)?, temporary);
    table.if_not_exists = if_not_exists;
    if parser.consume_token(&Token::LParen) {
        table.columns = parser.parse_comma_separated(Parser::parse_identifier)?;
        parser.expect_token(&Token::RParen)?;
    }
    table.options = parser.parse_options(Keyword::WITH)?;
    if words(parser, &["on", "commit"]) {
        let actions: [(&[&str], _); 3] = [
            (&["drop"], OnCommit::Drop),
            (&["preserve", "rows"], OnCommit::PreserveRows),
            (&["delete", "rows"], OnCommit::DeleteRows),
        ];
        table.on_commit =
            actions.into_iter().find(|(own, _)| words(parser, own)).map(|(_, action)| action);
    }
    expect(parser, "as")?;
    Ok(table)
}

/// `SELECT ... INTO t`, as the CREATE TABLE AS that it stands for.
pub(crate) fn select_into(statement: &Statement) -> Option<Result<Definition, ParserError>> {
    let Statement::Query(query) = statement else { return None };
    let mut first = query.body.as_ref();
    // Of several SELECTs the first one says it.
    while let SetExpr::SetOperation { left: inner, .. } = first {
        first = inner;
    }
    if !matches!(first, SetExpr::Select(select) if select.into.is_some()) {
        return None;
    }
    let mut query = query.clone();
    let mut first = query.body.as_mut();
    while let SetExpr::SetOperation { left: inner, .. } = first {
        first = inner;
    }
    let SetExpr::Select(select) = first else { return None };
    let into = select.into.take()?;
    let name = match into.targets.as_slice() {
        [Expr::Identifier(name)] => vec![name.clone()],
        [Expr::CompoundIdentifier(parts)] => parts.clone(),
        _ => return Some(Err(ParserError::ParserError("INTO takes one table name".to_owned()))),
    };
    let table = NewTable::new(name.into(), into.temporary);
    Some(Ok(Definition::TableAs(TableAs { table, query, with_data: true })))
}

fn alter_view(parser: &mut Parser<'_>) -> Result<Definition, ParserError> {
    let if_exists = words(parser, &["if", "exists"]);
    let name = parser.parse_object_name(false)?;
    let change = if words(parser, &["rename", "to"]) {
        ViewChange::RenameTo(parser.parse_identifier()?)
    } else if words(parser, &["rename"]) {
        let _ = words(parser, &["column"]);
        let from = parser.parse_identifier()?;
        expect(parser, "to")?;
        ViewChange::RenameColumn(from, parser.parse_identifier()?)
    } else {
        ViewChange::Other(rest(parser)?)
    };
    Ok(Definition::AlterView { name, if_exists, change })
}

/// The first two words of what is left of a statement, all of which is taken.
fn rest(parser: &mut Parser<'_>) -> Result<String, ParserError> {
    let mut said = Vec::new();
    loop {
        match parser.next_token().token {
            Token::EOF if said.is_empty() => {
                parser.prev_token();
                return parser.expected_ref("what to alter", parser.peek_token_ref());
            }
            Token::EOF => return Ok(said[..said.len().min(2)].join(" ")),
            token => said.push(token.to_string()),
        }
    }
}

/// Which way an argument goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// To the procedure.
    In,
    /// Back: whatever is given is ignored.
    Out,
    /// Both.
    InOut,
}
