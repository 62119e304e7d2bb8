//! SELECT.

use crate::author::Author;
use crate::types::{Kind, TYPES};

/// Expressions that fail for some rows unless their guard holds. `#` is an integer column.
const GUARDED: &str = "CASE WHEN # <> 0 THEN 100 / # END; CASE WHEN # = 0 THEN 0 ELSE 7 % # END; \
    coalesce(#, 1 / (# - #)); sum(100 / #) FILTER (WHERE # <> 0); \
    CASE WHEN # <> 0 THEN 100 / # ELSE 0 END + CASE WHEN # <> 0 THEN 100 / # ELSE 1 END; \
    CASE WHEN # <> # THEN (SELECT 1 UNION ALL SELECT 2) END; \
    CASE WHEN # <> 0 THEN (SELECT 100 / #) END";

/// Several conditions on one column, which an optimizer may combine. `#` is an integer column.
const COMBINED: &str = "# IN (1, 2, 3, 7); # NOT IN (1, 2, 3, 7); # IN (0, 4, 5, 100); \
    # NOT IN (0, 4, 5, 100); # NOT IN (2, 3, 4, NULL); # = 1; # = 2; # <> 1; # > 0; # <= 0; \
    # IS NULL; # BETWEEN 1 AND 2; #::numeric > 1.5; # < 2.5; #::text = '1'; \
    # NOT IN (SELECT 1 UNION ALL SELECT (SELECT k FROM t0 WHERE k = 100)); \
    (SELECT (SELECT 3 NOT IN (SELECT e.n)) FROM (SELECT (SELECT 2 WHERE # > 1) AS n) AS e)";

/// Arrays of every type and of two dimensions.
const ARRAYS: &str = "ARRAY[$any]; ARRAY[$like, $like]; pg_typeof(ARRAY[$any])::text; \
    ARRAY[[$text, $text], [$text, $text]]; ARRAY[[$int], [$int]]::text[]; \
    '{{a,b},{c,NULL}}'::text[]";

/// Records, merged columns, and the types of values inside of other values.
const COMPOSITES: &str = "r IS NULL, r IS NOT NULL FROM (SELECT $any AS a, $int AS b) AS r; \
    ROW($int, ROW($text)) IS NULL; ARRAY[$text, $text]::varchar(2)[]; \
    ARRAY[$numeric]::numeric(30, 1)[]; to_json(ROW($int, ARRAY['t0'::regclass])); \
    pg_typeof(coalesce(a, a))::text FROM (SELECT 1::some_int AS a) AS d; \
    k / 2 FROM t0 LEFT JOIN (SELECT $numeric AS k) AS n USING (k); \
    1, 2 UNION ALL SELECT * FROM (SELECT k FROM t0) AS a \
    LEFT JOIN (SELECT $numeric AS k) AS n USING (k), (SELECT $int AS k) AS o; \
    n.* FROM t0 LEFT JOIN (SELECT 2::bigint AS k) AS n USING (k) ORDER BY k LIMIT 1; \
    DISTINCT ON (k) k % 2 AS k FROM t0 LEFT JOIN (SELECT $bigint AS k) AS n USING (k); \
    k % 2 AS odd, count(*) FROM t0 LEFT JOIN (SELECT $bigint AS k) AS n USING (k) GROUP BY odd; \
    k FROM t0 JOIN (SELECT $bigint AS k) AS n USING (k); k FROM (SELECT *, $int AS k FROM t0) AS s";

