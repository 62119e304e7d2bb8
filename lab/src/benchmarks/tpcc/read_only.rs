//! The read-only transactions: Order-Status (clause 2.6) and Stock-Level (2.8).

use async_trait::async_trait;

use super::new_order::only;
use super::payment::Who;
use super::procedures::{Call, Procedure};
use super::{TERMINALS, Tpcc};
use crate::benchmarks::common::values;
use crate::benchmarks::{Ended, Task, Terminal};
use crate::client::ClientError;
use crate::rng::Chance;

#[derive(Debug)]
pub(super) struct OrderStatus(Who);

impl OrderStatus {
    pub fn draw(of: &Tpcc, warehouse: u64, chance: &mut Chance) -> Self {
        let district = chance.between(1, TERMINALS);
        Self(Who::draw(of, (warehouse, district), chance))
    }
}

impl Procedure for OrderStatus {
    fn call(&self) -> Call {
        let Who { warehouse, district, named } = &self.0;
        let (sql, who) = match named {
            Err(name) => {
                ("CALL tpcc_order_status($1, $2, $3, NULL, NULL, NULL, NULL)", name.clone())
            }
            Ok(number) => {
                ("CALL tpcc_order_status($1, $2, NULL, $3, NULL, NULL, NULL)", number.to_string())
            }
        };
        Call { sql, values: values![warehouse, district, who].to_vec() }
    }
}

#[async_trait]
impl Task for OrderStatus {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        let Who { warehouse, district, .. } = &self.0;
        terminal.execute("BEGIN READ ONLY").await?;
        let customer = self.0.find(terminal).await?;
        let found = terminal
            .run(
                "SELECT c_balance, c_first, c_middle, c_last FROM customer \
                 WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3",
                values![warehouse, district, customer],
            )
            .await?;
        only(found, "a customer")?;
        let last = terminal
            .run(
                "SELECT o_id, o_entry_d, o_carrier_id FROM orders \
                 WHERE o_w_id = $1 AND o_d_id = $2 AND o_c_id = $3 ORDER BY o_id DESC LIMIT 1",
                values![warehouse, district, customer],
            )
            .await?;
        let order = only(last, "an order")?.swap_remove(0);
        terminal
            .run(
                "SELECT ol_i_id, ol_supply_w_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line \
                 WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3",
                values![warehouse, district, order],
            )
            .await?;
        terminal.execute("COMMIT").await?;
        Ok(Ended::Committed)
    }
}

#[derive(Debug)]
pub(super) struct StockLevel {
    warehouse: u64,
    district: u64,
    threshold: u64,
}

impl StockLevel {
    pub fn draw((warehouse, district): (u64, u64), chance: &mut Chance) -> Self {
        Self { warehouse, district, threshold: chance.between(10, 20) }
    }
}

impl Procedure for StockLevel {
    fn call(&self) -> Call {
        let Self { warehouse, district, threshold } = self;
        let values = values![warehouse, district, threshold].to_vec();
        Call { sql: "CALL tpcc_stock_level($1, $2, $3, NULL)", values }
    }
}

#[async_trait]
impl Task for StockLevel {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        let Self { warehouse, district, threshold } = self;
        terminal.execute("BEGIN READ ONLY").await?;
        let next = terminal
            .run(
                "SELECT d_next_o_id FROM district WHERE d_w_id = $1 AND d_id = $2",
                values![warehouse, district],
            )
            .await?;
        let next = next.numbers::<u64, 1>()?.first().map_or(0, |[next]| *next);
        terminal
            .run(
                "SELECT count(DISTINCT s_i_id) FROM order_line JOIN stock ON s_w_id = ol_w_id AND s_i_id = ol_i_id \
                 WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id >= $3 AND ol_o_id < $4 AND s_w_id = $1 \
                 AND s_quantity < $5",
                values![warehouse, district, next.saturating_sub(20), next, threshold],
            )
            .await?;
        terminal.execute("COMMIT").await?;
        Ok(Ended::Committed)
    }
}
