//! How Payment and Order-Status select a customer (clauses 2.5.1.2 and 2.6.1.2).

use super::Sizes;
use super::profile::corrupt;
use crate::benchmarks::Terminal;
use crate::benchmarks::common::values;
use crate::client::ClientError;
use crate::rng::Chance;

#[derive(Debug)]
pub(super) enum Selection {
    Number(u64),
    LastName(String),
}

#[derive(Debug)]
pub(super) struct Customer {
    pub warehouse: u64,
    pub district: u64,
    pub by: Selection,
}

impl Customer {
    pub fn draw(sizes: Sizes, (warehouse, district): (u64, u64), chance: &mut Chance) -> Self {
        let by = match chance.below(100) {
            0..60 => Selection::LastName(chance.last_name(sizes)),
            _ => Selection::Number(chance.customer(sizes)),
        };
        Self { warehouse, district, by }
    }

    /// The customer's number. Of several with one last name, it is the middle one by first name.
    pub async fn find(&self, terminal: &mut dyn Terminal) -> Result<u64, ClientError> {
        let Self { warehouse, district, by } = self;
        let name = match by {
            Selection::Number(number) => return Ok(*number),
            Selection::LastName(name) => name,
        };
        let found = terminal
            .run(
                "SELECT c_id FROM customer WHERE c_w_id = $1 AND c_d_id = $2 AND c_last = $3 \
                 ORDER BY c_first",
                values![warehouse, district, name],
            )
            .await?;
        let numbers = found.numbers::<u64, 1>()?;
        let middle = numbers.get(numbers.len().div_ceil(2).saturating_sub(1));
        middle
            .map(|[number]| *number)
            .ok_or_else(|| corrupt(&format!("customer {name} is missing")))
    }
}
