//! New-Order (clause 2.4): a customer orders five to fifteen items.

use async_trait::async_trait;

use super::data::money;
use super::profile::{Profile, Screen, first_row, rows, units};
use super::{DISTRICTS, Tpcc};
use crate::benchmarks::common::values;
use crate::benchmarks::{Ended, Terminal};
use crate::client::ClientError;
use crate::rng::Chance;

#[derive(Debug)]
struct Line {
    item: u64,
    /// The supplying warehouse.
    source: u64,
    quantity: u64,
}

/// A line that was taken from stock.
struct Filled<'a> {
    line: &'a Line,
    /// In cents.
    amount: u64,
    dist_info: String,
    /// Its repeating group of output fields.
    shown: String,
}

#[derive(Debug)]
pub(super) struct NewOrder {
    warehouse: u64,
    district: u64,
    customer: u64,
    /// Sorted by item, so that all orders lock stock in one order and an unused item comes last.
    lines: Vec<Line>,
}

impl NewOrder {
    pub fn draw(tpcc: &Tpcc, warehouse: u64, chance: &mut Chance) -> Self {
        let count = chance.between(5, 15);
        let mut lines: Vec<Line> = (0..count)
            .map(|_| {
                let source = match tpcc.warehouses > 1 && chance.share() < tpcc.remote {
                    true => chance.other_warehouse(warehouse, tpcc.warehouses),
                    false => warehouse,
                };
                Line { item: chance.item(tpcc.sizes), source, quantity: chance.between(1, 10) }
            })
            .collect();
        // Clause 2.4.1.4: one order in a hundred has an unused item number.
        if chance.below(100) == 0
            && let Some(last) = lines.last_mut()
        {
            last.item = tpcc.sizes.items + 1;
        }
        lines.sort_by_key(|line| (line.item, line.source));
        let (district, customer) = (chance.between(1, DISTRICTS), chance.customer(tpcc.sizes));
        Self { warehouse, district, customer, lines }
    }

    /// One field of all lines, as an array literal.
    fn array(&self, field: fn(&Line) -> u64) -> String {
        let elements: Vec<_> = self.lines.iter().map(|line| field(line).to_string()).collect();
        format!("{{{}}}", elements.join(","))
    }

    /// Takes the lines from stock, up to the first whose item does not exist.
    async fn fill(&self, terminal: &mut dyn Terminal) -> Result<Vec<Filled<'_>>, ClientError> {
        let select = "SELECT i_id, i_price, i_name, i_data FROM item \
                      WHERE i_id = ANY ($1::int[]) ORDER BY i_id";
        let items = rows(terminal.run(select, &[self.array(|line| line.item)]).await?)?;
        let update = format!(
            "UPDATE stock SET s_quantity = s_quantity - $1::int + \
             CASE WHEN s_quantity >= $1::int + 10 THEN 0 ELSE 91 END, s_ytd = s_ytd + $1::int, \
             s_order_cnt = s_order_cnt + 1, s_remote_cnt = s_remote_cnt + $2::int \
             WHERE s_w_id = $3 AND s_i_id = $4 RETURNING s_quantity, s_dist_{:02}, s_data",
            self.district
        );
        let mut filled = Vec::new();
        for line @ Line { item, source, quantity } in &self.lines {
            let id = item.to_string();
            let Some([_, price, name, item_data]) = items.iter().find(|row| row[0] == id) else {
                break;
            };
            let remote = u8::from(*source != self.warehouse);
            let stock = terminal.run(&update, values![quantity, remote, source, item]).await?;
            let [left, dist_info, stock_data] = first_row(stock, "the stock of an item")?;
            let (amount, brand) = (quantity * units(price)?, brand_generic(item_data, &stock_data));
            let shown = format!(
                "\n{source}|{item}|{name}|{quantity}|{left}|{brand}|{price}|{}",
                money(amount)
            );
            filled.push(Filled { line, amount, dist_info, shown });
        }
        Ok(filled)
    }

    /// Inserts the order with its lines, and returns its entry date.
    async fn insert(
        &self,
        order: &str,
        filled: &[Filled<'_>],
        terminal: &mut dyn Terminal,
    ) -> Result<String, ClientError> {
        let Self { warehouse, district, customer, lines } = self;
        let local = u8::from(lines.iter().all(|line| line.source == *warehouse));
        let inserted = terminal
            .run(
                "INSERT INTO orders (o_id, o_d_id, o_w_id, o_c_id, o_entry_d, o_ol_cnt, o_all_local) \
                 VALUES ($1, $2, $3, $4, now()::timestamp, $5, $6) RETURNING o_entry_d",
                values![order, district, warehouse, customer, lines.len(), local],
            )
            .await?;
        let [entered] = first_row(inserted, "the inserted order")?;
        let mut values = values![order, district, warehouse].to_vec();
        let sql = "INSERT INTO new_order (no_o_id, no_d_id, no_w_id) VALUES ($1, $2, $3)";
        terminal.run(sql, &values).await?;
        let mut tuples = Vec::new();
        for (number, Filled { line, amount, dist_info, .. }) in (1..).zip(filled) {
            let placeholders: Vec<_> =
                (1..=5).map(|at| format!("${}", values.len() + at)).collect();
            tuples.push(format!("($1, $2, $3, {number}, {})", placeholders.join(", ")));
            let Line { item, source, quantity } = line;
            values.extend_from_slice(values![item, source, quantity, money(*amount), dist_info]);
        }
        let sql = format!(
            "INSERT INTO order_line (ol_o_id, ol_d_id, ol_w_id, ol_number, ol_i_id, ol_supply_w_id, \
             ol_quantity, ol_amount, ol_dist_info) VALUES {}",
            tuples.join(", ")
        );
        terminal.run(&sql, &values).await?;
        Ok(entered)
    }
}

