//! The bound form of a table: what every write needs of its definition. A node binds it once for each
//! catalog version.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::index_entries::{Entries, Pair};
use meridian_sql_catalog::{CatalogSnapshot, CheckInfo, ColumnInfo, ForeignKey, TableInfo, codec};
use meridian_sql_functions::with_precision;
use meridian_sql_parser::build;
use meridian_sql_types::row::RowCodec;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::BoundTrigger;
use crate::expr::{Row, column_of};
use crate::plan::cache::{CacheKey, Cached};
use crate::plan::scalar::{Scalar, ScalarSyntax};
use crate::plan::stored::{self, StoredExpression};
use crate::plan::user_objects::with_value;
use crate::plan::{Scope, domains};
use crate::rewrite::dialect::MAX_PRECISION;
use crate::tablets::write_counts::counted_columns;

/// How a table's rows are stored, indexed and related to those of other tables.
#[derive(Debug)]
pub(crate) struct BoundTable {
    pub(crate) info: Arc<TableInfo>,
    pub(crate) codec: RowCodec,
    pub(crate) indexes: Vec<Entries>,
    has_computed_index: bool,
    pub(crate) references: Vec<Arc<Reference>>,
    /// The ids of the columns that foreign keys refer to.
    pub(crate) referenced: Vec<u32>,
    /// The positions of the columns that have statistics.
    pub(crate) counted: Vec<usize>,
    /// In the order in which they fire.
    pub(crate) triggers: Vec<BoundTrigger>,
}

/// A row's entry in each index of its table.
pub(crate) type RowEntries = Vec<Option<Pair>>;

impl Cached for BoundTable {}

impl BoundTable {
    pub(crate) fn of(scope: &Scope, table: &Arc<TableInfo>) -> Result<Arc<Self>, SqlError> {
        scope.cached(CacheKey::of_object(scope, table.id), || {
            let snapshot = &scope.snapshot;
            let indexes =
                snapshot.indexes_of(table.id).map(|index| stored::entries(scope, table, index));
            let triggers = snapshot.triggers(table.id);
            let is_enforced = !triggers.skips_foreign_keys;
            let references = table
                .foreign_keys
                .iter()
                .filter(|_| is_enforced)
                .map(|key| Reference::new(snapshot, table, key).map(Arc::new));
            let referenced: BTreeSet<_> = snapshot
                .keys_to(table.id)
                .filter(|_| is_enforced)
                .flat_map(|(_, key)| &key.parent_columns)
                .collect();
            let counted: Vec<_> = counted_columns(snapshot, table).into_keys().collect();
            Ok(Self {
                info: Arc::clone(table),
                codec: codec::row_codec(table)?,
                indexes: indexes.collect::<Result<_, _>>()?,
                has_computed_index: snapshot
                    .indexes_of(table.id)
                    .any(|it| snapshot.computed(it.id).is_some()),
                references: references.collect::<Result<_, _>>()?,
                referenced: referenced.into_iter().copied().collect(),
                counted: table.positions_of(&counted).collect(),
                triggers: triggers
                    .enabled()
                    .map(|it| BoundTrigger::new(scope, table, it))
                    .collect::<Result<_, _>>()?,
            })
        })
    }

    /// The index entries of each of many complete rows. Returns `None` if an expression fails, or if there
    /// is none: plain entries are encoded as fast one by one.
    pub(crate) fn entries_of(&self, rows: &[Row]) -> Option<Vec<RowEntries>> {
        if !self.has_computed_index {
            return None;
        }
        let column = |(at, column): (usize, &ColumnInfo)| {
            column_of(
                rows.iter().map(|row| row[at].clone()).collect(),
                &column.pg_type.arrow_type(),
            )
            .ok()
        };
        let columns: Vec<_> =
            self.info.columns.iter().enumerate().map(column).collect::<Option<_>>()?;
        let encoder = self.codec.encoder(&columns).ok()?;
        let keys: Vec<_> = (0..rows.len()).map(|row| encoder.key(row)).collect();
        let mut all = vec![RowEntries::new(); rows.len()];
        for index in &self.indexes {
            for (own, entry) in all.iter_mut().zip(index.of(&columns, &keys).ok()?) {
                own.push(entry);
            }
        }
        Some(all)
    }

