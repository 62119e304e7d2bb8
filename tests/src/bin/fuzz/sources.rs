//! FROM clauses and subqueries.

use crate::author::{Author, MOST_NAMES, Source};
use crate::precedence::Level;
use crate::queries::positions;
use crate::types::{EXACT, Kind};

/// Functions in FROM, with the type of their column.
const FUNCTIONS: &[(&str, Kind)] = &[
    ("unnest($ints)", "int"),
    ("unnest($texts)", "text"),
    ("generate_series(1, $int % 4)", "int"),
    ("jsonb_array_elements_text(jsonb_build_array($int, $text))", "text"),
];

/// Two types, of which the second is their common type.
const WIDENINGS: &[(Kind, Kind)] =
    &[("int", "bigint"), ("int", "numeric"), ("int", "float8"), ("numeric", "float8")];

impl Author<'_> {
    /// FROM and WHERE. Their tables are in scope from now on.
    pub fn from(&mut self) -> String {
        let outside = self.scope.len();
        let mut text = format!("FROM {}", self.source(false));
        for _ in 0..self.chance.below(5).saturating_sub(2) {
            text += &self.join(outside);
        }
        if self.chance.one_in(2) {
            text += &format!(" WHERE {}", self.expression("boolean", 3));
        }
        text
    }

    /// A further table. The FROM clause began when `began` sources were in scope.
    fn join(&mut self, began: usize) -> String {
        let join = *self.chance.pick(&["JOIN", "LEFT JOIN", "RIGHT JOIN", "FULL JOIN"]);
        let outside = self.scope.len();
        // With a further table, the column that USING has merged becomes ambiguous.
        let left_sources = &mut self.scope[began..];
        left_sources.iter_mut().for_each(|it| it.columns.retain(|(name, _)| name != "k"));
        let kind = if self.chance.one_in(3) { self.comparable() } else { "int" };
        let left = self.column(kind);
        let source = self.source(matches!(join, "JOIN" | "LEFT JOIN"));
        // All tables have a column k.
        if outside == began + 1
            && self.scope[began..].iter().all(|source| !source.keys.is_empty())
            && self.chance.one_in(4)
        {
            self.scope[outside].columns.push(("k".to_owned(), "int"));
            return match self.chance.one_in(3) {
                true => format!(" NATURAL {join} {source}"),
                false => format!(" {join} {source} USING (k)"),
            };
        }
        let before: Vec<_> = self.scope.drain(..outside).collect();
        let right = self.column(kind);
        self.scope.splice(0..0, before);
        let (Some(left), Some(right)) = (left, right) else {
            return format!(" {join} {source} ON true");
        };
        let mut text = format!(" {join} {source} ON {left} = {right}");
        // PostgreSQL's full joins need an equality.
        if join != "FULL JOIN" && self.chance.one_in(3) {
            let operator = *self.chance.pick(&["AND", "OR"]);
            text += &format!(" {operator} {}", self.operand("boolean", 1, Level::And));
        }
        text
    }

    /// A table, which is in scope from now on.
    pub fn table(&mut self) -> String {
        let (table, name) = (self.chance.pick(self.tables), self.name("s"));
        self.scope.push(table.source(&name));
        format!("{} AS {name}", table.name)
    }

    /// A table, a function or a query. If `lateral`, it may name what is in scope.
    fn source(&mut self, lateral: bool) -> String {
        let sort = if self.names > MOST_NAMES { 0 } else { self.chance.below(18) };
        if sort < 9 {
            return self.table();
        }
        let name = self.name("s");
        let mut kinds = self.exact_kinds();
        let names = |kinds: &[Kind]| (1..=kinds.len()).map(|n| format!("c{n}")).collect::<Vec<_>>();
        let list = names(&kinds).join(", ");
        let text = match sort {
            9 => {
                let (form, kind) = *self.chance.pick(FUNCTIONS);
                kinds = vec![kind];
                let call = |author: &mut Self| author.fill(form, kind, 0);
                let call = if lateral { call(self) } else { self.apart(call) };
                format!("{call} AS {name} (c1)")
            }
            10 if lateral && self.chance.one_in(2) => {
                // Without FROM, and with the names of the columns to its left.
                let mut values: Vec<_> =
                    kinds.iter().map(|kind| self.expression(kind, 0)).collect();
                if self.chance.one_in(2) {
                    let (form, kind) = *self.chance.pick(FUNCTIONS);
                    (values[0], kinds[0]) = (self.fill(form, kind, 0), kind);
                }
                format!("LATERAL (SELECT {}) AS {name} ({list})", values.join(", "))
            }
            10 | 11 if lateral => {
                let query = self.nested(|author| author.derived(&kinds));
                format!("LATERAL ({query}) AS {name} ({list})")
            }
            12 => {
                kinds = vec!["int", *self.chance.pick(EXACT)];
                self.apart(|author| author.recursive(&name, kinds[1]));
                name.clone()
            }
            13 => {
                let query = self.apart(|author| author.derived(&kinds));
                let how = self.chance.pick(&["", "MATERIALIZED ", "NOT MATERIALIZED "]);
                self.common.push(format!("{name} ({list}) AS {how}({query})"));
                name.clone()
            }
            16 => {
                kinds = vec!["int", "int"];
                format!("({}) AS {name} (c1, c2)", self.apart(Self::unnested))
            }
            17 => {
                let (narrow, wide) = *self.chance.pick(WIDENINGS);
                kinds = vec![wide];
                let mut branches = [narrow, wide].map(|kind| self.apart(|it| it.rows_of(&[kind])));
                branches.rotate_left(self.chance.below(2));
                format!("({}) AS {name} (c1)", branches.join(" UNION ALL "))
            }
            _ => format!("({}) AS {name} ({list})", self.apart(|author| author.derived(&kinds))),
        };
        let columns = names(&kinds).into_iter().map(|column| format!("{name}.{column}"));
        self.scope.push(Source { columns: columns.zip(kinds).collect(), keys: Vec::new() });
        text
    }

    /// A query that repeats the key of each row for each element of an array.
    fn unnested(&mut self) -> String {
        let from = self.table();
        let array = self.expression("ints", 0);
        format!("SELECT s{}.k, unnest({array}) FROM {from}", self.names)
    }

    /// Adds a recursive WITH query whose first column counts the iterations.
    fn recursive(&mut self, name: &str, kind: Kind) {
        let cast = crate::types::named(kind).name;
        let from = self.table();
        // Without casts, the numbers of the two terms can differ in width or scale.
        let is_bare = matches!(kind, "int" | "numeric" | "float8") && self.chance.one_in(2);
        let cast = if is_bare { String::new() } else { format!("::{cast}") };
        // `coalesce` drops the type modifier, which PostgreSQL would also require of the other term.
        let first = self.expression(kind, 1);
        let start = format!("SELECT 0, coalesce({first}, NULL){cast} FROM {from}");
        let columns = vec![(format!("{name}.c1"), "int"), (format!("{name}.c2"), kind)];
        self.scope = vec![Source { columns, keys: Vec::new() }];
        let joined = match self.chance.one_in(2) {
            true => format!(" JOIN {} ON s{}.k = {name}.c1", self.table(), self.names),
            false => String::new(),
        };
        let (next, all) = (self.expression(kind, 1), self.chance.pick(&["", " ALL"]));
        self.common.push(format!(
            "{name} (c1, c2) AS ({start} UNION{all} SELECT {name}.c1 + 1, ({next}){cast} \
             FROM {name}{joined} WHERE {name}.c1 < 3)"
        ));
    }

    /// A query for FROM or IN, with columns of types whose equal values are written the same.
    fn derived(&mut self, kinds: &[Kind]) -> String {
        let order = positions(kinds.len());
        match self.chance.below(8) {
            0..3 => self.rows_of(kinds),
            3 | 4 => format!("{} ORDER BY {order}{}", self.rows_of(kinds), self.limit()),
            5 => self.set_operation(kinds),
            6 => self.rows_of(kinds).replacen("SELECT", "SELECT DISTINCT", 1),
            _ => {
                let from = self.table();
                let condition = self.expression("boolean", 1);
                let aggregates: Vec<_> = kinds.iter().map(|kind| self.extreme(kind)).collect();
                format!("SELECT {} FROM {from} WHERE {condition}", aggregates.join(", "))
            }
        }
    }

    /// An aggregate of the last table in scope that returns a type.
    fn extreme(&mut self, kind: Kind) -> String {
        let outer: Vec<_> = self.scope.drain(..self.scope.len() - 1).collect();
        let argument = self.expression(kind, 0);
        self.scope.splice(0..0, outer);
        match kind {
            "bigint" => "count(*)".to_owned(),
            "boolean" => format!("bool_or({argument})"),
            _ => format!("max({argument})"),
        }
    }

    /// One to three types whose equal values are written the same.
    fn exact_kinds(&mut self) -> Vec<Kind> {
        (0..=self.chance.below(3)).map(|_| *self.chance.pick(EXACT)).collect()
    }

    /// A subquery with one value, in parentheses. It may be correlated.
    pub fn subquery(&mut self, kind: Kind, depth: usize) -> String {
        let sort = self.chance.below(8);
        if kind == "boolean" && sort < 4 {
            let compared = *self.chance.pick(EXACT);
            let left = self.operand(compared, 0, Level::Other);
            let test = *self.chance.pick(&["IN", "NOT IN", "= ANY", "> ALL", "< ANY"]);
            let query = self.nested(|author| author.derived(&[compared]));
            return format!("({left} {test} ({query}))");
        }
        self.nested(|author| {
            let value = author.expression("int", 0);
            let from = format!("FROM {} WHERE", author.table());
            let keys = author.scope.last().map_or_default(|source| source.keys.clone());
            let condition = author.expression("boolean", depth + 1);
            let order = keys.join(", ");
            match (kind, sort) {
                ("boolean", _) => {
                    let groups = author.chance.pick(&["", " GROUP BY ()", " HAVING count(*) = 0"]);
                    format!("EXISTS (SELECT 1 {from} {condition}{groups})")
                }
                ("ints", 0..4) => format!("ARRAY(SELECT {value} {from} {condition})"),
                (_, 0..3) if EXACT.contains(&kind) => {
                    format!("(SELECT {} {from} {condition})", author.extreme(kind))
                }
                (_, 0..5) => {
                    let column = author.expression(kind, depth);
                    format!("(SELECT {column} {from} {condition} ORDER BY {order} LIMIT 1)")
                }
                _ => {
                    let found: Vec<_> = keys.iter().map(|key| format!("{key} = {value}")).collect();
                    let column = author.expression(kind, depth);
                    format!("(SELECT {column} {from} {})", found.join(" AND "))
                }
            }
        })
    }
}
