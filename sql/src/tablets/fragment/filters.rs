//! Filters as bytes, at any depth.
//!
//! The Protocol Buffers decoder refuses messages that nest more than 100 levels deep, and one level
//! of an expression takes up to three. A filter is therefore sent as a list of shallow pieces. A
//! placeholder stands for an earlier piece, and the last piece is the root.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::execution::TaskContext;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::expr::Placeholder;
use datafusion_proto::bytes::Serializeable;
use meridian_sql_types::error::external;

use crate::tablets::serialization;
use crate::tree::Tree;

/// The most levels of an expression in one piece.
const PIECE_DEPTH: usize = 16;
/// The most levels of a type that fit below those.
const TYPE_DEPTH: usize = 8;

/// What the name of a piece's placeholder starts with; parameters start with `$`.
const PIECE: &str = "#";

/// The pieces of a filter.
pub(super) fn encode(filter: &Expr) -> Result<Vec<Vec<u8>>> {
    let mut pieces = Vec::new();
    let (root, _) = cut(filter.clone(), &mut pieces)?;
    pieces.push(serialization::seal(root.to_bytes()?.to_vec()));
    Ok(pieces)
}

/// Moves deep operands to `pieces`; returns what is left, and its depth.
fn cut(expr: Expr, pieces: &mut Vec<Vec<u8>>) -> Result<(Expr, usize)> {
    let mut deepest = 0;
    let expr = expr.rewrite_children(|operand| {
        let (mut operand, mut depth) = cut(operand, pieces)?;
        if depth == PIECE_DEPTH {
            let id = format!("{PIECE}{}", pieces.len());
            pieces.push(serialization::seal(operand.to_bytes()?.to_vec()));
            (operand, depth) = (Expr::Placeholder(Placeholder { id, field: None }), 1);
        }
        deepest = deepest.max(depth);
        Ok(Transformed::yes(operand))
    })?;
    Ok((expr.data, deepest + 1))
}

/// The filter that has these pieces; `functions` knows those that it calls.
pub(super) fn decode(pieces: &[Vec<u8>], functions: &TaskContext) -> Result<Expr> {
    let missing = || internal_datafusion_err!("a piece of a filter is missing");
    let mut decoded: Vec<Option<Expr>> = Vec::with_capacity(pieces.len());
    for piece in pieces {
        let piece = serialization::verify(piece).map_err(external)?;
        let whole = Expr::from_bytes_with_ctx(piece, functions)?.rewrite_up(|expr| {
            let Expr::Placeholder(Placeholder { id, .. }) = &expr else {
                return Ok(Transformed::no(expr));
            };
            let Some(number) = id.strip_prefix(PIECE) else { return Ok(Transformed::no(expr)) };
            let earlier = number.parse().ok().and_then(|at: usize| decoded.get_mut(at)?.take());
            earlier.map(Transformed::yes).ok_or_else(missing)
        })?;
        decoded.push(Some(whole.data));
    }
    decoded.pop().flatten().ok_or_else(missing)
}

/// Whether the types in a filter can be encoded. Unlike expressions, they cannot be cut.
pub(crate) fn has_shallow_types(filter: &Expr) -> bool {
    let walk = filter.apply(|expr| {
        let depth = match expr {
            Expr::Literal(value, _) => depth(&value.data_type()),
            Expr::Cast(cast) => depth(cast.field.data_type()),
            Expr::TryCast(cast) => depth(cast.field.data_type()),
            _ => 0,
        };
        Ok(if depth > TYPE_DEPTH { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    });
    matches!(walk, Ok(TreeNodeRecursion::Continue))
}

fn depth(data_type: &DataType) -> usize {
    1 + match data_type {
        DataType::List(item) | DataType::LargeList(item) => depth(item.data_type()),
        DataType::Struct(fields) => {
            fields.iter().map(|field| depth(field.data_type())).max().unwrap_or(0)
        }
        _ => 0,
    }
}
