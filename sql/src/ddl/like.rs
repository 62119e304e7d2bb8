//! The LIKE clauses of CREATE TABLE. As in PostgreSQL, each stands for columns and constraints of the
//! statement, and its indexes and comments are added to the finished table.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{
    self, ColumnDef, ColumnOption, ColumnOptionDef, GeneratedAs, SequenceOptions, TableConstraint,
};
use meridian_sql_catalog::{
    CatalogSnapshot, CheckInfo, ColumnInfo, OwnedBy, SequenceInfo, Subject, TableInfo,
};
use meridian_sql_parser::build;
use meridian_sql_parser::grammar::like_clause::Like;
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::{PlacementChange, TableMode};

use super::comment::{self, Found};
use super::new_index::NewIndex;
use super::{column_type, index, reference, table_locks, transaction};
use crate::context::StatementContext;
use crate::plan::Scope;

/// A clause, and what it names.
pub(super) struct Source<'c> {
    like: Like<'c>,
    id: u64,
    columns: Vec<ColumnInfo>,
    table: Option<Arc<TableInfo>>,
}

impl<'c> Source<'c> {
    fn of(scope: &Scope, element: &'c ColumnDef) -> Result<Option<Self>, SqlError> {
        let Some(like) = Like::of(element) else { return Ok(None) };
        if let Some(own) = scope.composite_type(&element.data_type) {
            let columns = own.columns(&scope.snapshot);
            return Ok(Some(Self { like, id: own.id, columns, table: None }));
        }
        let (id, columns, table) = match Found::of(scope, like.source) {
            Ok(Found::Table(it)) => (it.id, it.columns[..it.shown()].to_vec(), Some(it)),
            Ok(Found::View(it)) => {
                let plain = |column: &ColumnInfo| ColumnInfo { nullable: true, ..column.clone() };
                (it.id, it.columns.iter().map(plain).collect(), None)
            }
            Ok(_) => {
                let name = reference(like.source)?;
                let message = format!("relation \"{}\" is invalid in LIKE clause", name.table());
                return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
            }
            // Released programs may have a column with the name `like`.
            Err(_) if scope.type_named(&element.data_type).is_ok() => return Ok(None),
            Err(error) => return Err(error),
        };
        if let Some(schema) = reference(like.source)?.schema() {
            scope.require_usage(scope.schema_meant(schema))?;
        }
        scope.require(id, "r")?;
        Ok(Some(Self { like, id, columns, table }))
    }

    fn column(
        &self,
        catalog: &CatalogSnapshot,
        column: &ColumnInfo,
    ) -> Result<ColumnDef, SqlError> {
        let includes = |property| self.like.includes(property);
        let identity = catalog.sequence_of(self.id, column.id).filter(|it| it.1 != OwnedBy::Serial);
        let values = match (identity, catalog.generation(self.id, column.id), &column.default) {
            (Some((sequence, kind)), ..) => {
                includes("identity").then(|| identity_like(sequence, kind))
            }
            (_, Some(text), _) if includes("generated") => Some(ColumnOption::Generated {
                generated_as: GeneratedAs::ExpStored,
                sequence_options: None,
                generation_expr: Some(catalog.expression(text)?),
                generation_expr_mode: Some(ast::GeneratedExpressionMode::Stored),
                generated_keyword: true,
            }),
            (.., Some(text)) if includes("defaults") => {
                Some(ColumnOption::Default(catalog.expression(text)?))
            }
            _ => None,
        };
        let options = (!column.nullable).then_some(ColumnOption::NotNull).into_iter().chain(values);
        Ok(ColumnDef {
            name: build::quoted(&column.name),
            data_type: column_type::declared(catalog, self.id, column),
            options: options.map(|option| ColumnOptionDef { name: None, option }).collect(),
        })
    }

    fn checks(&self) -> impl Iterator<Item = &CheckInfo> {
        self.table.iter().filter(|_| self.like.includes("constraints")).flat_map(|it| &it.checks)
    }

