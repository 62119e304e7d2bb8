//! The arguments of one call of a function.

use std::borrow::Cow;

use bigdecimal::BigDecimal;
use datafusion::arrow::array::types::IntervalMonthDayNano;
use datafusion::arrow::array::{Array, ArrayRef, AsArray};
use meridian_sql_types::cell::Cell;
use meridian_sql_types::{PgType, SessionFormat, SqlError, Value, text};

#[cfg(test)]
thread_local! {
    /// How many elements of arrays were converted to values.
    pub(crate) static CONVERTED_ELEMENTS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// An argument for all rows, converted to what the function takes.
pub(crate) struct Argument<'a> {
    pub(crate) values: Values<'a>,
    pub(crate) pg_type: PgType,
    /// What it was before: `Unknown` for a quoted literal.
    pub(crate) given: PgType,
}

pub(crate) enum Values<'a> {
    /// One element for each row.
    Column(ArrayRef),
    /// One element for all rows.
    Repeated(ArrayRef),
    /// A scalar, in a call for one row.
    Cell(Cell<'a>),
}

/// One row's arguments. What is asked for as a type is of that type: the signature says so. Of NULL, which only
/// lenient functions see, it is empty, zero or false.
pub(crate) struct Call<'a> {
    pub(crate) arguments: &'a [Argument<'a>],
    pub(crate) row: usize,
    pub(crate) format: &'a SessionFormat,
}

impl<'a> Call<'a> {
    /// The array that holds an argument, and its position there. `None` for NULL and for a scalar.
    fn at(&self, at: usize) -> Option<(&'a dyn Array, usize)> {
        let (array, row) = match &self.arguments.get(at)?.values {
            Values::Column(array) => (array, self.row),
            Values::Repeated(array) => (array, 0),
            Values::Cell(_) => return None,
        };
        (!array.is_null(row)).then_some((array.as_ref(), row))
    }

    fn scalar(&self, at: usize) -> Option<&'a Cell<'a>> {
        match &self.arguments.get(at)?.values {
            Values::Cell(cell) => Some(cell),
            Values::Column(_) | Values::Repeated(_) => None,
        }
    }

    pub(crate) fn cell(&self, at: usize) -> Result<Cell<'a>, SqlError> {
        match self.at(at) {
            Some((array, row)) => Cell::of(array, row),
            None => Ok(self.scalar(at).cloned().unwrap_or(Cell::Null)),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.arguments.len()
    }

    /// Whether it is NULL, or not given.
    pub(crate) fn is_null(&self, at: usize) -> bool {
        self.at(at).is_none() && matches!(self.scalar(at), None | Some(Cell::Null))
    }

    pub(crate) fn pg_type(&self, at: usize) -> PgType {
        self.arguments.get(at).map_or(PgType::Unknown, |argument| argument.pg_type)
    }

    /// The type that the statement gives it.
    pub(crate) fn given_type(&self, at: usize) -> PgType {
        self.arguments.get(at).map_or(PgType::Unknown, |argument| argument.given)
    }

    pub(crate) fn value(&self, at: usize) -> Value {
        #[cfg(test)]
        if let Some(items) = self.items(at) {
            CONVERTED_ELEMENTS.set(CONVERTED_ELEMENTS.get() + items.len());
        }
        self.cell(at).map_or(Value::Null, Value::from)
    }

