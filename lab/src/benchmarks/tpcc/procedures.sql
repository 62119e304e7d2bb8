CREATE PROCEDURE tpcc_new_order(
  w int, d int, c int, items int[], sources int[], quantities int[], OUT screen text
) LANGUAGE plpgsql AS $$
-- The lines must be sorted by item.
DECLARE
  buyer record;
  article record;
  supply record;
  filled int := 0;
  source int;
  quantity int;
  amount numeric;
  total numeric := 0;
  dists text[] := '{}';
  amounts numeric[] := '{}';
  lines text := '';
  number int;
  w_rate numeric;
  d_rate numeric;
  entered timestamp;
BEGIN
  SELECT c_last, c_credit, c_discount INTO STRICT buyer
    FROM customer WHERE c_w_id = w AND c_d_id = d AND c_id = c;
  FOR article IN SELECT i_id, i_price, i_name, i_data FROM item WHERE i_id = ANY (items) ORDER BY i_id LOOP
    WHILE items[filled + 1] = article.i_id LOOP
      filled := filled + 1;
      source := sources[filled];
      quantity := quantities[filled];
      UPDATE stock SET
          s_quantity = s_quantity - quantity + CASE WHEN s_quantity >= quantity + 10 THEN 0 ELSE 91 END,
          s_ytd = s_ytd + quantity, s_order_cnt = s_order_cnt + 1,
          s_remote_cnt = s_remote_cnt + CASE WHEN source = w THEN 0 ELSE 1 END
        WHERE s_w_id = source AND s_i_id = article.i_id
        RETURNING s_quantity, CASE d WHEN 1 THEN s_dist_01 WHEN 2 THEN s_dist_02 WHEN 3 THEN s_dist_03
          WHEN 4 THEN s_dist_04 WHEN 5 THEN s_dist_05 WHEN 6 THEN s_dist_06 WHEN 7 THEN s_dist_07
          WHEN 8 THEN s_dist_08 WHEN 9 THEN s_dist_09 ELSE s_dist_10 END::text AS dist, s_data
        INTO STRICT supply;
      amount := article.i_price * quantity;
      total := total + amount;
      dists := array_append(dists, supply.dist);
      amounts := array_append(amounts, amount);
      lines := concat(lines, E'\n', concat_ws('|', source, article.i_id, article.i_name, quantity, supply.s_quantity,
        CASE WHEN strpos(article.i_data, 'ORIGINAL') > 0 AND strpos(supply.s_data, 'ORIGINAL') > 0
          THEN 'B' ELSE 'G' END,
        article.i_price, amount));
    END LOOP;
  END LOOP;
  UPDATE district SET d_next_o_id = d_next_o_id + 1 WHERE d_w_id = w AND d_id = d
    RETURNING d_next_o_id - 1, d_tax INTO STRICT number, d_rate;
  SELECT w_tax INTO STRICT w_rate FROM warehouse WHERE w_id = w;
  INSERT INTO orders (o_id, o_d_id, o_w_id, o_c_id, o_entry_d, o_ol_cnt, o_all_local)
    VALUES (number, d, w, c, now()::timestamp, cardinality(items),
      CASE WHEN cardinality(array_remove(sources, w)) = 0 THEN 1 ELSE 0 END)
    RETURNING o_entry_d INTO entered;
  INSERT INTO new_order (no_o_id, no_d_id, no_w_id) VALUES (number, d, w);
  FOR line IN 1..filled LOOP
    INSERT INTO order_line (ol_o_id, ol_d_id, ol_w_id, ol_number, ol_i_id, ol_supply_w_id, ol_quantity, ol_amount,
        ol_dist_info)
      VALUES (number, d, w, line, items[line], sources[line], quantities[line], amounts[line], dists[line]);
  END LOOP;
  IF filled < cardinality(items) THEN
    RAISE EXCEPTION '%|%|%|Item number is not valid', number, buyer.c_last, buyer.c_credit;
  END IF;
  screen := concat(concat_ws('|', number, buyer.c_last, buyer.c_credit, buyer.c_discount, w_rate, d_rate, entered,
    (total * (1 - buyer.c_discount) * (1 + w_rate + d_rate))::numeric(12,2)), lines);
END $$;

CREATE PROCEDURE tpcc_payment(
  w int, d int, cw int, cd int, c int, surname text, amount numeric, OUT screen text,
  payment uuid DEFAULT gen_random_uuid()
) LANGUAGE plpgsql AS $$
-- The key of the history row is an argument, so that a re-execution writes the same row.
DECLARE
  namesakes int[] := '{}';
  payer record;
  office record;
  depot record;
  entered timestamp;
