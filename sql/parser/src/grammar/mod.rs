//! PostgreSQL's grammar, parsed in linear time.
//!
//! sqlparser's own dialect parses each argument of a function twice where it looks for
//! `expression => value`, so that nested calls take time exponential in their depth. PostgreSQL's
//! argument names are identifiers, so one token tells.
//!
//! VACUUM and the options of sequences are read as PostgreSQL reads them, and `ALTER TABLE t RESET (a, b)`,
//! which sqlparser doesn't know, becomes SET with options that have no value. Spanner's
//! `CREATE TABLE ... (...) INTERLEAVE IN PARENT t ON DELETE CASCADE` and
//! `CREATE INDEX ... (...), INTERLEAVE IN t` become options, as if they stood in WITH (...).

pub(crate) mod column_definitions;
pub(crate) mod conflict_target;
pub mod frame_exclusion;
pub mod like_clause;
pub mod lock_clause;
mod operands;
pub mod overriding;
mod precedence;

use std::any::TypeId;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};

use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    AlterTable, AlterTableOperation, BinaryOperator, ColumnOption, CreateTableOptions, Expr,
    GeneratedAs, Ident, ObjectName, ObjectNamePart, SequenceOptions, SqlOption, Statement,
};
use datafusion::sql::sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Tokenizer};
use meridian_sql_types::SqlError;

use self::operands::{
    begins_query, continued_subquery, in_list, padded_string, precise_interval, subscripted_name,
};
pub(crate) use self::operands::{cast_frame_offsets, is_printable};
use crate::limits;

const INNER: PostgreSqlDialect = PostgreSqlDialect {};

/// sqlparser's dialect for PostgreSQL, with the corrections of this module and of [`precedence`].
#[derive(Debug, Default)]
pub(crate) struct Grammar {
    /// How many more operands and select lists the parser may begin to read.
    budget: Cell<usize>,
}

/// Unwinds out of the parser. An error would only make it try its next alternative.
struct Refused(SqlError);

impl Grammar {
    /// Runs `parse` with a grammar that allows work in proportion to the number of tokens.
    ///
    /// sqlparser tries one reading of a construct and backtracks to another if that fails. Where
    /// such constructs nest, as in `CAST(CAST(...` with a mistake inside, the time is exponential.
    pub(crate) fn with_budget<T>(
        tokens: usize,
        parse: impl FnOnce(&Self) -> T,
    ) -> Result<T, SqlError> {
        let grammar = Self { budget: Cell::new(50_000 + 8 * tokens) };
        catch_unwind(AssertUnwindSafe(|| parse(&grammar))).map_err(|payload| {
            match payload.downcast::<Refused>() {
                Ok(refused) => refused.0,
                Err(panic) => resume_unwind(panic),
            }
        })
    }

    fn spend(&self, work: usize) {
        match self.budget.get().checked_sub(work) {
            Some(left) => self.budget.set(left),
            None => refuse(limits::too_complex("Its nested constructs take too long to parse.")),
        }
    }

    /// Copies an operand, which may hold copies itself, within the budget.
    fn copy(&self, operand: &Expr) -> Box<Expr> {
        self.spend(limits::syntax::check(operand).unwrap_or_else(|error| refuse(error)).nodes);
        Box::new(operand.clone())
    }
}

fn refuse(error: SqlError) -> ! {
    resume_unwind(Box::new(Refused(error)))
}

macro_rules! forward {
    ($($method:ident)*) => {
        $(fn $method(&self) -> bool {
            INNER.$method()
        })*
    };
}

/// Has `TABLE t` say `SELECT * FROM t`, which it stands for wherever a query may.
pub(crate) fn plain_table(tokens: &mut Vec<TokenWithSpan>) {
    let solid = |token: &TokenWithSpan| !matches!(token.token, Token::Whitespace(_));
    let keyword = |token: &TokenWithSpan| match &token.token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let mut before: Option<TokenWithSpan> = None;
    let mut at = 0;
    while at < tokens.len() {
        let token = tokens[at].clone();
        let begins = before.as_ref().is_none_or(|before| {
            let behind = [Keyword::UNION, Keyword::ALL, Keyword::EXCEPT, Keyword::INTERSECT];
            before.token == Token::LParen || behind.contains(&keyword(before))
        });
        if begins && keyword(&token) == Keyword::TABLE {
            let select = [Token::make_keyword("SELECT"), Token::Mul, Token::make_keyword("FROM")];
            let select = select.map(|select| TokenWithSpan::new(select, token.span));
            drop(tokens.splice(at..=at, select));
            at += 2;
        }
        if solid(&token) {
            before = Some(token);
        }
        at += 1;
    }
}