/// Queries that count the rows for which two uses of a volatile value agree, or count the calls of a function.
const VOLATILE: &[&str] = &[
    "WITH r AS (SELECT k, random() AS v FROM #) SELECT count(*) FROM r, r AS o WHERE r.v = o.v",
    "WITH r AS (SELECT random() AS v FROM #) SELECT count(*) FROM (TABLE r UNION TABLE r) AS u",
    "SELECT count(*) FROM (SELECT random() AS v FROM #) AS r WHERE v = v AND v - v = 0",
    "SELECT count(*) FROM (SELECT random() AS a, random() AS b FROM #) AS r WHERE a = b",
    "SELECT count(*), nextval('calls') FROM (SELECT nextval('calls') FROM #) AS r",
    "SELECT count(*), nextval('calls') FROM (SELECT k, nextval('calls') FROM # LIMIT 2) AS r",
    "SELECT count(*), nextval('calls') FROM (SELECT k, nextval('calls') FROM # LIMIT 999) AS r WHERE k = 2",
    "SELECT nextval('calls') WHERE EXISTS (SELECT nextval('calls') FROM #)",
    "SELECT count(DISTINCT r) <= 2, max(k) \
     FROM (SELECT k, rank() OVER (ORDER BY floor(random() * 2)) AS r FROM #) AS w",
    "SELECT count(*) FROM (SELECT * FROM # ORDER BY random() LIMIT 3) AS r",
];

/// Queries with a column `k`. `#` is a join of `a` and `b`, which both have a column of that name, and
/// `@` is one of the two. The planner calls the columns of a subquery in EXISTS `c0`, `c1` and so on.
const COLLIDING: &[&str] = &[
    "SELECT @.k, sum(a.k + b.k) FROM # GROUP BY @.k",
    "SELECT @.k FROM # WHERE coalesce(a.k + b.k, 1) > 0",
    "SELECT @.k FROM # WHERE coalesce(@.k, 0) > (SELECT min(k) FROM t0)",
    "SELECT DISTINCT ON (@.k) @.k, a.k + b.k FROM # ORDER BY @.k, a.k, b.k",
    "SELECT @.k, sum(a.k + b.k) OVER (PARTITION BY @.k) FROM #",
    "SELECT @.k, a.k + b.k FROM # UNION ALL SELECT a.k + b.k, @.k FROM #",
    "SELECT c1 AS k FROM (SELECT k + 20 AS c0, k AS c1 FROM t0) AS o \
     WHERE EXISTS (SELECT FROM # WHERE a.k = o.c1 AND b.k <> o.c0)",
];

/// Queries whose last sort looks redundant. `#` has the columns `a`, `b` and `c`, and is sorted by `abs(a)`.
const RESORTED: &[&str] = &[
    "SELECT abs(a) FROM # GROUP BY a, b, c ORDER BY abs(a)",
    "SELECT abs(a) FROM (SELECT DISTINCT a, b, c FROM #) AS d ORDER BY abs(a) LIMIT 4",
    "SELECT abs(a), rank() OVER (ORDER BY abs(a)) FROM # GROUP BY a, b, c ORDER BY 1",
    "SELECT array_agg(abs(a) ORDER BY abs(a)) FROM (SELECT a FROM # GROUP BY a, b, c) AS g",
    "SELECT abs(a), o.k FROM # JOIN t0 AS o ON o.k % 2 = coalesce(b, 0) ORDER BY 1, 2",
    "SELECT abs(a), o.k FROM t0 AS o RIGHT JOIN # ON o.k % 2 = coalesce(c, 0) ORDER BY 1, 2",
    "SELECT max(nullif(a, 0)) OVER (ORDER BY a) FROM # ORDER BY 1",
    "SELECT min(nullif(a, 0)) OVER (ORDER BY a) FROM # ORDER BY 1 DESC NULLS LAST",
    "SELECT count(b) OVER (ORDER BY b ROWS 1 PRECEDING) FROM # ORDER BY 1",
    "SELECT count(*) OVER (PARTITION BY b ORDER BY a ROWS 2 PRECEDING) FROM # ORDER BY 1",
    "SELECT a, count(b) OVER (ORDER BY a RANGE BETWEEN CURRENT ROW AND UNBOUNDED FOLLOWING), \
     sum(c) OVER (PARTITION BY a) FROM # ORDER BY 1",
];