BEGIN
  IF c IS NULL THEN
    FOR c IN SELECT c_id FROM customer WHERE c_w_id = cw AND c_d_id = cd AND c_last = surname ORDER BY c_first LOOP
      namesakes := array_append(namesakes, c);
    END LOOP;
    c := namesakes[(cardinality(namesakes) + 1) / 2];
  END IF;
  UPDATE customer SET c_balance = c_balance - amount, c_ytd_payment = c_ytd_payment + amount,
      c_payment_cnt = c_payment_cnt + 1,
      c_data = CASE WHEN c_credit = 'BC'
        THEN substr(concat_ws(' ', c, cd, cw, d, w, amount, c_data), 1, 500) ELSE c_data END
    WHERE c_w_id = cw AND c_d_id = cd AND c_id = c
    RETURNING c_first, c_middle, c_last, c_street_1, c_street_2, c_city, c_state, c_zip, c_phone, c_since, c_credit,
      c_credit_lim, c_discount, c_balance, CASE WHEN c_credit = 'BC' THEN substr(c_data, 1, 200) ELSE '' END AS notes
    INTO STRICT payer;
  UPDATE district SET d_ytd = d_ytd + amount WHERE d_w_id = w AND d_id = d
    RETURNING d_name, d_street_1, d_street_2, d_city, d_state, d_zip INTO STRICT office;
  UPDATE warehouse SET w_ytd = w_ytd + amount WHERE w_id = w
    RETURNING w_name, w_street_1, w_street_2, w_city, w_state, w_zip INTO STRICT depot;
  INSERT INTO history (h_id, h_c_id, h_c_d_id, h_c_w_id, h_d_id, h_w_id, h_date, h_amount, h_data)
    VALUES (payment, c, cd, cw, d, w, now()::timestamp, amount, concat(depot.w_name, '    ', office.d_name))
    RETURNING h_date INTO entered;
  screen := concat_ws('|', c, entered,
    depot.w_street_1, depot.w_street_2, depot.w_city, depot.w_state, depot.w_zip,
    office.d_street_1, office.d_street_2, office.d_city, office.d_state, office.d_zip,
    payer.c_first, payer.c_middle, payer.c_last, payer.c_street_1, payer.c_street_2, payer.c_city, payer.c_state,
    payer.c_zip, payer.c_phone, payer.c_since, payer.c_credit, payer.c_credit_lim, payer.c_discount, payer.c_balance,
    payer.notes);
END $$;

CREATE PROCEDURE tpcc_order_status(w int, d int, c int, surname text, OUT screen text) LANGUAGE plpgsql AS $$
DECLARE
  namesakes int[] := '{}';
  buyer record;
  latest record;
  line record;
BEGIN
  IF c IS NULL THEN
    FOR c IN SELECT c_id FROM customer WHERE c_w_id = w AND c_d_id = d AND c_last = surname ORDER BY c_first LOOP
      namesakes := array_append(namesakes, c);
    END LOOP;
    c := namesakes[(cardinality(namesakes) + 1) / 2];
  END IF;
  SELECT c_first, c_middle, c_last, c_balance INTO STRICT buyer
    FROM customer WHERE c_w_id = w AND c_d_id = d AND c_id = c;
  SELECT o_id, o_entry_d, o_carrier_id INTO STRICT latest
    FROM orders WHERE o_w_id = w AND o_d_id = d AND o_c_id = c ORDER BY o_id DESC LIMIT 1;
  screen := concat_ws('|', c, buyer.c_first, buyer.c_middle, buyer.c_last, buyer.c_balance,
    latest.o_id, latest.o_entry_d, concat(latest.o_carrier_id));
  FOR line IN SELECT ol_supply_w_id, ol_i_id, ol_quantity, ol_amount, ol_delivery_d FROM order_line
      WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = latest.o_id ORDER BY ol_number LOOP
    screen := concat(screen, E'\n', concat_ws('|', line.ol_supply_w_id, line.ol_i_id, line.ol_quantity, line.ol_amount,
      concat(line.ol_delivery_d)));
  END LOOP;
END $$;

CREATE PROCEDURE tpcc_delivery(w int, carrier int, OUT screen text) LANGUAGE plpgsql AS $$
DECLARE
  number int;
  buyer int;
  amount numeric;
  total numeric;
BEGIN
  screen := concat_ws('|', w, carrier);
  FOR d IN 1..10 LOOP
    SELECT no_o_id INTO number FROM new_order WHERE no_w_id = w AND no_d_id = d ORDER BY no_o_id LIMIT 1 FOR UPDATE;
    CONTINUE WHEN NOT FOUND;
    DELETE FROM new_order WHERE no_w_id = w AND no_d_id = d AND no_o_id = number;
    UPDATE orders SET o_carrier_id = carrier WHERE o_w_id = w AND o_d_id = d AND o_id = number
      RETURNING o_c_id INTO STRICT buyer;
    total := 0;
    FOR amount IN UPDATE order_line SET ol_delivery_d = now()::timestamp
        WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id = number RETURNING ol_amount LOOP
      total := total + amount;
    END LOOP;
    UPDATE customer SET c_balance = c_balance + total, c_delivery_cnt = c_delivery_cnt + 1
      WHERE c_w_id = w AND c_d_id = d AND c_id = buyer;
    screen := concat(screen, E'\n', d, '|', number);
  END LOOP;
END $$;

CREATE PROCEDURE tpcc_stock_level(w int, d int, threshold int, OUT screen text) LANGUAGE plpgsql AS $$
DECLARE
  next int;
BEGIN
  SELECT d_next_o_id INTO STRICT next FROM district WHERE d_w_id = w AND d_id = d;
  SELECT count(DISTINCT s_i_id) INTO screen FROM order_line JOIN stock ON s_w_id = ol_w_id AND s_i_id = ol_i_id
    WHERE ol_w_id = w AND ol_d_id = d AND ol_o_id >= next - 20 AND ol_o_id < next AND s_w_id = w
      AND s_quantity < threshold;
END $$;
