//! CREATE and ALTER VIEW.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::updatable::simple;
use meridian_sql_catalog::{
    CheckOption, ColumnInfo, Property, Subject, TableInfo, ViewInfo, view_rows,
};
use meridian_sql_parser::fold;
use meridian_sql_parser::parameters::parameter_count;
use meridian_sql_parser::statement::definition::ViewChange;
use meridian_sql_types::{Notice, PgType, SqlError, SqlState};

use super::schema::creation_schema;
use super::sources::sources;
use super::{
    check_name, lock_free_name, lock_rows, lock_values, new_id, no_table, properties, reference,
    temporary, transaction,
};
use crate::bind::defaults::require_sequences;
use crate::context::StatementContext;
use crate::sequence_references::SEQUENCE_FUNCTIONS;

use crate::outcome::Outcome;
use crate::plan::views;
use crate::rewrite::output_names::shown;
use crate::tablets::Transaction;

/// The longest query of a view, in bytes.
const MAX_QUERY: usize = 1 << 20;

pub(super) async fn create_view(
    context: &mut StatementContext,
    create: &ast::CreateView,
) -> Result<Outcome, SqlError> {
    refuse(create)?;
    let txn = transaction(context)?;
    let name = creation_schema(
        context,
        &*txn,
        &temporary::name(&create.name, create.temporary || reads_temporary(context, create))?,
    )
    .await?;
    let mut view = describe(context, create, name)?;
    let snapshot = context.catalog();
    let read = snapshot.read_by(&view);
    let old = snapshot.view(&view.schema, &view.name).cloned();
    let tables: Vec<_> = read
        .iter()
        .filter_map(|id| Some(&**snapshot.table_by_id(*id)?))
        .filter(|it| !it.is_system())
        .collect();
    let views = read.iter().filter_map(|id| snapshot.view_by_id(*id));
    let views: Vec<_> = views.chain(&old).cloned().collect();
    if !lock_free_name(context, &*txn, &view.schema, &view.name).await? {
        check_replaced(&view, old.as_deref(), create.or_replace)?;
    }
    lock_rows(context, &*txn, tables).await?;
    lock_views(context, &*txn, &views).await?;
    if let Some(old) = &old {
        if read.contains(&old.id) {
            return Err(infinite(old));
        }
        context.scope().require_owner(old.id, ("view", &old.name))?;
        view.id = old.id;
    } else {
        view.id = new_id(context).await?;
        properties::own(context, &*txn, view.id)?;
    }

    for column in &view.columns {
        if let Some(own) = snapshot.type_by_oid(column.pg_type.oid()) {
            properties::set(
                context,
                &*txn,
                Subject::column(view.id, column.id),
                Property::ColumnType(column.id, own.id),
            )?;
        }
    }
    enter(context, &*txn, old.as_deref(), view)?;
    Ok(Outcome::Done { tag: "CREATE VIEW".to_owned() })
}

/// A view of a temporary relation is temporary itself.
fn reads_temporary(context: &StatementContext, create: &ast::CreateView) -> bool {
    let Some(own) = context.temporary_schema() else { return false };
    sources(&context.scope(), &create.query)
        .is_ok_and(|all| all.iter().any(|source| source.schema == own))
}

/// What PostgreSQL has and isn't here, and what it hasn't.
fn refuse(create: &ast::CreateView) -> Result<(), SqlError> {
    if create.if_not_exists {
        return Err(SqlError::syntax("syntax error at or near \"NOT\""));
    }
    let has_into = matches!(create.query.body.as_ref(),
        ast::SetExpr::Select(select) if select.into.is_some());
    if has_into {
        return Err(SqlError::unsupported("views must not contain SELECT INTO"));
    }
    let typed = create.columns.iter().any(|column| column.options.is_some());
    let unsupported = [
        (create.materialized, "a materialized view"),
        (!create.query.locks.is_empty(), "FOR UPDATE in a view"),
        (typed || create.secure || create.or_alter || create.comment.is_some(), "this CREATE VIEW"),
    ];
    match unsupported.iter().find(|(there, _)| *there) {
        Some((_, feature)) => Err(SqlError::unsupported(format!("{feature} is not supported"))),
        None => Ok(()),
    }
}

