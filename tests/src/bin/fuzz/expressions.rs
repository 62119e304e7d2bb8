//! Expressions of a wanted type.

use crate::author::{Author, MOST_NAMES};
use crate::forms::{self, COMPARING, CONDITIONAL};
use crate::precedence::Level;
use crate::types::{self, Kind, TYPES, UNORDERED};

impl Author<'_> {
    /// An expression of a type, at most `depth` levels deep, over what is in scope.
    pub fn expression(&mut self, kind: Kind, depth: usize) -> String {
        self.term(kind, depth).0
    }

    /// An expression that can stand beside an operator of the given level.
    pub fn operand(&mut self, kind: Kind, depth: usize, beside: Level) -> String {
        let (text, level) = self.term(kind, depth);
        if beside.encloses(level, false) { format!("({text})") } else { text }
    }

    fn term(&mut self, kind: Kind, depth: usize) -> (String, Level) {
        match self.chance.below(if depth == 0 { 16 } else { 40 }) {
            0..11 => match self.column(kind) {
                Some(column) => (column, Level::Operand),
                None => (self.constant(kind), Level::Cast),
            },
            11..15 => (self.constant(kind), Level::Cast),
            15 => (self.null(kind), Level::Cast),
            16 | 17 if self.names <= MOST_NAMES => (self.subquery(kind, depth - 1), Level::Operand),
            18 | 19 => self.passed_on(kind, depth - 1),
            20 if matches!(kind, "int" | "text") => (self.element(kind, depth - 1), Level::Operand),
            _ => {
                let form = self.form_of(kind);
                (self.fill(&form, kind, depth - 1), Level::of(&form))
            }
        }
    }

    /// An element of an array column, which needs no parentheses, or else of any array.
    fn element(&mut self, kind: Kind, depth: usize) -> String {
        let arrays = if kind == "int" { "ints" } else { "texts" };
        let array =
            self.column(arrays).unwrap_or_else(|| format!("({})", self.expression(arrays, depth)));
        format!("{array}[{}]", self.expression("int", depth))
    }

    /// A form that returns a type.
    pub fn form_of(&mut self, kind: Kind) -> String {
        let mut forms = match self.chance.below(8) {
            0..3 => forms::syntax(kind),
            3..5 if kind == "boolean" => forms::syntax(kind),
            3..6 => self.forms.calls(kind),
            6 if kind != UNORDERED => COMPARING.split("; ").collect(),
            _ => CONDITIONAL.split("; ").collect(),
        };
        if forms.is_empty() {
            forms = self.forms.calls(kind);
            forms.extend(CONDITIONAL.split("; "));
        }
        (*self.chance.pick(&forms)).to_owned()
    }

    /// An expression of any type.
    pub fn anything(&mut self, depth: usize) -> String {
        let kind = self.any();
        self.expression(kind, depth)
    }

    /// A type, most often that of a column in scope.
    pub fn any(&mut self) -> Kind {
        let columns = self.scope.iter().flat_map(|source| &source.columns);
        let kinds: Vec<_> = columns.map(|column| column.1).collect();
        if kinds.is_empty() || self.chance.one_in(4) {
            return self.chance.pick(TYPES).kind;
        }
        self.chance.pick::<Kind>(&kinds)
    }

    /// A type that has equality and an order.
    pub fn comparable(&mut self) -> Kind {
        Some(self.any()).filter(|kind| *kind != UNORDERED).unwrap_or("int")
    }

    /// One of several forms that are separated by semicolons, filled.
    pub fn one_of(&mut self, forms: &str, depth: usize) -> String {
        let form = *self.chance.pick(&forms.split("; ").collect::<Vec<_>>());
        self.fill(form, "int", depth)
    }

    /// A form with expressions in its places.
    pub fn fill(&mut self, form: &str, kind: Kind, depth: usize) -> String {
        let level = Level::of(form);
        let like = if form.contains("$like") { self.comparable() } else { kind };
        let mut parts = form.split('$');
        let mut text = parts.next().unwrap_or_default().to_owned();
        let mut open = brackets(&text);
        let mut previous: Option<(Kind, (String, Level))> = None;
        for part in parts {
            let end = part.find(|c: char| !c.is_alphanumeric()).unwrap_or(part.len());
            let (hole, rest) = part.split_at(end);
            let wanted = match hole {
                "same" => kind,
                "like" => like,
                "any" => self.any(),
                _ => types::named(hole).kind,
            };
            // An operand that occurs twice tempts the optimizer, as in `x - x`.
            let (operand, inner) = match previous.take() {
                Some((kind, term)) if kind == wanted && self.chance.one_in(10) => term,
                _ => self.term(wanted, depth),
            };
            previous = Some((wanted, (operand.clone(), inner)));
            let enclosed = if rest.starts_with("::") {
                inner < Level::Cast
            } else if rest.starts_with(" AND") && operand.contains(" AT TIME ") {
                // The lower bound of BETWEEN has a narrower grammar.
                true
            } else {
                open == 0 && level.encloses(inner, text.is_empty())
            };
            text += &if enclosed { format!("({operand})") } else { operand };
            text += rest;
            open += brackets(rest);
        }
        text
    }
}

/// How many more brackets a text opens than it closes.
fn brackets(text: &str) -> i32 {
    text.chars().map(|c| i32::from("([".contains(c)) - i32::from(")]".contains(c))).sum()
}
