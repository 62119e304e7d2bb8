//! A delivery (clause 2.7): the oldest new order of each district.

use async_trait::async_trait;

use super::TERMINALS;
use super::new_order::only;
use super::procedures::{Call, Procedure};
use crate::benchmarks::common::values;
use crate::benchmarks::{Ended, Task, Terminal};
use crate::client::ClientError;
use crate::rng::Chance;

#[derive(Debug)]
pub struct Delivery {
    warehouse: u64,
    carrier: u64,
}

impl Delivery {
    pub fn draw(warehouse: u64, chance: &mut Chance) -> Self {
        Self { warehouse, carrier: chance.between(1, 10) }
    }
}

impl Procedure for Delivery {
    fn call(&self) -> Call {
        let values = values![self.warehouse, self.carrier].to_vec();
        Call { sql: "CALL tpcc_delivery($1, $2, NULL)", values }
    }
}

#[async_trait]
impl Task for Delivery {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        let Self { warehouse, carrier } = self;
        terminal.execute("BEGIN").await?;
        for district in 1..=TERMINALS {
            let oldest = terminal
                .run(
                    "SELECT no_o_id FROM new_order WHERE no_w_id = $1 AND no_d_id = $2 \
                     ORDER BY no_o_id LIMIT 1 FOR UPDATE",
                    values![warehouse, district],
                )
                .await?;
            let Some([order]) = oldest.numbers::<u64, 1>()?.first().copied() else { continue };
            terminal
                .run(
                    "DELETE FROM new_order WHERE no_w_id = $1 AND no_d_id = $2 AND no_o_id = $3",
                    values![warehouse, district, order],
                )
                .await?;
            let customer = terminal
                .run(
                    "UPDATE orders SET o_carrier_id = $1 WHERE o_w_id = $2 AND o_d_id = $3 AND o_id = $4 \
                     RETURNING o_c_id",
                    values![carrier, warehouse, district, order],
                )
                .await?;
            let customer = only(customer, "an order")?.swap_remove(0);
            let lines = terminal
                .run(
                    "UPDATE order_line SET ol_delivery_d = now()::timestamp \
                     WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3 RETURNING ol_amount",
                    values![warehouse, district, order],
                )
                .await?;
            let cents = |row: &Vec<Option<String>>| {
                row.first()?.as_deref()?.replace('.', "").parse::<u64>().ok()
            };
            let amount = super::data::money(lines.rows.iter().filter_map(cents).sum());
            terminal
                .run(
                    "UPDATE customer SET c_balance = c_balance + $1::numeric(12,2), \
                     c_delivery_cnt = c_delivery_cnt + 1 WHERE c_w_id = $2 AND c_d_id = $3 AND c_id = $4",
                    values![amount, warehouse, district, customer],
                )
                .await?;
        }
        terminal.execute("COMMIT").await?;
        Ok(Ended::Committed)
    }
}
