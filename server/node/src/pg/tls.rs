//! The TLS handshake with a client.

use std::io;
use std::sync::{Arc, Mutex, PoisonError};

use rustls::ServerConfig;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

/// Records the certificate of one handshake, because the node's may be replaced at any time.
#[derive(Debug)]
struct Recorder {
    resolver: Arc<dyn ResolvesServerCert>,
    shown: Mutex<Option<Arc<CertifiedKey>>>,
}

impl ResolvesServerCert for Recorder {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let key = self.resolver.resolve(hello);
        self.shown.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&key);
        key
    }
}

/// Encrypts a connection. Also returns the certificate that the client was shown, in DER.
pub async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    config: &ServerConfig,
    socket: S,
) -> io::Result<(TlsStream<S>, Option<Vec<u8>>)> {
    let recorder =
        Arc::new(Recorder { resolver: Arc::clone(&config.cert_resolver), shown: Mutex::default() });
    let mut config = config.clone();
    config.cert_resolver = Arc::<Recorder>::clone(&recorder);
    // As in PostgreSQL, sessions are not resumed: the client would bind to an earlier certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    let stream = TlsAcceptor::from(Arc::new(config)).accept(socket).await?;
    let shown = recorder.shown.lock().unwrap_or_else(PoisonError::into_inner).take();
    Ok((stream, shown.and_then(|key| key.cert.first().map(|it| it.to_vec()))))
}
