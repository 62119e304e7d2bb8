//! The stored procedures, one for each transaction type.

/// In the order of `procedures.sql`.
const NAMES: [&str; 5] =
    ["tpcc_new_order", "tpcc_payment", "tpcc_order_status", "tpcc_delivery", "tpcc_stock_level"];

/// The statements that create the procedures, in place of any that have their names.
#[must_use]
pub fn procedures() -> Vec<String> {
    // CREATE OR REPLACE cannot change the arguments.
    let drops = NAMES.iter().map(|name| format!("DROP PROCEDURE IF EXISTS {name}"));
    let definitions = include_str!("procedures.sql").trim().split_inclusive("END $$;");
    drops.chain(definitions.map(|definition| definition.trim().to_owned())).collect()
}
