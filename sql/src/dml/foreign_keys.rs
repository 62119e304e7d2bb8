//! Enforces FOREIGN KEY constraints, and runs their referential actions.
//!
//! A statement that inserts a row, or changes its reference, reads the referenced row under a
//! shared lock. One that deletes a row, or changes its key, looks for referencing rows under range
//! locks. Each conflicts with the other's locks, so one goes first and the other sees its effect.
//! Schema versions ensure that both know the constraint (see [`crate::ddl`]).
//!
//! Constraints are checked at the end of the statement, so a row may refer to another of the same
//! statement. Referential actions can cascade.
//!
//! # Caveats
//!
//! * RESTRICT is the same as NO ACTION, except that it is never [deferred](super::deferred).
//! * Without an index on the referencing columns their whole table is read, as in PostgreSQL.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, UInt32Array, new_null_array};
use datafusion::arrow::compute::{cast, take};
use datafusion::common::{Column, ScalarValue};
use datafusion::logical_expr::utils::{conjunction, disjunction};
use datafusion::logical_expr::{Expr, col, lit};
use meridian_sql_catalog::{
    CatalogSnapshot, ColumnInfo, ForeignKey, ReferentialAction, Subject, TableInfo, codec,
};
use meridian_sql_types::assign::assign_array;
use meridian_sql_types::row::RowCodec;
use meridian_sql_types::{PgType, SqlError, SqlState};
use meridian_txn::Mode;

use super::changes::{Changes, Lost, Need, Stored, part_if_any};
use super::interleave::Place;
use super::values::{Defaults, Evaluator};
use super::{LOOKUPS, Work, checks};
use crate::error_mapping::{QueryError, sql_error};
use crate::exec::scan::ranges::MAX_BRANCHES;
use crate::exec::scan::{Modes, TabletTable, Under};
use crate::plan::Parameters;
use crate::plan::compiled::stored::generate;
use crate::query::Reading;

/// Where the rows are that a foreign key refers to.
pub(super) struct Target {
    pub(super) key: ForeignKey,
    pub(super) parent: Arc<TableInfo>,
    /// The table itself, or its unique index of these columns.
    pub(super) relation: Arc<TableInfo>,
    codec: RowCodec,
    /// For each column of the relation's key that isn't hidden: which of the foreign key's it is.
    order: Vec<usize>,
}

impl Target {
    pub(super) fn new(snapshot: &CatalogSnapshot, key: &ForeignKey) -> Result<Self, SqlError> {
        let missing = || SqlError::corrupted("a foreign key refers to no key");
        let parent = snapshot.table_by_id(key.parent).ok_or_else(missing)?;
        let order = |relation: &TableInfo, columns: usize| -> Option<Vec<usize>> {
            let place = |id: u32| key.parent_columns.iter().position(|column| *column == id);
            let places: Option<Vec<usize>> =
                relation.key_columns().take(columns).map(|column| place(column.id)).collect();
            places.filter(|places| places.len() == key.parent_columns.len())
        };
        let own = order(parent, parent.primary_key.len()).map(|order| (parent, order));
        let (relation, order) = own
            .or_else(|| {
                snapshot.indexes_of(parent.id).find_map(|index| {
                    let info = index.index.filter(|info| {
                        info.unique && info.ready && snapshot.computed(index.id).is_none()
                    })?;
                    Some((index, order(index, info.indexed)?))
                })
            })
            .ok_or_else(missing)?;
        Ok(Self {
            key: key.clone(),
            parent: Arc::clone(parent),
            codec: codec::row_codec(relation)?,
            relation: Arc::clone(relation),
            order,
        })
    }

    /// Where the rows are that have these values in the foreign key's columns; nowhere if one is NULL.
    pub(super) fn places(&self, values: &[ArrayRef]) -> Result<Vec<Option<Vec<u8>>>, SqlError> {
        let rows = values.first().map_or(0, Array::len);
        let column = |(place, column): (usize, &ColumnInfo)| {
            let wanted = column.pg_type.arrow_type();
            match self.order.get(place) {
                Some(&of) => cast(&values[of], &wanted).map_err(|e| sql_error(&e.into())),
                None => Ok(new_null_array(&wanted, rows)),
            }
        };
        let columns: Result<Vec<_>, _> =
            self.relation.key_columns().enumerate().map(column).collect();
        let keys = self.codec.keys_of(&columns?)?;
        let has_null = |row| values.iter().any(|value| value.is_null(row));
        Ok(keys.into_iter().enumerate().map(|(row, key)| (!has_null(row)).then_some(key)).collect())
    }

