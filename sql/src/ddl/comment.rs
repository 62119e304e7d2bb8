//! COMMENT ON.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{
    CatalogSnapshot, SequenceInfo, Subject, TableInfo, ViewInfo, comment_row, comment_row_key,
    sequence_rows,
};
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::command::CommentTarget;
use meridian_sql_parser::statement::definition::Commented;
use meridian_sql_parser::statement::object::ObjectKind;
use meridian_sql_types::{Notice, SqlError, SqlState};

use super::{
    access, extension, lock_rows, lock_values, reference, refuse_system, transaction, trigger,
    user_types, view,
};
use crate::context::StatementContext;
use crate::outcome::Outcome;
use crate::plan::Scope;
use crate::plan::scope::undefined_table;
use crate::tablets::Transaction;

/// A relation that a name stands for.
pub(super) enum Found {
    Table(Arc<TableInfo>),
    Index(Arc<TableInfo>),
    /// The index of this table's primary key.
    KeyIndex(Arc<TableInfo>),
    View(Arc<ViewInfo>),
    Sequence(Arc<SequenceInfo>),
}

pub(super) async fn comment(
    context: &mut StatementContext,
    on: &Commented,
    comment: Option<&str>,
) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: "COMMENT".to_owned() });
    let txn = transaction(context)?;
    let scope = context.scope();
    if let Commented::Database(name) = on
        && *fold(name) != *scope.database
    {
        let message = format!("database \"{}\" does not exist", fold(name));
        let notice = Notice::new(SqlState::INVALID_CATALOG_NAME, message);
        context.notice(Notice { severity: "WARNING", ..notice });
        return done();
    }
    let (subject, found) = subject(&scope, on)?;
    drop(scope);
    if let Some(found) = found {
        found.lock(context, &*txn).await?;
    }
    // That of a schema stays to say that there is none: some have one by themselves.
    let comment = if matches!(on, Commented::Schema(_)) {
        Some(comment.unwrap_or_default())
    } else {
        comment.filter(|comment| !comment.is_empty())
    };
    set(context, &*txn, subject, comment)?;
    done()
}

/// COMMENT ON a routine, a type, a trigger or an extension.
pub(super) async fn on_object(
    context: &mut StatementContext,
    target: &CommentTarget,
    comment: Option<&str>,
) -> Result<(), SqlError> {
    let (txn, scope) = (transaction(context)?, context.scope());
    let subject = match target {
        CommentTarget::Object(kind, name) => {
            if *kind == ObjectKind::Domain {
                user_types::of_kind(&scope, *kind, name)?;
            }
            let found = access::object(context, *kind, name)?;
            Subject::relation(
                found.ok_or_else(|| SqlError::internal("an object has no id"))?.0.on.relation,
            )
        }
        CommentTarget::Trigger(name) => {
            let (table, id) = trigger::named(&scope, name)?;
            lock_rows(context, &*txn, [table.as_ref()]).await?;
            Subject::trigger(table.id, id)
        }
        CommentTarget::Extension(name) => Subject::relation(extension::owned(&scope, name)?.id),
        _ => return Err(SqlError::unsupported("a comment on this object is not supported")),
    };
    set(context, &*txn, subject, comment.filter(|it| !it.is_empty()))
}

/// What a statement is about, and the relation that it belongs to.
fn subject(scope: &Scope, on: &Commented) -> Result<(Subject, Option<Found>), SqlError> {
    Ok(match on {
        Commented::Relation(kind, name) => {
            let found = Found::of(scope, name)?;
            found.expect(kind, name)?;
            (found.itself(), Some(found))
        }
        Commented::Column(name) => {
            let Some((column, of)) = name.0.split_last().filter(|(_, of)| !of.is_empty()) else {
                return Err(SqlError::syntax("column name must be qualified"));
            };
            let found = Found::of(scope, &ast::ObjectName(of.to_vec()))?;
            let column = column.as_ident().map_or_default(fold);
            (found.column(&column)?, Some(found))
        }
        Commented::Constraint(constraint, table) => {
            let (name, found) = (fold(constraint), Found::of(scope, table)?);
            let subject = match &found {
                Found::Table(table) => constraint_of(&scope.snapshot, table, &name),
                _ => None,
            };
            let subject = subject.ok_or_else(|| {
                let table = reference(table).map(|table| table.table().to_owned());
                let table = table.unwrap_or_default();
                let message = format!("constraint \"{name}\" for table \"{table}\" does not exist");
                SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            })?;
            (subject, Some(found))
        }
        Commented::Schema(name) => {
            let name = fold(name);
            if !scope.relations.has_schema(&name) {
                let message = format!("schema \"{name}\" does not exist");
                return Err(SqlError::new(SqlState::INVALID_SCHEMA_NAME, message));
            }
            (Subject::schema(&name), None)
        }
        Commented::Database(_) => (Subject::database(), None),
        Commented::Other(what) => {
            return Err(SqlError::unsupported(format!("COMMENT ON {what} is not supported")));
        }
    })
}

