//! Password authentication of a connection that is encrypted.

use std::sync::Arc;

use bytes::Bytes;
use meridian_sql::catalog::Verifier;
use meridian_sql::{Administrator, Engine, SqlError, SqlState};
use pgwire::messages::Message;
use pgwire::messages::startup::Authentication;
use rustls::ServerConfig;

use super::Socket;
use super::error::End;
use super::frontend::sasl_response;
use super::scram::Offer;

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
/// `certificate` is the one that the client was shown, for channel binding.
pub async fn authenticate(
    wire: &mut Socket,
    engine: &Engine,
    administrator: &Administrator,
    user: &str,
    certificate: Option<&[u8]>,
) -> Result<(), End> {
    let stored = engine.verifier(administrator, user).await.map_err(End::Fatal)?;
    let decoy = administrator.password.decoy(user);
    let verifier: Verifier = stored.unwrap_or(decoy);
    let offer = Offer::new(certificate);
    let first = ask(wire, Authentication::SASL(offer.mechanisms())).await?;
    let exchange = offer.begin(&verifier, &first).map_err(End::Fatal)?;
    let last = ask(wire, Authentication::SASLContinue(exchange.challenge.clone().into())).await?;
    match exchange.finish(&last).map_err(End::Fatal)? {
        Some(signature) => tell(wire, &Authentication::SASLFinal(signature.into())),
        None => {
            tracing::info!(?user, "password authentication failed");
            let message = format!("password authentication failed for user \"{user}\"");
            Err(End::Fatal(SqlError::new(SqlState::INVALID_PASSWORD, message)))
        }
    }
}