    /// The tables and indexes whose schema versions a write depends on.
    pub(crate) fn relations(&self) -> impl Iterator<Item = &Arc<TableInfo>> {
        let parents = self.references.iter().flat_map(|it| [&it.parent, &it.relation]);
        [&self.info].into_iter().chain(self.indexes.iter().map(|it| &it.index)).chain(parents)
    }
}

/// What is computed and checked for each new version of a row.
#[derive(Debug, Default)]
pub(crate) struct RowRules {
    /// By the positions of their columns.
    pub(crate) generated: Vec<(usize, StoredExpression)>,
    /// The positions and types of the columns that keep fewer digits of seconds than six.
    precisions: Vec<(usize, PgType, u8)>,
    pub(crate) domains: Vec<Check>,
    pub(crate) checks: Vec<Check>,
}

/// A condition that a row must not make false.
#[derive(Debug)]
pub(crate) struct Check {
    pub(crate) condition: Arc<Scalar>,
    pub(crate) violation: SqlError,
}

impl Cached for RowRules {}

impl RowRules {
    pub(crate) fn needs_session(&self) -> bool {
        self.domains.iter().chain(&self.checks).any(|it| it.condition.needs_session)
    }

    /// Rounds the times of a row to the precisions of their columns.
    pub(crate) fn round(&self, row: &mut [ScalarValue]) -> Result<(), SqlError> {
        for &(position, pg_type, digits) in &self.precisions {
            row[position] = with_precision(&row[position], pg_type, digits)?;
        }
        Ok(())
    }

    pub(crate) fn of(scope: &Scope, table: &Arc<TableInfo>) -> Result<Arc<Self>, SqlError> {
        scope.cached(CacheKey::of_object(scope, table.id), || {
            let (snapshot, mut rules) = (&scope.snapshot, Self::default());
            let check = |condition, violation| {
                Scalar::new(scope, ScalarSyntax::stored(condition, table), &[])
                    .map(|it| Check { condition: Arc::new(it), violation })
            };
            let column = |id| table.columns.iter().enumerate().find(|(_, it)| it.id == id);
            for ((position, column), text) in
                snapshot.generated(table.id).filter_map(|(id, text)| column(id).zip(Some(text)))
            {
                rules
                    .generated
                    .push((position, StoredExpression::new(scope, table, text, column.pg_type)?));
            }
            for (position, column) in table.columns.iter().enumerate() {
                if let Some(digits @ ..MAX_PRECISION) = snapshot.time_precision(table.id, column.id)
                {
                    rules.precisions.push((position, column.pg_type, digits));
                }
            }
            for (id, own) in snapshot.column_types(table.id) {
                let Some((_, column)) = column(id) else { continue };
                let value = ast::Expr::Identifier(build::quoted(&column.name));
                for (condition, violation) in domains::conditions(snapshot, own)? {
                    rules.domains.push(check(with_value(condition, &value), violation)?);
                }
            }
            for CheckInfo { name, expression } in &table.checks {
                let message = format!(
                    "new row for relation \"{}\" violates check constraint \"{name}\"",
                    table.name
                );
                let violation = SqlError::new(SqlState::CHECK_VIOLATION, message)
                    .schema(&table.schema)
                    .table(&table.name)
                    .constraint(name);
                rules.checks.push(check(snapshot.expression(expression)?, violation)?);
            }
            if !snapshot.triggers(table.id).skips_foreign_keys {
                for key in &table.foreign_keys {
                    if snapshot.is_full_match(table.id, &key.name) {
                        let (condition, violation) = full_match(table, key);
                        rules.checks.push(check(condition, violation)?);
                    }
                }
            }
            Ok(rules)
        })
    }
}

