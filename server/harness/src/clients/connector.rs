//! Connections over the wire, with the password and TLS settings of libpq's environment variables.

use super::conninfo::take_tls_options;
use super::tls::TlsOptions;

use std::fmt;

use meridian_truetime::{Env, EnvironmentExt};
use tokio_postgres::tls::{MakeTlsConnect, NoTlsStream, TlsStream};

use tokio_postgres::config::SslMode;
use tokio_postgres::{AsyncMessage, Client, Config, Connection, NoTls, Socket};

/// How the variables are used, for the help of a command.
pub const HELP: &str = "\
Environment:
  PGUSER         the user, unless an option or a URL names one
  PGPASSWORD     the password; MERIDIAN_PASSWORD is used without it
  PGSSLROOTCERT  the cluster's ca.crt: connect with TLS, and verify the server
  PGSSLMODE      as in libpq, to verify less";

/// The user of a connection that names none.
const DEFAULT_USER: &str = "meridian";

/// Opens connections.
#[derive(Clone, Default)]
pub struct Connector {
    user: Option<String>,
    password: Option<String>,
    tls: TlsOptions,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("user", &self.user).finish_non_exhaustive()
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

impl Connector {
    /// A connector with the variables of [`HELP`].
    ///
    /// # Errors
    /// If the CA certificate cannot be read.
    pub fn from_environment() -> std::io::Result<Self> {
        let tls = TlsOptions::from_environment();
        tls.roots()?;
        let password = variable("PGPASSWORD").or_else(|| variable("MERIDIAN_PASSWORD"));
        Ok(Self { user: variable("PGUSER"), password, tls })
    }

    /// A connector that requires TLS, and verifies servers against the certificate in this file.
    ///
    /// # Errors
    /// If the certificate cannot be read.
    pub fn trusting(path: &str) -> std::io::Result<Self> {
        let mut tls = TlsOptions::default();
        tls.set("sslrootcert", path);
        tls.roots()?;
        Ok(Self { tls, ..Self::default() })
    }

    /// Connects to a server. The connection is a task of `env`.
    ///
    /// # Errors
    /// If the server cannot be reached, or refuses the client.
    pub async fn connect(
        &self,
        env: &Env,
        server: &Config,
    ) -> Result<Client, tokio_postgres::Error> {
        self.connect_with_notices(env, server, |_| {}).await
    }

    /// The same. `on_notice` gets the message of each notice, before the statement that causes it ends.
    pub(super) async fn connect_with_notices(
        &self,
        env: &Env,
        server: &Config,
        on_notice: impl FnMut(&str) + Send + 'static,
    ) -> Result<Client, tokio_postgres::Error> {
        let mut server = server.clone();
        if server.get_user().is_none() {
            server.user(self.user.as_deref().unwrap_or(DEFAULT_USER));
        }
        if let (None, Some(password)) = (server.get_password(), &self.password) {
            server.password(password);
        }
        let mut options = self.tls.clone();
        take_tls_options(&mut server, &mut options);
        let tls = match options.client() {
            _ if server.get_ssl_mode() == SslMode::Disable => None,
            Ok(tls) => tls,
            Err(error) => return server.connect(Unusable(error.to_string())).await.map(|it| it.0),
        };
        // An error of a connection is an error of the client's next statement.
        match tls {
            Some((mode, tls)) => {
                let (client, connection) = server.ssl_mode(mode).connect(tls).await?;
                env.spawn(serve(connection, on_notice));
                Ok(client)
            }
            None => {
                let (client, connection) = server.connect(NoTls).await?;
                env.spawn(serve(connection, on_notice));
                Ok(client)
            }
        }
    }
}

async fn serve<T: TlsStream + Unpin>(
    mut connection: Connection<Socket, T>,
    mut on_notice: impl FnMut(&str),
) {
    while let Some(Ok(message)) =
        std::future::poll_fn(|context| connection.poll_message(context)).await
    {
        if let AsyncMessage::Notice(notice) = message {
            on_notice(notice.message());
        }
    }
}

/// Fails a connection before anything is sent, because its TLS settings are invalid.
struct Unusable(String);

impl<S> MakeTlsConnect<S> for Unusable {
    type Stream = NoTlsStream;
    type TlsConnect = NoTls;
    type Error = String;

    fn make_tls_connect(&mut self, _: &str) -> Result<NoTls, String> {
        Err(self.0.clone())
    }
}

/// The server's message for an error, or else its first cause.
#[must_use]
pub fn reason(error: &tokio_postgres::Error) -> String {
    match error.as_db_error() {
        Some(own) if own.code().code().starts_with("28") => {
            format!("{}; set PGUSER, PGPASSWORD and PGSSLROOTCERT", own.message())
        }
        Some(own) => own.message().to_owned(),
        None => {
            let causes =
                std::iter::successors(Some(error as &dyn std::error::Error), |own| own.source());
            causes.last().map_or_default(ToString::to_string)
        }
    }
}
