//! A small application on tokio-postgres: a shop.

use std::collections::BTreeMap;

use chrono::{DateTime, NaiveDate, TimeDelta, Utc};
use futures::future::{join_all, try_join_all};
use serde_json::json;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Error, IsolationLevel, Row};
use uuid::Uuid;

use meridian_tests::support::Server;

const SCHEMA: &str = "
    CREATE TABLE product (
        id serial PRIMARY KEY,
        name varchar(40) NOT NULL UNIQUE,
        cents bigint NOT NULL CHECK (cents > 0),
        stock int NOT NULL DEFAULT 0 CHECK (stock >= 0),
        tags jsonb NOT NULL DEFAULT '[]'
    );
    CREATE TABLE purchase (
        id uuid PRIMARY KEY,
        product int NOT NULL REFERENCES product ON DELETE CASCADE,
        pieces int NOT NULL,
        day date NOT NULL,
        at timestamptz NOT NULL DEFAULT now()
    );
    CREATE INDEX ON purchase (product, day);";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn a_shop_is_served() {
    let server = Server::local().await;
    let mut client = server.connect(1).await;
    client.batch_execute(SCHEMA).await.expect("tables");
    let ids = fill(&client).await.expect("products");
    look_around(&client, &ids).await.expect("answers");
    buy_too_much(&mut client, ids["tea"]).await;
    let buyers = join_all((1..=3).map(|node| server.connect(node))).await;
    let bought = join_all(buyers.into_iter().map(|client| buy(client, ids["tea"], 4))).await;
    assert_eq!(bought, [4, 4, 4]);
    let row = client.query_one("SELECT stock FROM product WHERE id = $1", &[&ids["tea"]]).await;
    assert_eq!(row.expect("a row").get::<_, i32>(0), 100 - 12);
    client.batch_execute("DROP TABLE product, purchase").await.expect("dropped");
}

/// Puts products on the shelves, all at once: the statements are on their way together.
async fn fill(client: &Client) -> Result<BTreeMap<&'static str, i32>, Error> {
    let insert =
        "INSERT INTO product (name, cents, stock, tags) VALUES ($1, $2, $3, $4) RETURNING id";
    let insert = client.prepare(insert).await?;
    let products = [("tea", 350_i64, 100, json!(["hot"])), ("cup", 900, 5, json!([]))];
    let inserts = products.iter().map(|(name, cents, stock, tags)| {
        let insert = &insert;
        async move { client.query_one(insert, &[name, cents, stock, tags]).await }
    });
    let rows = try_join_all(inserts).await?;
    Ok(products.iter().zip(rows).map(|(product, row)| (product.0, row.get(0))).collect())
}

async fn look_around(client: &Client, ids: &BTreeMap<&str, i32>) -> Result<(), Error> {
    let all: Vec<i32> = ids.values().copied().collect();
    let some =
        "SELECT name FROM product WHERE id = ANY($1::int[]) ORDER BY name LIMIT $2 OFFSET $3";
    let rows = client.query(some, &[&all, &1_i64, &1_i64]).await?;
    assert_eq!(rows.iter().map(|row| row.get(0)).collect::<Vec<&str>>(), ["tea"]);
    let named = "SELECT id, tags, cents::float8 / 100 FROM product WHERE name ILIKE $1";
    let row = client.query_one(named, &[&"T%"]).await?;
    assert_eq!((row.get(0), row.get(1), row.get(2)), (ids["tea"], json!(["hot"]), 3.5));
    let nothing = "SELECT max(day), sum(pieces), count(*) FROM purchase WHERE product = $1";
    let row = client.query_one(nothing, &[&ids["cup"]]).await?;
    assert_eq!((row.get(0), row.get(1), row.get(2)), (None::<NaiveDate>, None::<i64>, 0_i64));
    let bargain =
        "UPDATE product SET cents = cents - $1, tags = tags || $2 WHERE id = $3 RETURNING *";
    let row = client.query_one(bargain, &[&50_i64, &json!("new"), &ids["tea"]]).await?;
    assert_eq!((row.get("cents"), row.get("tags")), (300_i64, json!(["hot", "new"])));
    Ok(())
}

/// A transaction that fails in the middle, and goes on behind its savepoint.
async fn buy_too_much(client: &mut Client, product: i32) {
    let mut transaction = client.transaction().await.expect("begun");
    let less = "UPDATE product SET stock = stock - $1 WHERE id = $2";
    let savepoint = transaction.savepoint("basket").await.expect("a savepoint");
    let error = savepoint.execute(less, &[&101, &product]).await.expect_err("too many");
    assert_eq!(error.code(), Some(&SqlState::CHECK_VIOLATION));
    let constraint = error.as_db_error().and_then(|error| error.constraint());
    assert_eq!(constraint, Some("product_stock_check"));
    savepoint.rollback().await.expect("rolled back");
    assert_eq!(transaction.execute(less, &[&1, &product]).await.expect("enough"), 1);
    // It is dropped, and with it what it did.
}

/// Buys one piece after the other; how many.
async fn buy(mut client: Client, product: i32, pieces: usize) -> usize {
    let mut bought = 0;
    while bought < pieces {
        match buy_one(&mut client, product).await {
            Ok(()) => bought += 1,
            Err(error) if error.code() == Some(&SqlState::T_R_SERIALIZATION_FAILURE) => {}
            Err(error) => panic!("{error:?}"),
        }
    }
    bought
}

async fn buy_one(client: &mut Client, product: i32) -> Result<(), Error> {
    let begin = client.build_transaction().isolation_level(IsolationLevel::Serializable);
    let transaction = begin.start().await?;
    let find = "SELECT stock, now() FROM product WHERE id = $1";
    let row: Row = transaction.query_one(find, &[&product]).await?;
    let (stock, now): (i32, DateTime<Utc>) = (row.get(0), row.get(1));
    let change = "UPDATE product SET stock = $1 WHERE id = $2";
    transaction.execute(change, &[&(stock - 1), &product]).await?;
    let (id, day) = (Uuid::from_u128(stock.unsigned_abs().into()), now.date_naive());
    let insert = "INSERT INTO purchase (id, product, pieces, day, at) VALUES ($1, $2, 1, $3, $4)";
    transaction.execute(insert, &[&id, &product, &day, &now]).await?;
    let since = day - TimeDelta::days(1);
    let mine = "SELECT array_agg(pieces) FROM purchase WHERE product = $1 AND day > $2 AND id = $3";
    let seen: Vec<i32> = transaction.query_one(mine, &[&product, &since, &id]).await?.get(0);
    assert_eq!(seen, [1]);
    transaction.commit().await
}
