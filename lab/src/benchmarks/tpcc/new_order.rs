//! A new order (clause 2.4): five to fifteen items of a customer, taken from stock.

use async_trait::async_trait;

use super::data::money;
use super::procedures::{Call, Procedure};
use super::{TERMINALS, Tpcc};
use crate::benchmarks::common::values;
use crate::benchmarks::{Ended, Task, Terminal};
use crate::client::ClientError;
use crate::rng::Chance;

#[derive(Debug)]
struct Line {
    item: u64,
    /// The warehouse that has it.
    from: u64,
    quantity: u64,
}

/// What is entered.
#[derive(Debug)]
pub(super) struct NewOrder {
    warehouse: u64,
    district: u64,
    customer: u64,
    lines: Vec<Line>,
}

impl NewOrder {
    pub fn draw(of: &Tpcc, warehouse: u64, chance: &mut Chance) -> Self {
        let count = chance.between(5, 15);
        let mut lines: Vec<Line> = (0..count)
            .map(|_| {
                let elsewhere = of.warehouses > 1 && chance.share() < of.remote;
                let from = match elsewhere {
                    true => another(warehouse, of.warehouses, chance),
                    false => warehouse,
                };
                Line { item: chance.item(of.sizes), from, quantity: chance.between(1, 10) }
            })
            .collect();
        // One in a hundred has an item that there isn't.
        if chance.below(100) == 0
            && let Some(last) = lines.last_mut()
        {
            last.item = of.sizes.items + 1;
        }
        // All lock in one order.
        lines.sort_by_key(|line| (line.from, line.item));
        let (district, customer) = (chance.between(1, TERMINALS), chance.customer(of.sizes));
        Self { warehouse, district, customer, lines }
    }
}

/// A warehouse that isn't this one.
pub(super) fn another(warehouse: u64, of: u64, chance: &mut Chance) -> u64 {
    let other = chance.between(1, of - 1);
    if other >= warehouse { other + 1 } else { other }
}

fn missing(what: &str) -> ClientError {
    ClientError::new("XX001", &format!("{what} is missing"))
}

/// One row's columns; what it is, if there is none.
pub(super) fn only(reply: crate::client::Reply, what: &str) -> Result<Vec<String>, ClientError> {
    let row = reply.rows.into_iter().next().ok_or_else(|| missing(what))?;
    Ok(row.into_iter().map(Option::unwrap_or_default).collect())
}

impl Procedure for NewOrder {
    fn call(&self) -> Call {
        let Self { warehouse, district, customer, lines } = self;
        let list = |of: fn(&Line) -> u64| {
            let values: Vec<_> = lines.iter().map(|line| of(line).to_string()).collect();
            format!("{{{}}}", values.join(","))
        };
        let (items, from) = (list(|line| line.item), list(|line| line.from));
        let quantities = list(|line| line.quantity);
        let sql = "CALL tpcc_new_order($1, $2, $3, $4, $5, $6, NULL)";
        let values = values![warehouse, district, customer, items, from, quantities].to_vec();
        Call { sql, values }
    }
}

#[async_trait]
impl Task for NewOrder {
    async fn attempt(&self, terminal: &mut dyn Terminal) -> Result<Ended, ClientError> {
        let Self { warehouse, district, customer, lines } = self;
        terminal.execute("BEGIN").await?;
        let found = terminal
            .run(
                "SELECT c_discount, c_last, c_credit FROM customer \
                 WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3",
                values![warehouse, district, customer],
            )
            .await?;
        only(found, "a customer")?;
        let mut items: Vec<_> = lines.iter().map(|line| line.item.to_string()).collect();
        items.sort_unstable();
        items.dedup();
        let list = format!("{{{}}}", items.join(","));
        let found = terminal
            .run(
                "SELECT i_id, i_price, i_name, i_data FROM item WHERE i_id = ANY ($1::int[])",
                &[list],
            )
            .await?;
        if found.rows.len() < items.len() {
            terminal.execute("ROLLBACK").await?;
            return Ok(Ended::RolledBack);
        }
        let price = |item: u64| {
            let row = found.rows.iter().find(|row| row[0].as_deref() == Some(&item.to_string()))?;
            row[1].as_deref()?.replace('.', "").parse::<u64>().ok()
        };
        let mut entered = Vec::new();
        for (number, line) in (1..).zip(lines) {
            let remote = u8::from(line.from != *warehouse);
            let sql = format!(
                "UPDATE stock SET s_quantity = CASE WHEN s_quantity >= $1::int + 10 THEN s_quantity - $1::int \
                 ELSE s_quantity - $1::int + 91 END, s_ytd = s_ytd + $1::int, s_order_cnt = s_order_cnt + 1, \
                 s_remote_cnt = s_remote_cnt + $2::int WHERE s_w_id = $3 AND s_i_id = $4 \
                 RETURNING s_dist_{district:02}, s_data"
            );
            let taken =
                terminal.run(&sql, values![line.quantity, remote, line.from, line.item]).await?;
            let stock = only(taken, "an item in stock")?;
            let amount = line.quantity * price(line.item).ok_or_else(|| missing("a price"))?;
            entered.push((number, line, money(amount), stock[0].clone()));
        }
        let next = terminal
            .run(
                "UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = $1 AND d_id = $2 \
                 RETURNING d_next_o_id - 1, d_tax",
                values![warehouse, district],
            )
            .await?;
        let order = only(next, "a district")?.swap_remove(0);
        terminal.run("SELECT w_tax FROM warehouse WHERE w_id = $1", values![warehouse]).await?;
        let local = u8::from(lines.iter().all(|line| line.from == *warehouse));
        terminal
            .run(
                "INSERT INTO orders (o_id, o_d_id, o_w_id, o_c_id, o_entry_d, o_ol_cnt, o_all_local) \
                 VALUES ($1, $2, $3, $4, now()::timestamp, $5, $6)",
                values![order, district, warehouse, customer, lines.len(), local],
            )
            .await?;
        terminal
            .run(
                "INSERT INTO new_order (no_o_id, no_d_id, no_w_id) VALUES ($1, $2, $3)",
                values![order, district, warehouse],
            )
            .await?;
        let mut values = values![order, district, warehouse].to_vec();
        let mut rows = Vec::new();
        for (number, line, amount, info) in entered {
            let at = values.len();
            let places: Vec<_> = (at + 1..=at + 6).map(|place| format!("${place}")).collect();
            rows.push(format!("($1, $2, $3, {})", places.join(", ")));
            values.extend_from_slice(values![
                number,
                line.item,
                line.from,
                line.quantity,
                amount,
                info
            ]);
        }
        let sql = format!(
            "INSERT INTO order_line (ol_o_id, ol_d_id, ol_w_id, ol_number, ol_i_id, ol_supply_w_id, ol_quantity, \
             ol_amount, ol_dist_info) VALUES {}",
            rows.join(", ")
        );
        terminal.run(&sql, &values).await?;
        terminal.execute("COMMIT").await?;
        Ok(Ended::Committed)
    }
}