/// The constraint of that name, whatever it is.
pub(super) fn constraint_of(
    snapshot: &CatalogSnapshot,
    table: &TableInfo,
    name: &str,
) -> Option<Subject> {
    let has_key = table.shown() == table.columns.len();
    if has_key && snapshot.primary_key_name(table) == name {
        return Some(Subject::key(table.id));
    }
    if table.interleaved.is_some() && table.interleave_name() == name {
        return Some(Subject::interleave(table.id));
    }
    let mut unique = snapshot.indexes_of(table.id);
    let is_it = |index: &&Arc<TableInfo>| {
        index.name == name && index.index.is_some_and(|info| info.constraint)
    };
    if let Some(index) = unique.find(is_it) {
        return Some(Subject::key(index.id));
    }
    let mut keys = table.foreign_keys.iter().map(|key| &key.name);
    let is_there = keys.any(|own| own == name) || table.checks.iter().any(|own| own.name == name);
    is_there.then(|| Subject::constraint(table.id, name))
}

impl Found {
    pub(super) fn of(scope: &Scope, name: &ast::ObjectName) -> Result<Self, SqlError> {
        let name = reference(name)?;
        let found = scope.table_named(&name).map(Self::Table);
        let found = found.or_else(|| scope.index_named(&name).map(Self::Index));
        let found = found.or_else(|| scope.view_named(&name).map(Self::View));
        let sequence = || scope.sequence_named(name.schema(), name.table()).map(Self::Sequence);
        if let Some(found) = found.or_else(sequence) {
            if let Self::Table(table) = &found {
                refuse_system(table)?;
            }
            return Ok(found);
        }
        // The index of a primary key has no entry of its own.
        let in_schema = |schema: &str| {
            scope.snapshot.table_with_key(schema, name.table()).filter(|it| !it.is_system())
        };
        let keyed = name
            .schema()
            .map_or_else(|| scope.search_path.iter().find_map(|it| in_schema(it)), in_schema);
        match keyed {
            Some(table) => Ok(Self::KeyIndex(Arc::clone(table))),
            None => {
                scope.resolve(&name)?;
                Err(undefined_table(&name))
            }
        }
    }

    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Table(_) => "table",
            Self::Index(_) | Self::KeyIndex(_) => "index",
            Self::View(_) => "view",
            Self::Sequence(_) => "sequence",
        }
    }

    /// Refuses a relation of another kind.
    pub(super) fn expect(&self, kind: &str, name: &ast::ObjectName) -> Result<(), SqlError> {
        if self.kind() == kind {
            return Ok(());
        }
        let article = if kind == "index" { "an" } else { "a" };
        let message = format!("\"{}\" is not {article} {kind}", reference(name)?.table());
        Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
    }

    fn itself(&self) -> Subject {
        match self {
            Self::Table(relation) | Self::Index(relation) => Subject::relation(relation.id),
            Self::KeyIndex(table) => Subject::key_index(table.id),
            Self::View(view) => Subject::relation(view.id),
            Self::Sequence(sequence) => Subject::relation(sequence.id),
        }
    }

    fn column(&self, column: &str) -> Result<Subject, SqlError> {
        let (id, relation, columns) = match self {
            Self::Table(table) => (table.id, &table.name, &table.columns[..table.shown()]),
            Self::View(view) => (view.id, &view.name, view.columns.as_slice()),
            Self::Index(index) => return Err(no_columns(&index.name, "indexes")),
            Self::KeyIndex(table) => return Err(no_columns(&table.primary_key_name(), "indexes")),
            Self::Sequence(sequence) => return Err(no_columns(&sequence.name, "sequences")),
        };
        let found = columns.iter().find(|own| own.name == column);
        found.map(|column| Subject::column(id, column.id)).ok_or_else(|| {
            let message = format!("column \"{column}\" of relation \"{relation}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        })
    }

    /// Locks its catalog row against a drop.
    pub(super) async fn lock(
        &self,
        context: &StatementContext,
        txn: &dyn Transaction,
    ) -> Result<(), SqlError> {
        match self {
            Self::Table(table) | Self::Index(table) | Self::KeyIndex(table) => {
                lock_rows(context, txn, [table.as_ref()]).await
            }
            Self::View(view) => view::lock_views(context, txn, std::slice::from_ref(view)).await,
            Self::Sequence(sequence) => lock_values(context, txn, sequence_rows(sequence)?).await,
        }
    }
}

fn no_columns(name: &str, kind: &str) -> SqlError {
    let message = format!("cannot set comment on relation \"{name}\"");
    SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
        .detail(format!("This operation is not supported for {kind}."))
}

pub(super) fn set(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    on: Subject,
    comment: Option<&str>,
) -> Result<(), SqlError> {
    match comment {
        Some(comment) => {
            let (key, row) = comment_row(&on, comment)?;
            txn.put(key, row);
        }
        None => txn.delete(comment_row_key(&on)?),
    }
    context.change_catalog(|changes| changes.comment(on, comment));
    Ok(())
}