/// The view that a statement describes. It has no id yet.
fn describe(
    context: &StatementContext,
    create: &ast::CreateView,
    (schema, name): (String, String),
) -> Result<ViewInfo, SqlError> {
    let scope = context.scope();
    if parameter_count(create.query.as_ref())? > 0 {
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
    }
    require_sequences(&scope, &create.query, SEQUENCE_FUNCTIONS)?;
    let query = create.query.to_string();
    if query.len() > MAX_QUERY {
        let message = format!("the query of a view is longer than {} MiB", MAX_QUERY >> 20);
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let again = scope.snapshot.query(&query).map(|again| again.to_string());
    if !again.is_ok_and(|again| again == query) {
        return Err(SqlError::unsupported("this query in a view is not supported"));
    }
    let mut view = ViewInfo {
        id: 0,
        schema,
        name,
        columns: Vec::new(),
        query,
        sources: sources(&scope, &create.query)?,
        search_path: scope.search_path.to_vec(),
        time_zone: scope.format.to_string(),
        check: check_option(&create.options)?,
    };
    if view.check.is_some()
        && let Err(why) = simple(&create.query)
    {
        let message = "WITH CHECK OPTION is supported only on automatically updatable views";
        return Err(SqlError::unsupported(message).hint(why));
    }
    // Analysis settles the types.
    let plan = scope.optimize(&views::plan(&scope, &view)?)?;
    let fields = plan.schema().fields();
    if create.columns.len() > fields.len() {
        return Err(SqlError::syntax("CREATE VIEW specifies more column names than columns"));
    }
    if fields.is_empty() {
        return Err(SqlError::unsupported("a view without columns is not supported"));
    }
    let mut given = create.columns.iter().map(|column| fold(&column.name));
    for (id, field) in (1..).zip(fields) {
        let name = given.next().unwrap_or_else(|| shown(field.name()).to_owned());
        check_name(&name)?;
        if view.columns.iter().any(|column| column.name == name) {
            let message = format!("column \"{name}\" specified more than once");
            return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
        }
        let pg_type = PgType::of_field(field);
        view.columns.push(ColumnInfo { id, name, pg_type, nullable: true, default: None });
    }
    Ok(view)
}

/// What `WITH (check_option = ...)` says, which WITH CHECK OPTION stands for.
fn check_option(options: &ast::CreateTableOptions) -> Result<Option<CheckOption>, SqlError> {
    let options = match options {
        ast::CreateTableOptions::None => return Ok(None),
        ast::CreateTableOptions::With(options) => options.as_slice(),
        _ => return Err(SqlError::unsupported("this option of a view is not supported")),
    };
    let mut check = None;
    for option in options {
        let ast::SqlOption::KeyValue { key, value } = option else {
            return Err(SqlError::unsupported(format!("WITH ({option}) is not supported")));
        };
        if fold(key) != "check_option" {
            let message = format!("the option \"{}\" of a view is not supported", fold(key));
            return Err(SqlError::unsupported(message));
        }
        let value = value.to_string().trim_matches('\'').to_lowercase();
        check = Some(CheckOption::named(&value).ok_or_else(|| {
            let message = "invalid value for enum option \"check_option\": ";
            SqlError::new(SqlState::INVALID_PARAMETER_VALUE, format!("{message}{value}"))
                .detail("Valid values are \"local\" and \"cascaded\".")
        })?);
    }
    Ok(check)
}

/// A view may be replaced by one that has the same columns, and perhaps more behind them.
fn check_replaced(new: &ViewInfo, old: Option<&ViewInfo>, replace: bool) -> Result<(), SqlError> {
    if !replace {
        let message = format!("relation \"{}\" already exists", new.name);
        return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
    }
    let Some(old) = old else {
        let message = format!("\"{}\" is not a view", new.name);
        return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
    };
    let invalid = |message: String| SqlError::new(SqlState::INVALID_TABLE_DEFINITION, message);
    if new.columns.len() < old.columns.len() {
        return Err(invalid("cannot drop columns from view".to_owned()));
    }
    for (old, new) in old.columns.iter().zip(&new.columns) {
        let (name, from, to) = (&old.name, old.pg_type, new.pg_type);
        if *name != new.name {
            let message =
                format!("cannot change name of view column \"{name}\" to \"{}\"", new.name);
            return Err(invalid(message).hint(
                "Use ALTER VIEW ... RENAME COLUMN ... to change name of view column instead.",
            ));
        }
        if from != to {
            return Err(invalid(format!(
                "cannot change data type of view column \"{name}\" from {from} to {to}"
            )));
        }
    }
    Ok(())
}

fn infinite(view: &ViewInfo) -> SqlError {
    let message = format!("infinite recursion detected in rules for relation \"{}\"", view.name);
    SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message)
}

/// Locks the catalog rows of views.
pub(super) async fn lock_views(
    context: &StatementContext,
    txn: &dyn Transaction,
    views: &[Arc<ViewInfo>],
) -> Result<(), SqlError> {
    let rows: Result<_, SqlError> =
        views.iter().map(|view| Ok(view_rows(view)?.swap_remove(0))).collect();
    lock_values(context, txn, rows?).await
}

/// Writes a view's rows, in place of those that it had.
pub(super) fn enter(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    old: Option<&ViewInfo>,
    view: ViewInfo,
) -> Result<(), SqlError> {
    let rows = view_rows(&view)?;
    for (key, _) in old.map(view_rows).transpose()?.unwrap_or_default() {
        if !rows.iter().any(|(kept, _)| *kept == key) {
            txn.delete(key);
        }
    }
    for (key, row) in rows {
        txn.put(key, row);
    }
    context.change_catalog(|changes| changes.change_view(view.id, Some(view)));
    Ok(())
}

