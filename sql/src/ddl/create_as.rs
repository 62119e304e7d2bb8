//! CREATE TABLE AS and SELECT INTO.

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::parameters::parameter_count;
use meridian_sql_parser::statement::definition::{NewTable, TableAs};
use meridian_sql_parser::{fold, parse_one, quote_identifier};
use meridian_sql_types::{ColumnDescription, Notice, SqlError, SqlState};

use super::create::create_table;
use super::schema::creation_schema;
use super::{rename, temporary, transaction};
use crate::admin::cluster_call;
use crate::context::StatementContext;
use crate::dml;

use crate::outcome::Outcome;
use crate::plan::{Inference, describe_query};

pub(super) async fn create_table_as(
    context: &mut StatementContext,
    TableAs { table: new, query, with_data }: &TableAs,
) -> Result<Outcome, SqlError> {
    let done = |tag: String| Ok(Outcome::Done { tag });
    let txn = transaction(context)?;
    let (schema, name) =
        creation_schema(context, &*txn, &temporary::name(&new.name, new.temporary)?).await?;
    if new.if_not_exists && context.catalog().is_taken(&schema, &name) {
        let message = format!("relation \"{name}\" already exists, skipping");
        context.notice(Notice::new(SqlState::DUPLICATE_TABLE, message));
        return done("CREATE TABLE AS".to_owned());
    }
    // The query may read a relation that the new table will hide, so the table gets its name last.
    let hides = *with_data
        && context.scope().schema_with(None, &name).is_some()
        && !context.catalog().is_taken(&schema, &name);
    let first_name = match hides {
        true => format!("meridian_new_{:x}", context.tablets().env().random()),
        false => name.clone(),
    };
    let table = format!("{}.{}", quote_identifier(&schema), quote_identifier(&first_name));
    let columns = columns(context, new, query)?;
    let create = parse_one(&format!("CREATE TABLE {table} ({})", columns.join(", ")))?;
    let Some(ast::Statement::CreateTable(create)) = create.ast().map(AsRef::as_ref) else {
        return Err(SqlError::internal("no table to create"));
    };
    let mut create = ast::CreateTable::clone(create);
    create.on_commit = new.on_commit;
    if !new.options.is_empty() {
        create.table_options = ast::CreateTableOptions::With(new.options.clone());
    }
    create_table(context, &create).await?;
    if !with_data {
        return done("CREATE TABLE AS".to_owned());
    }
    let count = dml::fill(context, &create.name, query).await?;
    if let Some(filled) = context.catalog().table(&schema, &first_name).filter(|_| hides) {
        rename::table(context, filled, name).await?;
    }
    done(format!("SELECT {count}"))
}

/// The columns as a statement defines them.
fn columns(
    context: &StatementContext,
    new: &NewTable,
    query: &ast::Query,
) -> Result<Vec<String>, SqlError> {
    if parameter_count(query)? > 0 {
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
    }
    let (scope, mut inference) = (context.scope(), Inference::new(Vec::new()));
    let answered = match cluster_call(query) {
        Some(call) => call.describe(&scope, &mut inference)?,
        None => describe_query(&scope, None, query, &mut inference)?,
    };
    if new.columns.len() > answered.len() {
        return Err(SqlError::syntax("too many column names were specified"));
    }
    let (mut given, snapshot) = (new.columns.iter().map(fold), context.catalog());
    let column = |column: &ColumnDescription| {
        let name = given.next().unwrap_or_else(|| column.name.clone());
        let table = column.table_oid.and_then(|oid| snapshot.relation_by_oid(oid));
        let declared = table.zip(column.column_number).and_then(|(table, number)| {
            snapshot.column_type(table.id, table.columns.get(usize::try_from(number - 1).ok()?)?.id)
        });
        match declared.or_else(|| snapshot.type_by_oid(column.pg_type.oid())) {
            Some(own) => format!("{} pg_catalog.\"{}\"", quote_identifier(&name), own.oid()),
            None => format!("{} {}", quote_identifier(&name), column.pg_type),
        }
    };
    Ok(answered.iter().map(column).collect())
}
