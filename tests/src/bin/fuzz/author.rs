//! The state of writing one statement: the tables, the names in scope, and the next choices.

use std::mem;

use crate::chance::Chance;
use crate::forms::Forms;
use crate::schema::Table;
use crate::types::{self, Kind, quoted};

/// The first choice of an INSERT.
pub const INSERT: usize = 60;

/// The first choices of a query that makes a single call.
pub const CALL: [usize; 2] = [0, 0];

/// After this many names a statement gets no further subqueries.
pub const MOST_NAMES: usize = 4;

/// Encloses the number of a constant until the statement is complete.
const MARK: char = '\u{1}';

/// Statements that control the session. They are sent whether or not they fit its state.
const CONTROL: &str = "COMMIT; BEGIN; ROLLBACK; COMMIT; SAVEPOINT s; ROLLBACK TO s; RELEASE s; \
    SET TimeZone = 'America/New_York'; SET TimeZone = 'UTC'; SET DateStyle = 'ISO, DMY'; \
    SET DateStyle = 'ISO, MDY'; SET DateStyle = 'German'; SET IntervalStyle = 'iso_8601'; \
    SET extra_float_digits = 0; SET extra_float_digits = 1; SET bytea_output = 'escape'; \
    SET transform_null_equals = on; SET array_nulls = off";

/// What SQL determines about the result of a statement.
#[derive(Clone, Copy, Debug, Default)]
pub struct Certainty {
    /// Its rows have an order.
    pub ordered: bool,
    /// It can show any one of several equal values, such as `1.0` and `1.00`, or a floating-point
    /// result that depends on the order of the rows.
    pub chooses: bool,
    /// It evaluates every expression for every row, so both servers must meet the same faults.
    pub strict: bool,
}

/// The type and the value of a parameter. Type 0 leaves the type to the server.
type Parameter = (u32, Option<&'static str>);

/// A statement.
#[derive(Clone, Debug, Default)]
pub struct Statement {
    pub text: String,
    /// The text with parameters in the place of constants.
    pub template: String,
    pub parameters: Vec<Parameter>,
    pub certainty: Certainty,
    /// It changes nothing.
    pub reads: bool,
    /// The choices that it was written from.
    pub choices: Vec<usize>,
}

/// An item of FROM.
#[derive(Clone, Debug)]
pub struct Source {
    pub columns: Vec<(String, Kind)>,
    /// The columns that identify its rows; none if they are not known.
    pub keys: Vec<String>,
}

/// Writes one statement.
#[derive(Debug)]
pub struct Author<'t> {
    pub chance: Chance,
    pub tables: &'t [Table],
    pub forms: &'t Forms,
    /// What expressions can name.
    pub scope: Vec<Source>,
    /// The queries of WITH.
    pub common: Vec<String>,
    /// How many names were given.
    pub names: usize,
    pub certainty: Certainty,
    /// Each constant as a literal and as a parameter.
    constants: Vec<(String, Parameter)>,
}

impl<'t> Author<'t> {
    /// Writes a statement of any sort.
    pub fn write(tables: &'t [Table], forms: &'t Forms, chance: Chance) -> Statement {
        let mut author = Self {
            chance,
            tables,
            forms,
            scope: Vec::new(),
            common: Vec::new(),
            names: 0,
            certainty: Certainty::default(),
            constants: Vec::new(),
        };
        let sort = author.chance.below(74);
        let text = match sort {
            0..INSERT => author.query(),
            INSERT..65 => author.insert(),
            65..68 => author.update(),
            68 => author.delete(),
            69 | 70 => author.one_of(CONTROL, 0),
            71 | 72 => author.write_inside_with(),
            _ => author.chance.pick(tables).index(&mut author.chance),
        };
        let text = match author.common.is_empty() {
            true => text,
            false => format!("WITH RECURSIVE {} {text}", author.common.join(", ")),
        };
        let mut statement =
            Statement { certainty: author.certainty, reads: sort < INSERT, ..Statement::default() };
        for (place, part) in text.split(MARK).enumerate() {
            let constant = part.parse().ok().filter(|_| place % 2 == 1);
            let Some((literal, parameter)) = constant.map(|n: usize| &author.constants[n]) else {
                statement.text += part;
                statement.template += part;
                continue;
            };
            statement.text += literal;
            statement.parameters.push(*parameter);
            statement.template += &format!("${}", statement.parameters.len());
        }
        statement.choices = author.chance.made();
        statement
    }

    /// A constant of a type.
    pub fn constant(&mut self, kind: Kind) -> String {
        let known = types::named(kind);
        let value = known.value(&mut self.chance);
        // A parameter has no length, so it would not be padded.
        if kind == "char" {
            return known.literal(value);
        }
        self.mark(known.literal(value), (known.oid, Some(value)))
    }

    /// The NULL of a type.
    pub fn null(&mut self, kind: Kind) -> String {
        let known = types::named(kind);
        let literal = format!("NULL::{}", known.name);
        if kind == "char" { literal } else { self.mark(literal, (known.oid, None)) }
    }

    /// A constant that takes its type from its context.
    pub fn untyped(&mut self, kind: Kind) -> String {
        let value = types::named(kind).value(&mut self.chance);
        self.mark(quoted(value), (0, Some(value)))
    }

    /// A constant, given as a literal and as a parameter.
    pub fn mark(&mut self, literal: String, parameter: Parameter) -> String {
        self.constants.push((literal, parameter));
        format!("{MARK}{}{MARK}", self.constants.len() - 1)
    }

    /// A column of a type that is in scope.
    pub fn column(&mut self, kind: Kind) -> Option<String> {
        let columns = self.scope.iter().flat_map(|source| &source.columns);
        let fit: Vec<_> =
            columns.filter(|column| column.1 == kind).map(|column| &column.0).collect();
        if fit.is_empty() { None } else { Some((*self.chance.pick(&fit)).clone()) }
    }

    /// A name that nothing else has.
    pub fn name(&mut self, prefix: &str) -> String {
        self.names += 1;
        format!("{prefix}{}", self.names)
    }

    /// Writes something that cannot name what is in scope here.
    pub fn apart<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        let outside = mem::take(&mut self.scope);
        let written = write(self);
        self.scope = outside;
        written
    }

    /// Writes something that can name what is in scope here, and whose own names end with it.
    pub fn nested<T>(&mut self, write: impl FnOnce(&mut Self) -> T) -> T {
        let outside = self.scope.clone();
        // Inside, an unqualified name would mean a column of the inner table.
        for source in &mut self.scope {
            source.columns.retain(|(name, _)| name.contains('.'));
        }
        let written = write(self);
        self.scope = outside;
        written
    }

    /// The columns that identify the rows of everything in scope.
    pub fn keys(&self) -> Option<Vec<String>> {
        let known = self.scope.iter().all(|source| !source.keys.is_empty());
        known.then(|| self.scope.iter().flat_map(|source| source.keys.clone()).collect())
    }
}
