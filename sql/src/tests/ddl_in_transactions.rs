//! Tables that come and go in transactions.

use super::transactions::plays;
use super::{run, with_bench};

#[test]
fn a_table_is_filled_by_the_transaction_that_creates_it_and_nobody_else_sees_it() {
    with_bench(|mut b| async move {
        let mut other = b.other_gateway();
        let script = "
begin
  T BEGIN
create table t (k int primary key, v text)
  T CREATE TABLE
insert into t values (1, 'one'), (2, 'two')
  T INSERT 0 2
update t set v = 'TWO' where k = 2
  T UPDATE 1
select * from t order by k
  T [k|v]
  T 1|one
  T 2|TWO
create table below (k int, n int, primary key (k, n)) interleave in parent t
  T CREATE TABLE
insert into below values (1, 10)
  T INSERT 0 1
insert into t values (3, 'three')
  T INSERT 0 1
create table beside (k int, n int, primary key (k, n)) interleave in parent t
  T CREATE TABLE
";
        plays(&mut b, script).await;
        let unknown = "ERROR 42P01: relation \"t\" does not exist | position 15";
        assert_eq!(run(&mut other, "select * from t").await, unknown);
        assert_eq!(b.run("commit").await, "COMMIT");
        assert_eq!(run(&mut other, "select count(*) from t").await, "[count]\n3");
        assert_eq!(run(&mut other, "insert into below values (3, 1)").await, "INSERT 0 1");
        assert_eq!(run(&mut other, "delete from t where k = 2").await, "DELETE 1");
    });
}

#[test]
fn a_table_is_not_created_in_a_tablet_that_was_removed() {
    with_bench(|mut b| async move {
        b.ok("begin; select 1").await;
        b.tablets.lose_next_plan();
        let answer = b.run("create table t (k int primary key)").await;
        assert!(answer.starts_with("ERROR 40001"), "{answer}");
    });
}

#[test]
fn what_was_created_and_dropped_is_taken_back() {
    with_bench(|mut b| async move {
        b.ok("create table t (k int primary key); insert into t values (1)").await;
        let script = "
begin
  T BEGIN
drop table t
  T DROP TABLE
select * from t
  E ERROR 42P01
rollback
  ROLLBACK
begin
  T BEGIN
insert into t values (2)
  T INSERT 0 1
savepoint a
  T SAVEPOINT
drop table t
  T DROP TABLE
create table t (k text primary key)
  T CREATE TABLE
insert into t values ('x')
  T INSERT 0 1
select * from t
  T [k]
  T x
savepoint b
  T SAVEPOINT
drop table t
  T DROP TABLE
rollback to b
  T ROLLBACK
select * from t
  T [k]
  T x
rollback to a
  T ROLLBACK
select * from t
  T [k]
  T 1
  T 2
truncate t
  T TRUNCATE TABLE
insert into t values (3)
  T INSERT 0 1
commit
  COMMIT
select * from t
  [k]
  3
begin; drop table t; create table t (k text primary key); insert into t values ('y'); commit
  BEGIN
  DROP TABLE
  CREATE TABLE
  INSERT 0 1
  COMMIT
select * from t
  [k]
  y
create table u (k int primary key); insert into u values (1), (1)
  CREATE TABLE
  ERROR 23505
select * from u
  ERROR 42P01
";
        plays(&mut b, script).await;
    });
}

#[test]
fn tables_are_truncated_with_those_below_them() {
    with_bench(|mut b| async move {
        b.ok("create table p (k int primary key); create table q (k int primary key)").await;
        b.ok("create table c (k int, n int, primary key (k, n)) interleave in parent p").await;
        b.ok(
            "insert into p values (1), (2); insert into c values (1, 1); insert into q values (7)",
        )
        .await;
        let refused = b.run("truncate q, p").await;
        assert!(
            refused.starts_with("ERROR 0A000: cannot truncate a table referenced"),
            "{refused}"
        );
        assert_eq!(b.ok("select count(*) from q").await, "[count]\n1");
        assert_eq!(b.ok("truncate table only q, p, c restart identity").await, "TRUNCATE TABLE");
        assert_eq!(b.ok("select count(*) from p").await, "[count]\n0");
        b.ok("insert into p values (1); insert into c values (1, 1)").await;
        assert_eq!(
            b.ok("truncate p cascade").await,
            "TRUNCATE TABLE\nNOTICE 00000: truncate cascades to table \"c\""
        );
        assert_eq!(b.ok("select count(*) from c").await, "[count]\n0");
        for (sql, code) in [
            ("truncate nowhere", "42P01"),
            ("truncate meridian.catalog_names", "42501"),
            ("truncate meridian.nodes", "42809"),
        ] {
            let refused = b.run(sql).await;
            assert!(refused.starts_with(&format!("ERROR {code}")), "{sql}: {refused}");
        }
    });
}
