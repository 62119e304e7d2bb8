//! The fast path for point reads: `SELECT ... FROM t WHERE k = $1` with a whole primary key.
//!
//! Such a query goes from its syntax to its tablet without DataFusion, whose planning and execution
//! take several times as long as the read. Any other query takes the general path, even if only a
//! constant needs a cast. Both end in the same scan, with the same locks, timestamps and errors.

use std::sync::Arc;

use datafusion::common::ScalarValue;
use datafusion::sql::sqlparser::ast;
use futures::StreamExt;
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_parser::fold;
use meridian_sql_parser::inspect::is_basic;
use meridian_sql_parser::parameters::placeholder;
use meridian_sql_types::{ColumnDescription, PgType, SessionFormat, text};
use meridian_storage::KeyRange;

use super::answered;
use super::single_table::SingleTable;
use crate::context::{StatementContext, Survey};
use crate::error_mapping::QueryError;
use crate::exec::scan::Modes;
use crate::exec::scan::operator::{self, Scan, Visits};
use crate::exec::scan::provider::locate;
use crate::outcome::Outcome;
use crate::plan::{Parameters, Scope};

/// A row that a query asks for, and what of it.
pub(crate) struct Point {
    table: Arc<TableInfo>,
    key: Vec<u8>,
    projection: Vec<usize>,
    pub(crate) columns: Arc<[ColumnDescription]>,
}

impl Point {
    /// The row that a query reads, if it is of this kind.
    pub(crate) fn of(scope: &Scope, query: &ast::Query, parameters: &Parameters) -> Option<Self> {
        let ast::SetExpr::Select(select) = query.body.as_ref() else { return None };
        let condition = select.selection.as_ref()?;
        let [from] = select.from.as_slice() else { return None };
        if !is_basic(query, select) || scope.past.is_some() {
            return None;
        }
        let only = SingleTable::of(scope, from)?;
        let table = Arc::clone(&only.table);
        let reading = Reading { only: &only, parameters };
        let mut values = vec![None; table.primary_key.len()];
        reading.keys(condition, &mut values)?;
        let values: Vec<ScalarValue> = values.into_iter().collect::<Option<_>>()?;
        let (projection, columns) = reading.columns(&select.projection)?;
        let key = codec::row_codec(&table).ok()?.key_of(&values).ok()?;
        Some(Self { table, key, projection, columns })
    }

    /// Reads it.
    pub(super) async fn read(self, context: &StatementContext) -> Result<Outcome, QueryError> {
        let Self { table, key, projection, columns } = self;
        let tablets = context.tablets();
        let parts = locate(tablets.as_ref(), vec![KeyRange::point(key)]).await?;
        let survey = || Survey::of_parts(&parts);
        let statement = context.reading(survey, Modes::default(), context.lock_wait()).await?;
        let (filters, partial, limit) = (Vec::new(), None, None);
        let scan = Scan { table, parts, projection, filters, partial, limit, reverse: false };
        let batches = operator::read(scan, Arc::clone(tablets), statement, Visits::default());
        answered(context, columns, batches.boxed()).await
    }
}

/// What the parts of a query mean.
struct Reading<'q> {
    only: &'q SingleTable,
    parameters: &'q Parameters,
}

impl Reading<'_> {
    /// Takes a condition apart into the values of the key's columns, each said once.
    fn keys(&self, condition: &ast::Expr, values: &mut [Option<ScalarValue>]) -> Option<()> {
        match condition {
            ast::Expr::Nested(inner) => self.keys(inner, values),
            ast::Expr::BinaryOp { left, op: ast::BinaryOperator::And, right } => {
                self.keys(left, values)?;
                self.keys(right, values)
            }
            ast::Expr::BinaryOp { left, op: ast::BinaryOperator::Eq, right } => {
                let (position, table) = (self.only.column(left)?, &self.only.table);
                let place = table.primary_key.iter().position(|&key| key == position)?;
                let value = self.value(right, table.columns[position].pg_type)?;
                values[place].replace(value).is_none().then_some(())
            }
            _ => None,
        }
    }

    /// A constant or parameter that is of this type as it stands, and isn't NULL.
    fn value(&self, expr: &ast::Expr, of: PgType) -> Option<ScalarValue> {
        let of = exact(of)?;
        if let Some(number) = placeholder(expr) {
            let value = self.parameters.values.get(number)?;
            let fits = self.parameters.types.get(number).copied().and_then(exact) == Some(of);
            return (fits && !value.is_null()).then(|| value.clone());
        }
        let ast::Expr::Value(value) = expr else { return None };
        let text = match &value.value {
            ast::Value::Number(digits, false) if of.is_number() => digits,
            // It has no type before it meets its column.
            ast::Value::SingleQuotedString(text) => text,
            _ => return None,
        };
        text::parse(of, text, &SessionFormat::default()).ok()
    }

    /// What the select list asks for, if that is columns.
    fn columns(&self, items: &[ast::SelectItem]) -> Option<(Vec<usize>, Arc<[ColumnDescription]>)> {
        let mut found = Vec::with_capacity(items.len());
        for item in items {
            match item {
                ast::SelectItem::UnnamedExpr(expr) => found.push((self.only.column(expr)?, None)),
                ast::SelectItem::ExprWithAlias { expr, alias } => {
                    found.push((self.only.column(expr)?, Some(fold(alias))));
                }
                ast::SelectItem::Wildcard(options)
                    if *options == ast::WildcardAdditionalOptions::default() =>
                {
                    found.extend((0..self.only.table.shown()).map(|position| (position, None)));
                }
                _ => return None,
            }
        }
        let projection: Vec<usize> = found.iter().map(|(position, _)| *position).collect();
        // A scan reads a column once.
        let twice = (1..projection.len()).any(|n| projection[..n].contains(&projection[n]));
        let describe = |(position, alias): (usize, Option<String>)| {
            let column = &self.only.table.columns[position];
            ColumnDescription::new(alias.unwrap_or_else(|| column.name.clone()), column.pg_type)
        };
        let columns = found.into_iter().map(describe).collect();
        (!twice && !projection.is_empty()).then_some((projection, columns))
    }
}

