//! Statements whose snapshot was collected although they did not ask for an old one.
//!
//! Garbage collection does not wait for a gateway that is paused or cut off. Tablets then refuse
//! that gateway's reads. The client did nothing wrong and a retry will succeed, so it gets `40001`.
//! `72000` is for a timestamp that the client chose, and for a read-only transaction that has
//! outlived [`meridian_txn::LONGEST_READ`] retention periods.

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::{Kind, Statement};
use meridian_sql_types::{SqlError, SqlState};

use super::Session;
use crate::context::staleness::ReadStaleness;
use crate::exec::scan::Reads;
use crate::prepared::Prepared;
use crate::reply::Reply;

fn retryable(error: SqlError) -> SqlError {
    if error.sqlstate != SqlState::SNAPSHOT_TOO_OLD {
        return error;
    }
    let message = "could not serialize access because the snapshot is no longer available";
    SqlError::new(SqlState::SERIALIZATION_FAILURE, message)
        .detail("The node was paused or cut off for longer than old row versions are kept.")
        .hint("The transaction might succeed if retried.")
}

impl Session {
    /// Turns `72000` into `40001` in a statement's result, unless the client is the cause.
    pub(super) fn report_lost_snapshot(
        &self,
        prepared: &Prepared,
        result: Result<Reply, SqlError>,
    ) -> Result<Reply, SqlError> {
        if !self.reads_the_present(&prepared.inner.statement) {
            return result;
        }
        Ok(result.map_err(retryable)?.map_pending(|outcome| outcome.map_errors(retryable)))
    }

    fn reads_the_present(&self, statement: &Statement) -> bool {
        // BEGIN may name a time. The statement behind EXECUTE has been looked at already.
        let is_exempt = match statement.kind() {
            Kind::Control(_) => true,
            Kind::Sql(sql) => matches!(**sql, ast::Statement::Execute { .. }),
            _ => false,
        };
        // Calvin relies on the error to tell that this node can't re-execute a procedure.
        if is_exempt || self.context.is_deterministic() || statement.as_of().is_some() {
            return false;
        }
        let tablets = self.context.tablets();
        match self.context.block_reads() {
            Some(Reads::Stale(_)) => false,
            Some(reads) => {
                reads.at().is_none_or(|at| tablets.readers().protects(at, tablets.now().latest))
            }
            None => {
                self.context.block_txn().is_some()
                    || self.context.settings().read_staleness() == ReadStaleness::Strong
            }
        }
    }
}
