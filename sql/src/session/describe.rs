//! Finds the types of a statement's parameters and result columns.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::parameters::parameter_count;
use meridian_sql_types::{ColumnDescription, PgType, SqlError, SqlState};

use crate::admin::cluster_call;
use crate::bind::Unbound;
use crate::explain;
use crate::plan::{Inference, Scope};
use crate::prepared::PreparedInner;

/// The types of the parameters and the columns of the result. `prepared` keeps the bound statement.
pub(super) fn describe(
    scope: &Scope,
    prepared: Option<&PreparedInner>,
    statement: &ast::Statement,
    given: &[Option<PgType>],
) -> Result<(Vec<PgType>, Option<Arc<[ColumnDescription]>>), SqlError> {
    let count = parameter_count(statement)?.max(given.len());
    let given =
        |position: usize| given.get(position).copied().flatten().filter(|t| *t != PgType::Unknown);
    let types: Vec<_> = (0..count).map(given).collect();
    let unbound = prepared
        .map_or_else(|| Unbound::of(statement), |it| Unbound::prepared(&it.statement, &it.bound));
    if let Some(unbound) = unbound {
        let Some(call) = unbound.as_query().and_then(cluster_call) else {
            return unbound.describe(scope, types);
        };
        let mut inference = Inference::new(types);
        let columns = call.describe(scope, &mut inference)?;
        return Ok((inference.finish(), Some(columns)));
    }
    match statement {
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
