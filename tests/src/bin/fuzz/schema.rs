//! Tables as applications have them.

use crate::author::Source;
use crate::chance::Chance;
use crate::types::{Kind, TYPES, UNORDERED, quoted};
use crate::user_objects;

/// What a foreign key does when its parent row is deleted or gets another key.
const ACTIONS: &[&str] = &["NO ACTION", "CASCADE", "SET NULL", "SET DEFAULT", "RESTRICT"];

/// A column.
#[derive(Clone, Debug)]
pub struct Column {
    pub name: String,
    pub kind: Kind,
    /// What is said of it behind its name.
    pub declaration: String,
    /// It has to be given.
    pub required: bool,
    /// It holds a small integer: a key, or a reference to one.
    pub small: bool,
    /// No two rows may have the same.
    pub unique: bool,
}

impl Column {
    /// A column of a primary key.
    fn key(name: &str) -> Self {
        let (name, declaration) = (name.to_owned(), "int".to_owned());
        Self { name, kind: "int", declaration, required: true, small: true, unique: true }
    }

    /// A foreign key.
    fn reference(chance: &mut Chance, name: String, parent: &Table) -> Self {
        let (delete, update) = (chance.pick(ACTIONS), chance.pick(ACTIONS));
        let declaration = format!(
            "int DEFAULT {} REFERENCES {} ON DELETE {delete} ON UPDATE {update}",
            chance.below(3),
            parent.name
        );
        Self { name, kind: "int", declaration, required: false, small: true, unique: false }
    }

    fn draw(chance: &mut Chance, mut name: String) -> Self {
        if chance.one_in(8) {
            name = format!("\"{} x\"", name.to_uppercase());
        }
        let of = if chance.one_in(5) { &TYPES[0] } else { chance.pick(TYPES) };
        let kind = of.kind;
        let mut declaration = (*chance.pick(of.columns)).to_owned();
        let required = chance.one_in(8);
        if required {
            declaration += " NOT NULL";
        }
        if chance.one_in(4) {
            declaration += &format!(" DEFAULT {}", quoted(of.value(chance)));
        }
        let unique = ["int", "text", "float8", "numeric"].contains(&kind) && chance.one_in(6);
        if unique {
            declaration += " UNIQUE";
        }
        if kind != UNORDERED && chance.one_in(16) {
            declaration += &format!(" CHECK ({name} <> {})", quoted(of.value(chance)));
        }
        Self { name, kind, declaration, required, small: false, unique }
    }
}

/// A table.
#[derive(Clone, Debug)]
pub struct Table {
    pub name: String,
    /// So many of the first columns are its primary key.
    pub keys: usize,
    pub columns: Vec<Column>,
}

impl Table {
    fn draw(chance: &mut Chance, earlier: &[Self]) -> Self {
        let name = format!("t{}", earlier.len());
        let keys = if chance.one_in(4) { 2 } else { 1 };
        let mut columns: Vec<_> = ["k", "l"][..keys].iter().map(|name| Column::key(name)).collect();
        let parents: Vec<_> = earlier.iter().filter(|table| table.keys == 1).collect();
        if !parents.is_empty() && chance.one_in(2) {
            let parent = chance.pick(&parents);
            columns.push(Column::reference(chance, format!("{name}_parent"), parent));
        }
        for number in 0..3 + chance.below(6) {
            // The first may be named like its table, or like the alias of a table.
            let own = match chance.below(if number == 0 { 4 } else { 1 }) {
                0 | 1 => format!("{name}_{number}"),
                2 => name.clone(),
                _ => format!("s{}", earlier.len() + 1),
            };
            columns.push(Column::draw(chance, own));
        }
        Self { name, keys, columns }
    }

    /// CREATE TABLE.
    pub fn create(&self) -> String {
        let columns = self.columns.iter().map(|c| format!("{} {}", c.name, c.declaration));
        let key = format!("PRIMARY KEY ({})", self.key().join(", "));
        let parts: Vec<_> = columns.chain([key]).collect();
        format!("CREATE TABLE {} ({})", self.name, parts.join(", "))
    }

    /// The names of the primary key's columns.
    pub fn key(&self) -> Vec<&str> {
        self.columns[..self.keys].iter().map(|column| column.name.as_str()).collect()
    }

    /// The table as an item of FROM.
    pub fn source(&self, name: &str) -> Source {
        let qualified = |column: &str| format!("{name}.{column}");
        Source {
            columns: self.columns.iter().map(|c| (qualified(&c.name), c.kind)).collect(),
            keys: self.key().into_iter().map(qualified).collect(),
        }
    }

    /// Statements that give the table several tablets, an index on each column, and some partial
    /// indexes and indexes on expressions.
    pub fn rearrange(&self) -> Vec<String> {
        let indexes = self.columns[1..].iter().map(|column| &column.name);
        let indexes = indexes.map(|name| format!("CREATE INDEX ON {} ({name})", self.name));
        let splits = [3, 6].map(|key| format!("SELECT meridian.split('{}', {key})", self.name));
        let computed = self.columns[1..].iter().filter_map(|Column { name, kind, .. }| {
            let definition = match *kind {
                "boolean" => format!("(k) WHERE {name}"),
                "int" => format!("({name} DESC) WHERE {name} > 1"),
                "text" => format!("(lower({name})) WHERE {name} IS NOT NULL"),
                _ => return None,
            };
            Some(format!("CREATE INDEX ON {} {definition}", self.name))
        });
        // Of equally good indexes, the planner takes the first.
        computed.chain(indexes).chain(splits).collect()
    }

    /// CREATE INDEX.
    pub fn index(&self, chance: &mut Chance) -> String {
        let mut columns = Vec::new();
        for _ in 0..=chance.below(2) {
            let column = Some(chance.pick(&self.columns)).filter(|c| c.kind != UNORDERED);
            let column = column.map_or("k", |column| &column.name);
            columns.push(format!("{column}{}", chance.pick(&["", " DESC"])));
        }
        format!("CREATE INDEX ON {} ({})", self.name, columns.join(", "))
    }
}

/// Two to four tables.
pub fn draw(chance: &mut Chance) -> Vec<Table> {
    let mut tables = Vec::new();
    for _ in 0..2 + chance.below(3) {
        tables.push(Table::draw(chance, &tables));
    }
    tables
}

/// The statements that create the tables, functions and domains of a script.
pub fn definitions(tables: &[Table]) -> Vec<String> {
    tables.iter().map(Table::create).chain(user_objects::definitions()).collect()
}
