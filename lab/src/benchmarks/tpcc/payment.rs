//! A payment (clause 2.5), and how a customer is found (2.5.1.2).

use async_trait::async_trait;

use super::data::money;
use super::new_order::{another, only};
use super::procedures::{Call, Procedure};
use super::{TERMINALS, Tpcc};
use crate::benchmarks::common::values;
use crate::benchmarks::{Ended, Task, Terminal};
use crate::client::ClientError;
use crate::rng::Chance;

/// Who it is: six of ten only tell their last name.
#[derive(Debug)]
pub(super) struct Who {
    pub warehouse: u64,
    pub district: u64,
    pub named: Result<u64, String>,
}

impl Who {
    pub fn draw(of: &Tpcc, (warehouse, district): (u64, u64), chance: &mut Chance) -> Self {
        let named = match chance.below(100) {
            0..60 => Err(chance.last_name(of.sizes)),
            _ => Ok(chance.customer(of.sizes)),
        };
        Self { warehouse, district, named }
    }

    /// The customer's number: of several of one name the one in the middle, by first names.
    pub async fn find(&self, terminal: &mut dyn Terminal) -> Result<u64, ClientError> {
        let Self { warehouse, district, named } = self;
        let name = match named {
            Ok(number) => return Ok(*number),
            Err(name) => name,
        };
        let found = terminal
            .run(
                "SELECT c_id FROM customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $3 ORDER BY c_first",
                values![warehouse, district, name],
            )
            .await?;
        let numbers = found.numbers::<u64, 1>()?;
        let middle = numbers.get(numbers.len().div_ceil(2).saturating_sub(1));
        let none = || ClientError::new("XX001", &format!("there is no customer {name}"));
        middle.map(|[number]| *number).ok_or_else(none)
    }
}

/// What is entered.
#[derive(Debug)]
pub(super) struct Payment {
    warehouse: u64,
    district: u64,
    who: Who,
    amount: u64,
}

impl Payment {
    pub fn draw(of: &Tpcc, (warehouse, district): (u64, u64), chance: &mut Chance) -> Self {
        // 15 of a hundred pay elsewhere.
        let home = match chance.below(100) {
            0..15 if of.warehouses > 1 => {
                (another(warehouse, of.warehouses, chance), chance.between(1, TERMINALS))
            }
            _ => (warehouse, district),
        };
        let who = Who::draw(of, home, chance);
        Self { warehouse, district, who, amount: chance.between(100, 500_000) }
    }
}

impl Procedure for Payment {
    fn call(&self) -> Call {
        let Self { warehouse, district, who, amount } = self;
        let (home, of, amount) = (who.warehouse, who.district, money(*amount));
        let (sql, who) = match &who.named {
            Err(name) => ("CALL tpcc_payment($1, $2, $3, $4, $5, $6, NULL, NULL)", name.clone()),
            Ok(number) => {
                ("CALL tpcc_payment($1, $2, $3, $4, NULL, $6, $5, NULL)", number.to_string())
            }
        };
        Call { sql, values: values![warehouse, district, home, of, who, amount].to_vec() }
    }
}

#[async_trait]
impl Task for Payment {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        let Self { warehouse, district, who, amount } = self;
        let (amount, home, of) = (money(*amount), who.warehouse, who.district);
        terminal.execute("BEGIN").await?;
        let customer = who.find(terminal).await?;
        let note = format!("{customer} {of} {home} {district} {warehouse} {amount} ");
        let paid = terminal
            .run(
                "UPDATE customer SET c_balance = c_balance - $1::numeric(12,2), \
                 c_ytd_payment = c_ytd_payment + $1::numeric(12,2), c_payment_cnt = c_payment_cnt + 1, \
                 c_data = CASE WHEN c_credit = 'BC' THEN substr($2::text || c_data, 1, 500) ELSE c_data END \
                 WHERE c_w_id = $3 AND c_d_id = $4 AND c_id = $5 \
                 RETURNING c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip, c_phone, \
                 c_since, c_credit, c_credit_lim, c_discount, c_balance",
                values![amount, note, home, of, customer],
            )
            .await?;
        only(paid, "a customer")?;
        let district_name = terminal
            .run(
                "UPDATE district SET d_ytd = d_ytd + $1::numeric(12,2) WHERE d_w_id = $2 AND d_id = $3 \
                 RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip",
                values![amount, warehouse, district],
            )
            .await?;
        let district_name = only(district_name, "a district")?.swap_remove(0);
        let name = terminal
            .run(
                "UPDATE warehouse SET w_ytd = w_ytd + $1::numeric(12,2) WHERE w_id = $2 \
                 RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip",
                values![amount, warehouse],
            )
            .await?;
        let name = only(name, "a warehouse")?.swap_remove(0);
        terminal
            .run(
                "INSERT INTO history (h_c_id, h_c_d_id, h_c_w_id, h_d_id, h_w_id, h_date, h_amount, h_data) \
                 VALUES ($1, $2, $3, $4, $5, now()::timestamp, $6, $7)",
                values![customer, of, home, district, warehouse, amount, format!("{name}    {district_name}")],
            )
            .await?;
        terminal.execute("COMMIT").await?;
        Ok(Ended::Committed)
    }
}
