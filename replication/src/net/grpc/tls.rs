//! Mutual TLS between nodes.
//!
//! A node's certificate has the DNS names [`node_name`] and [`ANY_NODE`]. A caller requires the name of
//! the node that it calls, and a server requires the name of the node that a request claims to be from.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use meridian_storage::NodeId;
use rustls::RootCertStore;
use rustls::client::verify_server_name;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, ServerConfig, WebPkiClientVerifier};
use tonic::transport::{Certificate, ClientTlsConfig, Identity, ServerTlsConfig};

/// The name in every node's certificate.
pub const ANY_NODE: &str = "node.meridian.internal";

/// How long a handshake may take.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// The cryptography of all TLS connections.
#[must_use]
#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but builds in a fraction of aws-lc's time"
)]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The name that binds a certificate to one node.
#[must_use]
pub fn node_name(node: NodeId) -> String {
    format!("{}.{ANY_NODE}", node.get())
}

/// Whether a certificate was issued for a node. Its chain must have been verified.
pub(super) fn is_of_node(certificate: &CertificateDer<'_>, node: NodeId) -> bool {
    let (Ok(parsed), Ok(name)) =
        (ParsedCertificate::try_from(certificate), ServerName::try_from(node_name(node)))
    else {
        return false;
    };
    verify_server_name(&parsed, &name).is_ok()
}

/// Why a node cannot use its certificate.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// The certificate of the authority is unusable.
    #[error("invalid CA certificate: {0}")]
    Authority(String),
    /// The node's certificate is unusable.
    #[error("invalid node certificate: {0}")]
    Certificate(String),
    /// The node's key is unusable.
    #[error("invalid private key: {0}")]
    Key(String),
}

/// A node's certificate and key, and the authorities that it trusts.
#[derive(Clone)]
pub struct NodeTls {
    authority: Certificate,
    identity: Identity,
    for_clients: Arc<ServerConfig>,
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").finish_non_exhaustive()
    }
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    match CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>() {
        Ok(all) if all.is_empty() => Err("the file has no certificate in PEM format".to_owned()),
        all => all.map_err(|error| error.to_string()),
    }
}

impl NodeTls {
    /// Checks three texts in PEM format as the node's peers will at the time `now`, counted from 1970.
    ///
    /// # Errors
    /// If the certificate is not valid for this node under the authority, or the key is not its own.
    pub fn new(
        node: NodeId,
        authority: &[u8],
        certificate: &[u8],
        key: &[u8],
        now: Duration,
    ) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        for root in certificates(authority).map_err(TlsError::Authority)? {
            roots.add(root).map_err(|error| TlsError::Authority(error.to_string()))?;
        }
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.into(), crypto_provider())
            .build()
            .map_err(|error| TlsError::Authority(error.to_string()))?;
        let chain = certificates(certificate).map_err(TlsError::Certificate)?;
        if let Err(error) =
            verifier.verify_client_cert(&chain[0], &chain[1..], UnixTime::since_unix_epoch(now))
        {
            return Err(TlsError::Certificate(format!(
                "it does not verify against the CA ({error})"
            )));
        }
        if !is_of_node(&chain[0], node) {
            let problem = format!(
                "it was not issued for node {}, because it lacks the name {}",
                node.get(),
                node_name(node)
            );
            return Err(TlsError::Certificate(problem));
        }
        let private = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| TlsError::Key("the file has no key in PEM format".to_owned()))?;
        let mut for_clients = ServerConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .and_then(|own| own.with_no_client_auth().with_single_cert(chain, private))
            .map_err(|error| TlsError::Key(format!("it does not fit the certificate ({error})")))?;
        for_clients.alpn_protocols = vec![b"postgresql".to_vec()];
        Ok(Self {
            authority: Certificate::from_pem(authority),
            identity: Identity::from_pem(certificate, key),
            for_clients: Arc::new(for_clients),
        })
    }

    /// The configuration for SQL clients, which present no certificate.
    #[must_use]
    pub fn for_clients(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.for_clients)
    }

    pub(super) fn server(&self) -> ServerTlsConfig {
        ServerTlsConfig::new()
            .identity(self.identity.clone())
            .client_ca_root(self.authority.clone())
            .timeout(HANDSHAKE)
    }

    /// For a connection to one node, or to any.
    pub(super) fn client(&self, to: Option<NodeId>) -> ClientTlsConfig {
        ClientTlsConfig::new()
            .identity(self.identity.clone())
            .ca_certificate(self.authority.clone())
            .domain_name(to.map_or_else(|| ANY_NODE.to_owned(), node_name))
            .timeout(HANDSHAKE)
    }
}

/// Whether a connection has failed because of TLS, and not because of the network.
pub(super) fn is_tls_failure(error: &(dyn std::error::Error + 'static)) -> bool {
    std::iter::successors(Some(error), |error| error.source()).any(|error| {
        let inner = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        inner.is_some_and(<dyn std::error::Error + Send + Sync>::is::<rustls::Error>)
    })
}
