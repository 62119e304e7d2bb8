//! Finds the parameters (`$1`, `$2`, ...) of a statement.

use crate::walk::Walk;

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast;
use meridian_sql_types::{SqlError, SqlState};

/// The most parameters that the protocol can carry.
const MAX_PARAMETERS: usize = 65_535;

/// The zero-based position of a parameter such as `$1`.
#[must_use]
pub fn position(placeholder: &str) -> Option<usize> {
    placeholder.strip_prefix('$')?.parse::<usize>().ok()?.checked_sub(1)
}

/// The position of a parameter that stands alone.
#[must_use]
pub fn placeholder(expr: &ast::Expr) -> Option<usize> {
    match expr {
        ast::Expr::Value(value) => match &value.value {
            ast::Value::Placeholder(name) => position(name),
            _ => None,
        },
        ast::Expr::Nested(inner) => placeholder(inner),
        _ => None,
    }
}

/// How many parameters a statement has, or a part of one.
///
/// # Errors
/// `42P02` for an invalid parameter number.
pub fn parameter_count<V: ast::Visit>(statement: &V) -> Result<usize, SqlError> {
    #[derive(Default)]
    struct Count {
        seen: BTreeMap<usize, ()>,
        wrong: Option<String>,
    }
    impl ast::Visitor for Count {
        type Break = ();
        fn pre_visit_value(&mut self, value: &ast::ValueWithSpan) -> ControlFlow<()> {
            if let ast::Value::Placeholder(name) = &value.value {
                match position(name) {
                    Some(position) if position < MAX_PARAMETERS => {
                        self.seen.insert(position, ());
                    }
                    _ => self.wrong = Some(name.clone()),
                }
            }
            ControlFlow::Continue(())
        }
    }
    let mut count = Count::default();
    let _: ControlFlow<()> = statement.walk(&mut count);
    if let Some(name) = count.wrong {
        let message = format!("there is no parameter {name}");
        return Err(SqlError::new(SqlState::UNDEFINED_PARAMETER, message));
    }
    Ok(count.seen.last_key_value().map_or(0, |(last, ())| last + 1))
}
