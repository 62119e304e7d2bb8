//! CREATE and ALTER DOMAIN.

use std::sync::Arc;

use datafusion::common::DFSchema;
use datafusion::sql::sqlparser::ast::{Expr, Ident, ObjectName};
use meridian_sql_catalog::{
    CatalogSnapshot, CheckInfo, ColumnInfo, Domain, Property, Subject, TableInfo, TypeInfo,
    TypeValues,
};
use meridian_sql_parser::statement::object::{NewDomain, ObjectKind};
use meridian_sql_parser::statement::types::DomainChange;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{Notice, PgType, SqlError, SqlState};
use meridian_txn::{Mode, TableMode};

use super::alter::current;
use super::columns::check_defaults;
use super::constraints::is_violated;
use super::dependents::Thing;
use super::{
    change_table, check_name, checks, choose_name, lock_rows, properties, table_locks, transaction,
    user_types,
};
use crate::context::StatementContext;
use crate::plan::user_objects::with_value;
use crate::plan::{Scope, domains};

pub(super) async fn create(
    context: &mut StatementContext,
    new: &NewDomain,
) -> Result<(), SqlError> {
    let (txn, scope) = (transaction(context)?, context.scope());
    let parent = scope.user_type(&new.base);
    let (base, inherited) = match parent.map(TypeInfo::domain) {
        Some(Some(parent)) => (parent.base, parent.default.clone()),
        Some(None) => {
            return Err(SqlError::unsupported("a domain over an enum type is not supported"));
        }
        None => {
            (scope.type_named(&new.base).and_then(|_| PgType::column_from_sql(&new.base))?, None)
        }
    };
    let (id, schema, name) = user_types::reserve(context, &new.name).await?;
    let default = new.default.as_deref().map(|it| stored_default(&scope, &name, base, it));
    let default = default.transpose()?.or(inherited);
    let mut domain = Domain { base, not_null: new.not_null, default, checks: Vec::new() };
    for (given, condition) in &new.checks {
        add_check(&scope, (&name, &mut domain), given.as_ref(), condition)?;
    }
    if let Some(parent) = parent {
        user_types::lock(context, &*txn, parent, Mode::Shared).await?;
        properties::set(context, &*txn, Subject::relation(id), Property::base_domain(parent.id))?;
    }
    user_types::store(context, TypeInfo { id, schema, name, values: TypeValues::Domain(domain) })
}

fn stored_default(
    scope: &Scope,
    name: &str,
    base: PgType,
    value: &Expr,
) -> Result<String, SqlError> {
    let (name, default) = (name.to_owned(), Some(value.to_string()));
    let mut column = [ColumnInfo { id: 1, name, pg_type: base, nullable: true, default }];
    check_defaults(scope, &mut column)?;
    Ok(column[0].default.take().unwrap_or_default())
}

fn check_free((name, domain): (&str, &Domain), check: &str) -> Result<(), SqlError> {
    if domain.checks.iter().any(|other| other.name == check) {
        let message = format!("constraint \"{check}\" for domain \"{name}\" already exists");
        return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
    }
    check_name(check)
}

fn add_check(
    scope: &Scope,
    (name, domain): (&str, &mut Domain),
    given: Option<&Ident>,
    condition: &Expr,
) -> Result<(), SqlError> {
    let value = build::cast(build::null(), build::data_type(domain.base));
    checks::check_boolean(scope, &DFSchema::empty(), &with_value(condition.clone(), &value))?;
    let is_taken = |name: &str| domain.checks.iter().any(|other| other.name == name);
    let own = given.map_or_else(|| choose_name((name, ""), "check", is_taken), fold);
    check_free((name, domain), &own)?;
    let expression = scope.stored_text(condition, &domains::value_schema(domain.base)?)?;
    domain.checks.push(CheckInfo { name: own, expression });
    domain.checks.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(())
}

pub(super) async fn alter(
    context: &mut StatementContext,
    name: &ObjectName,
    change: &DomainChange,
) -> Result<(), SqlError> {
    match user_types::of_kind(&context.scope(), ObjectKind::Domain, name)? {
        Thing::Type(old) => apply(context, old.id, change).await,
        _ => Err(SqlError::internal("a domain is no type")),
    }
}