/// Makes names of keywords that only other dialects have. In `SELECT top FROM t`, sqlparser would read SQL
/// Server's clause, in `SELECT a glob` SQLite's operator, and in `CREATE INDEX async` an option.
pub(crate) fn plain_names(tokens: &mut [TokenWithSpan]) {
    for token in tokens {
        if let Token::Word(word) = &mut token.token
            && matches!(word.keyword, Keyword::TOP | Keyword::GLOB | Keyword::ASYNC)
        {
            word.keyword = Keyword::NoKeyword;
        }
    }
}

/// Splits the signs off an operator, as in `x>-1` or `x->-1`. In PostgreSQL an operator can end with
/// a sign only if it has a character that SQL's own operators do not have.
pub(crate) fn split_signs(tokens: &mut Vec<TokenWithSpan>) {
    for at in (0..tokens.len()).rev() {
        let Token::CustomBinaryOperator(operator) = &tokens[at].token else { continue };
        let (head, signs) = operator.split_at(operator.trim_end_matches(['+', '-']).len());
        if signs.is_empty() || head.contains(|c| "~!@#%^&|`?".contains(c)) {
            continue;
        }
        let Ok(head) = Tokenizer::new(&INNER, head).tokenize() else { continue };
        let signs = signs.chars().map(|sign| if sign == '-' { Token::Minus } else { Token::Plus });
        let span = tokens[at].span;
        let apart: Vec<_> =
            head.into_iter().chain(signs).map(|token| TokenWithSpan::new(token, span)).collect();
        drop(tokens.splice(at..=at, apart));
    }
}

/// Rewrites `OPERATOR(pg_catalog.=) ANY` as `= ANY`. sqlparser takes only plain comparisons there.
pub(crate) fn plain_quantified_operators(tokens: &mut Vec<TokenWithSpan>) {
    for at in (0..tokens.len()).rev() {
        if !overriding::is(&tokens[at], "operator") {
            continue;
        }
        let solid =
            (at + 1..tokens.len()).filter(|at| !matches!(tokens[*at].token, Token::Whitespace(_)));
        let next: Vec<usize> = solid.take(6).collect();
        if let [open, schema, dot, operator, close, quantifier] = next[..]
            && [open, dot, close].map(|at| &tokens[at].token)
                == [&Token::LParen, &Token::Period, &Token::RParen]
            && overriding::is(&tokens[schema], "pg_catalog")
            && ["any", "some", "all"].iter().any(|word| overriding::is(&tokens[quantifier], word))
        {
            let operator = tokens[operator].clone();
            drop(tokens.splice(at..=close, [operator]));
        }
    }
}

/// Has `trim(LEADING FROM x)` say `trim(LEADING x)`, which is the same.
pub(crate) fn bare_trim(tokens: &mut Vec<TokenWithSpan>) {
    let side =
        |keyword| matches!(keyword, Some(Keyword::BOTH | Keyword::LEADING | Keyword::TRAILING));
    // Keywords, and opening brackets.
    let (mut read, mut needless) = (Vec::new(), Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        let keyword = match &token.token {
            Token::Whitespace(_) => continue,
            Token::LParen => None,
            Token::Word(word) => Some(word.keyword),
            _ => Some(Keyword::NoKeyword),
        };
        if keyword == Some(Keyword::FROM) {
            let before = match read.split_last() {
                Some((last, before)) if side(*last) => before,
                _ => read.as_slice(),
            };
            needless.extend(before.ends_with(&[Some(Keyword::TRIM), None]).then_some(at));
        }
        read.push(keyword);
    }
    for at in needless.into_iter().rev() {
        tokens.remove(at);
    }
}

