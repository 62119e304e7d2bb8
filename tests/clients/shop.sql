-- A schema with one of everything that a dump has to keep.
CREATE SCHEMA audit;
CREATE TYPE state AS ENUM ('open', 'paid', 'it''s gone');
CREATE DOMAIN amount AS numeric(8,2) DEFAULT 1 NOT NULL CHECK (VALUE >= 0);
CREATE SEQUENCE tickets START 50 INCREMENT 5;
CREATE TABLE customer (
  id serial CONSTRAINT customer_key PRIMARY KEY,
  "E-mail" varchar(40) NOT NULL UNIQUE,
  tags text[],
  profile jsonb,
  photo bytea,
  since timestamptz DEFAULT now()
);
CREATE TABLE purchase (
  id bigint GENERATED ALWAYS AS IDENTITY (START WITH 100) PRIMARY KEY,
  customer int REFERENCES customer ON DELETE CASCADE DEFERRABLE INITIALLY DEFERRED,
  state state NOT NULL DEFAULT 'open',
  price amount,
  pieces int CHECK (pieces > 0),
  total numeric GENERATED ALWAYS AS (price * pieces) STORED,
  ticket int DEFAULT nextval('tickets') UNIQUE DEFERRABLE
);
CREATE TABLE audit.note (at date, line text, ratio float8);
CREATE UNIQUE INDEX customer_mail ON customer (lower("E-mail"));
CREATE INDEX purchase_open ON purchase (customer, id DESC) INCLUDE (price) WHERE state = 'open'::state;
CREATE FUNCTION gross(net numeric, rate numeric DEFAULT 0.2) RETURNS numeric
  LANGUAGE sql IMMUTABLE STRICT AS 'SELECT net * (1 + rate)';
CREATE PROCEDURE pay(which bigint) LANGUAGE plpgsql AS $$
BEGIN
  UPDATE purchase SET state = 'paid' WHERE id = which;
END $$;
CREATE VIEW unpaid AS SELECT id, gross(total) AS due FROM purchase WHERE state < 'paid';
CREATE VIEW audit.big AS SELECT id FROM unpaid WHERE due > 10;
CREATE VIEW buyers AS
  SELECT c.id, c."E-mail", count(*) FROM customer c JOIN purchase p ON p.customer = c.id GROUP BY c.id;
CREATE FUNCTION audit.record() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO audit.note (line) VALUES (TG_ARGV[0] || NEW.id);
  RETURN NULL;
END $$;
CREATE TRIGGER paid AFTER UPDATE OF state ON purchase FOR EACH ROW
  WHEN (NEW.state = 'paid'::state) EXECUTE FUNCTION audit.record('it''s paid: ');
CREATE TRIGGER idle AFTER INSERT ON purchase EXECUTE FUNCTION audit.record();
ALTER TABLE purchase DISABLE TRIGGER idle;
COMMENT ON TABLE customer IS 'People who buy';
COMMENT ON COLUMN purchase.price IS 'Without tax';
GRANT SELECT ON customer TO PUBLIC;

INSERT INTO customer VALUES
  (DEFAULT, 'ann@example.com', '{a,"b c"}', '{"x": [1]}', '\x00ff', '2024-01-02 03:04:05.6+00'),
  (DEFAULT, 'bob@example.com', NULL, NULL, NULL, NULL);
INSERT INTO purchase (customer, state, price, pieces) VALUES (1, 'open', 9.5, 2), (2, 'it''s gone', DEFAULT, 1);
INSERT INTO audit.note VALUES ('2024-02-29', E'tab\there\n\\.', 0.1), (NULL, '', 'NaN');
