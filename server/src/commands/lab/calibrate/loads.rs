//! The statements that a calibration runs.

/// The size of the table `rows`.
pub(super) const ROWS: u64 = 20_000;

/// A statement with its values.
pub(super) type Draw = fn(u64) -> (String, Vec<String>);
/// A load's name, its clients' region (the first one leads), and its statement.
pub(super) type BusyLoad = (&'static str, usize, Draw);

fn read(n: u64) -> (String, Vec<String>) {
    ("SELECT v FROM rows WHERE k = $1".to_owned(), vec![(n % ROWS).to_string()])
}

/// Loads that keep the nodes busy.
pub(super) const BUSY: [BusyLoad; 8] = [
    ("reads of a row", 0, read),
    ("reads of a remote row", 1, read),
    ("reads of 1,000 rows", 0, |n| {
        let sql = "SELECT count(v) FROM rows WHERE k >= $1 AND k < $2";
        let from = n % (ROWS - 1_000);
        (sql.to_owned(), vec![from.to_string(), (from + 1_000).to_string()])
    }),
    ("joins of 100 rows", 0, |n| (JOIN.to_owned(), range(n, MANY).to_vec())),
    ("updates of a row", 0, |n| {
        ("UPDATE rows SET v = v + 1 WHERE k = $1".to_owned(), vec![(n * 7 % ROWS).to_string()])
    }),
    ("inserts of a row", 0, |n| {
        ("INSERT INTO rows VALUES ($1, 0)".to_owned(), vec![(ROWS + n).to_string()])
    }),
    ("inserts of 100 rows", 0, |n| {
        let from = 1_000_000_000 + n * 100;
        let places = (1..=100).map(|at| format!("(${at}, 0)")).collect::<Vec<_>>().join(", ");
        let values = (from..from + 100).map(|key| key.to_string());
        (format!("INSERT INTO rows VALUES {places}"), values.collect())
    }),
    ("updates of ten rows", 0, |n| {
        let sql = "UPDATE rows SET v = v + 1 WHERE k >= $1 AND k < $2";
        let from = n * 70 % (ROWS - 10);
        (sql.to_owned(), vec![from.to_string(), (from + 10).to_string()])
    }),
];

/// The size of the tables `items` and `entries`.
const ITEMS: u64 = 5_000;

/// Creates two tables with the usual kinds of columns, and an index.
pub(super) fn setup() -> [String; 6] {
    let series = format!("FROM generate_series(0, {ITEMS} - 1) n");
    [
        "CREATE TABLE items (id int PRIMARY KEY, kind int, name text, price numeric(12,2), \
         changed timestamp)"
            .to_owned(),
        "CREATE INDEX ON items (kind)".to_owned(),
        "CREATE TABLE entries (id int PRIMARY KEY, item int, amount numeric(12,2), note text)"
            .to_owned(),
        format!("INSERT INTO items SELECT n, n / 5, repeat('name ', 10), n, now() {series}"),
        format!(
            "INSERT INTO entries SELECT n, n * 7919 % {ITEMS}, n, repeat('note ', 10) {series}"
        ),
        // Without statistics, the sort of an index lookup would need a physical plan.
        "ANALYZE items, entries".to_owned(),
    ]
}

/// The statements of a transaction on an idle cluster. Each takes the number from [`item`].
pub(super) const MIXED: [&str; 6] = [
    "SELECT name, price, changed FROM items WHERE id = $1",
    "SELECT id, name FROM items WHERE kind = $1::int / 5 ORDER BY name",
    "SELECT item, amount, note FROM entries WHERE id >= $1 AND id < $1 + 10 ORDER BY id",
    "UPDATE items SET price = price + 1, changed = now() WHERE id = $1 RETURNING price, name",
    "INSERT INTO entries VALUES (-1 - $1::int, $1, 1, 'note')",
    "DELETE FROM entries WHERE id = $1",
];

pub(super) fn item(turn: u64) -> String {
    (turn * 37 % (ITEMS - 10)).to_string()
}

/// The number of rows in a join or a large commit.
pub(super) const MANY: u32 = 100;

/// Looks up one row for each row of a [`range`].
pub(super) const JOIN: &str = "SELECT count(price) FROM entries JOIN items ON items.id = item \
                               WHERE entries.id >= $1 AND entries.id < $2";

/// Updates the rows of a [`range`].
pub(super) const UPDATE: &str = "UPDATE entries SET amount = amount + 1 WHERE id >= $1 AND id < $2";

/// The bounds of so many rows of `entries`.
pub(super) fn range(turn: u64, rows: u32) -> [String; 2] {
    let from = turn * 101 % (ITEMS - u64::from(rows));
    [from, from + u64::from(rows)].map(|bound| bound.to_string())
}