/// The type, without a length, if two of its values are equal only where their keys are the same bytes.
fn exact(of: PgType) -> Option<PgType> {
    match of {
        PgType::Text | PgType::Varchar(_) => Some(PgType::Text),
        PgType::Int2 | PgType::Int4 | PgType::Int8 | PgType::Uuid | PgType::Bool => Some(of),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use crate::tests::{Bench, run_with, with_bench};
    use meridian_sql_parser::parse_query;

    use super::*;

    const TABLES: &str = "\
        create table t (a int, b text, c bigint, d varchar(5), e numeric(6, 2), f timestamptz, \
            primary key (a, b)); \
        insert into t values (1, 'x', 7, 'seven', 1.5, 'epoch'), (1, 'y', null, null, null, null); \
        create table hidden (v int); insert into hidden values (1)";

    fn is_short(bench: &Bench, sql: &str) -> bool {
        let query = parse_query(sql).expect("a query");
        Point::of(&bench.session.context.scope(), &query, &Parameters::default()).is_some()
    }

    async fn described(bench: &Bench, sql: &str) -> Arc<[ColumnDescription]> {
        let statement = bench.session.parse_one(sql).expect("parsed");
        let prepared = bench.session.prepare(&statement, &[]).await.expect("prepared");
        Arc::clone(prepared.columns().expect("rows"))
    }

    #[test]
    fn the_short_way_answers_what_the_long_one_does() {
        with_bench(|mut b| async move {
            b.ok(TABLES).await;
            for short in [
                "select * from t where a = 1 and b = 'x'",
                "select c, e, a from t where b = 'y' and a = 1",
                "select T.\"c\" as z, f from t where (t.a = 1) and (b = 'x')",
                "select x.d as \"D\" from t as x where x.a = 01 and x.b = 'x'",
                "select d from t where a = 1 and b = 'nothing'",
                "select c from t where a = '1' and b = 'x'",
            ] {
                let long = format!("{short} and 1 = 1");
                assert!(is_short(&b, short) && !is_short(&b, &long), "{short}");
                assert_eq!(b.ok(short).await, b.ok(&long).await, "{short}");
                assert_eq!(described(&b, short).await, described(&b, &long).await, "{short}");
            }
        });
    }

    /// An answer without its heading.
    fn rows(answer: &str) -> &str {
        answer.split_once('\n').map_or("", |(_, rows)| rows)
    }

    #[test]
    fn whatever_else_there_is_goes_the_long_way() {
        with_bench(|mut b| async move {
            b.ok(TABLES).await;
            for (long, expected) in [
                ("select c from t where a = 1", "7\nnull"),
                ("select c from t where a = 1 and b = 'x' and a = 2", ""),
                ("select c from t where a = 1 and b = 'x' and c = 8", ""),
                ("select c from t where a = 1 or b = 'x'", "7\nnull"),
                ("select c from t where a = 1.0 and b = 'x'", "7"),
                ("select c from t where a = 9999999999 and b = 'x'", ""),
                ("select c from t where a = 1 and b = null", ""),
                ("select c from t where a = 1e0 and b = 'x'", "7"),
                ("select c + 1 from t where a = 1 and b = 'x'", "8"),
                ("select c, c from t where a = 1 and b = 'x'", "7|7"),
                ("select count(*) from t where a = 1 and b = 'x'", "1"),
                ("select c from t where a = 1 and b = 'x' limit 0", ""),
                ("select z from t x (z, b, c, d, e, f) where z = 1 and b = 'x'", "1"),
                ("select u.c from t, t as u where t.a = 1 and t.b = 'x' limit 1", "7"),
                ("select 1 from hidden where v = 1", "1"),
            ] {
                assert!(!is_short(&b, long), "{long}");
                assert_eq!(rows(&b.ok(long).await), expected, "{long}");
            }
        });
    }

    #[test]
    fn parameters_are_values_of_their_columns_types() {
        with_bench(|mut b| async move {
            b.ok(TABLES).await;
            let sql = "select c from t where a = $1 and b = $2";
            let query = parse_query(sql).expect("a query");
            for (a, of, expected, short) in [
                (ScalarValue::Int32(Some(1)), PgType::Int4, "7", true),
                (ScalarValue::Int64(Some(1)), PgType::Int8, "7", false),
                (ScalarValue::Int32(None), PgType::Int4, "", false),
            ] {
                let (types, values) = (vec![of, PgType::Text], vec![a, "x".into()]);
                let parameters = Parameters { types: types.clone(), values: values.clone() };
                let point = Point::of(&b.session.context.scope(), &query, &parameters);
                assert_eq!(point.is_some(), short, "{parameters:?}");
                let types: Vec<_> = types.into_iter().map(Some).collect();
                let answer = run_with(&mut b.session, sql, &types, values).await;
                assert_eq!(rows(&answer), expected);
            }
        });
    }
}
