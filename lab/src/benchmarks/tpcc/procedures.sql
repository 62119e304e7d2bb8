CREATE OR REPLACE PROCEDURE tpcc_new_order(
  w int, d int, c int, items int[], sources int[], quantities int[], INOUT total numeric
) LANGUAGE plpgsql AS $$
DECLARE
  buyer record;
  number int;
  price numeric;
  dist text;
  dists text[] := '{}';
  amounts numeric[] := '{}';
  w_rate numeric;
  d_rate numeric;
  is_local int := 1;
BEGIN
  SELECT c_discount, c_last, c_credit INTO STRICT buyer
    FROM customer WHERE c_w_id = w AND c_d_id = d AND c_id = c;
  total := 0;
  FOR line IN 1..array_length(items, 1) LOOP
    SELECT i_price INTO price FROM item WHERE i_id = items[line];
    IF NOT FOUND THEN
      RAISE EXCEPTION 'item number is not valid';
    END IF;
    IF sources[line] <> w THEN
      is_local := 0;
    END IF;
    UPDATE stock SET
        s_quantity = s_quantity - quantities[line] + CASE WHEN s_quantity >= quantities[line] + 10 THEN 0 ELSE 91 END,
        s_ytd = s_ytd + quantities[line], s_order_cnt = s_order_cnt + 1,
        s_remote_cnt = s_remote_cnt + CASE WHEN sources[line] = w THEN 0 ELSE 1 END
      WHERE s_w_id = sources[line] AND s_i_id = items[line]
      RETURNING CASE d WHEN 1 THEN s_dist_01 WHEN 2 THEN s_dist_02 WHEN 3 THEN s_dist_03
        WHEN 4 THEN s_dist_04 WHEN 5 THEN s_dist_05 WHEN 6 THEN s_dist_06 WHEN 7 THEN s_dist_07
        WHEN 8 THEN s_dist_08 WHEN 9 THEN s_dist_09 ELSE s_dist_10 END INTO dist;
    dists := array_append(dists, dist);
    amounts := array_append(amounts, price * quantities[line]);
    total := total + price * quantities[line];
  END LOOP;
  UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = w AND d_id = d
    RETURNING d_next_o_id - 1, d_tax INTO number, d_rate;
  SELECT w_tax INTO w_rate FROM warehouse WHERE w_id = w;
  INSERT INTO orders (o_id, o_d_id, o_w_id, o_c_id, o_entry_d, o_ol_cnt, o_all_local)
    VALUES (number, d, w, c, now()::timestamp, array_length(items, 1), is_local);
  INSERT INTO new_order (no_o_id, no_d_id, no_w_id) VALUES (number, d, w);
  FOR line IN 1..array_length(items, 1) LOOP
    INSERT INTO order_line (ol_o_id, ol_d_id, ol_w_id, ol_number, ol_i_id, ol_supply_w_id, ol_quantity, ol_amount,
        ol_dist_info)
      VALUES (number, d, w, line, items[line], sources[line], quantities[line], amounts[line], dists[line]);
  END LOOP;
  total := total * (1 - buyer.c_discount) * (1 + w_rate + d_rate);
END $$;

CREATE OR REPLACE PROCEDURE tpcc_payment(
  w int, d int, cw int, cd int, surname text, amount numeric, INOUT c int, INOUT rest numeric,
  payment uuid DEFAULT gen_random_uuid()
) LANGUAGE plpgsql AS $$
DECLARE
  middle int;
  w_place text;
  d_place text;
