//! Connections over the wire, with the password and TLS settings of libpq's environment variables.

use std::fmt;

use meridian_replication::net::grpc::crypto_provider;
use meridian_truetime::{Env, EnvironmentExt};

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use tokio_postgres::config::SslMode;
use tokio_postgres::{Client, Config, NoTls};
use tokio_postgres_rustls::MakeRustlsConnect;

/// How the variables are used, for the help of a command.
pub const HELP: &str = "\
Environment:
  PGUSER         the user, unless an option or a URL names one
  PGPASSWORD     the password; MERIDIAN_PASSWORD is used without it
  PGSSLROOTCERT  the cluster's ca.crt: connect with TLS, and verify the server";

/// The user of a connection that names none.
const DEFAULT_USER: &str = "meridian";

/// Opens connections.
#[derive(Clone, Default)]
pub struct Connector {
    user: Option<String>,
    password: Option<String>,
    tls: Option<MakeRustlsConnect>,
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("user", &self.user).finish_non_exhaustive()
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn tls(path: &str) -> Result<MakeRustlsConnect, Box<dyn std::error::Error>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(path)? {
        roots.add(certificate?)?;
    }
    if roots.is_empty() {
        return Err("the file has no certificate in PEM format".into());
    }
    let builder = ClientConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions()?;
    Ok(MakeRustlsConnect::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

impl Connector {
    /// A connector with the variables of [`HELP`].
    ///
    /// # Errors
    /// If the CA certificate cannot be read.
    pub fn from_environment() -> std::io::Result<Self> {
        let trusting = variable("PGSSLROOTCERT").map(|path| Self::trusting(&path)).transpose()?;
        let password = variable("PGPASSWORD").or_else(|| variable("MERIDIAN_PASSWORD"));
        Ok(Self { user: variable("PGUSER"), password, ..trusting.unwrap_or_default() })
    }

    /// A connector that requires TLS, and verifies servers against the certificate in this file.
    ///
    /// # Errors
    /// If the certificate cannot be read.
    pub fn trusting(path: &str) -> std::io::Result<Self> {
        let tls = tls(path).map_err(|error| {
            std::io::Error::other(format!("invalid root certificate {path}: {error}"))
        })?;
        Ok(Self { tls: Some(tls), ..Self::default() })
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
        let mut server = server.clone();
        if server.get_user().is_none() {
            server.user(self.user.as_deref().unwrap_or(DEFAULT_USER));
        }
        if let (None, Some(password)) = (server.get_password(), &self.password) {
            server.password(password);
        }
        // An error of a connection is an error of the client's next statement.
        match self.tls.clone().filter(|_| server.get_ssl_mode() != SslMode::Disable) {
            Some(tls) => {
                let (client, connection) = server.ssl_mode(SslMode::Require).connect(tls).await?;
                env.spawn(async move { drop(connection.await) });
                Ok(client)
            }
            None => {
                let (client, connection) = server.connect(NoTls).await?;
                env.spawn(async move { drop(connection.await) });
                Ok(client)
            }
        }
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
            causes.last().map(ToString::to_string).unwrap_or_default()
        }
    }
}