/// Changes the domain with this id, if it exists.
pub(super) async fn apply(
    context: &mut StatementContext,
    id: u64,
    change: &DomainChange,
) -> Result<(), SqlError> {
    let scope = context.scope();
    let Some(old) = scope.snapshot.type_by_id(id) else { return Ok(()) };
    let (name, Some(mut domain)) = (old.name.as_str(), old.domain().cloned()) else {
        return Ok(());
    };
    user_types::lock(context, &*transaction(context)?, old, Mode::Update).await?;
    let position = |domain: &Domain, check: &str| {
        domain.checks.iter().position(|it| it.name == check).ok_or_else(|| {
            let message = format!("constraint \"{check}\" of domain \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_OBJECT, message)
        })
    };
    match change {
        DomainChange::Default(value) => {
            forget_copied_defaults(context, id, domain.default.as_deref()).await?;
            let stored = value.as_deref().map(|it| stored_default(&scope, name, domain.base, it));
            domain.default = stored.transpose()?;
        }
        DomainChange::NotNull(not_null) => {
            if *not_null && !domain.not_null {
                let condition = Expr::IsNotNull(Box::new(Expr::Identifier(Ident::new("value"))));
                validate(context, id, &condition, (SqlState::NOT_NULL_VIOLATION, "null values"))
                    .await?;
            }
            domain.not_null = *not_null;
        }
        DomainChange::AddCheck(given, condition) => {
            add_check(&scope, (name, &mut domain), given.as_ref(), condition)?;
            let violation = (SqlState::CHECK_VIOLATION, "values that violate the new constraint");
            validate(context, id, condition, violation).await?;
        }
        DomainChange::DropCheck(check, if_exists) => match position(&domain, check) {
            Err(error) if *if_exists => {
                context.notice(Notice::remark(format!("{}, skipping", error.message)));
            }
            found => drop(domain.checks.remove(found?)),
        },
        DomainChange::RenameCheck(from, to) => {
            let at = position(&domain, from)?;
            check_free((name, &domain), to)?;
            domain.checks[at].name.clone_from(to);
            domain.checks.sort_by(|one, other| one.name.cmp(&other.name));
        }
        // Every constraint is valid.
        DomainChange::ValidateCheck(check) => return position(&domain, check).map(drop),
        _ => return Err(SqlError::unsupported("this form of ALTER DOMAIN is not supported")),
    }
    user_types::replace(
        context,
        old,
        TypeInfo { values: TypeValues::Domain(domain), ..old.clone() },
    )
    .await
}

/// The columns whose type is a domain or is based on it, by their tables and positions.
fn columns_with(catalog: &CatalogSnapshot, domain: u64) -> Vec<(Arc<TableInfo>, usize)> {
    catalog.search(move |all| {
        let mut found = Vec::new();
        for table in all.tables() {
            for (column, own) in all.column_types(table.id) {
                if all.with_base_domains(own).any(|it| it.id == domain) {
                    found.extend(table.positions_of(&[column]).map(|at| (Arc::clone(table), at)));
                }
            }
        }
        found
    })
}

/// Changes a table, which no other transaction writes from then on.
async fn change(
    context: &mut StatementContext,
    table: u64,
    how: impl FnOnce(&mut TableInfo) + Send,
) -> Result<(), SqlError> {
    let (txn, old) = (transaction(context)?, current(context, table)?);
    table_locks::lock(context, &old, TableMode::Share).await?;
    lock_rows(context, &*txn, [old.as_ref()]).await?;
    let mut new = TableInfo::clone(&old);
    how(&mut new);
    change_table(context, &*txn, &old, new).await
}

/// Refuses a condition that a stored value violates, with this code and description.
async fn validate(
    context: &mut StatementContext,
    domain: u64,
    condition: &Expr,
    (code, values): (SqlState, &str),
) -> Result<(), SqlError> {
    for (table, position) in columns_with(&context.catalog(), domain) {
        change(context, table.id, |_| ()).await?;
        let column = &table.columns[position].name;
        let condition = with_value(condition.clone(), &Expr::Identifier(build::quoted(column)));
        if is_violated(context, &table, &condition).await? {
            let message =
                format!("column \"{column}\" of table \"{}\" contains {values}", table.name);
            return Err(SqlError::new(code, message).schema(&table.schema).table(&table.name));
        }
    }
    Ok(())
}

/// The released versions copied a domain's default into its columns, where it would hide the new one.
async fn forget_copied_defaults(
    context: &mut StatementContext,
    domain: u64,
    old: Option<&str>,
) -> Result<(), SqlError> {
    for (table, position) in columns_with(&context.catalog(), domain) {
        if old.is_some() && table.columns[position].default.as_deref() == old {
            change(context, table.id, |new| new.columns[position].default = None).await?;
        }
    }
    Ok(())
}
