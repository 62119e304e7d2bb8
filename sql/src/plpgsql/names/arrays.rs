//! The uses of array variables that depend on their subscripts, or that ignore them.
//!
//! The engine's arrays begin at 1, but a variable's need not. Where it matters, a statement gets the
//! variable's elements and its first subscript as separate parameters.

use datafusion::sql::sqlparser::ast::{self, BinaryOperator, Expr};
use meridian_sql_catalog::lookup::split;
use meridian_sql_parser::build;
use meridian_sql_types::{PgType, SqlError};

use super::Names;
use crate::plpgsql::program::{Kind, Part, Use};

/// The functions whose result does not depend on the subscripts of their first argument.
const OF_VALUES: [&str; 5] =
    ["array_length", "array_ndims", "array_to_string", "cardinality", "unnest"];

fn name_of(call: &ast::Function) -> String {
    split(&call.name).unwrap_or_default().1
}

/// Whether an expression is a call that returns a subscript.
pub(super) fn is_bound(expr: &Expr) -> bool {
    matches!(expr, Expr::Function(call) if matches!(name_of(call).as_str(), "array_lower" | "array_upper"))
}

fn first_argument(call: &mut ast::Function) -> Option<&mut Expr> {
    let ast::FunctionArguments::List(list) = &mut call.args else { return None };
    match list.args.first_mut()? {
        ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(first)) => Some(first),
        _ => None,
    }
}

fn nested(expr: Expr) -> Expr {
    Expr::Nested(Box::new(expr))
}

impl Names<'_> {
    /// The variable that an expression is as a whole, and its kind.
    fn whole(&self, expr: &Expr) -> Result<Option<(usize, &Kind)>, SqlError> {
        let found = self.meant(expr)?.filter(|it| it.part == Part::All);
        Ok(found.map(|it| (it.variable, &self.variables[it.variable].kind)))
    }

    /// Replaces an expression that is an array variable by its elements, and returns the variable.
    pub(super) fn replace_by_values(&mut self, expr: &mut Expr) -> Result<Option<usize>, SqlError> {
        let Some((variable, Kind::Of(PgType::Array(_)))) = self.whole(expr)? else {
            return Ok(None);
        };
        *expr = self.part(variable, Part::Values);
        Ok(Some(variable))
    }

    /// An element whose subscript is a variable or a number becomes one parameter, so that the statement
    /// may look a key up with it.
    fn element(&self, array: &Expr, index: &Expr) -> Result<Option<Use>, SqlError> {
        let Some((variable, Kind::Of(PgType::Array(_)))) = self.whole(array)? else {
            return Ok(None);
        };
        let part = match self.whole(index)? {
            Some((index, Kind::Of(PgType::Int4))) => Some(Part::Element(index)),
            _ => index.to_string().parse().ok().map(Part::ElementAt),
        };
        Ok(part.map(|part| Use { variable, part }))
    }

    pub(super) fn replace_array_parts(&mut self, expr: &mut Expr) -> Result<(), SqlError> {
        let returns_bound = is_bound(expr);
        match expr {
            Expr::CompoundFieldAccess { root, access_chain } => {
                let [ast::AccessExpr::Subscript(ast::Subscript::Index { index })] =
                    access_chain.as_mut_slice()
                else {
                    return Ok(());
                };
                if let Some(Use { variable, part }) = self.element(root, index)? {
                    *expr = self.part(variable, part);
                } else if let Some(variable) = self.replace_by_values(root)? {
                    let shift = self.part(variable, Part::Shift);
                    *index =
                        build::binary(nested(build::take(index)), BinaryOperator::Minus, shift);
                }
            }
            Expr::Cast { expr: operand, data_type, .. }
                if PgType::from_sql(data_type).is_ok_and(PgType::is_string) =>
            {
                if let Some(variable) = self.replace_by_values(operand)? {
                    let values = build::cast(build::take(operand), ast::DataType::Text);
                    let bounds = self.part(variable, Part::Bounds);
                    **operand = nested(build::binary(bounds, BinaryOperator::StringConcat, values));
                }
            }
            Expr::AnyOp { right, .. } | Expr::AllOp { right, .. } => {
                self.replace_by_values(right)?;
            }
            Expr::Function(call)
                if returns_bound || OF_VALUES.contains(&name_of(call).as_str()) =>
            {
                let Some(array) = first_argument(call) else { return Ok(()) };
                if let Some(variable) = self.replace_by_values(array)?.filter(|_| returns_bound) {
                    let shift = self.part(variable, Part::Shift);
                    *expr = nested(build::binary(build::take(expr), BinaryOperator::Plus, shift));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
