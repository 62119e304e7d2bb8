//! Automatic parameterization: replaces literals by parameters, so that similar statements
//! share a plan.
//!
//! Many clients write values into the text (psql, `pgbench -M simple`, scripts). In a single-table
//! statement, the integers, strings and UUIDs that are compared with or assigned to columns of their
//! kind become parameters, as do integers that are added to integer columns. The rest is planned once
//! for each catalog version:
//!
//! | written | planned |
//! |---|---|
//! | `UPDATE t SET n = n + 7 WHERE k = 5` | `UPDATE t SET n = n + $1 WHERE k = $2` |
//!
//! Only WHERE and SET are changed, because elsewhere a number may be a column position or a
//! grouping key. If the statement has an error, the original is planned, so that the error points
//! into its text.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{self, BinaryOperator, Expr, UnaryOperator, Value};
use meridian_sql_parser::Statement;
use meridian_sql_parser::parameters::parameter_count;
use meridian_sql_types::{PgType, SessionFormat, text};

use crate::plan::{Parameters, Scope};
use crate::query::single_table::SingleTable;

/// A statement that has parameters in place of its literals, and their values.
pub(super) struct Parameterized {
    pub(super) statement: Statement,
    pub(super) constants: Parameters,
}

impl Parameterized {
    /// What others may share with the statement, if it is of that kind.
    pub(super) fn of(scope: &Scope, statement: &Statement) -> Option<Self> {
        let ast = statement.ast().filter(|_| statement.as_of().is_none())?;
        let from = match ast.as_ref() {
            ast::Statement::Query(query) if query.with.is_none() => match query.body.as_ref() {
                ast::SetExpr::Select(select) => select.from.as_slice(),
                _ => return None,
            },
            ast::Statement::Update(update) if update.from.is_none() => {
                std::slice::from_ref(&update.table)
            }
            ast::Statement::Delete(delete) if delete.using.is_none() => match &delete.from {
                ast::FromTable::WithFromKeyword(from) => from.as_slice(),
                ast::FromTable::WithoutKeyword(_) => return None,
            },
            _ => return None,
        };
        let [from] = from else { return None };
        let only = SingleTable::of(scope, from)?;
        if parameter_count(ast.as_ref()).ok()? > 0 {
            return None;
        }
        let mut taking = Taking { only, constants: Parameters::default() };
        let mut general = ast::Statement::clone(ast);
        match &mut general {
            ast::Statement::Query(query) => {
                if let ast::SetExpr::Select(select) = query.body.as_mut() {
                    select.selection.iter_mut().for_each(|condition| taking.take(condition));
                }
            }
            ast::Statement::Update(update) => {
                update.assignments.iter_mut().for_each(|new| taking.take_assigned(new));
                update.selection.iter_mut().for_each(|condition| taking.take(condition));
            }
            ast::Statement::Delete(delete) => {
                delete.selection.iter_mut().for_each(|condition| taking.take(condition));
            }
            _ => {}
        }
        let Taking { constants, .. } = taking;
        let taken = !constants.types.is_empty();
        taken.then(|| Self { statement: Statement::of(Arc::new(general)), constants })
    }
}

struct Taking {
    only: SingleTable,
    constants: Parameters,
}

impl Taking {
    fn take_assigned(&mut self, assignment: &mut ast::Assignment) {
        let ast::AssignmentTarget::ColumnName(name) = &assignment.target else { return };
        let [ast::ObjectNamePart::Identifier(name)] = name.0.as_slice() else { return };
        match self.column_type(&Expr::Identifier(name.clone())) {
            Some(PgType::Text | PgType::Varchar(_) | PgType::Char(_)) => {
                self.replace_quoted(&mut assignment.value, PgType::Text);
            }
            Some(of @ (PgType::Int2 | PgType::Int4 | PgType::Int8)) => {
                self.replace(&mut assignment.value, of);
            }
            _ => {}
        }
        self.take(&mut assignment.value);
    }

    fn take(&mut self, expr: &mut Expr) {
        match expr {
            Expr::Nested(inner) => self.take(inner),
            Expr::BinaryOp { left, op, right } => match op {
                BinaryOperator::And | BinaryOperator::Or => {
                    self.take(left);
                    self.take(right);
                }
                BinaryOperator::Eq
                | BinaryOperator::NotEq
                | BinaryOperator::Lt
                | BinaryOperator::LtEq
                | BinaryOperator::Gt
                | BinaryOperator::GtEq => match self.column_type(left) {
                    Some(of @ (PgType::Int2 | PgType::Int4 | PgType::Int8)) => {
                        self.replace(right, of);
                        self.replace_quoted(right, of);
                    }
                    Some(PgType::Text | PgType::Varchar(_)) => {
                        self.replace_quoted(right, PgType::Text);
                    }
                    Some(PgType::Uuid) => self.replace_quoted(right, PgType::Uuid),
                    _ => {}
                },
                BinaryOperator::Plus | BinaryOperator::Minus if self.integer(left).is_some() => {
                    self.replace(right, PgType::Int4);
                }
                _ => {}
            },
            Expr::Between { expr, low, high, .. } => {
                if let Some(of) = self.integer(expr) {
                    self.replace(low, of);
                    self.replace(high, of);
                }
            }
            _ => {}
        }
    }