/// Windows that need no sort, because all rows of `#` have one value in the column `@`.
const ONE_VALUE: &[&str] = &[
    "SELECT @, sum(count(*)) OVER (PARTITION BY @) FROM # GROUP BY @",
    "SELECT k, count(*) OVER (PARTITION BY @ ORDER BY k) FROM # GROUP BY @, k",
    "SELECT k, @, rank() OVER (ORDER BY k), count(*) OVER (PARTITION BY k) FROM #",
    "SELECT n, v, rank() OVER (ORDER BY k) \
     FROM (SELECT k, @ AS v, row_number() OVER (ORDER BY @, k) AS n FROM #) AS r",
];

impl Author<'_> {
    /// A query of any sort.
    pub fn query(&mut self) -> String {
        match self.chance.below(60) {
            39 => self.chance.pick(VOLATILE).replace('#', &self.chance.pick(self.tables).name),
            sort => self.query_of_sort(sort),
        }
    }

    /// A query that leaves the sequence alone, for a statement that can fail before or after it.
    pub fn query_without_effects(&mut self) -> String {
        let sort = self.chance.below(60);
        self.query_of_sort(sort)
    }

    fn query_of_sort(&mut self, sort: usize) -> String {
        match sort {
            0..8 | 48..56 => self.call(),
            47 => self.resorted(),
            56 | 57 => self.pattern_match(),
            58.. => format!("SELECT {}", self.one_of(COMPOSITES, 0)),
            46 => self.one_value(),
            43..46 => self.lookup_join(),
            16 => self.colliding_join(),
            17..20 => self.narrow_range(),
            40 | 41 => self.combined(),
            42 => format!("SELECT {}", self.one_of(ARRAYS, 0)),
            20..27 => self.groups(),
            27..31 => self.windows(),
            31..33 => self.distinct(),
            33 | 34 => self.distinct_on(),
            35..38 => {
                let kinds = self.kinds();
                let text = self.set_operation(&kinds);
                text + &self.order_of_all(kinds.len())
            }
            38 => {
                self.certainty.strict = true;
                let from = self.table();
                let column = self.column("int").unwrap_or_default();
                format!("SELECT {} FROM {from}", self.one_of(GUARDED, 0).replace('#', &column))
            }
            _ => self.rows(),
        }
    }

    /// One function or operator, applied to constants or to the columns of one table.
    fn call(&mut self) -> String {
        self.certainty.strict = true;
        let from =
            if self.chance.one_in(3) { format!(" FROM {}", self.table()) } else { String::new() };
        let calls = TYPES.iter().flat_map(|known| {
            let forms = self.forms.calls(known.kind).into_iter();
            forms.chain(crate::forms::syntax(known.kind)).map(|form| (form, known.kind))
        });
        let (form, kind) = *self.chance.pick(&calls.collect::<Vec<_>>());
        format!("SELECT {}{from}", self.fill(form, kind, 0))
    }

    /// A join of a few rows with those whose primary keys they determine, which has a row plan.
    fn lookup_join(&mut self) -> String {
        let mut from = self.table();
        let mut condition = format!(
            "s{}.k {} {}",
            self.names,
            self.chance.pick(&["=", "<", ">="]),
            self.chance.below(10)
        );
        for _ in 0..=self.chance.below(2) {
            let (table, same) = self.other();
            from += &format!(" JOIN {table} ON {same}");
        }
        if self.chance.one_in(2) {
            condition += &format!(" AND ({})", self.expression("boolean", 1));
        }
        let column = self.column("int").unwrap_or_default();
        let list = match self.chance.below(3) {
            0 => "*".to_owned(),
            1 => format!("count(*), count(DISTINCT {column}), sum({column}), max({column})"),
            _ => self.anything(1),
        };
        format!("SELECT {list} FROM {from} WHERE {condition}")
    }

    /// A join of a few keys with a subquery in which several columns have the key's name.
    fn colliding_join(&mut self) -> String {
        let [a, b] = [(); 2].map(|()| &self.chance.pick(self.tables).name);
        let join = self.chance.pick(&["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]);
        let inner = format!("{a} AS a {join} {b} AS b ON b.k = a.k + 1");
        let side = *self.chance.pick(&["a", "b"]);
        let query = self.chance.pick(COLLIDING).replace('#', &inner).replace('@', side);
        let [low, high] = [0, 5].map(|from| from + self.chance.below(5));
        format!("SELECT * FROM (VALUES ({low}), ({high})) AS v (k) JOIN ({query}) AS s USING (k)")
    }

    /// Aggregates and joins of sorted rows. The hashes of groups collide, because they differ only in which column is NULL.
    fn resorted(&mut self) -> String {
        self.certainty.ordered = true;
        let table = &self.chance.pick(self.tables).name;
        let rows = format!("SELECT k / 2, nullif(k % 2, 0), nullif(1 - k % 2, 0) FROM {table}");
        let sorted = format!("(SELECT * FROM ({rows}) AS r (a, b, c) ORDER BY abs(a)) AS s");
        self.chance.pick(RESORTED).replace('#', &sorted)
    }

    fn one_value(&mut self) -> String {
        let from = self.table();
        let column = self.column("int").unwrap_or_default();
        let (value, alias) = (self.chance.below(3), format!("s{}", self.names));
        let rows = match self.chance.below(3) {
            // The limit keeps the conditions out of the scan, and one of them is evaluated lazily.
            0 => format!(
                "(SELECT * FROM {from} LIMIT 9999) AS {alias} WHERE {column} = {value} AND k % 7 > 0"
            ),
            _ => format!("{from} WHERE {column} = {value}"),
        };
        self.chance.pick(ONE_VALUE).replace('#', &rows).replace('@', &column)
    }

    /// A sort, DISTINCT or aggregate of a few keys of one table, which has a row plan.
    fn narrow_range(&mut self) -> String {
        let from = self.table();
        let (low, rows) = (self.chance.below(10), self.chance.below(30));
        let from = format!("FROM {from} WHERE s{}.k BETWEEN {low} AND {}", self.names, low + rows);
        let kinds = self.kinds();
        let columns: Vec<_> = kinds.iter().map(|kind| self.expression(kind, 0)).collect();
        let (list, number) = (columns.join(", "), self.column("int").unwrap_or_default());
        match self.chance.below(3) {
            0 => format!("SELECT count(*), sum({number}), count(DISTINCT {number}) {from}"),
            1 => format!("SELECT DISTINCT {list} {from}{}", self.order_of_all(kinds.len())),
            _ => format!("SELECT {list} {from}{}", self.order_of_all(kinds.len())),
        }
    }

    /// Two conditions on one column, as a value or as a filter.
    fn combined(&mut self) -> String {
        let from = self.table();
        let column = self.column("int").unwrap_or_default();
        let (first, second) = (self.one_of(COMBINED, 0), self.one_of(COMBINED, 0));
        let operator = self.chance.pick(&["AND", "OR"]);
        let condition = format!("{first} {operator} {second}").replace('#', &column);
        match self.chance.below(3) {
            0 => format!("SELECT {column}, {condition} FROM {from}"),
            1 => format!("SELECT {column} FROM {from} WHERE {condition}"),
            _ => format!("SELECT {column} FROM {from} WHERE NOT ({condition})"),
        }
    }

    /// Rows without grouping.
    fn rows(&mut self) -> String {
        let from = self.from();
        let mut columns = Vec::new();
        if self.chance.one_in(6) {
            columns.push("*".to_owned());
        }
        for _ in 0..=self.chance.below(3) {
            let alias = if self.chance.one_in(4) { self.name(" AS c") } else { String::new() };
            columns.push(self.anything(3) + &alias);
        }
        // An alias that is also the name of a column.
        if self.chance.one_in(8) {
            columns.push(self.anything(1) + " AS l");
        }
        let mut text = format!("SELECT {} {from}", columns.join(", "));
        if let Some(order) = self.total_order().filter(|_| !self.chance.one_in(2)) {
            self.certainty.ordered = true;
            text += &format!(" ORDER BY {order}{}", self.limit());
        }
        text
    }

    /// Rows of these types, in no order.
    pub fn rows_of(&mut self, kinds: &[Kind]) -> String {
        let row = |author: &mut Self, depth| {
            let values = kinds.iter().map(|kind| author.expression(kind, depth));
            values.collect::<Vec<_>>().join(", ")
        };
        if self.chance.one_in(6) {
            let rows: Vec<_> =
                (0..=self.chance.below(3)).map(|_| format!("({})", row(self, 1))).collect();
            return format!("VALUES {}", rows.join(", "));
        }
        let from = self.from();
        format!("SELECT {} {from}", row(self, 1))
    }

    /// One to three types that have an order.
    fn kinds(&mut self) -> Vec<Kind> {
        (0..=self.chance.below(3)).map(|_| self.comparable()).collect()
    }

    /// A column with a direction, for ORDER BY.
    pub fn sort_key(&mut self) -> Option<String> {
        let kind = self.comparable();
        let direction = *self.chance.pick(&["", " DESC", " NULLS FIRST", " DESC NULLS LAST"]);
        self.column(kind).map(|column| column + direction)
    }

    /// A list for ORDER BY in which no two rows in scope are equal.
    pub fn total_order(&mut self) -> Option<String> {
        let mut by = self.keys()?;
        if self.chance.one_in(2) {
            by.splice(0..0, self.sort_key());
        }
        Some(by.join(", "))
    }

    /// LIMIT and OFFSET, or nothing.
    pub fn limit(&mut self) -> String {
        let limits = [
            "",
            "",
            " LIMIT 3",
            " LIMIT 1",
            " LIMIT 2 OFFSET 1",
            " OFFSET 2",
            " LIMIT 0",
            " LIMIT NULL OFFSET 1",
            " FETCH FIRST 2 ROWS ONLY",
            " LIMIT #",
        ];
        let (limit, rows) = (*self.chance.pick(&limits), *self.chance.pick(&["2", "0"]));
        limit.replace('#', &self.mark(rows.to_owned(), (0, Some(rows))))
    }

    /// ORDER BY all columns of the statement, of whose equal values it may show any.
    fn order_of_all(&mut self, count: usize) -> String {
        (self.certainty.ordered, self.certainty.chooses) = (true, true);
        format!(" ORDER BY {}{}", positions(count), self.limit())
    }

    fn distinct(&mut self) -> String {
        let from = self.from();
        let kinds = self.kinds();
        let columns: Vec<_> = kinds.iter().map(|kind| self.expression(kind, 2)).collect();
        format!("SELECT DISTINCT {} {from}{}", columns.join(", "), self.order_of_all(kinds.len()))
    }

    fn distinct_on(&mut self) -> String {
        let from = self.from();
        let kind = self.comparable();
        let (Some(on), Some(order)) = (self.column(kind), self.total_order()) else {
            return format!("SELECT count(*) {from}");
        };
        self.certainty.ordered = true;
        let (first, second, limit) = (self.anything(1), self.anything(0), self.limit());
        format!("SELECT DISTINCT ON ({on}) {first}, {second} {from} ORDER BY {on}, {order}{limit}")
    }

    /// UNION, INTERSECT or EXCEPT of queries with columns of these types.
    pub fn set_operation(&mut self, kinds: &[Kind]) -> String {
        let operators =
            ["UNION ALL", "UNION", "EXCEPT", "INTERSECT", "EXCEPT ALL", "INTERSECT ALL"];
        let mut text = self.branch(kinds);
        for _ in 0..=self.chance.below(2) {
            let operator = *self.chance.pick(&operators);
            text += &format!(" {operator} {}", self.branch(kinds));
        }
        text
    }

    fn branch(&mut self, kinds: &[Kind]) -> String {
        let rows = self.nested(|author| author.rows_of(kinds));
        match self.chance.one_in(4) {
            true => format!("({rows} ORDER BY {}{})", positions(kinds.len()), self.limit()),
            false => rows,
        }
    }
}

/// `1, 2, 3`, for ORDER BY or GROUP BY.
pub fn positions(count: usize) -> String {
    (1..=count).map(|number| number.to_string()).collect::<Vec<_>>().join(", ")
}
