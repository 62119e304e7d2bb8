//! Limits on the depth and size of a statement.
//!
//! The parser, the planner, the optimizer and the destructors of what they build recurse once per
//! level of a tree, and a stack overflow aborts the process. Some constructs are also copied
//! during planning, so that a short text can stand for an exponentially large plan. A statement is
//! therefore measured three times, each time before the next stage recurses over it:
//!
//! | module | measures | protects |
//! |---|---|---|
//! | `tokens` | an upper bound on the depth of the syntax tree | the parser |
//! | [`syntax`] | the syntax tree, with WITH queries expanded | the rewrites and the planner |
//! | the engine's `plan::limits` | the logical plan, with views and subqueries | the optimizer and the executor |
//!
//! Every check answers `54001`. `docs/sql.md` lists the limits.

pub mod syntax;
pub(crate) mod tokens;

use meridian_sql_types::{SqlError, SqlState};

/// The stack that a thread needs to parse, plan and run the deepest statement accepted, in bytes
/// (unoptimized; less otherwise). Threads that run sessions must have that much. It is address
/// space: only the pages that a statement touches take memory.
pub const STACK: usize = 256 << 20;

/// How many expression nodes planning may add by copying, whatever the statement's own size.
const MAX_COPIED: usize = 250_000;

/// The error for a statement that exceeds a limit; `detail` names the limit.
pub fn too_complex(detail: impl Into<String>) -> SqlError {
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "statement is too complex")
        .detail(detail.into())
        .hint("Use IN lists or VALUES in place of long chains, or split the statement.")
}

/// Checks the size that expressions of `written` nodes have after their parts were copied.
///
/// # Errors
/// `54001` if they have grown too much.
pub fn check_growth(written: usize, expanded: usize) -> Result<(), SqlError> {
    let limit = MAX_COPIED + 10 * written.min(MAX_COPIED * 4) + written;
    if expanded > limit {
        return Err(too_complex(format!(
            "With repeated parts written out, its expressions have more than {limit} nodes."
        )));
    }
    Ok(())
}

/// Combines items in order with an associative operation, as a tree of logarithmic depth. Short
/// lists become a plain chain.
///
/// # Errors
/// The first error of `combine`.
pub fn shallow<T, E>(
    mut items: Vec<T>,
    mut combine: impl FnMut(T, T) -> Result<T, E>,
) -> Result<Option<T>, E> {
    const CHAIN: usize = 8;
    while items.len() > 1 {
        let mut rest = std::mem::take(&mut items).into_iter();
        while let Some(first) = rest.next() {
            items.push(rest.by_ref().take(CHAIN - 1).try_fold(first, &mut combine)?);
        }
    }
    Ok(items.pop())
}

/// How deep the parser itself may recurse (parentheses, subqueries, prefix operators).
pub(crate) const MAX_RECURSION: usize = 64;