    fn column_type(&self, expr: &Expr) -> Option<PgType> {
        Some(self.only.table.columns[self.only.column(expr)?].pg_type)
    }

    /// The type of a column, if it is one of integers.
    fn integer(&self, expr: &Expr) -> Option<PgType> {
        self.column_type(expr).filter(|of| matches!(of, PgType::Int2 | PgType::Int4 | PgType::Int8))
    }

    /// Puts a parameter of that type in the place of a quoted literal that is valid for it.
    fn replace_quoted(&mut self, expr: &mut Expr, of: PgType) {
        if let Expr::Value(value) = &*expr
            && let Value::SingleQuotedString(written) | Value::EscapedStringLiteral(written) =
                &value.value
            && let Some(parameter) = self.parameter(written, of)
        {
            *expr = parameter;
        }
    }

    /// Puts a parameter of that type in the place of an integer that fits it.
    fn replace(&mut self, expr: &mut Expr, of: PgType) {
        let (sign, digits) = match &*expr {
            Expr::UnaryOp { op: UnaryOperator::Minus, expr } => ("-", expr.as_ref()),
            other => ("", other),
        };
        let Expr::Value(value) = digits else { return };
        let Value::Number(digits, false) = &value.value else { return };
        if let Some(parameter) = self.parameter(&format!("{sign}{digits}"), of) {
            *expr = parameter;
        }
    }

    fn parameter(&mut self, written: &str, of: PgType) -> Option<Expr> {
        self.constants.values.push(text::parse(of, written, &SessionFormat::default()).ok()?);
        self.constants.types.push(of);
        Some(Expr::value(Value::Placeholder(format!("${}", self.constants.types.len()))))
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::{Bench, with_bench};

    use super::*;

    const TABLES: &str = "\
        create table t (k int primary key, n int, small smallint, big bigint, r real, s text); \
        insert into t values (1, 10, 1, 1, 1.5, 'a'), (2, 20, 2, null, 2.5, 'b'), (3, 30, 3, 3, 3, null)";

    fn general(bench: &Bench, sql: &str) -> Option<String> {
        let statement = bench.session.parse_one(sql).expect("parsed");
        let general = Parameterized::of(&bench.session.context.scope(), &statement)?;
        let values: Vec<_> =
            general.constants.values.iter().map(|value| format!("{value:?}")).collect();
        Some(format!("{} | {}", general.statement.sql(), values.join(", ")))
    }

    #[test]
    fn integers_beside_columns_are_taken_out() {
        with_bench(|mut b| async move {
            b.ok(TABLES).await;
            for (sql, expected) in [
                (
                    "update t set n = n + -7, s = 'b' where k = 5",
                    "UPDATE t SET n = n + $1, s = $2 WHERE k = $3 | Int32(-7), Utf8(\"b\"), Int32(5)",
                ),
                (
                    "select n + 1 from t as x where x.small < 3 and (big = 4 or r > 1) order by 1",
                    "SELECT n + 1 FROM t AS x WHERE x.small < $1 AND (big = $2 OR r > 1) ORDER BY 1 \
                     | Int16(3), Int64(4)",
                ),
                (
                    "delete from t where k between 5 and 9",
                    "DELETE FROM t WHERE k BETWEEN $1 AND $2 | Int32(5), Int32(9)",
                ),
            ] {
                assert_eq!(general(&b, sql).as_deref(), Some(expected), "{sql}");
            }
            for sql in [
                "select n from t where small = 40000",
                "select n from t where k > $1 and n = 1",
                "select t.n from t, t as u where t.k < 2",
                "with t as (select 1 as k) select k from t where k < 2",
                "insert into t values (1)",
                "select n from t group by n having n > 3",
            ] {
                assert_eq!(general(&b, sql), None, "{sql}");
            }
        });
    }

    #[test]
    fn they_mean_what_they_did() {
        with_bench(|mut b| async move {
            b.ok(TABLES).await;
            for (sql, expected) in [
                ("select k from t where n > 15 and small < 3", "[k]\n2"),
                ("select k from t where big >= 3 or n = 10 order by 1", "[k]\n1\n3"),
                ("update t set n = n - 5 where k = 2 returning n, n + 1 as m", "[n|m]\n15|16"),
                ("update t set n = n + 2147483647 where k = 2", "ERROR 22003"),
                ("update t set small = small + 1 where k between 1 and 2", "UPDATE 2"),
                ("select small from t where k < 3 order by k", "[small]\n2\n3"),
                ("delete from t where k <> 2", "DELETE 2"),
                ("select nothing from t where k < 3", "ERROR 42703"),
            ] {
                let answer = b.run(sql).await;
                assert!(answer.starts_with(expected), "{sql}: {answer}");
            }
        });
    }
}
