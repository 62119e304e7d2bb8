//! Expressions with their types, and the conversions that PostgreSQL shows.

use meridian_sql_functions::signature::implicit;
use meridian_sql_types::{BaseType, PgType, SessionFormat, text};

use super::Unknown;
use super::text::{Kind, Node, Part};
use crate::system::pg_catalog::types::format_type;

/// An expression.
#[derive(Clone, Debug)]
pub(super) struct Typed {
    pub(super) node: Node,
    /// None where that isn't known, and for a constant that has no type yet.
    pub(super) of: Option<PgType>,
    /// What such a constant says; NULL says nothing.
    pub(super) loose: Option<Option<String>>,
    /// Its own name, if it is just a column.
    pub(super) column: Option<String>,
    /// Whether it is a constant.
    pub(super) constant: bool,
}

/// How constants are read, and how they are shown.
#[derive(Clone, Debug, Default)]
pub(super) struct Formats {
    pub(super) then: SessionFormat,
    pub(super) now: SessionFormat,
}

impl Typed {
    pub(super) fn new(node: Node, of: Option<PgType>) -> Self {
        Self { node, of, loose: None, column: None, constant: false }
    }

    /// A quoted text, or NULL.
    pub(super) fn loose(text: Option<String>) -> Self {
        let node = Node::simple(text.as_deref().map_or_else(|| "NULL".to_owned(), quoted));
        Self { loose: Some(text), constant: true, ..Self::new(node, None) }
    }

    /// As a value of that type. What has one is converted, and PostgreSQL shows it.
    pub(super) fn to(self, to: PgType, formats: &Formats) -> Result<Self, Unknown> {
        if let Some(text) = self.loose {
            return constant(text.as_deref(), to, formats);
        }
        let from = self.of.ok_or(Unknown)?;
        if from.base() == to.base() && from.is_array() == to.is_array() {
            return Ok(self);
        }
        // Without an implicit cast, another overload is meant.
        if implicit(from, to) { Ok(cast(self, to)) } else { Err(Unknown) }
    }

    /// The same, but a constant of no type is a text.
    pub(super) fn or_text(self, formats: &Formats) -> Result<Self, Unknown> {
        if self.loose.is_some() { self.to(PgType::Text, formats) } else { Ok(self) }
    }
}

pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

pub(super) fn label(of: PgType) -> String {
    format_type(of.oid(), Some(of.typmod()))
}

/// A constant with its type, unless that goes without saying.
pub(super) fn constant(
    value: Option<&str>,
    of: PgType,
    formats: &Formats,
) -> Result<Typed, Unknown> {
    let simple = |text: String| {
        let typed = Typed::new(Node::simple(text), Some(of));
        Ok(Typed { constant: true, ..typed })
    };
    let Some(value) = value else { return simple(format!("NULL::{}", label(of))) };
    let plain = of.is_array() || matches!(of, PgType::Varchar(_) | PgType::Char(_) | PgType::Text);
    let value = if plain {
        value.to_owned()
    } else {
        let parsed = text::parse(of, value, &formats.then).map_err(|_| Unknown)?;
        text::format_scalar(&parsed, of, &formats.now).map_err(|_| Unknown)?
    };
    match of {
        PgType::Bool => simple(if value.starts_with('t') { "true" } else { "false" }.to_owned()),
        PgType::Int4 if !value.starts_with('-') => simple(value),
        PgType::UnboundedNumeric if value.contains('.') && !value.starts_with('-') => simple(value),
        _ => simple(format!("{}::{}", quoted(&value), label(of))),
    }
}

/// A conversion that is shown.
pub(super) fn cast(from: Typed, to: PgType) -> Typed {
    let is_text =
        |of: PgType| matches!(of.base(), BaseType::Text | BaseType::Varchar | BaseType::Char);
    let sized = to.typmod() >= 0;
    let is_function = sized || !from.of.is_some_and(is_text) && !is_text(to);
    let kind = if is_function { Kind::Cast } else { Kind::Relabel };
    let parts = vec![
        Part::Plain("("),
        Part::Within(from.node, false),
        Part::Plain(")"),
        Part::Text(format!("::{}", label(to))),
    ];
    Typed::new(Node { kind, parts }, Some(to))
}

