//! The columns and constraints of CREATE TABLE.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{ColumnInfo, OwnedBy, TableInfo};
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::visit_expressions_mut;
use meridian_sql_types::row::key_type;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::check_name;
use super::column_type::stored_as;
use super::new_index::{MAX_KEY_COLUMNS, NewIndex};
use super::sequence::{self, NewSequence};
use crate::bind::defaults::{check_default, next_of};
use crate::plan::Scope;

/// PostgreSQL's limit.
const MAX_COLUMNS: usize = 1_600;

/// What a table consists of.
pub(super) struct Contents<'a> {
    pub(super) columns: Vec<ColumnInfo>,
    /// The positions of the primary key's columns.
    pub(super) primary_key: Vec<usize>,
    /// The name that was given to the primary key.
    pub(super) key_name: Option<String>,
    /// What UNIQUE constraints rest on.
    pub(super) unique: Vec<NewIndex>,
    /// The positions of columns whose values come from a sequence of their own.
    pub(super) sequences: Vec<(usize, OwnedBy, NewSequence<'a>)>,
}

/// A key as a constraint gives it.
pub(super) struct Key {
    pub(super) name: Option<String>,
    pub(super) primary: bool,
    /// Whether it is initially deferred, if it is deferrable.
    pub(super) deferral: Option<bool>,
    pub(super) columns: Vec<usize>,
}

impl Key {
    /// The same of that column alone.
    pub(super) fn named(self, table: &TableInfo, column: &str) -> Self {
        Self { columns: table.position(column).into_iter().collect(), ..self }
    }
}

/// The columns, and the keys among them.
pub(super) fn columns<'a>(
    scope: &Scope,
    create: &'a ast::CreateTable,
) -> Result<Contents<'a>, SqlError> {
    let table = create.name.0.last().map_or_default(ToString::to_string);
    if create.columns.len() > MAX_COLUMNS {
        let message = format!("tables can have at most {MAX_COLUMNS} columns");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    let mut columns: Vec<ColumnInfo> = Vec::new();
    let mut all: Vec<Key> = Vec::new();
    let mut sequences = Vec::new();
    for (definition, id) in create.columns.iter().zip(1..) {
        let (column, keys) = column(scope, definition, id)?;
        sequences.extend(
            own_sequence(definition, &column)?.map(|(kind, new)| (columns.len(), kind, new)),
        );
        if columns.iter().any(|other| other.name == column.name) {
            let message = format!("column \"{}\" specified more than once", column.name);
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        let here = columns.len();
        all.extend(keys.into_iter().map(|key| Key { columns: vec![here], ..key }));
        columns.push(column);
    }
    for constraint in &create.constraints {
        all.extend(table_constraint(constraint, &columns)?);
    }
    let (mut keys, unique): (Vec<_>, Vec<_>) = all.into_iter().partition(|key| key.primary);
    if keys.len() > 1 {
        let message = format!("multiple primary keys for table \"{table}\" are not allowed");
        return Err(SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message));
    }
    let key_name = keys.first().and_then(|key| key.name.clone());
    let key = match keys.pop() {
        Some(key) => key.columns,
        None => {
            columns.push(ColumnInfo::row_id());
            vec![columns.len() - 1]
        }
    };
    // What is said twice is made once.
    let mut made: Vec<NewIndex> = Vec::new();
    for Key { name, columns, deferral, .. } in unique {
        let new = NewIndex::constraint(name, &columns, deferral);
        let same = made.iter().any(|other| other.columns == new.columns);
        if new.name.is_some() || columns != key && !same {
            made.push(new);
        }
    }
    for &position in &key {
        columns[position].nullable = false;
    }
    check_columns(&columns, &key)?;
    Ok(Contents { columns, primary_key: key, key_name, unique: made, sequences })
}

/// Refuses a primary key that can't be one.
pub(super) fn check_key(table: &TableInfo) -> Result<(), SqlError> {
    check_columns(&table.columns, &table.primary_key)
}

fn check_columns(columns: &[ColumnInfo], key: &[usize]) -> Result<(), SqlError> {
    if key.len() > MAX_KEY_COLUMNS {
        let message = format!("cannot use more than {MAX_KEY_COLUMNS} columns in an index");
        return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
    }
    let is_none = |column: &&ColumnInfo| key_type(column.pg_type).is_none();
    match key.iter().map(|&at| &columns[at]).find(is_none) {
        Some(column) => {
            let (name, of) = (&column.name, column.pg_type);
            let message = format!("column \"{name}\" of type {of} in a primary key");
            Err(SqlError::unsupported(format!("{message} is not supported")))
        }
        None => Ok(()),
    }
}

