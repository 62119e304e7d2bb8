//! The client's side of TLS, with the meanings that libpq gives to `sslmode`.

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::sync::Arc;

use meridian_replication::net::grpc::crypto_provider;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use tokio_postgres::config::SslMode;
use tokio_postgres_rustls::MakeRustlsConnect;

/// The parameters of a connection string that concern TLS. Each has a variable, such as `PGSSLMODE`.
pub(super) const PARAMETERS: [&str; 4] = ["sslmode", "sslrootcert", "sslcert", "sslkey"];

/// The values of [`PARAMETERS`].
#[derive(Clone, Debug, Default)]
pub(super) struct TlsOptions(BTreeMap<String, String>);

impl TlsOptions {
    pub(super) fn from_environment() -> Self {
        let variable = |key: &&str| {
            Some(((*key).to_owned(), std::env::var(format!("PG{}", key.to_uppercase())).ok()?))
        };
        Self(PARAMETERS.iter().filter_map(variable).collect())
    }

    pub(super) fn set(&mut self, key: &str, value: &str) {
        self.0.insert(key.to_owned(), value.to_owned());
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Reads the root certificate, if one is named.
    pub(super) fn roots(&self) -> io::Result<Option<RootCertStore>> {
        self.get("sslrootcert").map(read_roots).transpose()
    }

    /// How to connect; `None` without TLS. Without a mode, a root certificate implies `verify-full`.
    pub(super) fn client(&self) -> io::Result<Option<(SslMode, MakeRustlsConnect)>> {
        let default_roots = || {
            let path = std::env::home_dir().unwrap_or_default().join(".postgresql/root.crt");
            read_roots(&path.to_string_lossy())
        };
        let required_roots = || self.roots()?.map_or_else(default_roots, Ok);
        let builder = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?;
        let any_name = |roots| {
            let algorithms = crypto_provider().signature_verification_algorithms;
            builder
                .clone()
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AnyName { roots, algorithms }))
        };
        let (mode, builder) = match (self.get("sslmode"), self.get("sslrootcert")) {
            (Some("disable"), _) | (None, None) => return Ok(None),
            (Some("allow" | "prefer"), None) => (SslMode::Prefer, any_name(None)),
            (Some("allow" | "prefer" | "require"), _) => {
                (SslMode::Require, any_name(self.roots()?))
            }
            (Some("verify-ca"), _) => (SslMode::Require, any_name(Some(required_roots()?))),
            (Some("verify-full") | None, _) => {
                (SslMode::Require, builder.with_root_certificates(required_roots()?))
            }
            (Some(other), _) => {
                return Err(io::Error::other(format!("invalid sslmode value: \"{other}\"")));
            }
        };
        let config = match self.get("sslcert") {
            None => builder.with_no_client_auth(),
            Some(path) => with_file("client certificate", path, || {
                let chain = CertificateDer::pem_file_iter(path)?.collect::<Result<_, _>>()?;
                let key =
                    PrivateKeyDer::from_pem_file(self.get("sslkey").ok_or("sslkey is missing")?)?;
                Ok(builder.with_client_auth_cert(chain, key)?)
            })?,
        };
        Ok(Some((mode, MakeRustlsConnect::new(config))))
    }
}

fn with_file<T>(
    what: &str,
    path: &str,
    read: impl FnOnce() -> Result<T, Box<dyn Error>>,
) -> io::Result<T> {
    read().map_err(|error| io::Error::other(format!("invalid {what} {path}: {error}")))
}

fn read_roots(path: &str) -> io::Result<RootCertStore> {
    with_file("root certificate", path, || {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_file_iter(path)? {
            roots.add(certificate?)?;
        }
        if roots.is_empty() {
            Err("the file has no certificate in PEM format".into())
        } else {
            Ok(roots)
        }
    })
}

/// Accepts a certificate for any host name, and without `roots` from any issuer.
#[derive(Debug)]
struct AnyName {
    roots: Option<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for AnyName {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(roots) = &self.roots {
            verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(own)?,
                roots,
                issuers,
                now,
                self.algorithms.all,
            )?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