/// Rewrites `substring(x SIMILAR p ESCAPE e)` as the equivalent `substring(x FROM p FOR e)`.
pub(crate) fn substring_similar(tokens: &mut [TokenWithSpan]) {
    let is = |token: &TokenWithSpan, keyword| matches!(&token.token, Token::Word(word) if word.keyword == keyword);
    let mut similar = None;
    for at in 0..tokens.len() {
        if is(&tokens[at], Keyword::SIMILAR) {
            similar = Some(at);
        } else if is(&tokens[at], Keyword::TO) {
            similar = None;
        } else if is(&tokens[at], Keyword::ESCAPE)
            && let Some(similar) = similar.take()
        {
            tokens[similar].token = Token::make_keyword("FROM");
            tokens[at].token = Token::make_keyword("FOR");
        }
    }
}

/// `x [NOT] BETWEEN SYMMETRIC a AND b`: the bounds may stand in either order.
fn symmetric(
    grammar: &Grammar,
    parser: &mut Parser,
    expr: &Expr,
    negated: bool,
) -> Result<Expr, ParserError> {
    let precedence = INNER.prec_value(Precedence::Between);
    let low = parser.parse_subexpr(precedence)?;
    parser.expect_keyword_is(Keyword::AND)?;
    let high = parser.parse_subexpr(precedence)?;
    // Each operand is copied, and may be such a condition itself.
    for operand in [expr, &low, &high] {
        grammar.spend(limits::syntax::check(operand).unwrap_or_else(|error| refuse(error)).nodes);
    }
    let between = |low: &Expr, high: &Expr| {
        let (expr, low, high) = (expr.clone(), low.clone(), high.clone());
        let (expr, low, high) = (Box::new(expr), Box::new(low), Box::new(high));
        Box::new(Expr::Between { expr, negated, low, high })
    };
    let op = if negated { BinaryOperator::And } else { BinaryOperator::Or };
    let (left, right) = (between(&low, &high), between(&high, &low));
    Ok(Expr::Nested(Box::new(Expr::BinaryOp { left, op, right })))
}

/// The options of a sequence, which PostgreSQL takes in any order.
pub(crate) fn sequence_options(parser: &mut Parser) -> Result<Vec<SequenceOptions>, ParserError> {
    let mut options = Vec::new();
    loop {
        options.push(if parser.parse_keyword(Keyword::INCREMENT) {
            let by = parser.parse_keyword(Keyword::BY);
            SequenceOptions::IncrementBy(parser.parse_number()?, by)
        } else if parser.parse_keyword(Keyword::START) {
            let with = parser.parse_keyword(Keyword::WITH);
            SequenceOptions::StartWith(parser.parse_number()?, with)
        } else if parser.parse_keyword(Keyword::MINVALUE) {
            SequenceOptions::MinValue(Some(parser.parse_number()?))
        } else if parser.parse_keyword(Keyword::MAXVALUE) {
            SequenceOptions::MaxValue(Some(parser.parse_number()?))
        } else if parser.parse_keywords(&[Keyword::NO, Keyword::MINVALUE]) {
            SequenceOptions::MinValue(None)
        } else if parser.parse_keywords(&[Keyword::NO, Keyword::MAXVALUE]) {
            SequenceOptions::MaxValue(None)
        } else if parser.parse_keyword(Keyword::CACHE) {
            SequenceOptions::Cache(parser.parse_number()?)
        } else if parser.parse_keywords(&[Keyword::NO, Keyword::CYCLE]) {
            // It says whether there is a NO.
            SequenceOptions::Cycle(true)
        } else if parser.parse_keyword(Keyword::CYCLE) {
            SequenceOptions::Cycle(false)
        } else {
            return Ok(options);
        });
    }
}

/// `SEQUENCE [IF NOT EXISTS] s [AS type] ... [OWNED BY t.c]`, behind CREATE.
fn create_sequence(parser: &mut Parser) -> Result<Statement, ParserError> {
    parser.expect_keyword_is(Keyword::SEQUENCE)?;
    let if_not_exists = parser.parse_keywords(&[Keyword::IF, Keyword::NOT, Keyword::EXISTS]);
    let name = parser.parse_object_name(false)?;
    let data_type =
        if parser.parse_keyword(Keyword::AS) { Some(parser.parse_data_type()?) } else { None };
    let mut sequence_options = sequence_options(parser)?;
    let owned_by = if parser.parse_keywords(&[Keyword::OWNED, Keyword::BY]) {
        Some(parser.parse_object_name(false)?)
    } else {
        None
    };
    sequence_options.extend(self::sequence_options(parser)?);
    let temporary = false;
    Ok(Statement::CreateSequence {
        temporary,
        if_not_exists,
        name,
        data_type,
        sequence_options,
        owned_by,
    })
}

