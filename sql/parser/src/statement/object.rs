//! Statements on types, sequences, functions, owners and the other objects beside tables and views.

use datafusion::sql::sqlparser::ast::{DataType, Expr, Ident, ObjectName, SequenceOptions};
use datafusion::sql::sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::control::{expect, words};
use super::definition::{NewArgument, text};
use super::privileges::{self, Privileges};
use super::role::{self, Membership, RoleOptions};
use super::routine::NewFunction;
use crate::grammar::sequence_options;

/// One of these statements.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the fields are the clauses of the statements")]
pub enum ObjectStatement {
    /// A statement of PostgreSQL's that asks for this missing feature.
    Unsupported(String),
    /// ALTER ... OWNER TO.
    Owner {
        kind: ObjectKind,
        name: ObjectName,
        if_exists: bool,
        to: Ident,
    },
    /// ALTER INDEX, SEQUENCE, TYPE or DOMAIN ... RENAME TO.
    Rename {
        kind: ObjectKind,
        name: ObjectName,
        if_exists: bool,
        to: Ident,
    },
    /// DROP TYPE, DOMAIN, FUNCTION, ROLE or DATABASE.
    Drop {
        kind: ObjectKind,
        names: Vec<ObjectName>,
        if_exists: bool,
        cascade: bool,
    },
    Privileges(Privileges),
    CreateRole(Ident, RoleOptions),
    AlterRole(Ident, RoleOptions),
    Membership(Membership),
    /// ALTER ROLE ... SET, or RESET if there is no value.
    RoleSetting {
        role: Ident,
        name: String,
        value: Option<String>,
    },
    CreateDatabase {
        name: Ident,
        owner: Option<Ident>,
    },
    /// ALTER DATABASE ... SET, or RESET if there is no value.
    DatabaseSetting {
        database: ObjectName,
        name: String,
        value: Option<String>,
    },
    CreateEnum {
        name: ObjectName,
        labels: Vec<String>,
    },
    /// ALTER TYPE ... ADD VALUE. `beside` is another label, and whether the new one comes after it.
    AddLabel {
        name: ObjectName,
        label: String,
        if_not_exists: bool,
        beside: Option<(String, bool)>,
    },
    CreateDomain(NewDomain),
    CreateFunction(NewFunction),
    AlterSequence {
        name: ObjectName,
        if_exists: bool,
        clauses: SequenceClauses,
    },
    /// ALTER TABLE ... ALTER COLUMN, on its identity.
    Identity {
        table: ObjectName,
        column: Ident,
        change: IdentityChange,
    },
    /// SECURITY LABEL ON TABLE.
    Label {
        provider: Option<Ident>,
        table: ObjectName,
        label: Option<String>,
    },
}

/// The kinds of object that these statements name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are PostgreSQL's")]
pub enum ObjectKind {
    Table,
    View,
    Sequence,
    Index,
    Schema,
    Database,
    Function,
    Procedure,
    Routine,
    Type,
    Domain,
    Role,
}

impl ObjectKind {
    /// Its keyword.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Table => "table",
            Self::View => "view",
            Self::Sequence => "sequence",
            Self::Index => "index",
            Self::Schema => "schema",
            Self::Database => "database",
            Self::Function => "function",
            Self::Procedure => "procedure",
            Self::Routine => "routine",
            Self::Type => "type",
            Self::Domain => "domain",
            Self::Role => "role",
        }
    }

    pub(super) fn parse(parser: &mut Parser<'_>) -> Option<Self> {
        let all = [
            Self::Table,
            Self::View,
            Self::Sequence,
            Self::Index,
            Self::Schema,
            Self::Database,
            Self::Function,
            Self::Procedure,
            Self::Routine,
            Self::Type,
            Self::Domain,
            Self::Role,
        ];
        let found = all.into_iter().find(|kind| words(parser, &[kind.name()]));
        found.or_else(|| words(parser, &["user"]).then_some(Self::Role))
    }
}

/// CREATE DOMAIN.
#[derive(Clone, Debug)]
pub struct NewDomain {
    /// The domain's name.
    pub name: ObjectName,
    /// Its base type.
    pub base: DataType,
    /// NOT NULL.
    pub not_null: bool,
    /// DEFAULT.
    pub default: Option<Box<Expr>>,
    /// Its CHECK constraints, with their names.
    pub checks: Vec<(Option<Ident>, Expr)>,
}

/// The clauses of ALTER SEQUENCE, or of an identity column.
#[derive(Clone, Debug, Default)]
pub struct SequenceClauses {
    /// AS.
    pub data_type: Option<DataType>,
    /// Those that CREATE SEQUENCE has too.
    pub options: Vec<SequenceOptions>,
    /// RESTART.
    pub restarts: bool,
    /// The value after RESTART.
    pub restart_with: Option<Box<Expr>>,
    /// OWNED BY.
    pub owned_by: Option<ObjectName>,
    /// SEQUENCE NAME.
    pub name: Option<ObjectName>,
}