/// The condition that MATCH FULL adds to a foreign key, and its error.
pub(crate) fn full_match(table: &TableInfo, key: &ForeignKey) -> (ast::Expr, SqlError) {
    let is_null = |at: usize| {
        let column = ast::Expr::Identifier(build::quoted(&table.columns[at].name));
        ast::Expr::Nested(Box::new(ast::Expr::IsNull(Box::new(column))))
    };
    let tests: Vec<_> = table.positions_of(&key.columns).map(is_null).collect();
    let condition =
        tests.windows(2).fold(ast::Expr::value(ast::Value::Boolean(true)), |all, pair| {
            let agree = build::binary(pair[0].clone(), ast::BinaryOperator::Eq, pair[1].clone());
            build::binary(all, ast::BinaryOperator::And, agree)
        });
    let message = format!(
        "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
        table.name, key.name
    );
    let violation = SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
        .schema(&table.schema)
        .table(&table.name)
        .constraint(&key.name)
        .detail("MATCH FULL does not allow mixing of null and nonnull key values.");
    (condition, violation)
}

/// A foreign key, and the unique key that it refers to.
#[derive(Debug)]
pub(crate) struct Reference {
    pub(crate) key: ForeignKey,
    pub(crate) child: Arc<TableInfo>,
    pub(crate) parent: Arc<TableInfo>,
    /// The parent itself, or its unique index on the referenced columns.
    pub(crate) relation: Arc<TableInfo>,
    codec: RowCodec,
    /// For each leading column of the relation's key, which of the foreign key's columns it is.
    order: Vec<usize>,
}

impl Reference {
    pub(crate) fn new(
        snapshot: &CatalogSnapshot,
        child: &Arc<TableInfo>,
        key: &ForeignKey,
    ) -> Result<Self, SqlError> {
        let missing = || SqlError::corrupted("a foreign key refers to no key");
        let parent = snapshot.table_by_id(key.parent).ok_or_else(missing)?;
        let order = |relation: &TableInfo, columns: usize| {
            let place =
                |column: &ColumnInfo| key.parent_columns.iter().position(|id| *id == column.id);
            let places: Option<Vec<usize>> =
                relation.key_columns().take(columns).map(place).collect();
            places.filter(|places| places.len() == key.parent_columns.len())
        };
        let by_index = || {
            snapshot.indexes_of(parent.id).find_map(|index| {
                let info = index
                    .index
                    .filter(|it| it.unique && it.ready && snapshot.computed(index.id).is_none())?;
                Some((index, order(index, info.indexed)?))
            })
        };
        let (relation, order) = Some(parent)
            .zip(order(parent, parent.primary_key.len()))
            .or_else(by_index)
            .ok_or_else(missing)?;
        let [child, parent, relation] = [child, parent, relation].map(Arc::clone);
        Ok(Self {
            key: key.clone(),
            child,
            parent,
            codec: codec::row_codec(&relation)?,
            relation,
            order,
        })
    }

    /// The key in the relation that these values of the foreign key refer to, unless one is NULL.
    pub(crate) fn key_for(&self, values: &[ScalarValue]) -> Result<Option<Vec<u8>>, SqlError> {
        if values.iter().any(ScalarValue::is_null) {
            return Ok(None);
        }
        let value = |(place, column): (usize, &ColumnInfo)| match (
            &values[*self.order.get(place)?],
            column.pg_type.arrow_type(),
        ) {
            (value, wanted) if value.data_type() == wanted => Some(value.clone()),
            (value, wanted) => value.cast_to(&wanted).ok(),
        };
        let held: Row = self
            .relation
            .key_columns()
            .enumerate()
            .map(|it| value(it).unwrap_or(ScalarValue::Null))
            .collect();
        let mut key = self.codec.key_of(&held)?;
        // Values that the parent's columns cannot hold get a key of their own, which no row has.
        if held[..values.len()].iter().any(ScalarValue::is_null) {
            key.extend(format!("{values:?}").bytes());
        }
        Ok(Some(key))
    }

    /// The key that a row of the child refers to.
    pub(crate) fn key_of(&self, row: &[ScalarValue]) -> Result<Option<Vec<u8>>, SqlError> {
        self.key_for(&self.values_of(row))
    }

    /// The values of the foreign key in a row of the child.
    pub(crate) fn values_of(&self, row: &[ScalarValue]) -> Row {
        self.child.positions_of(&self.key.columns).map(|at| row[at].clone()).collect()
    }
}
