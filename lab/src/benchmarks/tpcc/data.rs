//! The initial population (clause 4.3.3), and the random choices of terminals (2.1.6).

use super::{DISTRICTS, Sizes};
use crate::benchmarks::Terminal;
use crate::benchmarks::loading::copy_into;
use crate::client::ClientError;
use crate::rng::Chance;

/// Rows are sent in pieces of about so many.
const PIECE: u64 = 10_000;

/// The date of all rows that were loaded.
const THEN: &str = "2026-01-01 00:00:00";

/// The constants of non-uniform choices: for last names while loading and while running, customers, and items. The
/// first two are 70 apart, as clause 2.1.6.1 asks for.
const C_LAST_LOADED: u64 = 157;
const C_LAST: u64 = 87;
const C_CUSTOMER: u64 = 223;
const C_ITEM: u64 = 5_839;

impl Chance {
    /// `NURand(a, from, to)`, clause 2.1.6.
    fn uneven(&mut self, a: u64, constant: u64, (from, to): (u64, u64)) -> u64 {
        let drawn = self.between(0, a) | self.between(from, to);
        (drawn + constant) % (to - from + 1) + from
    }

    pub fn customer(&mut self, sizes: Sizes) -> u64 {
        self.uneven(1_023, C_CUSTOMER, (1, sizes.customers))
    }

    pub fn item(&mut self, sizes: Sizes) -> u64 {
        self.uneven(8_191, C_ITEM, (1, sizes.items))
    }

    /// One of `count` warehouses other than `home`.
    pub fn other_warehouse(&mut self, home: u64, count: u64) -> u64 {
        let other = self.between(1, count - 1);
        if other >= home { other + 1 } else { other }
    }

    /// The last name of a customer.
    pub fn last_name(&mut self, sizes: Sizes) -> String {
        last_name(self.uneven(255, C_LAST, (0, sizes.customers.min(1_000) - 1)))
    }

    fn digits(&mut self, count: usize) -> String {
        self.string(b"0123456789", count)
    }

    fn letters(&mut self, count: usize) -> String {
        self.string(b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz", count)
    }

    /// Texts of which one in ten has ORIGINAL in it.
    fn data(&mut self) -> String {
        let mut text = self.text(26, 50);
        if self.below(10) == 0 {
            let at = self.index(text.len() - 7);
            text.replace_range(at..at + 8, "ORIGINAL");
        }
        text
    }

    /// Two streets, a city, a state and a zip code.
    fn address(&mut self) -> String {
        let (one, two, city) = (self.text(10, 20), self.text(10, 20), self.text(10, 20));
        let state = self.letters(2);
        format!("{one}\t{two}\t{city}\t{state}\t{}11111", self.digits(4))
    }

    fn tax(&mut self) -> String {
        format!("0.{:04}", self.below(2_001))
    }

    /// All of these numbers, in any order.
    fn shuffled(&mut self, numbers: std::ops::RangeInclusive<u64>) -> Vec<u64> {
        let mut numbers: Vec<u64> = numbers.collect();
        for at in (1..numbers.len()).rev() {
            numbers.swap(at, self.index(at + 1));
        }
        numbers
    }
}

/// Clause 4.3.2.3.
fn last_name(number: u64) -> String {
    const SYLLABLES: [&str; 10] =
        ["BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING"];
    let syllable = |place: u64| SYLLABLES[usize::try_from(number / place % 10).unwrap_or_default()];
    [syllable(100), syllable(10), syllable(1)].concat()
}

/// Amounts of money as text.
pub(super) fn money(cents: u64) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}

async fn send(
    terminal: &mut dyn Terminal,
    table: &str,
    rows: impl Iterator<Item = String>,
) -> Result<(), ClientError> {
    let mut rows = rows.peekable();
    while rows.peek().is_some() {
        let piece: String = (0..PIECE).map_while(|_| rows.next()).collect();
        copy_into(terminal, table, piece).await?;
    }
    Ok(())
}

/// Loads `item` in one transaction, because each write to a global table takes seconds.
pub(super) async fn items(sizes: Sizes, terminal: &mut dyn Terminal) -> Result<(), ClientError> {
    let mut chance = Chance(0);
    let rows = (1..=sizes.items).map(|item| {
        let (image, name) = (chance.between(1, 10_000), chance.text(14, 24));
        let price = money(chance.between(100, 10_000));
        format!("{item}\t{image}\t{name}\t{price}\t{}\n", chance.data())
    });
    copy_into(terminal, "item", rows.collect()).await
}