/// A change of a column's identity.
#[derive(Clone, Debug)]
pub enum IdentityChange {
    /// ADD GENERATED ... AS IDENTITY; whether it is ALWAYS.
    Add(bool, SequenceClauses),
    /// SET GENERATED, with whether it is ALWAYS, and RESTART.
    Set(Option<bool>, SequenceClauses),
    /// DROP IDENTITY; whether it has IF EXISTS.
    Drop(bool),
}

impl ObjectStatement {
    /// The command tag.
    #[must_use]
    pub fn tag(&self) -> &'static str {
        use ObjectKind as Of;
        match self {
            Self::Unsupported(_) => "this statement",
            Self::Owner { kind, .. } | Self::Rename { kind, .. } => match kind {
                Of::Table => "ALTER TABLE",
                Of::View => "ALTER VIEW",
                Of::Sequence => "ALTER SEQUENCE",
                Of::Index => "ALTER INDEX",
                Of::Schema => "ALTER SCHEMA",
                Of::Database => "ALTER DATABASE",
                Of::Function => "ALTER FUNCTION",
                Of::Procedure => "ALTER PROCEDURE",
                Of::Routine => "ALTER ROUTINE",
                Of::Type => "ALTER TYPE",
                Of::Domain => "ALTER DOMAIN",
                Of::Role => "ALTER ROLE",
            },
            Self::Drop { kind, .. } => match kind {
                Of::Database => "DROP DATABASE",
                Of::Function => "DROP FUNCTION",
                Of::Domain => "DROP DOMAIN",
                Of::Role => "DROP ROLE",
                _ => "DROP TYPE",
            },
            Self::Privileges(own) => {
                if own.grants {
                    "GRANT"
                } else {
                    "REVOKE"
                }
            }
            Self::Membership(own) if own.grants => "GRANT ROLE",
            Self::Membership(_) => "REVOKE ROLE",
            Self::CreateRole(..) => "CREATE ROLE",
            Self::AlterRole(..) | Self::RoleSetting { .. } => "ALTER ROLE",
            Self::CreateDatabase { .. } => "CREATE DATABASE",
            Self::DatabaseSetting { .. } => "ALTER DATABASE",
            Self::CreateEnum { .. } => "CREATE TYPE",
            Self::AddLabel { .. } => "ALTER TYPE",
            Self::CreateDomain(_) => "CREATE DOMAIN",
            Self::CreateFunction(_) => "CREATE FUNCTION",
            Self::AlterSequence { .. } => "ALTER SEQUENCE",
            Self::Identity { .. } => "ALTER TABLE",
            Self::Label { .. } => "SECURITY LABEL",
        }
    }
}

/// Skips the rest of a statement that asks for a missing feature.
pub(super) fn unsupported(parser: &mut Parser<'_>, feature: &str) -> ObjectStatement {
    while parser.peek_token_ref().token != Token::EOF {
        parser.advance_token();
    }
    ObjectStatement::Unsupported(feature.to_owned())
}

/// A name, and the parameters that may follow that of a routine.
pub(super) fn signature(
    parser: &mut Parser<'_>,
) -> Result<(ObjectName, Option<Vec<NewArgument>>), ParserError> {
    let name = parser.parse_object_name(false)?;
    if !parser.consume_token(&Token::LParen) {
        return Ok((name, None));
    }
    let parameters = parser.parse_comma_separated0(super::definition::argument, Token::RParen)?;
    parser.expect_token(&Token::RParen).map(|_| (name, Some(parameters)))
}

/// The same without the parameters. Routines are not overloaded.
pub(super) fn object_name(parser: &mut Parser<'_>) -> Result<ObjectName, ParserError> {
    signature(parser).map(|(name, _)| name)
}

