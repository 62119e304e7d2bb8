//! EXPLAIN (FORMAT JSON), with PostgreSQL's names for the fields that both have.

use datafusion::physical_plan::{ExecutionPlan, displayable};
use meridian_sql_catalog::TableInfo;
use serde_json::{Map, Value, json};

use super::{actual, details, shown_inputs};
use crate::exec::scan::ScanExec;
use crate::exec::scan::operator::kind;
use crate::tablets::Tablets;

/// A node of the plan with all below it.
pub(super) fn node(tablets: &dyn Tablets, plan: &dyn ExecutionPlan, analyzed: bool) -> Value {
    let mut node = Map::new();
    if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        let table = &scan.scan().table;
        node.insert("Node Type".to_owned(), kind(scan).into());
        if let Some((path, _)) = scan.index() {
            node.insert("Index Name".to_owned(), path.index.name.clone().into());
        }
        let direction = if scan.scan().reverse { "Backward" } else { "Forward" };
        node.insert("Scan Direction".to_owned(), direction.into());
        relation(&mut node, table);
        let mut lines = details(tablets, scan);
        if analyzed {
            lines.extend(actual(tablets, scan));
        }
        let lines: Vec<_> = lines.iter().map(|line| line.trim()).collect();
        node.insert("Details".to_owned(), lines.into());
        return Value::Object(node);
    }
    let line = displayable(plan).one_line().to_string().replace('\u{1}', "#");
    node.insert("Node Type".to_owned(), plan.name().into());
    node.insert("Details".to_owned(), vec![line.trim()].into());
    below(&mut node, shown_inputs(plan).map(|child| self::node(tablets, child, analyzed)));
    Value::Object(node)
}

/// What a write does with the rows of its reading part, and which tablets all of that has visited.
pub(super) fn write(
    operation: &str,
    table: &TableInfo,
    visits: Option<String>,
    reading: Option<Value>,
) -> Value {
    let mut node = Map::new();
    node.insert("Node Type".to_owned(), "ModifyTable".into());
    node.insert("Operation".to_owned(), operation.into());
    relation(&mut node, table);
    node.extend(visits.map(|visits| ("Details".to_owned(), vec![visits].into())));
    below(&mut node, reading.into_iter());
    Value::Object(node)
}

/// All of it, with what carrying it out came to: rows, and milliseconds.
pub(super) fn document(
    plan: Value,
    locking: Option<String>,
    carried_out: Option<(u64, f64)>,
) -> String {
    let mut document = json!({ "Plan": plan });
    if let Some(locking) = locking {
        document["Lock Rows"] = locking.into();
    }
    if let Some((rows, millis)) = carried_out {
        document["Actual Rows"] = rows.into();
        document["Execution Time"] = json!((millis * 1_000.0).round() / 1_000.0);
    }
    format!("{:#}", Value::Array(vec![document]))
}

fn relation(node: &mut Map<String, Value>, table: &TableInfo) {
    node.insert("Schema".to_owned(), table.schema.clone().into());
    node.insert("Relation Name".to_owned(), table.name.clone().into());
}

fn below(node: &mut Map<String, Value>, plans: impl Iterator<Item = Value>) {
    let plans: Vec<_> = plans.collect();
    if !plans.is_empty() {
        node.insert("Plans".to_owned(), plans.into());
    }
}