/// A column, and the keys that consist of it alone.
pub(super) fn column(
    scope: &Scope,
    definition: &ast::ColumnDef,
    id: u32,
) -> Result<(ColumnInfo, Vec<Key>), SqlError> {
    let name = fold(&definition.name);
    check_name(&name)?;
    let serial = serial(&definition.data_type);
    let pg_type = serial.map_or_else(|| stored_as(scope, &definition.data_type), Ok)?;
    let nullable = serial.is_none();
    let mut column = ColumnInfo { id, name, pg_type, nullable, default: None };
    let (mut keys, mut null, mut generated) = (Vec::<Key>::new(), None, false);
    let gives_values =
        |it: &&ast::ColumnOptionDef| matches!(it.option, ast::ColumnOption::Generated { .. });
    if definition.options.iter().filter(gives_values).count() + usize::from(serial.is_some()) > 1 {
        let message =
            format!("multiple generation clauses specified for column \"{}\"", column.name);
        return Err(SqlError::syntax(message));
    }
    for option in &definition.options {
        match &option.option {
            ast::ColumnOption::Null => null = Some(true),
            ast::ColumnOption::NotNull => {
                column.nullable = false;
                null = null.or(Some(false));
            }
            ast::ColumnOption::Default(expr) => column.default = Some(expr.to_string()),
            ast::ColumnOption::PrimaryKey(key) => {
                let name = option.name.as_ref().or(key.name.as_ref()).map(fold);
                keys.push(Key { name, primary: true, deferral: None, columns: Vec::new() });
            }
            ast::ColumnOption::Unique(unique) => {
                refuse(unique)?;
                let name = option.name.as_ref().or(unique.name.as_ref()).map(fold);
                keys.push(Key {
                    name,
                    primary: false,
                    deferral: deferral(unique.characteristics),
                    columns: Vec::new(),
                });
            }
            // See `own_sequence`.
            ast::ColumnOption::Generated { generation_expr: None, .. } => column.nullable = false,
            // See `column_type::record`.
            ast::ColumnOption::Generated {
                generation_expr_mode: Some(ast::GeneratedExpressionMode::Stored),
                ..
            } => generated = true,
            // See `checks` and `references`.
            ast::ColumnOption::Check(_) | ast::ColumnOption::ForeignKey(_) => {}
            other => return Err(unsupported_option(other)),
        }
    }
    if generated && column.default.is_some() {
        return Err(SqlError::syntax(format!(
            "both default and generation expression specified for column \"{}\"",
            column.name
        )));
    }
    let is_key = keys.iter().any(|key| key.primary);
    if null == Some(true) && (!column.nullable || is_key) {
        let message =
            format!("conflicting NULL/NOT NULL declarations for column \"{}\"", column.name);
        return Err(SqlError::syntax(message));
    }
    Ok((column, keys))
}

/// What `serial` and its like stand for.
pub(super) fn serial(data_type: &ast::DataType) -> Option<PgType> {
    match data_type.to_string().to_lowercase().as_str() {
        "smallserial" | "serial2" => Some(PgType::Int2),
        "serial" | "serial4" => Some(PgType::Int4),
        "bigserial" | "serial8" => Some(PgType::Int8),
        _ => None,
    }
}

/// The sequence that a column has for itself.
pub(super) fn own_sequence<'a>(
    definition: &'a ast::ColumnDef,
    column: &ColumnInfo,
) -> Result<Option<(OwnedBy, NewSequence<'a>)>, SqlError> {
    let identity = definition.options.iter().find_map(|option| match &option.option {
        ast::ColumnOption::Generated {
            generated_as,
            sequence_options,
            generation_expr: None,
            ..
        } => Some((generated_as, sequence_options.as_deref().unwrap_or_default())),
        _ => None,
    });
    let serial = serial(&definition.data_type).is_some();
    if column.default.is_some() && (serial || identity.is_some()) {
        let name = &column.name;
        let message = format!("multiple default values specified for column \"{name}\"");
        return Err(SqlError::syntax(message));
    }
    let (kind, options) = match identity {
        Some((ast::GeneratedAs::Always, options)) => (OwnedBy::Always, options),
        Some((_, options)) => (OwnedBy::ByDefault, options),
        None if serial => (OwnedBy::Serial, Default::default()),
        None => return Ok(None),
    };
    if !matches!(column.pg_type, PgType::Int2 | PgType::Int4 | PgType::Int8) {
        let message = "identity column type must be smallint, integer, or bigint";
        return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
    }
    Ok(Some((kind, NewSequence { pg_type: column.pg_type, options })))
}

