//! Queries with aggregates and window functions.

use crate::author::Author;
use crate::queries::positions;

/// Window functions whose value is the same for rows that are equal in the window's order.
const OF_PEERS: &str = "rank(); dense_rank(); percent_rank(); cume_dist(); count(*)";

/// Window functions that need a total order.
const OF_ROWS: &str = "row_number(); lag($any); lead($any); lag($int, 2, 0); lead($text, -1); \
    first_value($any); last_value($any); nth_value($any, 2); ntile(3)";

/// The bounds of frames, in their order.
const BOUNDS: &[&str] = &[
    "UNBOUNDED PRECEDING",
    "2 PRECEDING",
    "1 PRECEDING",
    "CURRENT ROW",
    "0 FOLLOWING",
    "1 FOLLOWING",
    "3 FOLLOWING",
    "UNBOUNDED FOLLOWING",
];

impl Author<'_> {
    /// GROUP BY, or aggregates of all rows.
    pub fn groups(&mut self) -> String {
        self.certainty.chooses = true;
        if self.chance.one_in(4) {
            self.certainty.strict = true;
            let from = self.table();
            let call = match self.chance.one_in(4) {
                true => self.one_of("sum($bigint + $bigint); sum($int * $int); max(- $int)", 0),
                false => self.aggregate(),
            };
            return format!("SELECT {call} FROM {from}");
        }
        let from = self.from();
        let mut by = Vec::new();
        for _ in 0..self.chance.below(3) {
            let kind = self.comparable();
            by.extend(self.column(kind));
        }
        by.dedup();
        let mut columns = by.clone();
        let grouping = match (&by[..], self.chance.below(8)) {
            ([], _) => None,
            (_, 0..3) => Some(positions(by.len())),
            (_, 3 | 4) => {
                let kind = self.comparable();
                columns.push(self.expression(kind, 1));
                Some(positions(columns.len()))
            }
            (_, sort) => {
                let list = by.join(", ");
                columns.push(format!("grouping({list})"));
                Some(match sort {
                    5 => format!("ROLLUP ({list})"),
                    6 => format!("CUBE ({list})"),
                    _ => format!("GROUPING SETS (({list}), {}, (), ())", by[0]),
                })
            }
        };
        let order = positions(columns.len());
        for _ in 0..=self.chance.below(3) {
            columns.push(self.aggregate());
        }
        let mut text = format!("SELECT {} {from}", columns.join(", "));
        text.extend(grouping.as_ref().map(|grouping| format!(" GROUP BY {grouping}")));
        if self.chance.one_in(4) {
            text += &self.one_of(" HAVING count(*) > 1;  HAVING sum(2) > 1;  HAVING false", 0);
        }
        if grouping.is_some() {
            self.certainty.ordered = true;
            // PostgreSQL 15 does not sort subtotals by a column that WHERE has made constant.
            let unsorted = from.contains(" WHERE ") && text.contains("grouping(");
            match unsorted {
                true => text = format!("SELECT * FROM ({text} OFFSET 0) AS g ORDER BY {order}"),
                false => text += &format!(" ORDER BY {order}{}", self.limit()),
            }
        }
        text
    }

    /// The name and the arguments of an aggregate, and whether the order of its input shows.
    fn aggregate_parts(&mut self) -> (String, String, bool) {
        let (name, arguments) = match self.chance.below(8) {
            0 => return ("count".to_owned(), "*".to_owned(), false),
            1 => ("count", "$like"),
            2 => (*self.chance.pick(&["array_agg", "jsonb_agg", "json_agg"]), "$like"),
            _ if self.forms.aggregates.is_empty() => ("sum", "$int"),
            _ => {
                let (name, arguments) = self.chance.pick(&self.forms.aggregates);
                (name.as_str(), arguments.as_str())
            }
        };
        let arguments = self.fill(&format!("({arguments})"), "int", 0);
        (name.to_owned(), arguments[1..arguments.len() - 1].to_owned(), name.ends_with("_agg"))
    }

    fn aggregate(&mut self) -> String {
        let (name, arguments, sequential) = self.aggregate_parts();
        let mut call = match (sequential, self.total_order()) {
            (true, Some(order)) => format!("{name}({arguments} ORDER BY {order})"),
            (true, None) => "count(*)".to_owned(),
            // The small terms are lost unless the large ones have cancelled out.
            (false, Some(order)) if self.chance.one_in(12) => {
                let term = "(CASE $int % 3 WHEN 0 THEN 1e16 WHEN 1 THEN -1e16 ELSE 1 END)::float8";
                let term = self.fill(term, "int", 0);
                format!("{}({term} ORDER BY {order})", self.chance.pick(&["sum", "avg"]))
            }
            _ if arguments != "*" && self.chance.one_in(4) => {
                format!("{name}(DISTINCT {arguments})")
            }
            (false, Some(order)) if arguments != "*" && self.chance.one_in(4) => {
                format!("{name}({arguments} ORDER BY {order})")
            }
            _ => format!("{name}({arguments})"),
        };
        if self.chance.one_in(5) {
            call += &format!(" FILTER (WHERE {})", self.expression("boolean", 1));
            self.certainty.strict = false;
        }
        call
    }

    /// Window functions beside the keys of their rows.
    pub fn windows(&mut self) -> String {
        let from = self.from();
        let Some(mut columns) = self.keys() else {
            return format!("SELECT count(*) OVER () {from}");
        };
        (self.certainty.ordered, self.certainty.chooses) = (true, true);
        let order = positions(columns.len());
        for _ in 0..=self.chance.below(2) {
            columns.push(self.window_call());
        }
        format!("SELECT {} {from} ORDER BY {order}{}", columns.join(", "), self.limit())
    }

    fn window_call(&mut self) -> String {
        let (function, total) = match self.chance.below(4) {
            0 => (self.one_of(OF_PEERS, 0), false),
            1 => (self.one_of(OF_ROWS, 0), true),
            _ => {
                let (name, arguments, sequential) = self.aggregate_parts();
                let filter = match self.chance.one_in(6) {
                    true => format!(" FILTER (WHERE {})", self.expression("boolean", 1)),
                    false => String::new(),
                };
                (format!("{name}({arguments}){filter}"), sequential)
            }
        };
        let kind = self.comparable();
        let partition = self.column(kind).filter(|_| self.chance.one_in(2));
        let partition = partition.map(|column| format!("PARTITION BY {column} "));
        let (unit, order) = match if total { 0 } else { self.chance.below(4) } {
            0 => ("ROWS", self.total_order()),
            1 => ("GROUPS", self.sort_key()),
            2 => ("RANGE", self.column("int")),
            _ => ("RANGE", self.column("numeric").map(|column| column + " DESC")),
        };
        let mut window = partition.unwrap_or_default();
        if let Some(order) = order {
            window += &format!("ORDER BY {order}");
            if !self.chance.one_in(3) {
                let start = self.chance.below(BOUNDS.len() - 1);
                let end = match self.chance.one_in(12) {
                    true => start.saturating_sub(1).max(1),
                    false => (start + self.chance.below(BOUNDS.len() - start)).max(1),
                };
                window += &format!(" {unit} BETWEEN {} AND {}", BOUNDS[start], BOUNDS[end]);
                if self.chance.one_in(3) {
                    window += &format!(
                        " EXCLUDE {}",
                        self.chance.pick(&["CURRENT ROW", "GROUP", "TIES", "NO OTHERS"])
                    );
                }
            }
        }
        format!("{function} OVER ({window})")
    }
}