    /// The values of the foreign key's columns that refer to a place.
    fn values(&self, place: &[u8]) -> Result<Vec<ScalarValue>, SqlError> {
        let mut values: Vec<_> = self.order.iter().zip(self.codec.decode_key(place)?).collect();
        values.sort_by_key(|(at, _)| **at);
        Ok(values.into_iter().map(|(_, value)| value).collect())
    }

    /// `(a, b)=(1, x)`, by the names that the columns have in the table given.
    fn describe(&self, columns: &[&str], place: &[u8]) -> Option<String> {
        let values = self.codec.decode_key(place).ok()?;
        let mut shown = vec![String::new(); columns.len()];
        for ((&at, value), column) in
            self.order.iter().zip(&values).zip(self.relation.key_columns())
        {
            shown[at] = codec::display(value, column.pg_type);
        }
        Some(format!("({})=({})", columns.join(", "), shown.join(", ")))
    }
}

fn names(table: &TableInfo, ids: &[u32]) -> Vec<String> {
    table.positions_of(ids).map(|at| table.columns[at].name.clone()).collect()
}

/// The columns with these ids.
pub(super) fn select(table: &TableInfo, columns: &[ArrayRef], ids: &[u32]) -> Vec<ArrayRef> {
    table.positions_of(ids).map(|position| Arc::clone(&columns[position])).collect()
}

/// Sees to all that foreign keys demand of what a statement changes.
pub(super) async fn enforce(work: &Work<'_>, changes: &mut Changes) -> Result<(), QueryError> {
    let snapshot = &work.scope.snapshot;
    let mut forbidden = Vec::new();
    while let Some(lost) = changes.next_lost() {
        for (child, key) in snapshot.keys_to(lost.table.id) {
            // An update that keeps the referenced columns does not depend on the referencing table.
            let referenced = |rows: &[ArrayRef]| select(&lost.table, rows, &key.parent_columns);
            if lost.new.as_ref().is_some_and(|new| referenced(new) == referenced(&lost.old)) {
                continue;
            }
            let child = snapshot
                .table_by_id(child)
                .ok_or_else(|| SqlError::internal("a foreign key has no table"))?;
            let action = if lost.new.is_some() { key.on_update } else { key.on_delete };
            let mut follow = Follow::new(work, child, key, &lost)?;
            // A new row with the key of a deleted one satisfies only NO ACTION.
            let only_checks = lost.new.is_some() || action == ReferentialAction::NoAction;
            if changes.follows_writes && only_checks && follow.lets_rows_stay() {
                follow.forget_replaced(work, changes).await?;
            }
            let constraint = Subject::constraint(child.id, &key.name);
            match action {
                ReferentialAction::NoAction if work.defers(&constraint) => {
                    work.defer(constraint, follow.lost_values(changes)?)?;
                }
                // What else the statement does may take those rows away.
                ReferentialAction::NoAction | ReferentialAction::Restrict => forbidden.push(follow),
                ReferentialAction::SetDefault => {
                    follow.act(work, action, changes).await?;
                    // The default may be the lost key itself, so check as NO ACTION does.
                    follow.target.key.on_update = ReferentialAction::NoAction;
                    if changes.follows_writes {
                        follow.forget_replaced(work, changes).await?;
                    }
                    forbidden.push(follow);
                }
                action => follow.act(work, action, changes).await?,
            }
        }
    }
    for follow in forbidden {
        if let Some(place) = follow.first(work, changes).await? {
            return Err(follow.still_referenced(&place).into());
        }
    }
    let mut unknown = Vec::new();
    for (place, need) in changes.needs() {
        match changes.holds(&need.target.relation, place) {
            Some(true) => {}
            Some(false) => require(work, changes, need, place).await?,
            None => unknown.push((place, need)),
        }
    }
    for some in unknown.chunks(LOOKUPS) {
        let places = some.iter().map(|(place, _)| (*place).clone()).collect();
        let there = work.txn.get(places, Mode::Shared, work.execution.wait).await;
        for ((place, need), there) in some.iter().zip(there.map_err(QueryError::from)?) {
            if there.is_none() {
                require(work, changes, need, place).await?;
            }
        }
    }
    Ok(())
}

