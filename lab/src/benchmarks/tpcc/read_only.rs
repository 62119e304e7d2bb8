//! The read-only transactions: Order-Status (clause 2.6) and Stock-Level (2.8).

use async_trait::async_trait;

use super::customer::{Customer, Selection};
use super::profile::{Profile, Screen, first_row, rows, units};
use super::{DISTRICTS, Sizes};
use crate::benchmarks::common::values;
use crate::benchmarks::{Ended, Terminal};
use crate::client::ClientError;
use crate::rng::Chance;

#[derive(Debug)]
pub(super) struct OrderStatus(Customer);

impl OrderStatus {
    pub fn draw(sizes: Sizes, warehouse: u64, chance: &mut Chance) -> Self {
        let district = chance.between(1, DISTRICTS);
        Self(Customer::draw(sizes, (warehouse, district), chance))
    }
}

#[async_trait]
impl Profile for OrderStatus {
    const READ_ONLY: bool = true;

    async fn statements(&self, terminal: &mut dyn Terminal) -> Result<Screen, ClientError> {
        let Customer { warehouse, district, .. } = &self.0;
        let customer = self.0.find(terminal).await?;
        let buyer = terminal
            .run(
                "SELECT c_first, c_middle, c_last, c_balance FROM customer \
                 WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3",
                values![warehouse, district, customer],
            )
            .await?;
        let buyer = first_row::<4>(buyer, "a customer")?.join("|");
        let latest = terminal
            .run(
                "SELECT o_id, o_entry_d, o_carrier_id FROM orders \
                 WHERE o_w_id = $1 AND o_d_id = $2 AND o_c_id = $3 ORDER BY o_id DESC LIMIT 1",
                values![warehouse, district, customer],
            )
            .await?;
        let [order, entered, carrier] = first_row(latest, "an order")?;
        let lines = terminal
            .run(
                "SELECT ol_supply_w_id, ol_i_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line \
                 WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3 ORDER BY ol_number",
                values![warehouse, district, order],
            )
            .await?;
        let mut screen = vec![format!("{customer}|{buyer}|{order}|{entered}|{carrier}")];
        screen.extend(rows::<5>(lines)?.iter().map(|line| line.join("|")));
        Ok((Ended::Committed, screen.join("\n")))
    }

    fn call(&self) -> (&'static str, Vec<String>) {
        let Customer { warehouse, district, by } = &self.0;
        let (sql, key) = match by {
            Selection::Number(number) => {
                ("CALL tpcc_order_status($1, $2, $3, NULL, NULL)", number.to_string())
            }
            Selection::LastName(name) => {
                ("CALL tpcc_order_status($1, $2, NULL, $3, NULL)", name.clone())
            }
        };
        (sql, values![warehouse, district, key].to_vec())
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

#[async_trait]
impl Profile for StockLevel {
    const READ_ONLY: bool = true;

    async fn statements(&self, terminal: &mut dyn Terminal) -> Result<Screen, ClientError> {
        let Self { warehouse, district, threshold } = self;
        let sql = "SELECT d_next_o_id FROM district WHERE d_w_id = $1 AND d_id = $2";
        let [next] =
            first_row(terminal.run(sql, values![warehouse, district]).await?, "a district")?;
        let low = terminal
            .run(
                "SELECT count(DISTINCT s_i_id) FROM order_line JOIN stock ON s_w_id = ol_w_id AND s_i_id = ol_i_id \
                 WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id >= $3 AND ol_o_id < $4 AND s_w_id = $1 \
                 AND s_quantity < $5",
                values![warehouse, district, units(&next)?.saturating_sub(20), next, threshold],
            )
            .await?;
        let [low] = first_row(low, "the count of low stock")?;
        Ok((Ended::Committed, low))
    }

    fn call(&self) -> (&'static str, Vec<String>) {
        let Self { warehouse, district, threshold } = self;
        let values = values![warehouse, district, threshold];
        ("CALL tpcc_stock_level($1, $2, $3, NULL)", values.to_vec())
    }
}