/// The statement, if it is one of these.
pub(super) fn parse(parser: &mut Parser<'_>) -> Result<Option<ObjectStatement>, ParserError> {
    type Rest = fn(&mut Parser<'_>) -> Result<ObjectStatement, ParserError>;
    let openings: [(&[&str], Rest); 10] = [
        (&["grant"], |parser| privileges::grant(parser, true)),
        (&["revoke"], |parser| privileges::grant(parser, false)),
        (&["create", "role"], |parser| role::create(parser, false)),
        (&["create", "user"], |parser| role::create(parser, true)),
        (&["alter", "role"], role::alter),
        (&["alter", "user"], role::alter),
        (&["create", "database"], privileges::create_database),
        (&["create", "type"], create_type),
        (&["create", "domain"], create_domain),
        (&["security", "label"], label),
    ];
    if let Some((_, rest)) = openings.iter().find(|(opening, _)| words(parser, opening)) {
        return rest(parser).map(Some);
    }
    let alters = parser.peek_keyword(Keyword::ALTER);
    if !(alters || parser.peek_keyword(Keyword::DROP)) {
        return Ok(None);
    }
    // Another ALTER or DROP must leave the parser where it was.
    let mut failure = None;
    let statement = parser.maybe_parse(|parser| {
        parser.advance_token();
        match if alters { alter(parser) } else { drop(parser) } {
            Ok(Some(statement)) => Ok(statement),
            other => {
                failure = other.err();
                Err(ParserError::ParserError(String::new()))
            }
        }
    })?;
    failure.map_or(Ok(statement), Err)
}

fn drop(parser: &mut Parser<'_>) -> Result<Option<ObjectStatement>, ParserError> {
    use ObjectKind::{Database, Domain, Function, Role, Type};
    let Some(kind @ (Type | Domain | Function | Role | Database)) = ObjectKind::parse(parser)
    else {
        return Ok(None);
    };
    let if_exists = words(parser, &["if", "exists"]);
    let names = parser.parse_comma_separated(match kind {
        Database => |parser: &mut Parser<'_>| parser.parse_object_name(false),
        _ => object_name,
    })?;
    let cascade = words(parser, &["cascade"]);
    let _ = words(parser, &["restrict"]) || words(parser, &["with"]);
    if kind == Database && parser.consume_token(&Token::LParen) {
        expect(parser, "force")?;
        parser.expect_token(&Token::RParen)?;
    }
    Ok(Some(ObjectStatement::Drop { kind, names, if_exists, cascade }))
}

fn alter(parser: &mut Parser<'_>) -> Result<Option<ObjectStatement>, ParserError> {
    use ObjectKind::{Domain, Index, Schema, Sequence, Table, Type, View};
    let Some(kind) = ObjectKind::parse(parser) else { return Ok(None) };
    let if_exists = words(parser, &["if", "exists"]);
    let _ = kind == Table && words(parser, &["only"]);
    let name = object_name(parser)?;
    if words(parser, &["owner", "to"]) {
        return Ok(Some(ObjectStatement::Owner {
            kind,
            name,
            if_exists,
            to: parser.parse_identifier()?,
        }));
    }
    if matches!(kind, Index | Sequence | Type | Domain) && words(parser, &["rename", "to"]) {
        return Ok(Some(ObjectStatement::Rename {
            kind,
            name,
            if_exists,
            to: parser.parse_identifier()?,
        }));
    }
    if kind == ObjectKind::Database
        && let Some((setting, value)) = privileges::setting(parser)?
    {
        return Ok(Some(ObjectStatement::DatabaseSetting { database: name, name: setting, value }));
    }
    Ok(Some(match kind {
        Table => return identity(parser, name),
        View | Schema => return Ok(None),
        Sequence => ObjectStatement::AlterSequence {
            name,
            if_exists,
            clauses: sequence_clauses(parser, SequenceClauses::default())?,
        },
        Type if words(parser, &["add", "value"]) => {
            let if_not_exists = words(parser, &["if", "not", "exists"]);
            let label = text(parser, "a label")?;
            let after = words(parser, &["after"]);
            let beside = (after || words(parser, &["before"]))
                .then(|| text(parser, "a label"))
                .transpose()?;
            ObjectStatement::AddLabel {
                name,
                label,
                if_not_exists,
                beside: beside.map(|other| (other, after)),
            }
        }
        _ => {
            let clause = format!("ALTER {} ... {}", kind.name(), parser.peek_token_ref().token);
            unsupported(parser, &clause.to_uppercase())
        }
    }))
}

/// Adds the clauses that follow to earlier ones.
fn sequence_clauses(
    parser: &mut Parser<'_>,
    mut clauses: SequenceClauses,
) -> Result<SequenceClauses, ParserError> {
    loop {
        clauses.options.extend(sequence_options(parser)?);
        if words(parser, &["as"]) {
            clauses.data_type = Some(parser.parse_data_type()?);
        } else if words(parser, &["restart"]) {
            clauses.restarts = true;
            let _ = words(parser, &["with"]);
            if matches!(parser.peek_token_ref().token, Token::Number(..) | Token::Minus) {
                clauses.restart_with = Some(Box::new(parser.parse_number()?));
            }
        } else if words(parser, &["owned", "by"]) {
            clauses.owned_by = Some(parser.parse_object_name(false)?);
        } else if words(parser, &["sequence", "name"]) {
            clauses.name = Some(parser.parse_object_name(false)?);
        } else {
            return Ok(clauses);
        }
    }
}

/// `ALTER [COLUMN] c`, if a change of its identity follows.
pub(super) fn identity(
    parser: &mut Parser<'_>,
    table: ObjectName,
) -> Result<Option<ObjectStatement>, ParserError> {
    if !(words(parser, &["alter", "column"]) || words(parser, &["alter"])) {
        return Ok(None);
    }
    let column = parser.parse_identifier()?;
    let always = |parser: &mut Parser<'_>| {
        if words(parser, &["by", "default"]) {
            Ok(false)
        } else {
            expect(parser, "always").map(|()| true)
        }
    };
    let change = if words(parser, &["add", "generated"]) {
        let always = always(parser)?;
        expect(parser, "as")?;
        expect(parser, "identity")?;
        let mut clauses = SequenceClauses::default();
        if parser.consume_token(&Token::LParen) {
            clauses = sequence_clauses(parser, clauses)?;
            parser.expect_token(&Token::RParen)?;
        }
        IdentityChange::Add(always, clauses)
    } else if sets_identity(parser) {
        let (mut is_always, mut clauses) = (None, SequenceClauses::default());
        while sets_identity(parser) {
            let _ = words(parser, &["set"]);
            if words(parser, &["generated"]) {
                is_always = Some(always(parser)?);
            }
            clauses = sequence_clauses(parser, clauses)?;
        }
        IdentityChange::Set(is_always, clauses)
    } else if words(parser, &["drop", "expression"]) {
        return Ok(Some(unsupported(parser, "DROP EXPRESSION")));
    } else if words(parser, &["drop", "identity"]) {
        IdentityChange::Drop(words(parser, &["if", "exists"]))
    } else {
        return Ok(None);
    };
    Ok(Some(ObjectStatement::Identity { table, column, change }))
}

