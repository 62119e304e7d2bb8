//! Turns what a statement says of an index into the index's definition.

use datafusion::common::TableReference;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{
    CatalogSnapshot, ColumnInfo, ComputedIndex, IndexInfo, Subject, TableInfo,
};
use meridian_sql_parser::column_name::name_of;
use meridian_sql_parser::fold;
use meridian_sql_parser::grammar::INTERLEAVE_IN_PARENT;
use meridian_sql_types::row::key_type;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::{check_name, reference};
use crate::ddl;
use crate::plan::Scope;
use crate::plan::stored::{columns_of, stored_type};

/// The ids of an index's expressions follow from here, far above those of a table's columns.
const FIRST_EXPRESSION: u32 = 1 << 30;

/// PostgreSQL's limit on the columns of an index.
pub(super) const MAX_KEY_COLUMNS: usize = 32;

/// What is said of an index that is to be made.
#[derive(Clone, Debug, Default)]
pub(super) struct NewIndex {
    /// It gets one if it has none.
    pub(super) name: Option<String>,
    /// The indexed columns by their positions, and whether they are in descending order. The positions of
    /// `expressions` follow those of the table's columns.
    pub(super) columns: Vec<(usize, bool)>,
    pub(super) included: Vec<usize>,
    pub(super) unique: bool,
    pub(super) constraint: bool,
    /// The table that it is interleaved in.
    pub(super) parent: Option<TableReference>,
    /// Whether its constraint is initially deferred, if that is deferrable.
    pub(super) deferral: Option<bool>,
    /// The columns that hold the values of its expressions.
    expressions: Vec<ColumnInfo>,
    pub(super) computed: ComputedIndex,
}

impl NewIndex {
    /// For a UNIQUE constraint. The index of a deferrable one allows duplicates.
    pub(super) fn constraint(
        name: Option<String>,
        columns: &[usize],
        deferral: Option<bool>,
    ) -> Self {
        let columns = columns.iter().map(|&column| (column, false)).collect();
        Self {
            name,
            columns,
            unique: deferral.is_none(),
            constraint: true,
            deferral,
            ..Self::default()
        }
    }

    /// An index like one of the catalog `old`, for the recreated table.
    pub(super) fn like(
        scope: &Scope,
        old: &CatalogSnapshot,
        index: &TableInfo,
        table: &TableInfo,
    ) -> Result<Self, SqlError> {
        let info = index.index.ok_or_else(|| SqlError::internal("not an index"))?;
        let computed = old.computed(index.id).cloned().unwrap_or_default();
        let mut new = Self {
            name: Some(index.name.clone()),
            unique: info.unique,
            constraint: info.constraint,
            parent: old
                .parent(index)
                .map(|own| TableReference::partial(own.schema.as_str(), own.name.as_str())),
            deferral: old.deferral(&Subject::key(index.id)),
            ..Self::default()
        };
        for (place, column) in index.columns[..info.indexed + info.included].iter().enumerate() {
            let at = match computed.expressions.iter().find(|(id, _)| *id == column.id) {
                Some((_, text)) => new.add_expression(scope, table, &old.expression(text)?)?,
                None => table
                    .positions_of(&[column.id])
                    .next()
                    .ok_or_else(|| SqlError::internal("an index has lost a column"))?,
            };
            if place < info.indexed {
                new.columns.push((at, info.descending >> place & 1 == 1));
            } else {
                new.included.push(at);
            }
        }
        new.set_predicate(
            scope,
            table,
            computed.predicate.as_deref().map(|it| old.expression(it)).transpose()?.as_ref(),
        )?;
        Ok(new)
    }

