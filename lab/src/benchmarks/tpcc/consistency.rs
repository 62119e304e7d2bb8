//! The conditions of consistency (clause 3.3.2), each as a query that finds what violates it in one warehouse: all of
//! them at once may take more memory than a statement has.

use crate::benchmarks::{Terminal, some_rows};
use crate::client::ClientError;

/// One of the twelve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition {
    /// Its number within the clause.
    pub number: u8,
    /// What must hold.
    pub says: &'static str,
    sql: &'static str,
}

impl Condition {
    /// Some of what violates it in these warehouses, as it is found; nothing, if it holds.
    ///
    /// # Errors
    /// [`ClientError`] as the database reports it.
    pub async fn violations(
        &self,
        client: &mut dyn Terminal,
        warehouses: u64,
    ) -> Result<Vec<String>, ClientError> {
        let mut found = Vec::new();
        for warehouse in 1..=warehouses {
            let sql = self.sql.replace("{w}", &warehouse.to_string());
            found.extend(some_rows(client, &sql).await?);
        }
        Ok(found)
    }
}

const fn of(number: u8, says: &'static str, sql: &'static str) -> Condition {
    Condition { number, says, sql }
}

/// All of them.
pub const CONDITIONS: [Condition; 12] = [
    of(
        1,
        "w_ytd = sum(d_ytd)",
        "SELECT w_id, w_ytd, total FROM warehouse JOIN (SELECT d_w_id, sum(d_ytd) AS total FROM district \
         WHERE d_w_id = {w} GROUP BY d_w_id) d ON d_w_id = w_id WHERE w_id = {w} AND w_ytd <> total",
    ),
    of(
        2,
        "d_next_o_id - 1 = max(o_id) = max(no_o_id)",
        "SELECT d_w_id, d_id, d_next_o_id, last, last_new FROM district \
         LEFT JOIN (SELECT o_w_id, o_d_id, max(o_id) AS last FROM orders \
         WHERE o_w_id = {w} GROUP BY o_w_id, o_d_id) o \
         ON o_w_id = d_w_id AND o_d_id = d_id \
         LEFT JOIN (SELECT no_w_id, no_d_id, max(no_o_id) AS last_new FROM new_order \
         WHERE no_w_id = {w} GROUP BY no_w_id, no_d_id) n \
         ON no_w_id = d_w_id AND no_d_id = d_id \
         WHERE d_w_id = {w} AND (last IS NULL OR d_next_o_id - 1 <> last OR last <> last_new)",
    ),
    of(
        3,
        "max(no_o_id) - min(no_o_id) + 1 = rows of new_order in a district",
        "SELECT no_w_id, no_d_id, min(no_o_id), max(no_o_id), count(*) FROM new_order WHERE no_w_id = {w} GROUP BY no_w_id, no_d_id \
         HAVING max(no_o_id) - min(no_o_id) + 1 <> count(*)",
    ),
    of(
        4,
        "sum(o_ol_cnt) = rows of order_line in a district",
        "SELECT o_w_id, o_d_id, entered, lines FROM (SELECT o_w_id, o_d_id, sum(o_ol_cnt) AS entered FROM orders \
         WHERE o_w_id = {w} GROUP BY o_w_id, o_d_id) o JOIN (SELECT ol_w_id, ol_d_id, count(*) AS lines FROM order_line \
         WHERE ol_w_id = {w} GROUP BY ol_w_id, ol_d_id) l ON ol_w_id = o_w_id AND ol_d_id = o_d_id WHERE entered <> lines",
    ),
    of(
        5,
        "o_carrier_id is null if and only if the order is in new_order",
        "SELECT o_w_id, o_d_id, o_id, o_carrier_id, no_o_id FROM orders LEFT JOIN new_order \
         ON no_w_id = o_w_id AND no_d_id = o_d_id AND no_o_id = o_id \
         WHERE o_w_id = {w} AND (o_carrier_id IS NULL) <> (no_o_id IS NOT NULL)",
    ),
    of(
        6,
        "o_ol_cnt = rows of order_line of the order",
        "SELECT o_w_id, o_d_id, o_id, o_ol_cnt, lines FROM orders LEFT JOIN (SELECT ol_w_id, ol_d_id, ol_o_id, \
         count(*) AS lines FROM order_line WHERE ol_w_id = {w} GROUP BY ol_w_id, ol_d_id, ol_o_id) l \
         ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id \
         WHERE o_w_id = {w} AND o_ol_cnt <> coalesce(lines, 0)",
    ),
    of(
        7,
        "ol_delivery_d is null if and only if o_carrier_id is",
        "SELECT ol_w_id, ol_d_id, ol_o_id, ol_number FROM order_line JOIN orders \
         ON o_w_id = ol_w_id AND o_d_id = ol_d_id AND o_id = ol_o_id \
         WHERE ol_w_id = {w} AND (ol_delivery_d IS NULL) <> (o_carrier_id IS NULL)",
    ),
    of(
        8,
        "w_ytd = sum(h_amount)",
        "SELECT w_id, w_ytd, total FROM warehouse JOIN (SELECT h_w_id, sum(h_amount) AS total FROM history \
         WHERE h_w_id = {w} GROUP BY h_w_id) h ON h_w_id = w_id WHERE w_id = {w} AND w_ytd <> total",
    ),
    of(
        9,
        "d_ytd = sum(h_amount)",
        "SELECT d_w_id, d_id, d_ytd, total FROM district JOIN (SELECT h_w_id, h_d_id, sum(h_amount) AS total \
         FROM history WHERE h_w_id = {w} GROUP BY h_w_id, h_d_id) h ON h_w_id = d_w_id AND h_d_id = d_id \
         WHERE d_w_id = {w} AND d_ytd <> total",
    ),
    of(
        10,
        "c_balance = sum(ol_amount of what was delivered) - sum(h_amount)",
        "SELECT c_w_id, c_d_id, c_id, c_balance, delivered, paid FROM customer \
         LEFT JOIN (SELECT o_w_id, o_d_id, o_c_id, sum(ol_amount) AS delivered FROM orders JOIN order_line \
         ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id WHERE ol_w_id = {w} AND ol_delivery_d IS NOT NULL \
         GROUP BY o_w_id, o_d_id, o_c_id) o ON o_w_id = c_w_id AND o_d_id = c_d_id AND o_c_id = c_id \
         LEFT JOIN (SELECT h_c_w_id, h_c_d_id, h_c_id, sum(h_amount) AS paid FROM history \
         WHERE h_c_w_id = {w} GROUP BY h_c_w_id, h_c_d_id, h_c_id) h ON h_c_w_id = c_w_id AND h_c_d_id = c_d_id AND h_c_id = c_id \
         WHERE c_w_id = {w} AND c_balance <> coalesce(delivered, 0) - coalesce(paid, 0)",
    ),
    // The clause has the constant alone (2,100 of 3,000), which only holds until the first delivery.
    of(
        11,
        "rows of orders - rows of new_order = those delivered when loaded + sum(c_delivery_cnt)",
        "SELECT o_d_id, entered, new, delivered FROM (SELECT o_d_id, count(*) AS entered FROM orders \
         WHERE o_w_id = {w} GROUP BY o_d_id) o JOIN (SELECT c_d_id, count(*) * 7 / 10 + sum(c_delivery_cnt) AS delivered \
         FROM customer WHERE c_w_id = {w} GROUP BY c_d_id) c ON c_d_id = o_d_id \
         LEFT JOIN (SELECT no_d_id, count(*) AS new FROM new_order WHERE no_w_id = {w} GROUP BY no_d_id) n \
         ON no_d_id = o_d_id WHERE entered - coalesce(new, 0) <> delivered",
    ),
    of(
        12,
        "c_balance + c_ytd_payment = sum(ol_amount of what was delivered)",
        "SELECT c_w_id, c_d_id, c_id, c_balance, c_ytd_payment, delivered FROM customer \
         LEFT JOIN (SELECT o_w_id, o_d_id, o_c_id, sum(ol_amount) AS delivered FROM orders JOIN order_line \
         ON ol_w_id = o_w_id AND ol_d_id = o_d_id AND ol_o_id = o_id WHERE ol_w_id = {w} AND ol_delivery_d IS NOT NULL \
         GROUP BY o_w_id, o_d_id, o_c_id) o ON o_w_id = c_w_id AND o_d_id = c_d_id AND o_c_id = c_id \
         WHERE c_w_id = {w} AND c_balance + c_ytd_payment <> coalesce(delivered, 0)",
    ),
];
