//! INSERT, UPDATE and DELETE.

use crate::author::Author;
use crate::precedence::Level;
use crate::queries::positions;
use crate::schema::{Column, Table};
use crate::types::UNORDERED;

impl Author<'_> {
    /// INSERT of some rows, or of what a query finds.
    pub fn insert(&mut self) -> String {
        let table = self.chance.pick(self.tables);
        let columns: Vec<_> =
            table.columns.iter().filter(|c| c.required || !self.chance.one_in(3)).collect();
        let names: Vec<_> = columns.iter().map(|column| column.name.as_str()).collect();
        let mut text = format!("INSERT INTO {} ({})", table.name, names.join(", "));
        match self.chance.below(12) {
            0..10 => {
                let count = 1 + self.chance.below(3);
                text += &format!(" VALUES {}", self.values(&columns, count));
            }
            10 => {
                let values: Vec<_> = columns.iter().map(|column| self.given(column)).collect();
                text += &format!(" SELECT {} WHERE true", values.join(", "));
            }
            _ => {
                let from = self.table();
                let values: Vec<_> = columns.iter().map(|c| self.expression(c.kind, 1)).collect();
                let order = self.total_order().unwrap_or_else(|| positions(1));
                // Of several rows with one key, DO NOTHING keeps the first.
                text += &format!(" SELECT {} FROM {from} ORDER BY {order}", values.join(", "));
            }
        }
        text + &self.conflict(table) + &self.returning(table, &table.name)
    }

    fn values(&mut self, columns: &[&Column], count: usize) -> String {
        let row = |_| {
            let values = columns.iter().map(|column| match self.chance.below(12) {
                8 | 10 if !column.required => "NULL".to_owned(),
                11 if !column.small => "DEFAULT".to_owned(),
                9 if !column.small && self.chance.one_in(3) => self.expression(column.kind, 1),
                _ => self.given(column),
            });
            format!("({})", values.collect::<Vec<_>>().join(", "))
        };
        (0..count).map(row).collect::<Vec<_>>().join(", ")
    }

    /// A value for a column.
    fn given(&mut self, column: &Column) -> String {
        match column.small {
            true if column.name == "l" => self.chance.below(2).to_string(),
            true => self.chance.below(10).to_string(),
            false => self.untyped(column.kind),
        }
    }

    fn conflict(&mut self, table: &Table) -> String {
        let key = table.key().join(", ");
        match self.chance.below(6) {
            0..3 => String::new(),
            3 => " ON CONFLICT DO NOTHING".to_owned(),
            4 => format!(" ON CONFLICT ({key}) DO NOTHING"),
            _ => {
                let column = self.chance.pick(&table.columns[table.keys..]);
                let new = match self.chance.below(3) {
                    0 => format!("excluded.{}", column.name),
                    1 => format!(
                        "coalesce({}.{}, excluded.{})",
                        table.name, column.name, column.name
                    ),
                    _ => self.given(column),
                };
                let mut text =
                    format!(" ON CONFLICT ({key}) DO UPDATE SET {} = {new}", column.name);
                if column.kind != UNORDERED && self.chance.one_in(2) {
                    text += &format!(" WHERE excluded.{0} > {1}.{0}", column.name, table.name);
                }
                text
            }
        }
    }

    fn returning(&mut self, table: &Table, name: &str) -> String {
        match self.chance.below(4) {
            0 | 1 => String::new(),
            2 => " RETURNING *".to_owned(),
            _ => {
                self.scope = vec![table.source(name)];
                format!(" RETURNING {}, {}", self.anything(1), self.anything(2))
            }
        }
    }

    pub fn update(&mut self) -> String {
        let table = self.chance.pick(self.tables);
        self.scope.push(table.source(&table.name));
        let other = self.chance.one_in(4).then(|| self.other());
        let first = if self.chance.one_in(6) { 0 } else { table.keys };
        let column = self.chance.pick(&table.columns[first..]);
        let new = match self.chance.below(4) {
            0 => self.given(column),
            1 => "DEFAULT".to_owned(),
            _ if column.small => self.given(column),
            _ => self.expression(column.kind, 2),
        };
        let mut text = format!("UPDATE {} SET {} = {new}", table.name, column.name);
        let second = self.chance.pick(&table.columns[table.keys..]);
        if second.name != column.name && !second.unique && self.chance.one_in(3) {
            text += &format!(", {} = {}", second.name, self.expression(second.kind, 0));
        }
        let (from, joined) = other.unwrap_or_default();
        if !from.is_empty() {
            text += &format!(" FROM {from}");
        }
        // SQL leaves open which row takes a unique value first.
        text += &self.which(table, &joined, column.unique);
        text + &self.returning(table, &table.name)
    }

    pub fn delete(&mut self) -> String {
        let table = self.chance.pick(self.tables);
        self.scope.push(table.source(&table.name));
        let mut text = format!("DELETE FROM {}", table.name);
        let mut joined = String::new();
        if self.chance.one_in(4) {
            let other = self.other();
            text += &format!(" USING {}", other.0);
            joined = other.1;
        }
        let one = self.chance.one_in(2);
        text += &self.which(table, &joined, one);
        text + &self.returning(table, &table.name)
    }

    /// A statement with a write inside WITH: a query that must not see it, or an INSERT that puts the
    /// deleted rows back.
    pub fn write_inside_with(&mut self) -> String {
        let sort = self.chance.below(4);
        let (write, rest) = if sort == 3 {
            let table = self.chance.pick(self.tables);
            self.scope.push(table.source(&table.name));
            let condition = self.which(table, "", false);
            let name = &table.name;
            let delete = format!("DELETE FROM {name}{condition} RETURNING *");
            (delete, format!("INSERT INTO {name} SELECT * FROM written"))
        } else {
            let write = [Self::insert, Self::update, Self::delete][sort](self);
            self.scope.clear();
            (write, self.query_without_effects())
        };
        self.certainty.strict = false;
        self.common.push(format!("written AS ({write})"));
        rest
    }

    /// Another table with at most one row for each of the first one's, and the condition for that.
    pub fn other(&mut self) -> (String, String) {
        let table = self.chance.pick(self.tables);
        let name = self.name("s");
        let same = table.key().into_iter().map(|key| {
            let with = self.column("int").unwrap_or_else(|| "1".to_owned());
            format!("{name}.{key} = {with}")
        });
        let same = same.collect::<Vec<_>>().join(" AND ");
        self.scope.push(table.source(&name));
        (format!("{} AS {name}", table.name), same)
    }

    /// WHERE: one row, or those that fit.
    fn which(&mut self, table: &Table, joined: &str, one: bool) -> String {
        let mut conditions: Vec<_> =
            (!joined.is_empty()).then(|| joined.to_owned()).into_iter().collect();
        if one || self.chance.one_in(3) {
            for key in table.key() {
                conditions.push(format!("{}.{key} = {}", table.name, self.chance.below(10)));
            }
        } else if !self.chance.one_in(8) {
            let beside = if conditions.is_empty() { Level::Operand } else { Level::And };
            conditions.push(self.operand("boolean", 3, beside));
        }
        if conditions.is_empty() {
            String::new()
        } else {
            format!(" WHERE {}", conditions.join(" AND "))
        }
    }
}