    /// Returns the position that stands for the expression.
    fn add_expression(
        &mut self,
        scope: &Scope,
        table: &TableInfo,
        expr: &ast::Expr,
    ) -> Result<usize, SqlError> {
        let id = FIRST_EXPRESSION + u32::try_from(self.expressions.len()).unwrap_or_default();
        self.computed.expressions.push((id, scope.stored_text(expr, &columns_of(table)?)?));
        let pg_type = match stored_type(scope, table, expr, "index expression")? {
            own if own.is_string() => PgType::Text,
            own => own,
        };
        let is_taken = |name: &str| {
            table.position(name).is_some() || self.expressions.iter().any(|own| own.name == name)
        };
        let own = name_of(expr, 0)
            .filter(|_| matches!(expr, ast::Expr::Function(_)))
            .unwrap_or_else(|| "expr".to_owned());
        let name = ddl::choose_name(("", ""), &own, is_taken);
        self.expressions.push(ColumnInfo { id, name, pg_type, nullable: true, default: None });
        Ok(table.columns.len() + self.expressions.len() - 1)
    }

    fn set_predicate(
        &mut self,
        scope: &Scope,
        table: &TableInfo,
        predicate: Option<&ast::Expr>,
    ) -> Result<(), SqlError> {
        let Some(predicate) = predicate.map(without_parentheses) else { return Ok(()) };
        self.computed.predicate = Some(scope.stored_text(predicate, &columns_of(table)?)?);
        match stored_type(scope, table, predicate, "index predicate")? {
            PgType::Bool => Ok(()),
            own => Err(SqlError::new(
                SqlState::DATATYPE_MISMATCH,
                format!("argument of WHERE must be type boolean, not type {own}"),
            )),
        }
    }

    fn column<'c>(&'c self, table: &'c TableInfo, position: usize) -> &'c ColumnInfo {
        table
            .columns
            .get(position)
            .unwrap_or_else(|| &self.expressions[position - table.columns.len()])
    }

    pub(super) fn read(
        scope: &Scope,
        create: &ast::CreateIndex,
        table: &TableInfo,
    ) -> Result<Self, SqlError> {
        let btree = create.using.as_ref().is_none_or(|using| *using == ast::IndexType::BTree);
        let unsupported = [
            (!btree, "an index that is no btree"),
            (create.nulls_distinct == Some(false), "NULLS NOT DISTINCT"),
            (!create.index_options.is_empty() || !create.alter_options.is_empty(), "this option"),
        ];
        if let Some((_, feature)) = unsupported.iter().find(|(there, _)| *there) {
            return Err(SqlError::unsupported(format!("{feature} is not supported")));
        }
        let mut new = Self { unique: create.unique, ..Self::default() };
        new.set_predicate(scope, table, create.predicate.as_ref())?;
        for column in &create.columns {
            let at = match without_parentheses(&column.column.expr) {
                ast::Expr::Identifier(name) => position(table, name)?,
                expr => new.add_expression(scope, table, expr)?,
            };
            if let Some(class) = &column.operator_class {
                check_operator_class(class, new.column(table, at).pg_type)?;
            }
            let options = &column.column.options;
            let descending = options.sort == Some(ast::OrderBySort::Desc);
            if options.nulls_first.is_some_and(|first| first != descending) {
                return Err(SqlError::unsupported("NULLS FIRST and NULLS LAST are not supported")
                    .detail("NULLs come last, and first in descending order."));
            }
            new.columns.push((at, descending));
        }
        let included: Result<_, _> =
            create.include.iter().map(|name| position(table, name)).collect();
        let parent = create.with.iter().find_map(interleaved_in);
        let name = create.name.as_ref().map(reference);
        let name = name.transpose()?.map(|name| name.table().to_owned());
        if let Some(name) = &name {
            check_name(name)?;
        }
        Ok(Self { name, included: included?, parent, ..new })
    }