    fn constraints(&self, catalog: &CatalogSnapshot) -> Result<Vec<TableConstraint>, SqlError> {
        let mut all = Vec::new();
        for check in self.checks() {
            all.push(TableConstraint::Check(ast::CheckConstraint {
                name: Some(build::quoted(&check.name)),
                expr: Box::new(catalog.expression(&check.expression)?),
                enforced: None,
                no_inherit: false,
            }));
        }
        if let Some(table) = &self.table
            && self.like.includes("indexes")
            && table.shown() == table.columns.len()
        {
            all.push(TableConstraint::PrimaryKey(ast::PrimaryKeyConstraint {
                name: None,
                index_name: None,
                index_type: None,
                columns: table.key_columns().map(|it| build::quoted(&it.name).into()).collect(),
                include: Vec::new(),
                index_options: Vec::new(),
                characteristics: None,
            }));
        }
        Ok(all)
    }

    /// Adds the indexes and comments that the clause includes to the new table.
    pub(super) async fn finish(
        &self,
        context: &mut StatementContext,
        table: &TableInfo,
        placement: &PlacementChange,
    ) -> Result<(), SqlError> {
        let (txn, catalog) = (transaction(context)?, context.catalog());
        // The source's indexes know columns by its ids.
        let (mut with_source_ids, mut commented) = (table.clone(), Vec::new());
        for column in &mut with_source_ids.columns {
            let source = self.columns.iter().find(|it| it.name == column.name).map(|it| it.id);
            let own = Subject::column(table.id, column.id);
            commented.extend(source.map(|id| (Subject::column(self.id, id), own)));
            column.id = source.unwrap_or(u32::MAX);
        }
        for old in catalog.indexes_of(self.id).filter(|_| self.like.includes("indexes")) {
            let mut new = NewIndex::like(&context.scope(), &catalog, old, &with_source_ids)?;
            (new.name, new.parent) = (None, None);
            let new = index::enter(context, &*txn, table, &new, placement, true).await?;
            commented.push((Subject::relation(old.id), Subject::relation(new.id)));
        }
        if self.like.includes("indexes") {
            commented.push((Subject::key_index(self.id), Subject::key_index(table.id)));
        }
        for CheckInfo { name, .. } in self.checks() {
            commented
                .push((Subject::constraint(self.id, name), Subject::constraint(table.id, name)));
        }
        for (from, to) in commented.into_iter().filter(|_| self.like.includes("comments")) {
            if let Some(text) = catalog.comment(&from) {
                comment::set(context, &*txn, to, Some(text))?;
            }
        }
        Ok(())
    }
}

fn identity_like(sequence: &SequenceInfo, kind: OwnedBy) -> ColumnOption {
    let number = |it: i64| ast::Expr::value(ast::Value::Number(it.to_string(), false));
    ColumnOption::Generated {
        generated_as: if kind == OwnedBy::Always {
            GeneratedAs::Always
        } else {
            GeneratedAs::ByDefault
        },
        sequence_options: Some(vec![
            SequenceOptions::IncrementBy(number(sequence.increment), true),
            SequenceOptions::MinValue(Some(number(sequence.min))),
            SequenceOptions::MaxValue(Some(number(sequence.max))),
            SequenceOptions::StartWith(number(sequence.start), true),
            SequenceOptions::Cache(number(sequence.cache)),
            SequenceOptions::Cycle(!sequence.cycles),
        ]),
        generation_expr: None,
        generation_expr_mode: None,
        generated_keyword: true,
    }
}

/// The statement with the columns and constraints of its LIKE clauses, and their sources.
pub(super) async fn expand<'c>(
    context: &StatementContext,
    create: &'c ast::CreateTable,
) -> Result<(Cow<'c, ast::CreateTable>, Vec<Source<'c>>), SqlError> {
    if create.columns.iter().all(|it| Like::of(it).is_none()) {
        return Ok((Cow::Borrowed(create), Vec::new()));
    }
    let (scope, mut sources) = (context.scope(), Vec::new());
    let mut expanded = ast::CreateTable { columns: Vec::new(), ..create.clone() };
    for element in &create.columns {
        let Some(source) = Source::of(&scope, element)? else {
            expanded.columns.push(element.clone());
            continue;
        };
        if let Some(table) = &source.table {
            table_locks::lock(context, table, TableMode::AccessShare).await?;
        }
        for column in &source.columns {
            expanded.columns.push(source.column(&scope.snapshot, column)?);
        }
        expanded.constraints.extend(source.constraints(&scope.snapshot)?);
        sources.push(source);
    }
    Ok((Cow::Owned(expanded), sources))
}
