//! Checks passwords with bounded work.
//!
//! With Basic authentication the server hashes the password, as often as the role's verifier says, and
//! any role may set its own verifier. The hashing therefore runs outside the async workers, on at most
//! two threads: one for ordinary verifiers, and one for expensive ones.

use std::sync::Arc;

use axum::http::StatusCode;
use meridian_sql::catalog::Verifier;
use tokio::sync::{Mutex, oneshot};

use crate::error::HttpError;

/// The most iterations of an ordinary verifier. The default is 4,096.
const ORDINARY: u32 = 16_384;

/// The most iterations of any verifier.
const MAX_ITERATIONS: u32 = 1_000_000;

/// The turns for the two threads.
#[derive(Debug, Default)]
pub(crate) struct Passwords([Arc<Mutex<()>>; 2]);

impl Passwords {
    pub async fn check(&self, verifier: Verifier, password: String) -> Result<bool, HttpError> {
        if verifier.iterations() > MAX_ITERATIONS {
            let message = format!(
                "the console accepts only verifiers with up to {MAX_ITERATIONS} iterations"
            );
            return Err(HttpError::new(StatusCode::FORBIDDEN, message));
        }
        let turn =
            Arc::clone(&self.0[usize::from(verifier.iterations() > ORDINARY)]).lock_owned().await;
        let (answer, answered) = oneshot::channel();
        // If there is no thread, the answer is dropped.
        let _ = std::thread::Builder::new().name("password".to_owned()).spawn(move || {
            let _ = answer.send(verifier.accepts(&password));
            // The turn outlasts a request that has given up.
            drop(turn);
        });
        answered.await.map_err(|_| HttpError::unavailable("the password could not be checked"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn expensive_verifiers_neither_run_unbounded_nor_delay_ordinary_ones() {
        let (passwords, ordinary) = (Passwords::default(), Verifier::new("secret", [0; 16]));
        let huge = Verifier::parse(&ordinary.to_string().replace("4096", "2000000000")).unwrap();
        assert_eq!(
            passwords.check(huge, String::new()).await.unwrap_err().0,
            StatusCode::FORBIDDEN
        );
        let _expensive = passwords.0[1].lock().await;
        assert!(passwords.check(ordinary.clone(), "secret".to_owned()).await.unwrap());
        assert!(!passwords.check(ordinary, "wrong".to_owned()).await.unwrap());
    }
}
