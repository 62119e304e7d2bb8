//! The functions of `uuid-ossp` and `pgcrypto`. Every node has them, but a statement can call them only
//! where its database has installed the extension.

mod pgcrypto;
mod uuid_ossp;

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;
use meridian_sql_types::SqlError;
use meridian_sql_types::error::not_deterministic;
use meridian_truetime::Env;

use crate::function::Functions;
use crate::udf::bound;

/// An extension that can be installed.
#[derive(Debug)]
#[non_exhaustive]
pub struct Extension {
    /// Its name.
    pub name: &'static str,
    /// The version of PostgreSQL's that it stands for.
    pub version: &'static str,
    /// What it is for.
    pub comment: &'static str,
    /// The names of its functions.
    pub functions: &'static [&'static str],
    /// The functions of PostgreSQL's extension that are missing.
    unsupported: &'static [&'static str],
}

/// All of them.
pub const AVAILABLE: [&Extension; 2] = [&pgcrypto::EXTENSION, &uuid_ossp::EXTENSION];

/// The extension that has a function.
#[must_use]
pub fn with_function(name: &str) -> Option<&'static Extension> {
    AVAILABLE.into_iter().find(|it| it.functions.contains(&name))
}

pub(crate) fn is_unsupported(function: &str) -> bool {
    AVAILABLE.iter().any(|it| it.unsupported.contains(&function))
}

/// The functions that depend only on their arguments.
pub(crate) fn immutable_functions() -> Vec<Functions> {
    pgcrypto::functions().into_iter().chain(uuid_ossp::functions()).collect()
}

/// The functions that draw random numbers. `clock` returns the microseconds since 1970. Without an
/// environment they are refused.
pub fn volatile_functions(
    env: Option<&Env>,
    clock: impl Fn() -> u64 + Send + Sync + 'static,
) -> Vec<ScalarUDF> {
    let entropy = Entropy(env.cloned());
    let mut functions = pgcrypto::volatile_functions(&entropy);
    functions.extend(uuid_ossp::volatile_functions(&entropy, Arc::new(clock)));
    bound(functions.into_iter().map(Functions::volatile).collect())
}

#[derive(Clone)]
struct Entropy(Option<Env>);

impl Entropy {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), SqlError> {
        let env = self.0.as_ref().ok_or_else(not_deterministic)?;
        for part in bytes.chunks_mut(8) {
            part.copy_from_slice(&env.secret().to_le_bytes()[..part.len()]);
        }
        Ok(())
    }

    fn bytes<const N: usize>(&self) -> Result<[u8; N], SqlError> {
        let mut bytes = [0; N];
        self.fill(&mut bytes).map(|()| bytes)
    }
}