/// How far a number's type reaches; none for what is no number.
fn rank(of: PgType) -> Option<u8> {
    Some(match of.base() {
        _ if of.is_array() => return None,
        BaseType::Int2 => 1,
        BaseType::Int4 => 2,
        BaseType::Int8 => 3,
        BaseType::Numeric => 4,
        BaseType::Float4 => 5,
        BaseType::Float8 => 6,
        _ => return None,
    })
}

fn is_integer(of: PgType) -> bool {
    rank(of).is_some_and(|rank| rank <= 3)
}

/// The type that several values have together, as in CASE and COALESCE.
pub(super) fn common<'t>(all: impl Iterator<Item = &'t Typed>) -> Result<PgType, Unknown> {
    let mut found: Option<PgType> = None;
    for one in all {
        if one.loose.is_some() {
            continue;
        }
        let of = one.of.ok_or(Unknown)?;
        found = Some(match found {
            None => of,
            Some(found) if found.base() == of.base() && found.is_array() == of.is_array() => found,
            Some(found) => match (rank(found), rank(of)) {
                (Some(one), Some(other)) if other > one => unsized_of(of),
                (Some(_), Some(_)) => found,
                _ if found.is_string() && of.is_string() => found,
                _ => return Err(Unknown),
            },
        });
    }
    Ok(found.map_or(PgType::Text, unsized_of))
}

fn unsized_of(of: PgType) -> PgType {
    if of.is_array() { of } else { of.base().plain() }
}

/// What an operator makes of its operands: their types if they are to be converted, and its result's.
type Operation = (Option<PgType>, Option<PgType>, PgType);

/// An operator between two expressions.
pub(super) fn operate(
    op: &str,
    left: Typed,
    right: Typed,
    formats: &Formats,
) -> Result<Typed, Unknown> {
    let (left, right) = settle(op, left, right, formats)?;
    let (to_left, to_right, of) = operation(op, left.of.ok_or(Unknown)?, right.of.ok_or(Unknown)?)?;
    let convert = |operand: Typed, to: Option<PgType>| match to {
        Some(to) => operand.to(to, formats),
        None => Ok(operand),
    };
    let (left, right) = (convert(left, to_left)?, convert(right, to_right)?);
    let kind = match op {
        "+" | "-" => Kind::Sum,
        "*" | "/" | "%" => Kind::Product,
        _ => Kind::Operator,
    };
    let parts = vec![
        Part::Within(left.node, true),
        Part::Text(format!(" {op} ")),
        Part::Within(right.node, false),
    ];
    Ok(Typed::new(Node::enclosed(kind, parts), Some(of)))
}

/// Gives constants without a type that of the other operand, or what the operator takes.
fn settle(
    op: &str,
    left: Typed,
    right: Typed,
    formats: &Formats,
) -> Result<(Typed, Typed), Unknown> {
    let other = |known: &Typed| -> Result<PgType, Unknown> {
        let of = known.of.ok_or(Unknown)?;
        Ok(match (op, of) {
            ("->" | "->>" | "?", PgType::Jsonb) => PgType::Text,
            ("#>" | "#>>" | "?|" | "?&", PgType::Jsonb) => PgType::Array(BaseType::Text),
            ("~~" | "!~~" | "~~*" | "!~~*" | "~" | "!~" | "~*" | "!~*", _) => PgType::Text,
            ("||", PgType::Jsonb) => of,
            ("||", _) if !of.is_array() => PgType::Text,
            ("+", PgType::Timestamp | PgType::Timestamptz) => PgType::Interval,
            ("+" | "-", PgType::Date) => return Err(Unknown),
            ("*" | "/", PgType::Interval) => PgType::Float8,
            (_, PgType::Varchar(_)) => PgType::Text,
            _ => unsized_of(of),
        })
    };
    Ok(match (left.loose.is_some(), right.loose.is_some()) {
        (true, true) => (left.to(PgType::Text, formats)?, right.to(PgType::Text, formats)?),
        (true, false) => (left.to(other(&right)?, formats)?, right),
        (false, true) => {
            let to = other(&left)?;
            (left, right.to(to, formats)?)
        }
        (false, false) => (left, right),
    })
}

