//! Binds the queries over the rows that a statement has written: RETURNING and a view's check option.
//!
//! The written rows appear in FROM under the table's name or alias. The rows of FROM or USING are
//! read with them, and appear as tables of the same length, joined by row number.

use std::sync::Arc;

use datafusion::arrow::datatypes::{Field, FieldRef};
use datafusion::common::{Column, TableReference};
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::SqlError;

use super::ViewCheck;
use super::binder::Binder;
use super::source::Source;
use super::target::{Target, last_ident};
use super::unbound::Clauses;
use crate::plan::Scope;
use crate::plan::scalar::refuse_aggregates;
use crate::plan::supplied::{ROW_NUMBER, Supplied, WRITTEN, without_schemas};
use crate::plan::updatable_views::{Sight, condition};
use crate::rewrite::rewritten;

impl Binder<'_> {
    /// The columns of FROM or USING that RETURNING can name, grouped by table.
    pub(super) fn joined(
        &self,
        scope: &Scope,
        target: &Target,
        clauses: &Clauses<'_>,
    ) -> Result<Vec<Column>, SqlError> {
        let Some(items) = clauses.returning.filter(|_| !clauses.joined.is_empty()) else {
            return Ok(Vec::new());
        };
        if target.is_view() {
            let message = "RETURNING through a view that is joined is not supported";
            return Err(SqlError::unsupported(message).hint("Name the table that the view reads."));
        }
        let query = clauses.select(vec![build::wildcard()], clauses.joined.to_vec(), None);
        let columns = scope.plan_query(rewritten(&query)?, &self.fields())?.schema().columns();
        let mut grouped = columns.clone();
        grouped.sort_by_cached_key(|column| {
            columns.iter().position(|it| it.relation == column.relation)
        });
        // USING and NATURAL can put a column between those of another table, or into none.
        let wants_all = items.iter().any(|item| matches!(item, ast::SelectItem::Wildcard(_)));
        if columns.iter().any(|it| it.relation.is_none()) || wants_all && grouped != columns {
            let message = "RETURNING of a right or full join with USING is not supported";
            return Err(SqlError::unsupported(message).hint("Use JOIN ... ON instead of USING."));
        }
        Ok(grouped)
    }

    /// `written` has the fields of the table, and then those of `joined`.
    pub(super) fn returning(
        &mut self,
        scope: &Scope,
        target: &Target,
        clauses: &Clauses<'_>,
        joined: &[Column],
        written: &[FieldRef],
    ) -> Result<Option<Source>, SqlError> {
        let Some(items) = clauses.returning else { return Ok(None) };
        let (name, mut scope) = (clauses.visible_name()?, scope.clone());
        let own = match joined {
            [] => target.written(&scope, Sight::New)?,
            _ => Arc::new(Supplied::written(&target.table).numbered()),
        };
        let mut from = scope.supply("written", &name, own);
        let (mut all, mut first) =
            (vec![(name.clone(), target.names())], target.table.columns.len());
        for columns in joined.chunk_by(|one, next| one.relation == next.relation) {
            let alias = columns[0].relation.as_ref().map_or("", TableReference::table);
            let fields = columns
                .iter()
                .zip(&written[first..])
                .map(|(it, field)| Arc::new(Field::clone(field).with_name(&it.name)));
            let table =
                Arc::new(Supplied::new(WRITTEN, first, &fields.collect::<Vec<_>>()).numbered());
            let [left, right] = [alias, &name].map(|table| build::column(table, ROW_NUMBER));
            let same_row =
                ast::JoinConstraint::On(build::binary(left, ast::BinaryOperator::Eq, right));
            let relation = scope.supply(&format!("joined {first}"), alias, table).relation;
            from.joins.push(ast::Join {
                relation,
                global: false,
                join_operator: ast::JoinOperator::Join(same_row),
            });
            all.push((alias.to_owned(), columns.iter().map(|it| it.name.clone()).collect()));
            first += columns.len();
        }
        let mut items: Vec<_> =
            items.iter().flat_map(|item| expanded(item.clone(), &all)).collect();
        without_schemas(&mut items);
        let query = clauses.select(items, vec![from], None);
        refuse_aggregates(&scope, &rewritten(&query)?, "in RETURNING")?;
        self.source(&scope, &query).map(Some)
    }

    pub(super) fn view_check(
        &mut self,
        scope: &Scope,
        target: &Target,
    ) -> Result<Option<ViewCheck>, SqlError> {
        let Some(through) = target.through.as_ref().filter(|it| it.is_checked()) else {
            return Ok(None);
        };
        let checked =
            through.conditions.iter().enumerate().filter(|(_, (_, is_checked))| *is_checked);
        let (items, views): (Vec<_>, _) = checked
            .map(|(number, (view, _))| (build::column("new", &condition(number)), view.clone()))
            .unzip();
        let (rows, mut scope) = (target.written(scope, Sight::Conditions)?, scope.clone());
        let query =
            build::select(build::numbered(items), vec![scope.supply("written", "new", rows)], None);
        Ok(Some(ViewCheck { conditions: self.source(&scope, &query)?, views }))
    }
}

/// All columns by their names, in place of `*` and `t.*`.
fn expanded(item: ast::SelectItem, all: &[(String, Vec<String>)]) -> Vec<ast::SelectItem> {
    let only = match &item {
        ast::SelectItem::Wildcard(_) => None,
        ast::SelectItem::QualifiedWildcard(
            ast::SelectItemQualifiedWildcardKind::ObjectName(name),
            _,
        ) => match last_ident(name) {
            Ok(name) => Some(fold(name)),
            Err(_) => return vec![item],
        },
        _ => return vec![item],
    };
    if only.as_ref().is_some_and(|only| all.iter().all(|(table, _)| table != only)) {
        return vec![item];
    }
    if all.iter().all(|(_, names)| names.is_empty()) {
        return vec![item];
    }
    let wanted = all.iter().filter(|(table, _)| only.as_ref().is_none_or(|only| only == table));
    wanted
        .flat_map(|(table, names)| {
            names.iter().map(|name| ast::SelectItem::UnnamedExpr(build::column(table, name)))
        })
        .collect()
}