/// `GENERATED {ALWAYS | BY DEFAULT} AS IDENTITY [(...)]`, if that is what follows.
fn identity(parser: &mut Parser) -> Result<Option<ColumnOption>, ParserError> {
    let always = [Keyword::GENERATED, Keyword::ALWAYS, Keyword::AS, Keyword::IDENTITY];
    let by_default =
        [Keyword::GENERATED, Keyword::BY, Keyword::DEFAULT, Keyword::AS, Keyword::IDENTITY];
    let generated_as = if parser.parse_keywords(&always) {
        GeneratedAs::Always
    } else if parser.parse_keywords(&by_default) {
        GeneratedAs::ByDefault
    } else {
        return Ok(None);
    };
    let mut options = Vec::new();
    if parser.consume_token(&Token::LParen) {
        options = sequence_options(parser)?;
        parser.expect_token(&Token::RParen)?;
    }
    Ok(Some(ColumnOption::Generated {
        generated_as,
        sequence_options: Some(options),
        generation_expr: None,
        generation_expr_mode: None,
        generated_keyword: true,
    }))
}

/// What follows CREATE.
fn create(parser: &mut Parser) -> Result<Statement, ParserError> {
    // sqlparser takes these words of other dialects before any object, and ignores them.
    if parser.peek_one_of_keywords(&[Keyword::SET, Keyword::MULTISET, Keyword::VOLATILE]).is_some()
    {
        return parser.expected_ref("an object type after CREATE", parser.peek_token_ref());
    }
    // Every table is logged.
    let _ = parser.parse_keyword(Keyword::UNLOGGED);
    if parser.peek_keyword(Keyword::SEQUENCE) {
        return create_sequence(parser);
    }
    let mut statement = parser.parse_create()?;
    if let Statement::CreateIndex(index) = &mut statement {
        index.with.extend(interleaved_index(parser)?);
        return Ok(statement);
    }
    if let Statement::CreateView(view) = &mut statement {
        if let Some(option) = check_option(parser)? {
            let mut options = match std::mem::take(&mut view.options) {
                CreateTableOptions::With(options) => options,
                _ => Vec::new(),
            };
            options.push(option);
            view.options = CreateTableOptions::With(options);
        }
        return Ok(statement);
    }
    let Statement::CreateTable(create) = &mut statement else {
        return Ok(statement);
    };
    // No table has object ids.
    if parser.parse_keyword(Keyword::WITHOUT) {
        if !next_is(parser, "oids") {
            return parser.expected("OIDS", parser.peek_token());
        }
        parser.advance_token();
    }
    if !next_is(parser, "interleave") {
        return Ok(statement);
    }
    let mut options = interleave(parser)?;
    let before = std::mem::take(&mut create.table_options);
    match before {
        CreateTableOptions::With(before) => options.extend(before),
        CreateTableOptions::None => options.extend(parser.parse_options(Keyword::WITH)?),
        other => {
            create.table_options = other;
            return parser.expected_ref("end of statement", parser.peek_token_ref());
        }
    }
    create.table_options = CreateTableOptions::With(options);
    Ok(statement)
}

/// `WITH [LOCAL | CASCADED] CHECK OPTION`, behind CREATE VIEW, as the option that it stands for.
fn check_option(parser: &mut Parser) -> Result<Option<SqlOption>, ParserError> {
    if !parser.parse_keyword(Keyword::WITH) {
        return Ok(None);
    }
    let local = next_is(parser, "local");
    if local || next_is(parser, "cascaded") {
        parser.next_token();
    }
    parser.expect_keyword_is(Keyword::CHECK)?;
    if !next_is(parser, "option") {
        return parser.expected_ref("OPTION", parser.peek_token_ref());
    }
    parser.next_token();
    let value = Expr::Identifier(Ident::new(if local { "local" } else { "cascaded" }));
    Ok(Some(SqlOption::KeyValue { key: Ident::new("check_option"), value }))
}