fn operation(op: &str, left: PgType, right: PgType) -> Result<Operation, Unknown> {
    match op {
        "=" | "<>" | "<" | ">" | "<=" | ">=" => {
            compared(left, right).map(|(left, right)| (left, right, PgType::Bool))
        }
        "~~" | "!~~" | "~~*" | "!~~*" | "~" | "!~" | "~*" | "!~*" => {
            let text = |of: PgType| match of.base() {
                BaseType::Text | BaseType::Char => Ok(None),
                BaseType::Varchar => Ok(Some(PgType::Text)),
                _ => Err(Unknown),
            };
            let right =
                if right.base() == BaseType::Char { Some(PgType::Text) } else { text(right)? };
            Ok((text(left)?, right, PgType::Bool))
        }
        "||" => match (left, right) {
            (PgType::Jsonb, PgType::Jsonb) => Ok((None, None, left)),
            _ if left.is_array() || right.is_array() => Err(Unknown),
            _ if !left.is_string() && !right.is_string() => Err(Unknown),
            _ => {
                let to = |of: PgType| {
                    (of.is_string() && of.base() != BaseType::Text).then_some(PgType::Text)
                };
                Ok((to(left), to(right), PgType::Text))
            }
        },
        "->" | "#>" if left == PgType::Jsonb => Ok((None, None, PgType::Jsonb)),
        "->>" | "#>>" if left == PgType::Jsonb => Ok((None, None, PgType::Text)),
        "@>" | "<@" | "?" | "?|" | "?&" if PgType::Jsonb == left => Ok((None, None, PgType::Bool)),
        "+" | "-" | "*" | "/" | "%" | "^" => arithmetic(op, left, right),
        _ => Err(Unknown),
    }
}

/// What two values are converted to before they are compared.
pub(super) fn compared(
    left: PgType,
    right: PgType,
) -> Result<(Option<PgType>, Option<PgType>), Unknown> {
    use BaseType::{Char, Date, Text, Timestamp, Timestamptz, Varchar};
    let text = |of: PgType| (of.base() != Text).then_some(PgType::Text);
    if left.is_array() || right.is_array() {
        return if left == right { Ok((None, None)) } else { Err(Unknown) };
    }
    match (left.base(), right.base()) {
        (Char, Char) => Ok((None, None)),
        (Char, Varchar) => Ok((None, Some(PgType::Char(None)))),
        (Varchar, Char) => Ok((Some(PgType::Char(None)), None)),
        (Text | Varchar | Char, Text | Varchar | Char) => Ok((text(left), text(right))),
        (Date | Timestamp | Timestamptz, Date | Timestamp | Timestamptz) => Ok((None, None)),
        (one, other) if one == other => Ok((None, None)),
        _ => numbers(left, right).map(|(left, right, _)| (left, right)),
    }
}

/// Two numbers, converted where there is no operator for both.
fn numbers(left: PgType, right: PgType) -> Result<Operation, Unknown> {
    let (one, other) = (rank(left).ok_or(Unknown)?, rank(right).ok_or(Unknown)?);
    let greater = unsized_of(if one >= other { left } else { right });
    if one == other || is_integer(left) && is_integer(right) || one.min(other) == 5 {
        return Ok((None, None, greater));
    }
    if greater == PgType::Float4 {
        return Err(Unknown);
    }
    let to = |own: u8| (own < one.max(other)).then_some(greater);
    Ok((to(one), to(other), greater))
}

fn arithmetic(op: &str, left: PgType, right: PgType) -> Result<Operation, Unknown> {
    use PgType::{Date, Float8, Int4, Interval, Timestamp, Timestamptz};
    let integer = |of: PgType| is_integer(of) && of != PgType::Int8;
    match (op, left, right) {
        ("+" | "-", Date, _) if integer(right) => Ok((None, None, Date)),
        ("-", Date, Date) => Ok((None, None, Int4)),
        ("+" | "-", Date | Timestamp, Interval) => Ok((None, None, Timestamp)),
        ("+" | "-", Timestamptz, Interval) => Ok((None, None, Timestamptz)),
        ("-", Timestamp, Timestamp) | ("-", Timestamptz, Timestamptz) => Ok((None, None, Interval)),
        ("+" | "-", Interval, Interval) => Ok((None, None, Interval)),
        ("*" | "/", Interval, _) if rank(right).is_some() => {
            Ok((None, (right != Float8).then_some(Float8), Interval))
        }
        ("*", _, Interval) if rank(left).is_some() => {
            Ok(((left != Float8).then_some(Float8), None, Interval))
        }
        ("^", ..) => {
            let (_, _, greater) = numbers(left, right)?;
            let to = if is_integer(greater) { Float8 } else { greater };
            let convert = |of: PgType| (unsized_of(of) != to).then_some(to);
            Ok((convert(left), convert(right), to))
        }
        _ => numbers(left, right),
    }
}
