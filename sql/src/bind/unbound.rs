//! A query or a write as it was parsed, and the entry points of binding.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self};
use meridian_sql_parser::{Statement, build, fold};
use meridian_sql_types::{ColumnDescription, PgType, SqlError};

use super::binder::Binder;
use super::target::last_ident;
use super::{Bound, with};
use crate::copy::Copied;
use crate::plan::cache::{CacheKey, Cached, Pinned};
use crate::plan::{Inference, ParameterType, Parameters, Scope};

/// The syntax of a statement that can be bound.
#[derive(Clone, Copy)]
pub(crate) struct Unbound<'a> {
    pub(super) with: Option<&'a ast::With>,
    pub(super) verb: Verb<'a>,
    /// The statement under whose text it is cached, and its last bound form.
    prepared: Option<(&'a Statement, &'a Pinned<Bound>)>,
}

#[derive(Clone, Copy)]
pub(super) enum Verb<'a> {
    Query(&'a ast::Query),
    Insert(&'a ast::Insert),
    Update(&'a ast::Update),
    Delete(&'a ast::Delete),
    Copy(&'a Copied),
    Truncate(&'a ast::ObjectName),
    /// Sets the column at this position to its default in all rows.
    FillColumn(&'a ast::ObjectName, usize),
    FillTable(&'a ast::ObjectName, &'a ast::Query),
}

/// The clauses that all writes have in common.
#[derive(Clone, Copy)]
pub(super) struct Clauses<'a> {
    pub(super) with: Option<&'a ast::With>,
    pub(super) name: &'a ast::ObjectName,
    pub(super) alias: Option<&'a ast::Ident>,
    /// FROM or USING.
    pub(super) joined: &'a [ast::TableWithJoins],
    pub(super) selection: Option<&'a ast::Expr>,
    pub(super) returning: Option<&'a [ast::SelectItem]>,
}

/// The inferred types of a statement's parameters.
struct Inferred(Vec<PgType>);

impl Cached for Inferred {}

impl<'a> Unbound<'a> {
    pub(super) fn new(with: Option<&'a ast::With>, verb: Verb<'a>) -> Self {
        Self { with, verb, prepared: None }
    }

    /// The statement, if it is a query or a write.
    pub(crate) fn of(statement: &'a ast::Statement) -> Option<Self> {
        let verb = match statement {
            ast::Statement::Query(query) => return Some(Self::query(query)),
            ast::Statement::Insert(insert) => Verb::Insert(insert),
            ast::Statement::Update(update) => Verb::Update(update),
            ast::Statement::Delete(delete) => Verb::Delete(delete),
            _ => return None,
        };
        Some(Self::new(None, verb))
    }

    /// The parser takes a write for a query if it has a WITH.
    pub(crate) fn query(query: &'a ast::Query) -> Self {
        use ast::SetExpr::{Delete, Insert, Update};
        let write = match query.body.as_ref() {
            Insert(write) | Update(write) | Delete(write) => Self::of(write),
            _ => None,
        };
        Self::new(query.with.as_ref(), write.map_or(Verb::Query(query), |it| it.verb))
    }

    /// As [`Self::of`], for a statement whose bound form is cached.
    pub(crate) fn prepared(statement: &'a Statement, last: &'a Pinned<Bound>) -> Option<Self> {
        Some(Self { prepared: Some((statement, last)), ..Self::of(statement.ast()?)? })
    }

    pub(crate) fn copy(copied: &'a Copied) -> Self {
        Self::new(None, Verb::Copy(copied))
    }

    /// Deletes all rows. The caller also truncates all interleaved and referencing tables, so their
    /// rows are not checked.
    pub(crate) fn truncate(table: &'a ast::ObjectName) -> Self {
        Self::new(None, Verb::Truncate(table))
    }

    /// `UPDATE table SET column = DEFAULT`
    pub(crate) fn fill_column(table: &'a ast::ObjectName, position: usize) -> Self {
        Self::new(None, Verb::FillColumn(table, position))
    }

    /// `INSERT INTO table query`
    pub(crate) fn fill_table(table: &'a ast::ObjectName, query: &'a ast::Query) -> Self {
        Self::new(None, Verb::FillTable(table, query))
    }

    /// Whether its main part is a query. Its WITH may still write.
    pub(crate) fn is_select(&self) -> bool {
        matches!(self.verb, Verb::Query(_))
    }

    pub(crate) fn writes_in_with(&self) -> bool {
        self.with.is_some_and(with::has_writes)
    }

    pub(crate) fn writes(&self) -> bool {
        !self.is_select() || self.writes_in_with()
    }

    /// The query of a statement that writes nothing.
    pub(crate) fn as_query(&self) -> Option<&'a ast::Query> {
        match self.verb {
            Verb::Query(query) if !self.writes() => Some(query),
            _ => None,
        }
    }

    pub(crate) fn returns_rows(&self) -> bool {
        self.is_select() || self.clauses().is_ok_and(|it| it.returning.is_some())
    }

    pub(crate) fn verb(&self) -> &'static str {
        match self.verb {
            Verb::Query(_) => "SELECT",
            Verb::Insert(_) | Verb::FillTable(..) => "INSERT",
            Verb::Update(_) | Verb::FillColumn(..) => "UPDATE",
            Verb::Delete(_) => "DELETE",
            Verb::Truncate(_) => "TRUNCATE",
            Verb::Copy(_) => "COPY",
        }
    }

    /// The bound statement for these parameters.
    pub(crate) fn bind(
        &self,
        scope: &Scope,
        parameters: &Parameters,
    ) -> Result<Arc<Bound>, SqlError> {
        self.bind_for(scope, parameters.each_planned_type())
    }

    fn bind_for(
        &self,
        scope: &Scope,
        types: impl Iterator<Item = ParameterType> + Clone,
    ) -> Result<Arc<Bound>, SqlError> {
        let bind = || Binder::new(&types.clone().collect::<Vec<_>>()).statement(scope, self);
        let Some((statement, last)) = self.prepared else { return bind().map(Arc::new) };
        let text = statement.shared_sql();
        match last.get(scope.basis(), &text, types.clone()) {
            Some(bound) => Ok(bound),
            None => last.replace(scope, CacheKey::new(scope, text, types.clone().collect()), bind),
        }
    }

    /// The types of the parameters, and the columns of the result. `None` is a type to infer.
    pub(crate) fn describe(
        &self,
        scope: &Scope,
        given: Vec<Option<PgType>>,
    ) -> Result<(Vec<PgType>, Option<Arc<[ColumnDescription]>>), SqlError> {
        let planned = |types: &[PgType]| -> Vec<_> {
            types.iter().map(|it| (*it, it.arrow_type())).collect()
        };
        let mut types: Vec<_> = given.iter().map(|it| it.unwrap_or(PgType::Unknown)).collect();
        if given.contains(&None) {
            let infer = || Binder::infer(scope, self, Inference::new(given)).map(Inferred);
            types = match self.prepared {
                Some((statement, _)) => scope
                    .cached(CacheKey::new(scope, statement.shared_sql(), planned(&types)), infer)?
                    .0
                    .clone(),
                None => infer()?.0,
            };
        }
        let bound = self.bind_for(scope, planned(&types).into_iter())?;
        let result = bound.main().result().map(|source| source.shape(scope)).transpose()?;
        Ok((types, result.map(|shape| Arc::clone(&shape.columns))))
    }

    /// Takes a write apart, and refuses the clauses of other dialects.
    pub(super) fn clauses(&self) -> Result<Clauses<'a>, SqlError> {
        let of = |name| Clauses {
            with: self.with,
            name,
            alias: None,
            joined: &[],
            selection: None,
            returning: None,
        };
        let (from, joined, selection, returning) = match self.verb {
            Verb::Query(_) => return Err(SqlError::internal("a query has no target")),
            Verb::Copy(copied) => return Ok(of(&copied.table)),
            Verb::Truncate(name) | Verb::FillColumn(name, _) | Verb::FillTable(name, _) => {
                return Ok(of(name));
            }
            Verb::Insert(insert) => {
                let alias = insert.table_alias.as_ref().map(|it| &it.alias);
                return Ok(Clauses {
                    alias,
                    returning: insert.returning.as_deref(),
                    ..of(inserted_into(insert)?)
                });
            }
            Verb::Update(update) => {
                use ast::UpdateTableFromKind::{AfterSet, BeforeSet};
                refuse(&[
                    (update.or.is_some() || update.output.is_some(), "this UPDATE"),
                    (
                        !update.order_by.is_empty() || update.limit.is_some(),
                        "UPDATE with ORDER BY or LIMIT",
                    ),
                    (!update.table.joins.is_empty(), "UPDATE of a join"),
                ])?;
                let joined =
                    update.from.as_ref().map(|(AfterSet(from) | BeforeSet(from))| from.as_slice());
                (&update.table, joined, &update.selection, &update.returning)
            }
            Verb::Delete(delete) => {
                let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) =
                    &delete.from;
                refuse(&[
                    (!delete.tables.is_empty() || from.len() != 1, "DELETE from several tables"),
                    (delete.output.is_some(), "this DELETE"),
                    (
                        !delete.order_by.is_empty() || delete.limit.is_some(),
                        "DELETE with ORDER BY or LIMIT",
                    ),
                    (from.iter().any(|it| !it.joins.is_empty()), "DELETE from a join"),
                ])?;
                (&from[0], delete.using.as_deref(), &delete.selection, &delete.returning)
            }
        };
        match &from.relation {
            ast::TableFactor::Table { name, alias, args: None, sample: None, .. }
                if alias.iter().all(|it| it.columns.is_empty()) =>
            {
                Ok(Clauses {
                    alias: alias.as_ref().map(|it| &it.name),
                    joined: joined.unwrap_or_default(),
                    selection: selection.as_ref(),
                    returning: returning.as_deref(),
                    ..of(name)
                })
            }
            _ => Err(SqlError::syntax("a table's name is expected")),
        }
    }
}

impl Clauses<'_> {
    /// The name by which the statement's expressions know the target.
    pub(super) fn visible_name(&self) -> Result<String, SqlError> {
        self.alias.map_or_else(|| last_ident(self.name), Ok).map(fold)
    }

    /// A query below the statement's WITH.
    pub(super) fn select(
        &self,
        items: Vec<ast::SelectItem>,
        from: Vec<ast::TableWithJoins>,
        selection: Option<&ast::Expr>,
    ) -> ast::Query {
        ast::Query { with: self.with.cloned(), ..build::select(items, from, selection.cloned()) }
    }
}

fn inserted_into(insert: &ast::Insert) -> Result<&ast::ObjectName, SqlError> {
    refuse(&[
        (insert.overwrite || insert.replace_into || insert.or.is_some(), "INSERT OR REPLACE"),
        (!insert.assignments.is_empty(), "INSERT ... SET"),
        (insert.partitioned.is_some() || !insert.after_columns.is_empty(), "PARTITION"),
        (insert.settings.is_some() || insert.format_clause.is_some(), "SETTINGS and FORMAT"),
        (insert.output.is_some() || insert.multi_table_insert_type.is_some(), "this INSERT"),
    ])?;
    match &insert.table {
        ast::TableObject::TableName(name) => Ok(name),
        _ => Err(SqlError::unsupported("INSERT into anything but a table is not supported")),
    }
}

fn refuse(features: &[(bool, &str)]) -> Result<(), SqlError> {
    match features.iter().find(|(there, _)| *there) {
        Some((_, feature)) => Err(SqlError::unsupported(format!("{feature} is not supported"))),
        None => Ok(()),
    }
}