/// Fails, or defers the check, if the statement leaves a row that refers to a missing one.
async fn require(
    work: &Work<'_>,
    changes: &Changes,
    need: &Need,
    place: &[u8],
) -> Result<(), QueryError> {
    let constraint = Subject::constraint(need.child.id, &need.target.key.name);
    if work.defers(&constraint) {
        return Ok(work.defer(constraint, vec![need.target.values(place)?])?);
    }
    if is_needed(work, changes, need, place).await? {
        Err(not_present(need, place).into())
    } else {
        Ok(())
    }
}

/// Checks that stored rows refer to rows that exist.
pub(super) async fn check_rows(
    work: &Work<'_>,
    child: &Arc<TableInfo>,
    key: &ForeignKey,
    rows: &[Vec<ArrayRef>],
) -> Result<(), QueryError> {
    let need = Need {
        child: Arc::clone(child),
        target: Arc::new(Target::new(&work.scope.snapshot, key)?),
    };
    let mut places = BTreeSet::new();
    for columns in rows {
        places.extend(
            need.target.places(&select(child, columns, &key.columns))?.into_iter().flatten(),
        );
    }
    work.stored(child)?;
    for places in Vec::from_iter(places).chunks(LOOKUPS) {
        let there = work
            .txn
            .get(places.to_vec(), Mode::Shared, work.execution.wait)
            .await
            .map_err(QueryError::from)?;
        if let Some((place, _)) = places.iter().zip(there).find(|(_, there)| there.is_none()) {
            return Err(not_present(&need, place).into());
        }
    }
    Ok(())
}

/// The stored rows of a table that have one of these lists of values in the columns with these ids.
pub(super) async fn rows_with(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    ids: &[u32],
    values: &[Vec<ScalarValue>],
    for_writing: bool,
) -> Result<Vec<Vec<ArrayRef>>, QueryError> {
    let equal = |values: &Vec<ScalarValue>| {
        let equal = table.positions_of(ids).zip(values).map(|(position, value)| {
            let column = &table.columns[position];
            // No row has a value that its column cannot hold.
            let value = value.cast_to(&column.pg_type.arrow_type()).ok()?;
            Some(col(Column::from_name(&column.name)).eq(lit(value)))
        });
        conjunction(equal.collect::<Option<Vec<_>>>()?)
    };
    let conditions: Vec<Expr> = values.iter().filter_map(equal).collect();
    let provider = work.scope.relations.table(&table.schema, &table.name);
    let provider = provider.as_deref().and_then(|found| found.downcast_ref::<TabletTable>());
    let provider = provider.ok_or_else(|| SqlError::internal("a table without tablets"))?.whole();
    let mut rows = Vec::new();
    for condition in conditions.chunks(MAX_BRANCHES).filter_map(|some| disjunction(some.to_vec())) {
        let scan = Arc::new(provider.read(None, &[condition], None, work.scope.past).await?);
        let under = if for_writing {
            work.under(table)
        } else {
            Under::new(work.txn, Modes::default(), work.execution.wait)
        };
        let batches = Reading::of(work.execution, work.scope, scan, under)?.all().await?;
        rows.extend(batches.iter().map(|batch| batch.columns().to_vec()));
    }
    Ok(rows)
}

/// Whether a row that the statement leaves refers there.
async fn is_needed(
    work: &Work<'_>,
    changes: &Changes,
    need: &Need,
    place: &[u8],
) -> Result<bool, QueryError> {
    let stored = work.stored(&need.child)?;
    if changes.follows_writes {
        let (ids, values) = (&need.target.key.columns, [need.target.values(place)?]);
        for columns in rows_with(work, &need.child, ids, &values, false).await? {
            if changes.untouched(&stored, &columns)?.is_some() {
                return Ok(true);
            }
        }
    }
    let written = changes.written(&stored)?;
    let referring = select(&need.child, &written, &need.target.key.columns);
    Ok(need.target.places(&referring)?.iter().flatten().any(|other| other == place))
}

/// The rows of a table that refer to lost ones.
struct Follow {
    stored: Stored,
    target: Target,
    /// What the lost rows had in the columns referred to, and have now.
    old: Vec<ArrayRef>,
    new: Option<Vec<ArrayRef>>,
    /// Where they were: those that are lost for this foreign key.
    places: Vec<Option<Vec<u8>>>,
}

/// Rows that refer to lost ones: those that are there, and those that the statement itself has written.
#[derive(Default)]
struct Found {
    there: Vec<Vec<ArrayRef>>,
    written: Vec<Vec<ArrayRef>>,
}