BEGIN
  IF c IS NULL THEN
    SELECT (count(*) + 1) / 2 - 1 INTO middle FROM customer WHERE c_w_id = cw AND c_d_id = cd AND c_last = surname;
    SELECT c_id INTO STRICT c FROM customer WHERE c_w_id = cw AND c_d_id = cd AND c_last = surname
      ORDER BY c_first, c_id LIMIT 1 OFFSET middle;
  END IF;
  UPDATE customer SET c_balance = c_balance - amount, c_ytd_payment = c_ytd_payment + amount,
      c_payment_cnt = c_payment_cnt + 1,
      c_data = CASE WHEN c_credit = 'BC'
        THEN substr(concat(c, ' ', cd, ' ', cw, ' ', d, ' ', w, ' ', amount, ' ', c_data), 1, 500) ELSE c_data END
    WHERE c_w_id = cw AND c_d_id = cd AND c_id = c RETURNING c_balance INTO STRICT rest;
  UPDATE district SET d_ytd = d_ytd + amount WHERE d_w_id = w AND d_id = d RETURNING d_name INTO STRICT d_place;
  UPDATE warehouse SET w_ytd = w_ytd + amount WHERE w_id = w RETURNING w_name INTO STRICT w_place;
  INSERT INTO history (h_id, h_c_id, h_c_d_id, h_c_w_id, h_d_id, h_w_id, h_date, h_amount, h_data)
    VALUES (payment, c, cd, cw, d, w, now()::timestamp, amount, concat(w_place, '    ', d_place));
END $$;

CREATE OR REPLACE PROCEDURE tpcc_order_status(
  w int, d int, surname text, INOUT c int, OUT balance numeric, OUT number int, OUT lines int
) LANGUAGE plpgsql AS $$
DECLARE
  middle int;
BEGIN
  IF c IS NULL THEN
    SELECT (count(*) + 1) / 2 - 1 INTO middle FROM customer WHERE c_w_id = w AND c_d_id = d AND c_last = surname;
    SELECT c_id INTO STRICT c FROM customer WHERE c_w_id = w AND c_d_id = d AND c_last = surname
      ORDER BY c_first, c_id LIMIT 1 OFFSET middle;
  END IF;
  SELECT c_balance INTO STRICT balance FROM customer WHERE c_w_id = w AND c_d_id = d AND c_id = c;
  SELECT o_id INTO STRICT number FROM orders WHERE o_w_id = w AND o_d_id = d AND o_c_id = c ORDER BY o_id DESC LIMIT 1;
  SELECT count(*) INTO lines FROM order_line WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = number;
END $$;

CREATE OR REPLACE PROCEDURE tpcc_delivery(w int, carrier int, INOUT delivered int) LANGUAGE plpgsql AS $$
DECLARE
  number int;
  buyer int;
  amount numeric;
BEGIN
  delivered := 0;
  FOR d IN 1..10 LOOP
    SELECT no_o_id INTO number FROM new_order WHERE no_w_id = w AND no_d_id = d ORDER BY no_o_id LIMIT 1 FOR UPDATE;
    CONTINUE WHEN NOT FOUND;
    DELETE FROM new_order WHERE no_w_id = w AND no_d_id = d AND no_o_id = number;
    UPDATE orders SET o_carrier_id = carrier WHERE o_w_id = w AND o_d_id = d AND o_id = number
      RETURNING o_c_id INTO STRICT buyer;
    UPDATE order_line SET ol_delivery_d = now()::timestamp WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = number;
    SELECT sum(ol_amount) INTO amount FROM order_line WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = number;
    UPDATE customer SET c_balance = c_balance + amount, c_delivery_cnt = c_delivery_cnt + 1
      WHERE c_w_id = w AND c_d_id = d AND c_id = buyer;
    delivered := delivered + 1;
  END LOOP;
END $$;

CREATE OR REPLACE PROCEDURE tpcc_stock_level(w int, d int, threshold int, INOUT low int) LANGUAGE plpgsql AS $$
DECLARE
  next int;
BEGIN
  SELECT d_next_o_id INTO STRICT next FROM district WHERE d_w_id = w AND d_id = d;
  SELECT count(DISTINCT s_i_id) INTO low FROM order_line JOIN stock ON s_w_id = ol_w_id AND s_i_id = ol_i_id
    WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id >= next - 20 AND ol_o_id < next AND s_w_id = w AND s_quantity < threshold;
END $$;