    /// The index as a table. It has no place yet.
    pub(super) fn describe(
        &self,
        table: &TableInfo,
        name: String,
        ready: bool,
    ) -> Result<TableInfo, SqlError> {
        if self.columns.len() + self.included.len() > MAX_KEY_COLUMNS {
            let message = format!("cannot use more than {MAX_KEY_COLUMNS} columns in an index");
            return Err(SqlError::new(SqlState::TOO_MANY_COLUMNS, message));
        }
        let mut positions: Vec<usize> = Vec::new();
        let mut descending = 0;
        for (place, &(position, down)) in self.columns.iter().enumerate() {
            let column = self.column(table, position);
            if key_type(column.pg_type).is_none() {
                let message =
                    format!("an index of column \"{}\" of type {}", column.name, column.pg_type);
                return Err(SqlError::unsupported(format!("{message} is not supported")));
            }
            if positions.contains(&position) {
                let message = format!("column \"{}\" twice in an index", column.name);
                return Err(SqlError::unsupported(format!("{message} is not supported")));
            }
            descending |= u32::from(down) << place;
            positions.push(position);
        }
        let indexed = positions.len();
        for position in &self.included {
            if !positions.contains(position) {
                positions.push(*position);
            }
        }
        let included = positions.len() - indexed;
        let missing = table.primary_key.iter().filter(|position| !positions.contains(position));
        let missing: Vec<usize> = missing.copied().collect();
        positions.extend(missing);
        let mut key: Vec<usize> = (0..indexed).collect();
        let column = |&position: &usize| {
            let column = self.column(table, position);
            ColumnInfo { default: None, ..column.clone() }
        };
        let mut columns: Vec<ColumnInfo> = positions.iter().map(column).collect();
        if self.unique {
            key.push(columns.len());
            columns.push(ColumnInfo::row_key());
        } else {
            let place = |column: &usize| positions.iter().position(|position| position == column);
            key.extend(table.primary_key.iter().filter_map(place).filter(|&at| at >= indexed));
        }
        let index = IndexInfo {
            table: table.id,
            unique: self.unique,
            constraint: self.constraint,
            ready,
            indexed,
            included,
            descending,
            since: meridian_truetime::Timestamp::MIN,
        };
        Ok(TableInfo {
            id: 0,
            schema: table.schema.clone(),
            name,
            version: 1,
            root: 0,
            interleaved: None,
            columns,
            primary_key: key,
            checks: Vec::new(),
            foreign_keys: Vec::new(),
            index: Some(index),
        })
    }

    /// The name that PostgreSQL would choose: `t_a_b_idx`, `t_a_key`, with a number if that is taken.
    pub(super) fn choose_name(&self, snapshot: &CatalogSnapshot, table: &TableInfo) -> String {
        let columns = self.columns.iter().map(|(position, _)| position).chain(&self.included);
        let columns: Vec<_> =
            columns.map(|&position| self.column(table, position).name.as_str()).collect();
        let kind = if self.constraint { "key" } else { "idx" };
        let is_taken = |name: &str| snapshot.is_taken(&table.schema, name);
        ddl::choose_name((&table.name, &columns.join("_")), kind, is_taken)
    }
}

/// Accepts the default class of a type, and those for patterns: text is compared by its bytes anyway.
fn check_operator_class(class: &ast::ObjectName, of: PgType) -> Result<(), SqlError> {
    let name = split(class).unwrap_or_default().1;
    match name.strip_suffix("_ops") {
        Some("text_pattern" | "varchar_pattern" | "bpchar_pattern") => Ok(()),
        Some("text" | "varchar") if matches!(of, PgType::Text | PgType::Varchar(_)) => Ok(()),
        Some(own) if own == of.typname() => Ok(()),
        _ => Err(SqlError::unsupported(format!("operator class {class} is not supported"))),
    }
}

fn without_parentheses(mut expr: &ast::Expr) -> &ast::Expr {
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

fn position(table: &TableInfo, name: &ast::Ident) -> Result<usize, SqlError> {
    table.position(&fold(name)).ok_or_else(|| {
        let message = format!("column \"{}\" does not exist", fold(name));
        SqlError::new(SqlState::UNDEFINED_COLUMN, message)
    })
}

/// `interleave_in_parent = t` among the options of an index. PostgreSQL's own mean nothing here.
fn interleaved_in(option: &ast::Expr) -> Option<TableReference> {
    let ast::Expr::BinaryOp { left, op: ast::BinaryOperator::Eq, right } = option else {
        return None;
    };
    if !left.to_string().eq_ignore_ascii_case(INTERLEAVE_IN_PARENT) {
        return None;
    }
    let name = right.to_string();
    Some(TableReference::parse_str(name.trim_matches('\'')))
}