impl Follow {
    fn new(
        work: &Work<'_>,
        child: &Arc<TableInfo>,
        key: &ForeignKey,
        lost: &Lost,
    ) -> Result<Self, QueryError> {
        let (stored, target) = (work.stored(child)?, Target::new(&work.scope.snapshot, key)?);
        let old = select(&lost.table, &lost.old, &key.parent_columns);
        let new = lost.new.as_ref().map(|new| select(&lost.table, new, &key.parent_columns));
        let mut places = target.places(&old)?;
        if let Some(new) = &new {
            // Where the key stays the same, nothing is lost.
            for (old, new) in places.iter_mut().zip(target.places(new)?) {
                if *old == new {
                    *old = None;
                }
            }
        }
        Ok(Self { stored, target, old, new, places })
    }

    /// Whether referencing rows stay if another row has replaced a lost one. Cascading updates still apply.
    fn lets_rows_stay(&self) -> bool {
        use ReferentialAction::{NoAction, Restrict};
        self.new.is_none() || matches!(self.target.key.on_update, NoAction | Restrict)
    }

    fn is_taken(&self, place: &[u8], changes: &Changes) -> bool {
        self.lets_rows_stay() && changes.holds(&self.target.relation, place) == Some(true)
    }

    /// Forgets the lost rows that the transaction has replaced since.
    async fn forget_replaced(
        &mut self,
        work: &Work<'_>,
        changes: &Changes,
    ) -> Result<(), QueryError> {
        let relation = &self.target.relation;
        let is_open = |place: &&mut Option<Vec<u8>>| {
            place.as_ref().is_some_and(|place| changes.holds(relation, place).is_none())
        };
        let mut places: Vec<_> = self.places.iter_mut().filter(is_open).collect();
        for places in places.chunks_mut(LOOKUPS) {
            let keys = places.iter().filter_map(|place| Option::clone(place)).collect();
            let there = work.txn.get(keys, Mode::Shared, work.execution.wait).await?;
            places
                .iter_mut()
                .zip(there)
                .filter(|(_, row)| row.is_some())
                .for_each(|(place, _)| **place = None);
        }
        Ok(())
    }

    /// The referenced values of the lost rows that no other row has replaced.
    fn lost_values(&self, changes: &Changes) -> Result<Vec<Vec<ScalarValue>>, SqlError> {
        let rows = self.places.iter().enumerate().filter(|(_, place)| {
            place.as_ref().is_some_and(|place| !self.is_taken(place, changes))
        });
        let values = rows.map(|(row, _)| {
            self.old.iter().map(|column| ScalarValue::try_from_array(column, row)).collect()
        });
        values.collect::<Result<_, _>>().map_err(|error| sql_error(&error))
    }

    async fn find(
        &self,
        work: &Work<'_>,
        changes: &Changes,
        for_writing: bool,
    ) -> Result<Found, QueryError> {
        let (child, mut found) = (self.stored.table(), Found::default());
        let lost = self.lost_values(changes)?;
        for columns in rows_with(work, child, &self.target.key.columns, &lost, for_writing).await? {
            found.there.extend(changes.untouched(&self.stored, &columns)?);
        }
        let written = changes.written(&self.stored)?;
        let places = self.target.places(&select(child, &written, &self.target.key.columns))?;
        let lost: BTreeSet<_> = self.places.iter().flatten().collect();
        let refers = |place: &Option<Vec<u8>>| {
            let lost = place
                .as_ref()
                .is_some_and(|place| lost.contains(place) && !self.is_taken(place, changes));
            Some(lost)
        };
        found.written.extend(part_if_any(&written, &places.iter().map(refers).collect())?);
        Ok(found)
    }

    /// What the first of them refers to.
    async fn first(
        &self,
        work: &Work<'_>,
        changes: &Changes,
    ) -> Result<Option<Vec<u8>>, QueryError> {
        let found = self.find(work, changes, false).await?;
        let Some(columns) = found.there.first().or_else(|| found.written.first()) else {
            return Ok(None);
        };
        let values = select(self.stored.table(), columns, &self.target.key.columns);
        Ok(self.target.places(&values)?.into_iter().flatten().next())
    }

