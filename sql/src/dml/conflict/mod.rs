//! INSERT ... ON CONFLICT.
//!
//! The *arbiters* are the primary key and the unique indexes: the one that the statement names, or
//! all. Existing rows are looked up under update locks, which also keep other transactions from
//! inserting the missing keys. DO UPDATE is an UPDATE of the rows found, each joined with its
//! proposed row as `excluded`.

mod arbiters;
mod upsert;

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::index_entries::Entries;
use meridian_sql_catalog::{CatalogSnapshot, TableInfo, codec};
use meridian_sql_parser::fold;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::walk::visit_expressions_mut;
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::Mode;

use self::arbiters::arbiters;
pub(super) use self::upsert::Upsert;
use super::changes::Stored;
use super::target::{self, Target};
use super::update::{self, Assigning};
use super::{LOOKUPS, Work, rows, source_query};
use crate::error_mapping::QueryError;
use crate::plan::{Inference, Scope};

/// What the columns of the proposed row are called among those of the row that is there.
fn excluded(column: &str) -> String {
    format!("\u{1}excluded.{column}")
}

/// The column with the number of the proposed row.
const NUMBER: &str = "\u{1}number";

/// ON CONFLICT, checked against its table.
pub(super) struct Conflicts<'a> {
    target: Target,
    pub(super) insert: &'a ast::Insert,
    on: &'a ast::OnConflict,
    arbiters: Vec<Arbiter>,
}

/// What keeps two rows from being the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Arbiter {
    PrimaryKey,
    /// The unique index with that id.
    Index(u64),
}

impl Arbiter {
    fn index(self, stored: &Stored) -> Option<&Entries> {
        stored.indexes().iter().find(|index| self == Self::Index(index.index.id))
    }
}

/// What a proposed row meets.
#[derive(Debug, Default)]
struct Met {
    /// Where it would lie, in the table and in unique indexes.
    places: Vec<Vec<u8>>,
    /// The key of the row that is there.
    row: Option<Vec<u8>>,
}

impl<'a> Conflicts<'a> {
    /// The clause of a statement that has one.
    pub(super) fn of(
        snapshot: &CatalogSnapshot,
        table: &Arc<TableInfo>,
        insert: &'a ast::Insert,
    ) -> Result<Option<Self>, SqlError> {
        let on = match &insert.on {
            None => return Ok(None),
            Some(ast::OnInsert::OnConflict(on)) => on,
            Some(_) => {
                return Err(SqlError::unsupported("ON DUPLICATE KEY is not supported")
                    .hint("Use ON CONFLICT (...) DO UPDATE."));
            }
        };
        let arbiters = arbiters(snapshot, table, on)?;
        Ok(Some(Self { target: Target::itself(table), insert, on, arbiters }))
    }

    /// The DO UPDATE in parts, if there is one.
    pub(super) fn update(&self) -> Result<Option<(ast::TableWithJoins, ast::DoUpdate)>, SqlError> {
        let ast::OnConflictAction::DoUpdate(update) = &self.on.action else { return Ok(None) };
        let mut update = update.clone();
        let (name, alias) = (target::name(self.insert)?, self.insert.table_alias.as_ref());
        let alias = alias.map(|alias| &alias.alias);
        let from = source_query::from(name, alias);
        if has_subquery(&update.assignments) || has_subquery(&update.selection) {
            return Err(SqlError::unsupported("a subquery in DO UPDATE is not supported"));
        }
        let qualifier = update::qualifier(&from.relation)?;
        let renamed =
            visit_expressions_mut(&mut update.assignments, |expr| self.rename(&qualifier, expr));
        let renamed = match renamed {
            ControlFlow::Continue(()) => {
                visit_expressions_mut(&mut update.selection, |expr| self.rename(&qualifier, expr))
            }
            wrong @ ControlFlow::Break(_) => wrong,
        };
        match renamed {
            ControlFlow::Break(error) => Err(error),
            ControlFlow::Continue(()) => Ok(Some((from, update))),
        }
    }