pub(super) async fn warehouse(
    sizes: Sizes,
    warehouse: u64,
    terminal: &mut dyn Terminal,
) -> Result<(), ClientError> {
    let mut chance = Chance(warehouse);
    let (name, address, tax) = (chance.text(6, 10), chance.address(), chance.tax());
    // Each customer has paid ten.
    let paid = sizes.customers * 10;
    let row = format!("{warehouse}\t{name}\t{address}\t{tax}\t{}.00\n", paid * DISTRICTS);
    send(terminal, "warehouse", [row].into_iter()).await?;
    for from in (1..=sizes.items).step_by(usize::try_from(PIECE).unwrap_or(1)) {
        let stock: Vec<_> = (from..=sizes.items.min(from + PIECE - 1))
            .map(|item| stock(warehouse, item, &mut chance))
            .collect();
        send(terminal, "stock", stock.into_iter()).await?;
    }
    let next = sizes.customers + 1;
    let districts: Vec<_> = (1..=DISTRICTS)
        .map(|district| {
            let (name, address, tax) = (chance.text(6, 10), chance.address(), chance.tax());
            format!("{district}\t{warehouse}\t{name}\t{address}\t{tax}\t{paid}.00\t{next}\n")
        })
        .collect();
    send(terminal, "district", districts.into_iter()).await?;
    for district in 1..=DISTRICTS {
        customers(sizes, (warehouse, district), &mut chance, terminal).await?;
        orders(sizes, (warehouse, district), &mut chance, terminal).await?;
    }
    Ok(())
}

fn stock(warehouse: u64, item: u64, chance: &mut Chance) -> String {
    let quantity = chance.between(10, 100);
    let districts: String = (0..10).map(|_| chance.letters(24) + "\t").collect();
    format!("{item}\t{warehouse}\t{quantity}\t{districts}0\t0\t0\t{}\n", chance.data())
}

async fn customers(
    sizes: Sizes,
    (warehouse, district): (u64, u64),
    chance: &mut Chance,
    terminal: &mut dyn Terminal,
) -> Result<(), ClientError> {
    let (mut rows, mut payments) = (Vec::new(), Vec::new());
    for customer in 1..=sizes.customers {
        let last = match customer {
            1..=1_000 => last_name(customer - 1),
            _ => last_name(chance.uneven(255, C_LAST_LOADED, (0, 999))),
        };
        let (first, address, phone) = (chance.text(8, 16), chance.address(), chance.digits(16));
        let credit = if chance.below(10) == 0 { "BC" } else { "GC" };
        let (discount, data) = (format!("0.{:04}", chance.below(5_001)), chance.text(300, 500));
        rows.push(format!(
            "{customer}\t{district}\t{warehouse}\t{first}\tOE\t{last}\t{address}\t{phone}\t{THEN}\t{credit}\t\
             50000.00\t{discount}\t-10.00\t10.00\t1\t0\t{data}\n"
        ));
        let data = chance.text(12, 24);
        payments.push(format!(
            "{customer}\t{district}\t{warehouse}\t{district}\t{warehouse}\t{THEN}\t10.00\t{data}\n"
        ));
    }
    send(terminal, "customer", rows.into_iter()).await?;
    let columns = "history (h_c_id, h_c_d_id, h_c_w_id, h_d_id, h_w_id, h_date, h_amount, h_data)";
    send(terminal, columns, payments.into_iter()).await
}

async fn orders(
    sizes: Sizes,
    (warehouse, district): (u64, u64),
    chance: &mut Chance,
    terminal: &mut dyn Terminal,
) -> Result<(), ClientError> {
    let (mut orders, mut lines, mut new) = (Vec::new(), Vec::new(), Vec::new());
    let customers = chance.shuffled(1..=sizes.customers);
    for (order, customer) in (1..).zip(customers) {
        let (count, is_new) = (chance.between(5, 15), order >= sizes.first_new());
        let carrier = match is_new {
            true => r"\N".to_owned(),
            false => chance.between(1, 10).to_string(),
        };
        orders.push(format!(
            "{order}\t{district}\t{warehouse}\t{customer}\t{THEN}\t{carrier}\t{count}\t1\n"
        ));
        if is_new {
            new.push(format!("{order}\t{district}\t{warehouse}\n"));
        }
        for line in 1..=count {
            let (item, info) = (chance.between(1, sizes.items), chance.letters(24));
            let (delivered, amount) = match is_new {
                true => (r"\N", money(chance.between(1, 999_999))),
                false => (THEN, money(0)),
            };
            lines.push(format!(
                "{order}\t{district}\t{warehouse}\t{line}\t{item}\t{warehouse}\t{delivered}\t5\t{amount}\t{info}\n"
            ));
        }
    }
    send(terminal, "orders", orders.into_iter()).await?;
    send(terminal, "new_order", new.into_iter()).await?;
    send(terminal, "order_line", lines.into_iter()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_money_are_written_as_specified() {
        assert_eq!(last_name(371), "PRICALLYOUGHT");
        assert_eq!(last_name(40), "BARPRESBAR");
        assert_eq!((money(5), money(123_456)), ("0.05".to_owned(), "1234.56".to_owned()));
    }

    #[test]
    fn choices_stay_within_their_range_and_are_uneven() {
        let (sizes, mut chance) = (Sizes::scaled(1.0), Chance(1));
        let mut customers = vec![0_u32; 3_001];
        for _ in 0..100_000 {
            customers[usize::try_from(chance.customer(sizes)).expect("small")] += 1;
            assert!((1..=100_000).contains(&chance.item(sizes)));
        }
        assert_eq!(customers[0], 0);
        // Each would be chosen 33 times.
        assert!(customers.iter().any(|times| *times > 300));
    }
}