/// Whether RESTART follows, or SET with an option of an identity.
fn sets_identity(parser: &Parser<'_>) -> bool {
    let is = |at: usize, words: &[&str]| {
        matches!(&parser.peek_nth_token_ref(at).token, Token::Word(word)
            if word.quote_style.is_none() && words.iter().any(|it| word.value.eq_ignore_ascii_case(it)))
    };
    let options =
        ["generated", "increment", "start", "minvalue", "maxvalue", "cache", "cycle", "no"];
    is(0, &["restart"]) || is(0, &["set"]) && is(1, &options)
}

fn create_type(parser: &mut Parser<'_>) -> Result<ObjectStatement, ParserError> {
    let name = parser.parse_object_name(false)?;
    if !words(parser, &["as", "enum"]) {
        return Ok(unsupported(parser, "a range type or a base type"));
    }
    parser.expect_token(&Token::LParen)?;
    let labels = parser.parse_comma_separated0(|parser| text(parser, "a label"), Token::RParen)?;
    parser.expect_token(&Token::RParen)?;
    Ok(ObjectStatement::CreateEnum { name, labels })
}

fn create_domain(parser: &mut Parser<'_>) -> Result<ObjectStatement, ParserError> {
    let name = parser.parse_object_name(false)?;
    let _ = words(parser, &["as"]);
    let base = parser.parse_data_type()?;
    let mut new = NewDomain { name, base, not_null: false, default: None, checks: Vec::new() };
    loop {
        let name = words(parser, &["constraint"]).then(|| parser.parse_identifier()).transpose()?;
        if words(parser, &["check"]) {
            parser.expect_token(&Token::LParen)?;
            new.checks.push((name, parser.parse_expr()?));
            parser.expect_token(&Token::RParen)?;
        } else if words(parser, &["default"]) {
            // `NOT NULL` after the expression is a constraint.
            new.default = Some(Box::new(
                parser.parse_subexpr(PostgreSqlDialect {}.prec_value(Precedence::Eq))?,
            ));
        } else if words(parser, &["collate"]) {
            return Ok(unsupported(parser, "COLLATE"));
        } else if words(parser, &["not", "null"]) {
            new.not_null = true;
        } else if !words(parser, &["null"]) {
            return Ok(ObjectStatement::CreateDomain(new));
        }
    }
}

fn label(parser: &mut Parser<'_>) -> Result<ObjectStatement, ParserError> {
    let provider = words(parser, &["for"]).then(|| parser.parse_identifier()).transpose()?;
    if !words(parser, &["on", "table"]) {
        return Ok(unsupported(parser, "SECURITY LABEL on anything but a table"));
    }
    let table = parser.parse_object_name(false)?;
    expect(parser, "is")?;
    let label = (!words(parser, &["null"])).then(|| text(parser, "a text or NULL")).transpose()?;
    Ok(ObjectStatement::Label { provider, table, label })
}