    /// Has the rows that refer to lost ones follow them.
    async fn act(
        &self,
        work: &Work<'_>,
        action: ReferentialAction,
        changes: &mut Changes,
    ) -> Result<(), QueryError> {
        let (stored, child) = (&self.stored, self.stored.table());
        let found = self.find(work, changes, true).await?;
        let snapshot = &work.scope.snapshot;
        let around = Place { work, snapshot, table: child };
        let losses = changes.losses();
        for (columns, written) in found
            .there
            .iter()
            .map(|columns| (columns, false))
            .chain(found.written.iter().map(|columns| (columns, true)))
        {
            let old = stored.keys(columns)?;
            if action == ReferentialAction::Cascade && self.new.is_none() {
                if written {
                    stored.take_back(columns, changes)?;
                } else {
                    stored.remove(columns, changes)?;
                }
                around.look_at(&[], &old, true, changes).await?;
                continue;
            }
            let new = self.changed(work, action, columns).await?;
            if written {
                stored.amend(columns, &new, changes)?;
            } else {
                stored.replace(columns, &new, changes)?;
            }
            let keys = stored.keys(&new)?;
            let without = |some: &[Vec<u8>], others: &[Vec<u8>]| -> Vec<Vec<u8>> {
                some.iter().filter(|key| !others.contains(key)).cloned().collect()
            };
            let (added, gone) = (without(&keys, &old), without(&old, &keys));
            around.look_at(&added, &gone, false, changes).await?;
            checks::verify(work, child, &[new]).await?;
        }
        if self.new.is_some() {
            changes.lose_at_once(losses)?;
        }
        Ok(())
    }

    /// The rows with what they refer to after the action.
    async fn changed(
        &self,
        work: &Work<'_>,
        action: ReferentialAction,
        columns: &[ArrayRef],
    ) -> Result<Vec<ArrayRef>, SqlError> {
        let child = self.stored.table();
        let own: Vec<usize> = child.positions_of(&self.target.key.columns).collect();
        let rows = columns.first().map_or(0, Array::len);
        let mut new = columns.to_vec();
        let none = Parameters::default();
        let evaluator = Evaluator::new(work.scope, &none, &work.execution.routines);
        let defaults = Defaults::new(&evaluator, child);
        // Which of the lost rows each refers to.
        let refer = self.target.places(&select(child, columns, &self.target.key.columns))?;
        let all = self.places.iter().zip(0..);
        let at: BTreeMap<_, u32> =
            all.filter_map(|(place, row)| Some((place.as_ref()?, row))).collect();
        let lost = |place: &Option<Vec<u8>>| at.get(place.as_ref()?).copied();
        let lost: UInt32Array = refer.iter().map(lost).collect();
        for (place, &position) in own.iter().enumerate() {
            let wanted = child.columns[position].pg_type.arrow_type();
            new[position] = match (action, &self.new) {
                (ReferentialAction::Cascade, Some(values)) => {
                    let values =
                        take(&values[place], &lost, None).map_err(|e| sql_error(&e.into()))?;
                    let parent = &self.target.parent;
                    let referred = &self.target.key.parent_columns[place..=place];
                    let from = parent.positions_of(referred).next();
                    let from = from.map_or(PgType::Unknown, |at| parent.columns[at].pg_type);
                    let (column, format) = (&child.columns[position], &work.scope.format);
                    assign_array(&values, from, column.pg_type, &column.name, format)?
                }
                (ReferentialAction::SetDefault, _) => defaults.array(child, position, rows).await?,
                _ => new_null_array(&wanted, rows),
            };
        }
        generate(work.scope, child, &mut new)?;
        Ok(new)
    }

    /// `23503` for a row that others refer to.
    fn still_referenced(&self, place: &[u8]) -> SqlError {
        let (parent, child) = (&self.target.parent, self.stored.table());
        let message = format!(
            "update or delete on table \"{}\" violates foreign key constraint \"{}\" on table \"{}\"",
            parent.name, self.target.key.name, child.name
        );
        let error = violation(child, &self.target.key.name, message);
        let names = names(parent, &self.target.key.parent_columns);
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        match self.target.describe(&names, place) {
            Some(key) => error
                .detail(format!("Key {key} is still referenced from table \"{}\".", child.name)),
            None => error,
        }
    }
}

/// `23503` for a row that refers to nothing.
fn not_present(need: &Need, place: &[u8]) -> SqlError {
    let (child, target) = (&need.child, &need.target);
    let message = format!(
        "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
        child.name, target.key.name
    );
    let error = violation(child, &target.key.name, message);
    let names = names(child, &target.key.columns);
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    match target.describe(&names, place) {
        Some(key) => {
            error.detail(format!("Key {key} is not present in table \"{}\".", target.parent.name))
        }
        None => error,
    }
}

pub(super) fn violation(child: &TableInfo, constraint: &str, message: String) -> SqlError {
    SqlError::new(SqlState::FOREIGN_KEY_VIOLATION, message)
        .schema(&child.schema)
        .table(&child.name)
        .constraint(constraint)
}