    /// Has `excluded.x` name the proposed row's column.
    fn rename(&self, qualifier: &[ast::Ident], expr: &mut ast::Expr) -> ControlFlow<SqlError> {
        match expr {
            ast::Expr::Identifier(name) if self.target.table.position(&fold(name)).is_some() => {
                let message = format!("column reference \"{}\" is ambiguous", fold(name));
                let error = SqlError::new(SqlState::AMBIGUOUS_COLUMN, message);
                return ControlFlow::Break(error.hint("Use excluded.x for the proposed row."));
            }
            ast::Expr::CompoundIdentifier(path) => {
                if let [relation, column] = path.as_slice()
                    && fold(relation) == "excluded"
                {
                    let column = fold(column);
                    if self.target.table.position(&column).is_none() {
                        let message = format!("column excluded.{column} does not exist");
                        let error = SqlError::new(SqlState::UNDEFINED_COLUMN, message);
                        return ControlFlow::Break(error);
                    }
                    let mut renamed = qualifier.to_vec();
                    renamed.push(ast::Ident::with_quote('"', excluded(&column)));
                    *path = renamed;
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    /// The types of its parameters.
    pub(super) fn infer(&self, scope: &Scope, inference: &mut Inference) -> Result<(), SqlError> {
        let Some((from, update)) = self.update()? else { return Ok(()) };
        let scope = rows::replace(scope, &self.target.table, self.schema(), Vec::new())?;
        update::infer_assigning(&scope, &self.assigning(from, &update), inference)
    }

    fn assigning<'u>(
        &'u self,
        from: ast::TableWithJoins,
        update: &'u ast::DoUpdate,
    ) -> Assigning<'u> {
        let number = ast::Expr::Identifier(ast::Ident::with_quote('"', NUMBER));
        let number = ast::SelectItem::UnnamedExpr(number);
        let (assignments, selection) = (&update.assignments, update.selection.as_ref());
        let (target, from, joined) = (&self.target, vec![from], vec![number]);
        Assigning { target, assignments, from, selection, with: None, joined }
    }

    /// The columns of a row that is there, those of the one that was proposed, and its number.
    pub(super) fn schema(&self) -> SchemaRef {
        let own = codec::schema(&self.target.table);
        let proposed = own.fields().iter().map(|field| {
            let field = Field::clone(field);
            let name = excluded(field.name());
            Arc::new(field.with_name(name))
        });
        let number = Arc::new(Field::new(NUMBER, DataType::Int64, false));
        let all = own.fields().iter().cloned().chain(proposed).chain([number]);
        Arc::new(Schema::new(all.collect::<Vec<_>>()))
    }

    /// Where rows would lie according to an arbiter; nowhere if they have a NULL in its columns.
    fn places(
        stored: &Stored,
        arbiter: Arbiter,
        columns: &[ArrayRef],
    ) -> Result<Vec<Option<Vec<u8>>>, SqlError> {
        let keys = stored.keys(columns)?;
        let Some(index) = arbiter.index(stored) else {
            return Ok(keys.into_iter().map(Some).collect());
        };
        Ok(index
            .without_nulls(columns, &keys)?
            .into_iter()
            .map(|entry| entry.map(|(place, _)| place))
            .collect())
    }

    /// What each of the proposed rows meets, by the first arbiter that finds something.
    async fn look(
        &self,
        work: &Work<'_>,
        stored: &Stored,
        columns: &[ArrayRef],
    ) -> Result<Vec<Met>, QueryError> {
        let rows = columns.first().map_or(0, Array::len);
        let mut met: Vec<Met> = (0..rows).map(|_| Met::default()).collect();
        for &arbiter in &self.arbiters {
            let index = arbiter.index(stored);
            let places = Self::places(stored, arbiter, columns)?.into_iter().enumerate();
            let asked: Vec<_> = places.filter_map(|(row, place)| Some((row, place?))).collect();
            for asked in asked.chunks(LOOKUPS) {
                let (rows, places): (Vec<usize>, Vec<Vec<u8>>) = asked.iter().cloned().unzip();
                let wait = work.execution.wait;
                let there = work.txn.get(places.clone(), Mode::Update, wait).await;
                let there = there.map_err(QueryError::from)?;
                for ((&row, place), there) in rows.iter().zip(places).zip(there) {
                    let key = match (there, index) {
                        (None, _) => None,
                        (Some(_), None) => Some(place.clone()),
                        (Some(entry), Some(index)) => {
                            let table = (self.target.table.as_ref(), &stored.codec);
                            Some(index.row_of(table, (&entry.key, &entry.value))?)
                        }
                    };
                    met[row].places.push(place);
                    met[row].row = met[row].row.take().or(key);
                }
            }
        }
        Ok(met)
    }

    /// The rows with these keys, which are there.
    async fn rows(
        &self,
        work: &Work<'_>,
        stored: &Stored,
        keys: Vec<Vec<u8>>,
    ) -> Result<RecordBatch, QueryError> {
        let all: Vec<usize> = (0..self.target.table.columns.len()).collect();
        let mut rows = stored.codec.decoder(&all, keys.len());
        for keys in keys.chunks(LOOKUPS) {
            let wait = work.execution.wait;
            let found = work.txn.get(keys.to_vec(), Mode::Update, wait).await;
            for row in found.map_err(QueryError::from)? {
                let row = row.ok_or_else(|| SqlError::corrupted("an index entry without its row"));
                let row = row?;
                rows.push(&row.key, &row.value)?;
            }
        }
        Ok(rows.finish()?)
    }
}
