//! Finds the types of a statement's parameters and result columns.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::parameters::parameter_count;
use meridian_sql_types::{ColumnDescription, PgType, SqlError, SqlState};

use crate::admin::cluster_call;
use crate::dml::Dml;
use crate::explain;
use crate::plan::{Inference, Scope, describe_query};

/// The types of the parameters and the columns of the result.
pub(super) fn describe(
    scope: &Scope,
    sql: Option<Arc<str>>,
    statement: &ast::Statement,
    given: &[Option<PgType>],
) -> Result<(Vec<PgType>, Option<Arc<[ColumnDescription]>>), SqlError> {
    let count = parameter_count(statement)?.max(given.len());
    let given =
        |position: usize| given.get(position).copied().flatten().filter(|t| *t != PgType::Unknown);
    let types: Vec<_> = (0..count).map(given).collect();
    let mut inference = Inference::new(types.clone());
    if let Some(write) = Dml::of(statement) {
        let columns = write.describe(scope, &mut inference)?;
        return Ok((inference.finish(), columns));
    }
    match statement {
        ast::Statement::Query(query) => {
            if let Some(call) = cluster_call(query) {
                let columns = call.describe(scope, &mut inference)?;
                return Ok((inference.finish(), Some(columns)));
            }
            let columns = describe_query(scope, sql, query, &mut inference)?;
            Ok((inference.finish(), Some(columns)))
        }
        ast::Statement::Explain { statement: explained, .. } => {
            let (types, _) = describe(scope, None, explained, &types)?;
            Ok((types, Some(explain::columns(statement)?)))
        }
        _ if count > 0 => Err(SqlError::new(
            SqlState::UNDEFINED_PARAMETER,
            "there is no parameter $1 in this kind of statement",
        )),
        _ => Ok((Vec::new(), None)),
    }
}
