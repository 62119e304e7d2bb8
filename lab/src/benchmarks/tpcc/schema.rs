//! The tables (clause 1.3).

/// Stores a row in its warehouse's tablet.
const INTERLEAVED: &str = " WITH (interleave_in_parent = 'warehouse')";

/// Lets every region read a table locally and without locks.
const GLOBAL: &str = " WITH (locality = 'global')";

/// The name, the columns and the key of each table, and its options on Meridian.
const TABLES: [(&str, &str, &str, &str); 9] = [
    (
        "warehouse",
        "w_id int, w_name varchar(10), w_street_1 varchar(20), w_street_2 varchar(20), w_city varchar(20), \
         w_state char(2), w_zip char(9), w_tax numeric(4,4), w_ytd numeric(12,2)",
        "w_id",
        "",
    ),
    (
        "district",
        "d_id int, d_w_id int, d_name varchar(10), d_street_1 varchar(20), d_street_2 varchar(20), \
         d_city varchar(20), d_state char(2), d_zip char(9), d_tax numeric(4,4), d_ytd numeric(12,2), \
         d_next_o_id int",
        "d_w_id, d_id",
        INTERLEAVED,
    ),
    (
        "customer",
        "c_id int, c_d_id int, c_w_id int, c_first varchar(16), c_middle char(2), c_last varchar(16), \
         c_street_1 varchar(20), c_street_2 varchar(20), c_city varchar(20), c_state char(2), c_zip char(9), \
         c_phone char(16), c_since timestamp, c_credit char(2), c_credit_lim numeric(12,2), \
         c_discount numeric(4,4), c_balance numeric(12,2), c_ytd_payment numeric(12,2), c_payment_cnt int, \
         c_delivery_cnt int, c_data varchar(500)",
        "c_w_id, c_d_id, c_id",
        INTERLEAVED,
    ),
    (
        "history",
        "h_id uuid DEFAULT gen_random_uuid(), h_c_id int, h_c_d_id int, h_c_w_id int, h_d_id int, h_w_id int, \
         h_date timestamp, h_amount numeric(6,2), h_data varchar(24)",
        "h_w_id, h_id",
        INTERLEAVED,
    ),
    (
        "new_order",
        "no_o_id int, no_d_id int, no_w_id int",
        "no_w_id, no_d_id, no_o_id",
        INTERLEAVED,
    ),
    (
        "orders",
        "o_id int, o_d_id int, o_w_id int, o_c_id int, o_entry_d timestamp, o_carrier_id int, o_ol_cnt int, \
         o_all_local int",
        "o_w_id, o_d_id, o_id",
        INTERLEAVED,
    ),
    (
        "order_line",
        "ol_o_id int, ol_d_id int, ol_w_id int, ol_number int, ol_i_id int, ol_supply_w_id int, \
         ol_delivery_d timestamp, ol_quantity int, ol_amount numeric(6,2), ol_dist_info char(24)",
        "ol_w_id, ol_d_id, ol_o_id, ol_number",
        INTERLEAVED,
    ),
    (
        "item",
        "i_id int, i_im_id int, i_name varchar(24), i_price numeric(5,2), i_data varchar(50)",
        "i_id",
        GLOBAL,
    ),
    (
        "stock",
        "s_i_id int, s_w_id int, s_quantity int, s_dist_01 char(24), s_dist_02 char(24), s_dist_03 char(24), \
         s_dist_04 char(24), s_dist_05 char(24), s_dist_06 char(24), s_dist_07 char(24), s_dist_08 char(24), \
         s_dist_09 char(24), s_dist_10 char(24), s_ytd int, s_order_cnt int, s_remote_cnt int, \
         s_data varchar(50)",
        "s_w_id, s_i_id",
        INTERLEAVED,
    ),
];

/// Customers are looked up by name, and their last order by them.
const INDEXES: [(&str, &str); 2] = [
    ("customer_name", "customer (c_w_id, c_d_id, c_last, c_first)"),
    ("orders_customer", "orders (o_w_id, o_d_id, o_c_id, o_id)"),
];

/// The statements that create the tables and indexes, for Meridian or for another server.
pub(super) fn tables(meridian: bool) -> Vec<String> {
    let with = |options: &'static str| if meridian { options } else { "" };
    let table = |&(name, columns, key, options): &(&str, &str, &str, &'static str)| {
        format!("CREATE TABLE {name} ({columns}, PRIMARY KEY ({key})){}", with(options))
    };
    let index =
        |(name, of): &(&str, &str)| format!("CREATE INDEX {name} ON {of}{}", with(INTERLEAVED));
    TABLES.iter().map(table).chain(INDEXES.iter().map(index)).collect()
}

/// Their names, so that they can be dropped in this order.
pub(super) fn names() -> impl Iterator<Item = &'static str> {
    TABLES.iter().rev().map(|(name, ..)| *name)
}