/// `[,] INTERLEAVE IN [PARENT] t`, behind CREATE INDEX.
fn interleaved_index(parser: &mut Parser) -> Result<Option<Expr>, ParserError> {
    let comma = parser.consume_token(&Token::Comma);
    if !next_is(parser, "interleave") {
        return if comma {
            parser.expected_ref("INTERLEAVE", parser.peek_token_ref())
        } else {
            Ok(None)
        };
    }
    parser.next_token();
    parser.expect_keyword_is(Keyword::IN)?;
    if next_is(parser, "parent") {
        parser.next_token();
    }
    let name = parser.parse_object_name(false)?;
    let left = Box::new(Expr::Identifier(Ident::new(INTERLEAVE_IN_PARENT)));
    let right = Box::new(Expr::CompoundIdentifier(idents(name)));
    Ok(Some(Expr::BinaryOp { left, op: BinaryOperator::Eq, right }))
}

fn idents(name: ObjectName) -> Vec<Ident> {
    let ident = |part| match part {
        ObjectNamePart::Identifier(ident) => ident,
        ObjectNamePart::Function(function) => function.name,
    };
    name.0.into_iter().map(ident).collect()
}

/// `INTERLEAVE IN PARENT t [ON DELETE {CASCADE | NO ACTION}]`
fn interleave(parser: &mut Parser) -> Result<Vec<SqlOption>, ParserError> {
    parser.next_token();
    parser.expect_keyword_is(Keyword::IN)?;
    if !next_is(parser, "parent") {
        return parser.expected_ref("PARENT", parser.peek_token_ref());
    }
    parser.next_token();
    let name = parser.parse_object_name(false)?;
    let option = |key: &str, value| SqlOption::KeyValue { key: Ident::new(key), value };
    let mut options = vec![option(INTERLEAVE_IN_PARENT, Expr::CompoundIdentifier(idents(name)))];
    if parser.parse_keyword(Keyword::ON) {
        parser.expect_keyword_is(Keyword::DELETE)?;
        let action = if parser.parse_keyword(Keyword::CASCADE) {
            "cascade"
        } else {
            parser.expect_keywords(&[Keyword::NO, Keyword::ACTION])?;
            "no action"
        };
        options.push(option(INTERLEAVE_ON_DELETE, Expr::Identifier(Ident::new(action))));
    }
    Ok(options)
}

/// Whether the next token is this word, which is no keyword of sqlparser's.
fn next_is(parser: &Parser, word: &str) -> bool {
    matches!(
        &parser.peek_token_ref().token,
        Token::Word(next) if next.quote_style.is_none() && next.value.eq_ignore_ascii_case(word)
    )
}

/// `ALTER TABLE [IF EXISTS] [ONLY] t RESET (a, b)`
fn reset_options(parser: &mut Parser) -> Result<Statement, ParserError> {
    let alter = parser.get_current_token().clone();
    parser.expect_keywords(&[Keyword::ALTER, Keyword::TABLE])?;
    let if_exists = parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let only = parser.parse_keyword(Keyword::ONLY);
    let name = parser.parse_object_name(false)?;
    parser.expect_keyword_is(Keyword::RESET)?;
    parser.expect_token(&Token::LParen)?;
    let names = parser.parse_comma_separated(Parser::parse_identifier)?;
    parser.expect_token(&Token::RParen)?;
    let options = names.into_iter().map(SqlOption::Ident).collect();
    Ok(Statement::AlterTable(AlterTable {
        name,
        if_exists,
        only,
        operations: vec![AlterTableOperation::SetOptionsParens { options }],
        location: None,
        on_cluster: None,
        table_type: None,
        end_token: AttachedToken(alter),
    }))
}

impl Dialect for Grammar {
    fn dialect(&self) -> TypeId {
        TypeId::of::<PostgreSqlDialect>()
    }

    fn parse_statement(&self, parser: &mut Parser) -> Option<Result<Statement, ParserError>> {
        if parser.parse_keyword(Keyword::CREATE) {
            return Some(create(parser));
        }
        if parser.peek_keyword(Keyword::ALTER) {
            return parser.maybe_parse(reset_options).transpose();
        }
        None
    }