    pub(crate) fn text(&self, at: usize) -> &'a str {
        if let Some(Cell::Text(text)) = self.scalar(at) {
            return text;
        }
        let text = self.at(at).and_then(|(array, row)| Some((array.as_string_opt::<i32>()?, row)));
        text.map_or("", |(texts, row)| texts.value(row))
    }

    /// A text with the trailing blanks that it has if it is a `char(n)`.
    pub(crate) fn padded(&self, at: usize) -> Cow<'a, str> {
        let text = self.text(at);
        let PgType::Char(Some(length)) = self.given_type(at) else { return text.into() };
        let missing =
            usize::try_from(length).unwrap_or_default().saturating_sub(text.chars().count());
        (text.to_owned() + &" ".repeat(missing)).into()
    }

    pub(crate) fn bytes(&self, at: usize) -> &'a [u8] {
        let bytes = self.at(at).and_then(|(array, row)| Some((array.as_binary_opt::<i32>()?, row)));
        bytes.map_or(&[], |(bytes, row)| bytes.value(row))
    }

    pub(crate) fn int(&self, at: usize) -> i64 {
        self.given_int(at).unwrap_or(0)
    }

    pub(crate) fn given_int(&self, at: usize) -> Option<i64> {
        match self.value(at) {
            Value::Int(value) => Some(value),
            _ => None,
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "as PostgreSQL does")]
    pub(crate) fn float(&self, at: usize) -> f64 {
        match self.value(at) {
            Value::Float(value) => value,
            Value::Int(value) => value as f64,
            Value::Number(value) => value.to_string().parse().unwrap_or(f64::NAN),
            _ => 0.0,
        }
    }

    pub(crate) fn bool(&self, at: usize) -> bool {
        self.value(at) == Value::Bool(true)
    }

    pub(crate) fn number(&self, at: usize) -> BigDecimal {
        match self.value(at) {
            Value::Number(value) => value,
            Value::Int(value) => value.into(),
            _ => BigDecimal::default(),
        }
    }

    pub(crate) fn interval(&self, at: usize) -> IntervalMonthDayNano {
        match self.value(at) {
            Value::Interval(value) => value,
            _ => IntervalMonthDayNano::default(),
        }
    }

    /// The elements of an array's first dimension. Unlike [`Self::list`], it converts none of them.
    pub(crate) fn items(&self, at: usize) -> Option<ArrayRef> {
        match self.cell(at) {
            Ok(Cell::List(items)) => Some(items),
            _ => None,
        }
    }

    pub(crate) fn list(&self, at: usize) -> Vec<Value> {
        match self.value(at) {
            Value::List(items) => items,
            _ => Vec::new(),
        }
    }

    /// The texts in an array, without NULLs.
    pub(crate) fn texts(&self, at: usize) -> Vec<String> {
        let text = |item| match item {
            Value::Text(text) => Some(text.into_owned()),
            _ => None,
        };
        self.list(at).into_iter().filter_map(text).collect()
    }

    /// The text that PostgreSQL shows a value of any type as; of NULL, nothing.
    pub(crate) fn shown(&self, at: usize) -> Result<Option<String>, SqlError> {
        if self.is_null(at) {
            return Ok(None);
        }
        text::format_cell(&self.cell(at)?, self.pg_type(at), self.format).map(Some)
    }

    /// A value as a cast to `text` makes it, which spells a boolean out; of NULL, nothing.
    pub(crate) fn cast_to_text(&self, at: usize) -> Result<Option<String>, SqlError> {
        match self.pg_type(at) {
            PgType::Bool if !self.is_null(at) => Ok(Some(self.bool(at).to_string())),
            _ => self.shown(at),
        }
    }

    /// [`Self::shown`] for each element of an array, of any number of dimensions.
    pub(crate) fn items_shown(&self, at: usize) -> Result<Vec<Option<String>>, SqlError> {
        let mut shown = Vec::new();
        if let Some((array, row)) = self.at(at)
            && let Some(list) = array.as_list_opt::<i32>()
        {
            self.show_items(&list.value(row), self.pg_type(at).base().plain(), &mut shown)?;
        }
        Ok(shown)
    }

    fn show_items(
        &self,
        items: &ArrayRef,
        element: PgType,
        shown: &mut Vec<Option<String>>,
    ) -> Result<(), SqlError> {
        for row in 0..items.len() {
            if let Some(list) = items.as_list_opt::<i32>() {
                self.show_items(&list.value(row), element, shown)?;
            } else if items.is_null(row) {
                shown.push(None);
            } else {
                shown.push(Some(text::format(items, row, element, self.format)?));
            }
        }
        Ok(())
    }
}
