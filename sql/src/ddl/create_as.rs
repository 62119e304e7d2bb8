//! CREATE TABLE AS and SELECT INTO.

use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::ast::helpers::stmt_create_table::CreateTableBuilder;
use meridian_sql_parser::parameters::parameter_count;
use meridian_sql_parser::statement::definition::{NewTable, TableAs};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::{ColumnDescription, Notice, SqlError, SqlState};

use super::create::create_table;
use super::schema::creation_schema;
use super::{column_type, rename, temporary, transaction};
use crate::admin::cluster_call;
use crate::bind::{Source, Unbound};
use crate::context::StatementContext;
use crate::outcome::Outcome;
use crate::plan::{Inference, Parameters};
use crate::write;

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
    let mut create = CreateTableBuilder::new(build::name([&schema, &first_name]))
        .columns(columns(context, new, query)?)
        .build();
    create.on_commit = new.on_commit;
    if !new.options.is_empty() {
        create.table_options = ast::CreateTableOptions::With(new.options.clone());
    }
    create_table(context, &create).await?;
    if !with_data {
        return done("CREATE TABLE AS".to_owned());
    }
    let count =
        write::count(context, Unbound::fill_table(&create.name, query), &Parameters::default())
            .await?;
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
) -> Result<Vec<ast::ColumnDef>, SqlError> {
    if parameter_count(query)? > 0 {
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, "there is no parameter $1"));
    }
    let (scope, mut inference) = (context.scope(), Inference::new(Vec::new()));
    let answered = match cluster_call(query) {
        Some(call) => call.describe(&scope, &mut inference)?,
        None => Source::new(&scope, query, &[])?.shape(&scope)?.columns.clone(),
    };
    if new.columns.len() > answered.len() {
        return Err(SqlError::syntax("too many column names were specified"));
    }
    let (mut given, snapshot) = (new.columns.iter().map(fold), context.catalog());
    let column = |column: &ColumnDescription| {
        let name = given.next().unwrap_or_else(|| column.name.clone());
        let table = column.table_oid.and_then(|oid| snapshot.relation_by_oid(oid));
        let declared = table.zip(column.column_number).and_then(|(table, number)| {
            let source = table.columns.get(usize::try_from(number - 1).ok()?)?;
            Some(column_type::declared(&snapshot, table.id, source))
        });
        let data_type = declared.unwrap_or_else(|| build::data_type(column.pg_type));
        ast::ColumnDef { name: build::quoted(&name), data_type, options: Vec::new() }
    };
    Ok(answered.iter().map(column).collect())
}
