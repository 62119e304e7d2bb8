//! Mutual TLS between nodes.
//!
//! A node's certificate has the DNS names [`node_name`] and [`ANY_NODE`]. A caller requires the name of
//! the node that it calls, and a server requires the name of the node that a request claims to be from.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{Env, EnvironmentExt};
use rustls::RootCertStore;
use rustls::client::verify_server_name;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    ClientHello, ParsedCertificate, ResolvesServerCert, ServerConfig, WebPkiClientVerifier,
};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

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
fn is_of_node(certificate: &CertificateDer<'_>, node: NodeId) -> bool {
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

/// A node's certificate and key, and the authorities that it trusts. Clones share a [reload](Self::reload).
#[derive(Clone)]
pub struct NodeTls {
    node: NodeId,
    /// The files of the authorities, the certificate and the key.
    files: Option<[PathBuf; 3]>,
    current: Arc<Current>,
    for_clients: Arc<ServerConfig>,
}

struct Current(RwLock<Arc<Material>>);

impl Current {
    fn get(&self) -> Arc<Material> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl fmt::Debug for Current {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Current").finish_non_exhaustive()
    }
}

impl ResolvesServerCert for Current {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.get().key))
    }
}

/// One checked version of the three files.
struct Material {
    version: u64,
    texts: [Vec<u8>; 3],
    key: Arc<CertifiedKey>,
    verifier: Arc<dyn ClientCertVerifier>,
    for_peers: Arc<ServerConfig>,
    /// The last certificate of each peer that has passed the verifier.
    verified: Mutex<BTreeMap<NodeId, Vec<u8>>>,
}

fn server_config(
    clients: Arc<dyn ClientCertVerifier>,
    key: Arc<dyn ResolvesServerCert>,
    protocol: &[u8],
) -> Result<Arc<ServerConfig>, TlsError> {
    let builder = ServerConfig::builder_with_provider(crypto_provider())
        .with_safe_default_protocol_versions();
    let builder = builder.map_err(|error| TlsError::Key(error.to_string()))?;
    let mut config = builder.with_client_cert_verifier(clients).with_cert_resolver(key);
    config.alpn_protocols = vec![protocol.to_vec()];
    Ok(Arc::new(config))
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

impl Material {
    fn new(node: NodeId, texts: [Vec<u8>; 3], now: Duration) -> Result<Self, TlsError> {
        let [authority, certificate, key] = &texts;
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
        let key = CertifiedKey::from_der(chain, private, &crypto_provider())
            .map_err(|error| TlsError::Key(format!("it does not fit the certificate ({error})")))?;
        let key = Arc::new(key);
        let for_peers = server_config(
            Arc::clone(&verifier),
            Arc::new(SingleCertAndKey::from(Arc::clone(&key))),
            b"h2",
        )?;
        Ok(Self { version: 0, texts, key, verifier, for_peers, verified: Mutex::default() })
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
        let material = Material::new(node, [authority, certificate, key].map(<[u8]>::to_vec), now)?;
        let current = Arc::new(Current(RwLock::new(Arc::new(material))));
        let for_clients = server_config(
            WebPkiClientVerifier::no_client_auth(),
            Arc::clone(&current) as _,
            b"postgresql",
        )?;
        Ok(Self { node, files: None, current, for_clients })
    }

    /// Names the files of the authorities, the certificate and the key, for [`Self::reload`].
    #[must_use]
    pub fn with_files(self, files: [PathBuf; 3]) -> Self {
        Self { files: Some(files), ..self }
    }

    /// Reads the files again, and uses them from now on. Returns whether they have changed.
    ///
    /// # Errors
    /// As for [`Self::new`], or if a file cannot be read. The earlier certificates then stay in use.
    pub fn reload(&self, now: Duration) -> Result<bool, TlsError> {
        let Some([authority, certificate, key]) = &self.files else { return Ok(false) };
        let read = |path: &PathBuf| {
            std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))
        };
        let texts = [
            read(authority).map_err(TlsError::Authority)?,
            read(certificate).map_err(TlsError::Certificate)?,
            read(key).map_err(TlsError::Key)?,
        ];
        if texts == self.current.get().texts {
            return Ok(false);
        }
        let material =
            Material { version: self.version() + 1, ..Material::new(self.node, texts, now)? };
        *self.current.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(material);
        Ok(true)
    }

    /// The certificates of the authorities, in PEM format.
    #[must_use]
    pub fn authorities(&self) -> Vec<u8> {
        self.current.get().texts[0].clone()
    }

    /// Counts the reloads.
    pub(super) fn version(&self) -> u64 {
        self.current.get().version
    }

    /// Whether a chain was issued for a node by a present authority. Its connection may be older.
    pub(super) fn authenticates(&self, chain: &[CertificateDer<'_>], node: NodeId) -> bool {
        let (material, Some((own, issuers))) = (self.current.get(), chain.split_first()) else {
            return false;
        };
        let mut verified = material.verified.lock().unwrap_or_else(PoisonError::into_inner);
        if verified.get(&node).is_some_and(|known| known == own.as_ref()) {
            return true;
        }
        let is_valid = is_of_node(own, node)
            && material.verifier.verify_client_cert(own, issuers, UnixTime::now()).is_ok();
        if is_valid {
            verified.insert(node, own.to_vec());
        }
        is_valid
    }

    /// The configuration for SQL clients, which present no certificate.
    #[must_use]
    pub fn for_clients(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.for_clients)
    }

    /// The server's side of a peer's handshake; `None` if it fails.
    pub(super) async fn accept(self, env: Env, socket: TcpStream) -> Option<TlsStream<TcpStream>> {
        let acceptor = TlsAcceptor::from(Arc::clone(&self.current.get().for_peers));
        env.timeout(HANDSHAKE, acceptor.accept(socket)).await.ok()?.ok()
    }

    /// For a connection to one node, or to any.
    pub(super) fn client(&self, to: Option<NodeId>) -> ClientTlsConfig {
        let [authority, certificate, key] = &self.current.get().texts;
        ClientTlsConfig::new()
            .identity(Identity::from_pem(certificate, key))
            .ca_certificate(Certificate::from_pem(authority))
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
