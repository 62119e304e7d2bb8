-- The setup for pay.pgbench: 1,000 accounts in two tablets.
CREATE TABLE account (id int PRIMARY KEY, balance bigint NOT NULL);
INSERT INTO account SELECT i, 100 FROM generate_series(1, 1000) i;
SELECT meridian.split('account', 501);
