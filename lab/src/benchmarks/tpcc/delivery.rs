//! Delivery (clause 2.7): delivers the oldest new order of each district.

use async_trait::async_trait;

use super::DISTRICTS;
use super::data::money;
use super::profile::{Profile, Screen, first_row, rows, units};
use crate::benchmarks::common::values;
use crate::benchmarks::{Ended, Terminal};
use crate::client::ClientError;
use crate::rng::Chance;

#[derive(Debug)]
pub(super) struct Delivery {
    warehouse: u64,
    carrier: u64,
}

impl Delivery {
    pub fn draw(warehouse: u64, chance: &mut Chance) -> Self {
        Self { warehouse, carrier: chance.between(1, 10) }
    }
}

#[async_trait]
impl Profile for Delivery {
    async fn statements(&self, terminal: &mut dyn Terminal) -> Result<Screen, ClientError> {
        let Self { warehouse, carrier } = self;
        let mut screen = vec![format!("{warehouse}|{carrier}")];
        for district in 1..=DISTRICTS {
            let oldest = terminal
                .run(
                    "SELECT no_o_id FROM new_order WHERE no_w_id = $1 AND no_d_id = $2 \
                     ORDER BY no_o_id LIMIT 1 FOR UPDATE",
                    values![warehouse, district],
                )
                .await?;
            let Some([order]) = rows(oldest)?.pop() else { continue };
            terminal
                .run(
                    "DELETE FROM new_order WHERE no_w_id = $1 AND no_d_id = $2 AND no_o_id = $3",
                    values![warehouse, district, order],
                )
                .await?;
            let updated = terminal
                .run(
                    "UPDATE orders SET o_carrier_id = $1 WHERE o_w_id = $2 AND o_d_id = $3 AND o_id = $4 \
                     RETURNING o_c_id",
                    values![carrier, warehouse, district, order],
                )
                .await?;
            let [customer] = first_row(updated, "an order")?;
            let lines = terminal
                .run(
                    "UPDATE order_line SET ol_delivery_d = now()::timestamp \
                     WHERE ol_w_id = $1 AND ol_d_id = $2 AND ol_o_id = $3 RETURNING ol_amount",
                    values![warehouse, district, order],
                )
                .await?;
            let cents = rows(lines)?.iter().map(|[amount]| units(amount)).sum::<Result<_, _>>()?;
            terminal
                .run(
                    "UPDATE customer SET c_balance = c_balance + $1::numeric(12,2), \
                     c_delivery_cnt = c_delivery_cnt + 1 WHERE c_w_id = $2 AND c_d_id = $3 AND c_id = $4",
                    values![money(cents), warehouse, district, customer],
                )
                .await?;
            screen.push(format!("{district}|{order}"));
        }
        Ok((Ended::Committed, screen.join("\n")))
    }

    fn call(&self) -> (&'static str, Vec<String>) {
        ("CALL tpcc_delivery($1, $2, NULL)", values![self.warehouse, self.carrier].to_vec())
    }
}