/// Whether a constraint is initially deferred, if it is deferrable.
pub(super) fn deferral(how: Option<ast::ConstraintCharacteristics>) -> Option<bool> {
    let deferred = how?.initially == Some(ast::DeferrableInitial::Deferred);
    (deferred || how?.deferrable == Some(true)).then_some(deferred)
}

/// What a UNIQUE constraint can't be.
fn refuse(unique: &ast::UniqueConstraint) -> Result<(), SqlError> {
    if unique.nulls_distinct == ast::NullsDistinctOption::NotDistinct {
        return Err(SqlError::unsupported("NULLS NOT DISTINCT is not supported"));
    }
    Ok(())
}

fn unsupported_option(option: &ast::ColumnOption) -> SqlError {
    let feature = match option {
        ast::ColumnOption::Generated { .. } | ast::ColumnOption::Identity(_) => {
            "a generated column that is not STORED is".to_owned()
        }
        ast::ColumnOption::Collation(_) => "COLLATE is".to_owned(),
        other => format!("{other} is"),
    };
    SqlError::unsupported(format!("{feature} not supported"))
}

/// The key that a constraint is about, if it is about one.
pub(super) fn table_constraint(
    constraint: &ast::TableConstraint,
    columns: &[ColumnInfo],
) -> Result<Option<Key>, SqlError> {
    let (name, names, primary, deferral) = match constraint {
        ast::TableConstraint::PrimaryKey(key) => {
            (key.name.as_ref().map(fold), &key.columns, true, None)
        }
        ast::TableConstraint::Unique(unique) => {
            refuse(unique)?;
            (
                unique.name.as_ref().map(fold),
                &unique.columns,
                false,
                deferral(unique.characteristics),
            )
        }
        // See `checks` and `references`.
        ast::TableConstraint::ForeignKey(_) | ast::TableConstraint::Check(_) => return Ok(None),
        other => return Err(SqlError::unsupported(format!("{other} is not supported"))),
    };
    let kind = if primary { "primary key" } else { "unique" };
    let mut positions = Vec::new();
    for column in names {
        let ast::Expr::Identifier(ident) = &column.column.expr else {
            return Err(SqlError::syntax("a key consists of columns"));
        };
        let name = fold(ident);
        let Some(position) = columns.iter().position(|c| c.name == name) else {
            let message = format!("column \"{name}\" named in key does not exist");
            return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
        };
        if positions.contains(&position) {
            let message = format!("column \"{name}\" appears twice in {kind} constraint");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        positions.push(position);
    }
    Ok(Some(Key { name, primary, deferral, columns: positions }))
}

/// A default with object ids in place of the names of sequences, so that it survives their renaming.
fn with_sequences(scope: &Scope, mut expr: ast::Expr) -> ast::Expr {
    let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
        if let Some(sequence) = next_of(scope, None, expr) {
            *expr = sequence::next_of(sequence.id);
        }
        ControlFlow::Continue(())
    });
    expr
}

/// A default must be an expression without columns, and fit its column if it is a constant.
pub(super) fn check_defaults(scope: &Scope, columns: &mut [ColumnInfo]) -> Result<(), SqlError> {
    let schema = datafusion::common::DFSchema::empty();
    for column in columns {
        let Some(default) = &column.default else {
            continue;
        };
        let written = scope.snapshot.expression(default)?;
        let mut expr = written.clone();
        scope.freeze_literal(&mut expr, column.pg_type);
        let stored = scope.stored_text(&with_sequences(scope, expr.clone()), &schema)?;
        let has_column = |error: &SqlError| error.sqlstate == SqlState::UNDEFINED_COLUMN;
        let planned = match scope.plan_expression(expr, &schema, &[]) {
            Err(error) if has_column(&error) => {
                return Err(SqlError::unsupported(
                    "cannot use column reference in DEFAULT expression",
                ));
            }
            planned => planned?,
        };
        if planned.any_column_refs() {
            return Err(SqlError::unsupported("cannot use column reference in DEFAULT expression"));
        }
        check_default(scope, &written, column)?;
        column.default = Some(stored);
    }
    Ok(())
}
