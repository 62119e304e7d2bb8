//! Password authentication of a connection that is encrypted.

use std::sync::Arc;

use bytes::Bytes;
use meridian_sql::catalog::Verifier;
use meridian_sql::{Administrator, Engine, SqlError, SqlState};
use pgwire::messages::Message;
use pgwire::messages::startup::Authentication;
use rustls::ServerConfig;

use super::Socket;
use super::error::{End, Violation};
use super::frontend::sasl_response;
use super::scram::{Exchange, MECHANISM};

/// What a port needs to require TLS and passwords.
#[derive(Clone, Debug)]
pub struct Security {
    /// The node's certificate and key.
    pub tls: Arc<ServerConfig>,
    /// The role with which the cluster begins.
    pub administrator: Administrator,
}

async fn ask(wire: &mut Socket, request: Authentication) -> Result<Bytes, End> {
    tell(wire, &request)?;
    wire.flush().await?;
    wire.receive(sasl_response).await
}

fn tell(wire: &mut Socket, message: &Authentication) -> Result<(), End> {
    message
        .encode(&mut wire.output)
        .map_err(|error| End::Fatal(SqlError::internal(error.to_string())))
}

/// Has the client prove that it knows the user's password. An unknown user goes through the same exchange.
pub async fn authenticate(
    wire: &mut Socket,
    engine: &Engine,
    administrator: &Administrator,
    user: &str,
) -> Result<(), End> {
    let stored = engine.verifier(administrator, user).await.map_err(End::Fatal)?;
    let decoy = administrator.password.decoy(user);
    let verifier: Verifier = stored.unwrap_or(decoy);
    let first = ask(wire, Authentication::SASL(vec![MECHANISM.to_owned()])).await?;
    // The mechanism, a zero byte, the length of the rest, and the rest.
    let first =
        first.strip_prefix(MECHANISM.as_bytes()).and_then(|rest| rest.strip_prefix(&[0])?.get(4..));
    let first = first
        .ok_or(Violation::malformed("client selected an invalid SASL authentication mechanism"))?;
    let env = wire.env();
    let nonce = [env.secret(), env.secret(), env.secret()].map(u64::to_be_bytes);
    let exchange = Exchange::begin(verifier, first, nonce.as_flattened())?;
    let last = ask(wire, Authentication::SASLContinue(exchange.challenge.clone().into())).await?;
    match exchange.finish(&last)? {
        Some(signature) => tell(wire, &Authentication::SASLFinal(signature.into())),
        None => {
            tracing::info!(?user, "password authentication failed");
            let message = format!("password authentication failed for user \"{user}\"");
            Err(End::Fatal(SqlError::new(SqlState::INVALID_PASSWORD, message)))
        }
    }
}