/// Clause 2.4.2.2.
fn brand_generic(item_data: &str, stock_data: &str) -> char {
    if item_data.contains("ORIGINAL") && stock_data.contains("ORIGINAL") { 'B' } else { 'G' }
}

/// The total amount in cents, rounded. The discount and the taxes are in ten-thousandths.
fn total(cents: u64, discount: u64, taxes: u64) -> u64 {
    (cents * (10_000 - discount) * (10_000 + taxes) + 50_000_000) / 100_000_000
}

#[async_trait]
impl Profile for NewOrder {
    async fn statements(&self, terminal: &mut dyn Terminal) -> Result<Screen, ClientError> {
        let Self { warehouse, district, customer, lines } = self;
        let buyer = terminal
            .run(
                "SELECT c_last, c_credit, c_discount FROM customer \
                 WHERE c_w_id = $1 AND c_d_id = $2 AND c_id = $3",
                values![warehouse, district, customer],
            )
            .await?;
        let [last, credit, discount] = first_row(buyer, "a customer")?;
        let filled = self.fill(terminal).await?;
        // The district and the warehouse are contended, so they are locked last.
        let next = terminal
            .run(
                "UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = $1 AND d_id = $2 \
                 RETURNING d_next_o_id - 1, d_tax",
                values![warehouse, district],
            )
            .await?;
        let [order, d_tax] = first_row(next, "a district")?;
        let sql = "SELECT w_tax FROM warehouse WHERE w_id = $1";
        let [w_tax] = first_row(terminal.run(sql, values![warehouse]).await?, "a warehouse")?;
        let entered = self.insert(&order, &filled, terminal).await?;
        // Clause 2.4.2.3: an invalid order is rolled back only after all its other work.
        if filled.len() < lines.len() {
            let screen = format!("{order}|{last}|{credit}|Item number is not valid");
            return Ok((Ended::RolledBack, screen));
        }
        let cents = filled.iter().map(|line| line.amount).sum();
        let total = money(total(cents, units(&discount)?, units(&w_tax)? + units(&d_tax)?));
        let mut screen = [order, last, credit, discount, w_tax, d_tax, entered, total].join("|");
        screen.extend(filled.into_iter().map(|line| line.shown));
        Ok((Ended::Committed, screen))
    }

    fn call(&self) -> (&'static str, Vec<String>) {
        let (items, sources) = (self.array(|line| line.item), self.array(|line| line.source));
        let quantities = self.array(|line| line.quantity);
        let Self { warehouse, district, customer, .. } = self;
        let values = values![warehouse, district, customer, items, sources, quantities];
        ("CALL tpcc_new_order($1, $2, $3, $4, $5, $6, NULL)", values.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;
    use crate::benchmarks::tpcc::profile::Transaction;
    use crate::benchmarks::tpcc::tests::Recorder;

    /// Orders two of each item from the tables of a [`Recorder`].
    fn order(items: &[u64]) -> (Screen, Recorder) {
        let lines = items.iter().map(|&item| Line { item, source: 1, quantity: 2 }).collect();
        let profile = NewOrder { warehouse: 1, district: 3, customer: 5, lines };
        let mut recorder = Recorder::default();
        let screen = block_on(Transaction { profile, procedure: false }.run(&mut recorder));
        (screen.expect("it runs"), recorder)
    }

    #[test]
    fn an_order_shows_its_total_and_brand_generic() {
        let (screen, recorder) = order(&[1, 2]);
        // 27.00 * 0.75 * 1.15 = 23.2875
        let expected = "31|ABLE|GC|0.2500|0.1000|0.0500|today|23.29\n\
                        1|1|nut|2|50|B|3.50|7.00\n1|2|bolt|2|50|G|10.00|20.00";
        assert_eq!(screen, (Ended::Committed, expected.to_owned()));
        assert_eq!(recorder.log.last().expect("statements").0, "COMMIT");
        assert_eq!(brand_generic("ORIGINAL", "other"), 'G');
    }

    #[test]
    fn an_invalid_order_does_all_its_other_work_before_it_rolls_back() {
        let (screen, invalid) = order(&[1, 2, 101]);
        assert_eq!(screen, (Ended::RolledBack, "31|ABLE|GC|Item number is not valid".to_owned()));
        let (_, valid) = order(&[1, 2]);
        let mut expected = valid.statements();
        expected.pop();
        expected.push("ROLLBACK");
        assert_eq!(invalid.statements(), expected);
    }
}