    fn parse_prefix(&self, parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
        self.spend(1);
        if begins_query(parser) {
            return Some(parser.parse_query().map(Expr::Subquery));
        }
        continued_subquery(parser)
            .or_else(|| precise_interval(parser))
            .or_else(|| padded_string(parser))
            .or_else(|| subscripted_name(parser))
            .or_else(|| precedence::prefix(parser))
    }

    /// The parser asks this at the start of each select list.
    fn supports_empty_projections(&self) -> bool {
        self.spend(1);
        INNER.supports_empty_projections()
    }

    fn parse_infix(
        &self,
        parser: &mut Parser,
        expr: &Expr,
        _: u8,
    ) -> Option<Result<Expr, ParserError>> {
        if parser.parse_keywords(&[Keyword::BETWEEN, Keyword::SYMMETRIC]) {
            return Some(symmetric(self, parser, expr, false));
        }
        if parser.parse_keywords(&[Keyword::NOT, Keyword::BETWEEN, Keyword::SYMMETRIC]) {
            return Some(symmetric(self, parser, expr, true));
        }
        precedence::is_test(parser, || self.copy(expr)).or_else(|| in_list(parser, expr))
    }

    fn parse_column_option(
        &self,
        parser: &mut Parser,
    ) -> Result<Option<Result<Option<ColumnOption>, ParserError>>, ParserError> {
        let option = match identity(parser)? {
            None => like_clause::option(parser)?,
            found => found,
        };
        Ok(option.map(|option| Ok(Some(option))))
    }

    fn supports_named_fn_args_with_expr_name(&self) -> bool {
        false
    }

    /// `name := value`, which is what PostgreSQL wrote before `name => value`.
    fn supports_named_fn_args_with_assignment_operator(&self) -> bool {
        true
    }

    fn identifier_quote_style(&self, identifier: &str) -> Option<char> {
        INNER.identifier_quote_style(identifier)
    }

    fn is_delimited_identifier_start(&self, ch: char) -> bool {
        INNER.is_delimited_identifier_start(ch)
    }

    fn is_identifier_start(&self, ch: char) -> bool {
        INNER.is_identifier_start(ch)
    }

    fn is_identifier_part(&self, ch: char) -> bool {
        INNER.is_identifier_part(ch)
    }

    fn is_reserved_for_identifier(&self, keyword: Keyword) -> bool {
        INNER.is_reserved_for_identifier(keyword)
    }

    /// ON CONFLICT may follow a select list.
    fn is_column_alias(&self, keyword: &Keyword, parser: &mut Parser) -> bool {
        !matches!(keyword, Keyword::ON | Keyword::FOR) && INNER.is_column_alias(keyword, parser)
    }

    fn is_custom_operator_part(&self, ch: char) -> bool {
        INNER.is_custom_operator_part(ch)
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        precedence::of_next(parser).map(Ok).or_else(|| INNER.get_next_precedence(parser))
    }

    fn prec_value(&self, precedence: Precedence) -> u8 {
        match precedence {
            // A subscript can be any expression.
            Precedence::Colon => INNER.prec_unknown(),
            other => INNER.prec_value(other),
        }
    }

    forward! {
        supports_unicode_string_literal
        supports_filter_during_aggregation
        supports_group_by_expr
        allow_extract_custom
        allow_extract_single_quotes
        supports_create_index_with_clause
        supports_explain_with_utility_options
        supports_listen_notify
        supports_factorial_operator
        supports_bitwise_shift_operators
        supports_comment_on
        supports_load_extension
        supports_named_fn_args_with_colon_operator
        supports_nested_comments
        supports_string_escape_constant
        supports_numeric_literal_underscores
        supports_array_typedef_with_brackets
        supports_geometric_types
        supports_set_names
        supports_alter_column_type_using
        supports_notnull_operator
        supports_interval_options
        supports_insert_table_alias
        supports_select_wildcard_with_alias
        supports_comma_separated_trim
        supports_xml_expressions
        supports_comment_optimizer_hint
    }
}

/// The option that `INTERLEAVE IN PARENT` becomes.
pub const INTERLEAVE_IN_PARENT: &str = "interleave_in_parent";
/// The option that its `ON DELETE` becomes.
pub const INTERLEAVE_ON_DELETE: &str = "interleave_on_delete";
