//! Writing queries as PostgreSQL does (`ruleutils.c`): its line breaks, its indentation, its parentheses.

/// Columns, clauses and joins are indented by so much.
pub(super) const STEP: i32 = 8;
/// What goes on in another line, and the inside of CASE.
pub(super) const MORE: i32 = 4;

/// A part of a text.
#[derive(Clone, Debug)]
pub(super) enum Part {
    Text(String),
    /// Only where everything has its parentheses.
    Plain(&'static str),
    /// Only where none are wanted that needn't be.
    Pretty(&'static str),
    /// An expression that has room for itself.
    Alone(Node),
    /// An expression within another; whether it is the first operand.
    Within(Node, bool),
    /// A new line, indented by what it was plus the last number; the indentation changes before and after.
    Line(&'static str, [i32; 3]),
    /// A change of the indentation.
    Shift(i32),
    /// Something that begins a line of its own, unless it is the first or does so anyway.
    Item(Vec<Part>, bool),
    /// Something that leaves the indentation as it was.
    Inner(Vec<Part>),
}

/// An expression.
#[derive(Clone, Debug)]
pub(super) struct Node {
    pub(super) kind: Kind,
    pub(super) parts: Vec<Part>,
}

/// What decides about parentheses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Names, constants, and whatever has parentheses of its own.
    Simple,
    /// A function.
    Call,
    /// A comparison with an array.
    Any,
    /// A conversion that is a function to PostgreSQL.
    Cast,
    /// One that isn't.
    Relabel,
    /// An operator: `+` and `-`, `*`, `/` and `%`, or another.
    Sum,
    Product,
    Operator,
    /// IS NULL and its like, and subqueries.
    Test,
    Not,
    And,
    Or,
}

impl Node {
    pub(super) fn simple(text: impl Into<String>) -> Self {
        Self { kind: Kind::Simple, parts: vec![Part::Text(text.into())] }
    }

    /// An expression that has parentheses around it where everything has.
    pub(super) fn enclosed(kind: Kind, mut parts: Vec<Part>) -> Self {
        parts.insert(0, Part::Plain("("));
        parts.push(Part::Plain(")"));
        Self { kind, parts }
    }

    /// Whether it needs no parentheses within another expression.
    fn is_simple(&self, parent: Kind, first: bool) -> bool {
        match self.kind {
            Kind::Simple | Kind::Call | Kind::Cast => true,
            Kind::Any => false,
            Kind::Relabel => self.parts.iter().all(|part| match part {
                Part::Within(inner, first) => inner.is_simple(Kind::Relabel, *first),
                _ => true,
            }),
            Kind::Sum | Kind::Product => match parent {
                Kind::Sum => self.kind == Kind::Product || first,
                Kind::Product => self.kind == Kind::Product && first,
                other => is_bool(other),
            },
            Kind::Operator | Kind::Test => is_bool(parent),
            Kind::Not | Kind::And => matches!(parent, Kind::And | Kind::Or),
            Kind::Or => parent == Kind::Or,
        }
    }
}

fn is_bool(kind: Kind) -> bool {
    matches!(kind, Kind::Not | Kind::And | Kind::Or)
}

/// The text of these parts; `pretty` without parentheses that needn't be.
pub(super) fn write(parts: &[Part], pretty: bool) -> String {
    let mut writer = Writer { text: String::new(), indent: 0, pretty };
    writer.parts(parts, Kind::Simple);
    writer.text
}

struct Writer {
    text: String,
    indent: i32,
    pretty: bool,
}

impl Writer {
    fn parts(&mut self, parts: &[Part], parent: Kind) {
        for part in parts {
            match part {
                Part::Text(text) => self.text.push_str(text),
                Part::Plain(text) if !self.pretty => self.text.push_str(text),
                Part::Pretty(text) if self.pretty => self.text.push_str(text),
                Part::Plain(_) | Part::Pretty(_) => {}
                Part::Alone(node) => self.parts(&node.parts, node.kind),
                Part::Within(node, first) => {
                    let enclose = self.pretty && !node.is_simple(parent, *first);
                    self.text.push_str(if enclose { "(" } else { "" });
                    self.parts(&node.parts, node.kind);
                    self.text.push_str(if enclose { ")" } else { "" });
                }
                Part::Line(text, [before, after, more]) => {
                    self.indent += before;
                    self.line(*more);
                    self.text.push_str(text);
                    self.indent = (self.indent + after).max(0);
                }
                Part::Shift(by) => self.indent += by,
                Part::Item(parts, first) => self.item(parts, *first),
                Part::Inner(parts) => {
                    let indent = self.indent;
                    self.parts(parts, Kind::Simple);
                    self.indent = indent;
                }
            }
        }
    }

    fn line(&mut self, more: i32) {
        self.text.truncate(self.text.trim_end_matches(' ').len());
        self.text.push('\n');
        let indent = usize::try_from(self.indent.max(0) + more).unwrap_or(0);
        self.text.extend(std::iter::repeat_n(' ', indent));
    }

    fn item(&mut self, parts: &[Part], first: bool) {
        let before = std::mem::take(&mut self.text);
        self.parts(parts, Kind::Simple);
        let item = std::mem::replace(&mut self.text, before);
        if item.starts_with('\n') {
            self.text.truncate(self.text.trim_end_matches(' ').len());
        } else if !first {
            self.indent -= STEP;
            self.line(MORE);
            self.indent += STEP;
        }
        self.text.push_str(&item);
    }
}
