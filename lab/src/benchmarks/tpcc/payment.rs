//! Payment (clause 2.5): a customer pays at a district.

use async_trait::async_trait;

use super::customer::{Customer, Selection};
use super::data::money;
use super::profile::{Profile, Screen, first_row};
use super::{DISTRICTS, Tpcc};
use crate::benchmarks::common::values;
use crate::benchmarks::{Ended, Terminal};
use crate::client::ClientError;
use crate::rng::Chance;

#[derive(Debug)]
pub(super) struct Payment {
    warehouse: u64,
    district: u64,
    customer: Customer,
    /// In cents.
    amount: u64,
}

impl Payment {
    /// Clause 2.5.1.2: the district is random, and 15% of the customers are of another warehouse.
    pub fn draw(tpcc: &Tpcc, warehouse: u64, chance: &mut Chance) -> Self {
        let district = chance.between(1, DISTRICTS);
        let home = match chance.below(100) {
            0..15 if tpcc.warehouses > 1 => {
                (chance.other_warehouse(warehouse, tpcc.warehouses), chance.between(1, DISTRICTS))
            }
            _ => (warehouse, district),
        };
        let customer = Customer::draw(tpcc.sizes, home, chance);
        Self { warehouse, district, customer, amount: chance.between(100, 500_000) }
    }
}

#[async_trait]
impl Profile for Payment {
    async fn statements(&self, terminal: &mut dyn Terminal) -> Result<Screen, ClientError> {
        let Self { warehouse, district, customer, amount } = self;
        let (amount, c_w_id, c_d_id) = (money(*amount), customer.warehouse, customer.district);
        let c_id = customer.find(terminal).await?;
        let note = format!("{c_id} {c_d_id} {c_w_id} {district} {warehouse} {amount} ");
        let payer = terminal
            .run(
                "UPDATE customer SET c_balance = c_balance - $1::numeric(12,2), \
                 c_ytd_payment = c_ytd_payment + $1::numeric(12,2), c_payment_cnt = c_payment_cnt + 1, \
                 c_data = CASE WHEN c_credit = 'BC' THEN substr($2::text || c_data, 1, 500) ELSE c_data END \
                 WHERE c_w_id = $3 AND c_d_id = $4 AND c_id = $5 \
                 RETURNING c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip, \
                 c_phone, c_since, c_credit, c_credit_lim, c_discount, c_balance, \
                 CASE WHEN c_credit = 'BC' THEN substr(c_data, 1, 200) ELSE '' END",
                values![amount, note, c_w_id, c_d_id, c_id],
            )
            .await?;
        let payer = first_row::<15>(payer, "a customer")?;
        // The district and the warehouse are contended, so they are locked last.
        let updated = terminal
            .run(
                "UPDATE district SET d_ytd = d_ytd + $1::numeric(12,2) WHERE d_w_id = $2 AND d_id = $3 \
                 RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip",
                values![amount, warehouse, district],
            )
            .await?;
        let [d_name, d_address @ ..] = first_row::<6>(updated, "a district")?;
        let updated = terminal
            .run(
                "UPDATE warehouse SET w_ytd = w_ytd + $1::numeric(12,2) WHERE w_id = $2 \
                 RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip",
                values![amount, warehouse],
            )
            .await?;
        let [w_name, w_address @ ..] = first_row::<6>(updated, "a warehouse")?;
        let names = format!("{w_name}    {d_name}");
        let inserted = terminal
            .run(
                "INSERT INTO history (h_c_id, h_c_d_id, h_c_w_id, h_d_id, h_w_id, h_date, h_amount, h_data) \
                 VALUES ($1, $2, $3, $4, $5, now()::timestamp, $6, $7) RETURNING h_date",
                values![c_id, c_d_id, c_w_id, district, warehouse, amount, names],
            )
            .await?;
        let [entered] = first_row(inserted, "the inserted payment")?;
        let fields = [&[c_id.to_string(), entered][..], &w_address, &d_address, &payer].concat();
        Ok((Ended::Committed, fields.join("|")))
    }

    fn call(&self) -> (&'static str, Vec<String>) {
        let Self { warehouse, district, customer, amount } = self;
        let (sql, key) = match &customer.by {
            Selection::Number(number) => {
                ("CALL tpcc_payment($1, $2, $3, $4, $5, NULL, $6, NULL)", number.to_string())
            }
            Selection::LastName(name) => {
                ("CALL tpcc_payment($1, $2, $3, $4, NULL, $5, $6, NULL)", name.clone())
            }
        };
        let (c_w_id, c_d_id) = (customer.warehouse, customer.district);
        (sql, values![warehouse, district, c_w_id, c_d_id, key, money(*amount)].to_vec())
    }
}