/// Points views at a recreated table.
pub(super) fn hand_over(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    from: u64,
    to: u64,
) -> Result<(), SqlError> {
    for old in &context.catalog().views_using(from, None) {
        let mut view = ViewInfo::clone(old);
        let sources = view.sources.iter_mut().filter(|source| source.relation == from);
        sources.for_each(|source| source.relation = to);
        enter(context, txn, Some(old), view)?;
    }
    Ok(())
}

/// The tables that a view reads.
pub(super) fn tables_of(context: &StatementContext, view: &ViewInfo) -> Vec<Arc<TableInfo>> {
    let snapshot = context.catalog();
    snapshot.read_by(view).into_iter().filter_map(|id| snapshot.table_by_id(id)).cloned().collect()
}

/// Drops views.
pub(super) async fn take_away(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    views: &[Arc<ViewInfo>],
) -> Result<(), SqlError> {
    lock_views(context, txn, views).await?;
    for view in views {
        for (key, _) in view_rows(view)? {
            txn.delete(key);
        }
        properties::forget(context, txn, view.id)?;
        context.change_catalog(|changes| changes.change_view(view.id, None));
    }
    Ok(())
}

/// ALTER TABLE of what is a view.
pub(super) async fn alter_as_table(
    context: &mut StatementContext,
    alter: &ast::AlterTable,
) -> Result<Outcome, SqlError> {
    use ast::AlterTableOperation as Operation;
    let change = match alter.operations.as_slice() {
        [Operation::RenameTable { table_name }] => {
            let (ast::RenameTableNameKind::As(name) | ast::RenameTableNameKind::To(name)) =
                table_name;
            ViewChange::RenameTo(ast::Ident::with_quote('"', reference(name)?.table()))
        }
        [Operation::RenameColumn { old_column_name, new_column_name }] => {
            ViewChange::RenameColumn(old_column_name.clone(), new_column_name.clone())
        }
        [operation, ..] => {
            let what = operation.to_string();
            let what: Vec<&str> = what.split_whitespace().take(2).collect();
            let (what, name) = (what.join(" "), reference(&alter.name)?);
            let message =
                format!("ALTER action {what} cannot be performed on relation \"{}\"", name.table());
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message)
                .detail("This operation is not supported for views."));
        }
        [] => return Err(SqlError::internal("nothing to alter")),
    };
    alter_view(context, (&alter.name, alter.if_exists), &change, "ALTER TABLE").await
}

/// ALTER VIEW.
pub(super) async fn alter_view(
    context: &mut StatementContext,
    (name, if_exists): (&ast::ObjectName, bool),
    change: &ViewChange,
    tag: &str,
) -> Result<Outcome, SqlError> {
    let done = || Ok(Outcome::Done { tag: tag.to_owned() });
    let txn = transaction(context)?;
    let name = reference(name)?;
    let scope = context.scope();
    let Some(view) = scope.view_named(&name) else {
        if scope.table_named(&name).is_some() {
            let message = format!("\"{}\" is not a view", name.table());
            return Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message));
        }
        if !if_exists {
            return Err(no_table(&scope, &name));
        }
        let message = format!("relation \"{}\" does not exist, skipping", name.table());
        context.notice(Notice::new(SqlState::SUCCESSFUL_COMPLETION, message));
        return done();
    };
    drop(scope);
    let mut new = ViewInfo::clone(&view);
    match change {
        ViewChange::RenameTo(name) => {
            new.name = fold(name);
            check_name(&new.name)?;
            if !lock_free_name(context, &*txn, &new.schema, &new.name).await? {
                let message = format!("relation \"{}\" already exists", new.name);
                return Err(SqlError::new(SqlState::DUPLICATE_TABLE, message));
            }
        }
        ViewChange::RenameColumn(from, to) => rename_column(&mut new, &fold(from), fold(to))?,
        ViewChange::Other(what) => {
            return Err(SqlError::unsupported(format!("ALTER VIEW ... {what} is not supported")));
        }
    }
    lock_views(context, &*txn, std::slice::from_ref(&view)).await?;
    enter(context, &*txn, Some(&view), new)?;
    done()
}

fn rename_column(view: &mut ViewInfo, from: &str, to: String) -> Result<(), SqlError> {
    check_name(&to)?;
    let Some(place) = view.columns.iter().position(|column| column.name == from) else {
        let message = format!("column \"{from}\" does not exist");
        return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
    };
    if view.columns.iter().any(|column| column.name == to) {
        let message = format!("column \"{to}\" of relation \"{}\" already exists", view.name);
        return Err(SqlError::new(SqlState::DUPLICATE_COLUMN, message));
    }
    view.columns[place].name = to;
    Ok(())
}
