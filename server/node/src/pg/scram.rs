//! The server's side of a SCRAM-SHA-256 exchange (RFC 5802), which pgwire implements.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meridian_sql::catalog::Verifier;
use meridian_sql::{SqlError, SqlState};
use pgwire::api::auth::sasl::scram::{
    ScramSecret, ScramServerAuth, ScramServerAuthWaitingForClientFinal,
};
use pgwire::error::PgWireError;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::der::oid::db::rfc5912;

const PLAIN: &str = "SCRAM-SHA-256";
const WITH_BINDING: &str = "SCRAM-SHA-256-PLUS";

/// The mechanisms that one connection offers.
pub struct Offer(ScramServerAuth);

/// An exchange after the client's first message.
pub struct Exchange {
    state: ScramServerAuthWaitingForClientFinal,
    /// The answer to the client's first message.
    pub challenge: String,
}

fn violation(message: &str) -> SqlError {
    SqlError::new(SqlState::PROTOCOL_VIOLATION, message)
}

fn refused(reason: &PgWireError) -> SqlError {
    // The reason may quote the client's message, so control characters are escaped.
    let detail = reason.to_string().escape_debug().to_string();
    match reason {
        // pgwire has no variant for these errors.
        PgWireError::InvalidScramMessage(text) if text.starts_with("Channel binding") => {
            tracing::info!(detail, "a client's channel binding failed");
            let state = SqlState::INVALID_AUTHORIZATION_SPECIFICATION;
            SqlError::new(state, "SCRAM channel binding check failed").detail(detail)
        }
        _ => violation("malformed SCRAM message").detail(detail),
    }
}

/// Whether pgwire and clients agree on the hash of a certificate. For other signature algorithms pgwire
/// takes SHA-256, while libpq fails (Ed25519) or may take another hash (RSA-PSS).
fn can_bind(certificate: &[u8]) -> bool {
    let algorithms = [
        rfc5912::SHA_1_WITH_RSA_ENCRYPTION,
        rfc5912::SHA_256_WITH_RSA_ENCRYPTION,
        rfc5912::SHA_384_WITH_RSA_ENCRYPTION,
        rfc5912::SHA_512_WITH_RSA_ENCRYPTION,
        rfc5912::ECDSA_WITH_SHA_256,
        rfc5912::ECDSA_WITH_SHA_384,
        rfc5912::ECDSA_WITH_SHA_512,
    ];
    Certificate::from_der(certificate)
        .is_ok_and(|it| algorithms.contains(&it.signature_algorithm().oid))
}

impl Offer {
    /// Offers channel binding to the certificate (in DER) that the client was shown, if its signature
    /// algorithm permits that.
    pub fn new(certificate: Option<&[u8]>) -> Self {
        let mut server = ScramServerAuth::new();
        if let Some(certificate) =
            certificate.filter(|it| can_bind(it)).map(|it| STANDARD.encode(it))
        {
            let pem =
                format!("-----BEGIN CERTIFICATE-----\n{certificate}\n-----END CERTIFICATE-----\n");
            if let Err(error) = server.configure_certificate(pem.as_bytes()) {
                tracing::debug!(%error, "the certificate does not permit channel binding");
            }
        }
        Self(server)
    }

    /// The names of the mechanisms, in order of preference.
    pub fn mechanisms(&self) -> Vec<String> {
        let with_binding = self.0.supports_channel_binding().then_some(WITH_BINDING);
        with_binding.into_iter().chain([PLAIN]).map(str::to_owned).collect()
    }

    /// Reads the body of a `SASLInitialResponse`. Its user name is ignored, as in PostgreSQL.
    pub fn begin(&self, verifier: &Verifier, response: &[u8]) -> Result<Exchange, SqlError> {
        // The mechanism, a zero byte, the length of the message, and the message.
        let chosen = self.mechanisms().into_iter().find_map(|name| {
            let message = response.strip_prefix(name.as_bytes())?.strip_prefix(&[0])?.get(4..)?;
            Some((name, message))
        });
        let (mechanism, message) = chosen
            .ok_or_else(|| violation("client selected an invalid SASL authentication mechanism"))?;
        if message.starts_with(b"p=") != (mechanism == WITH_BINDING) {
            return Err(violation("malformed SCRAM message")
                .detail("The channel binding flag does not match the selected mechanism."));
        }
        let (salt, stored_key, server_key) = verifier.salt_and_keys();
        let secret = ScramSecret::Verifier {
            salt: salt.to_vec(),
            iterations: verifier.iterations() as usize,
            stored_key: stored_key.to_vec(),
            server_key: server_key.to_vec(),
        };
        let begun = self.0.on_client_first_message_with_secret(message, secret);
        let (challenge, state) = begun.map_err(|error| refused(&error))?;
        Ok(Exchange { state, challenge })
    }
}

impl Exchange {
    /// Reads the client's last message. Returns the answer to it, or `None` if the password is wrong.
    pub fn finish(self, message: &[u8]) -> Result<Option<String>, SqlError> {
        match self.state.on_client_final_message(message) {
            Ok(signature) => Ok(Some(signature)),
            Err(PgWireError::InvalidPassword(_)) => Ok(None),
            Err(error) => Err(refused(&error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use postgres_protocol::authentication::sasl::{ChannelBinding, ScramSha256};
    use rcgen::{CertificateParams, KeyPair, SignatureAlgorithm};

    use super::*;

    const MALFORMED: Result<bool, SqlState> = Err(SqlState::PROTOCOL_VIOLATION);
    const UNBOUND: Result<bool, SqlState> = Err(SqlState::INVALID_AUTHORIZATION_SPECIFICATION);

    fn certificate(algorithm: &'static SignatureAlgorithm) -> Vec<u8> {
        let key = KeyPair::generate_for(algorithm).unwrap();
        CertificateParams::default().self_signed(&key).unwrap().der().to_vec()
    }

    fn bound_to(certificate: &[u8]) -> ChannelBinding {
        let hash = ring::digest::digest(&ring::digest::SHA256, certificate);
        ChannelBinding::tls_server_end_point(hash.as_ref().to_vec())
    }

    fn begin(offer: &Offer, mechanism: &str, message: &[u8]) -> Result<Exchange, SqlError> {
        let length = u32::try_from(message.len()).unwrap().to_be_bytes();
        let response = [mechanism.as_bytes(), &[0], &length, message].concat();
        offer.begin(&Verifier::new("secret", [0; 16]), &response)
    }

    /// Whether the password was accepted, or the SQLSTATE with which a message was refused.
    fn log_in(
        offer: &Offer,
        mechanism: &str,
        binding: ChannelBinding,
        password: &str,
    ) -> Result<bool, SqlState> {
        let mut client = ScramSha256::new(password.as_bytes(), binding);
        let exchange = begin(offer, mechanism, client.message()).map_err(|error| error.sqlstate)?;
        client.update(exchange.challenge.as_bytes()).unwrap();
        let signature = exchange.finish(client.message()).map_err(|error| error.sqlstate)?;
        Ok(signature.map(|it| client.finish(it.as_bytes()).unwrap()).is_some())
    }

    #[test]
    fn a_proof_is_bound_to_the_certificate_that_the_client_saw() {
        let [own, other] = [&rcgen::PKCS_ECDSA_P256_SHA256; 2].map(certificate);
        let offer = Offer::new(Some(&own));
        assert_eq!(offer.mechanisms(), [WITH_BINDING, PLAIN]);
        for (mechanism, binding, password, expected) in [
            (WITH_BINDING, bound_to(&own), "secret", Ok(true)),
            (WITH_BINDING, bound_to(&own), "wrong", Ok(false)),
            (WITH_BINDING, bound_to(&other), "secret", UNBOUND),
            (WITH_BINDING, ChannelBinding::unsupported(), "secret", MALFORMED),
            (PLAIN, bound_to(&own), "secret", MALFORMED),
            (PLAIN, ChannelBinding::unsupported(), "secret", Ok(true)),
            (PLAIN, ChannelBinding::unsupported(), "wrong", Ok(false)),
            // The client could bind and saw no offer: someone has removed it.
            (PLAIN, ChannelBinding::unrequested(), "secret", UNBOUND),
        ] {
            assert_eq!(log_in(&offer, mechanism, binding, password), expected, "{mechanism}");
        }
    }

    #[test]
    fn a_certificate_with_another_algorithm_permits_unbound_logins() {
        let own = certificate(&rcgen::PKCS_ED25519);
        let offer = Offer::new(Some(&own));
        assert_eq!(offer.mechanisms(), [PLAIN]);
        assert_eq!(log_in(&offer, PLAIN, ChannelBinding::unrequested(), "secret"), Ok(true));
        assert_eq!(log_in(&offer, WITH_BINDING, bound_to(&own), "secret"), MALFORMED);
    }

    #[test]
    fn malformed_and_replayed_messages_are_refused() {
        let begin = |message: &str| begin(&Offer::new(None), PLAIN, message.as_bytes());
        for first in ["", "n,,", "n,a=b,n=,r=x", "n,,m=1,n=,r=x", "n,é", "\0"] {
            let error = begin(first).err().expect(first);
            assert!(!format!("{error}").contains('\0'));
        }
        let proof = STANDARD.encode([0; 32]);
        let finish = |last: String| {
            let exchange = begin("n,,n=,r=x").unwrap();
            let last = last.replace("NONCE", exchange.challenge.split(',').next().unwrap());
            exchange.finish(last.as_bytes())
        };
        assert!(matches!(finish(format!("c=biws,NONCE,p={proof}")), Ok(None)));
        assert!(finish(format!("c=biws,r=xother,p={proof}")).is_err());
        assert!(finish(format!("c=eSws,NONCE,p={proof}")).is_err());
        assert!(finish("c=biws,NONCE,p=AAAA".to_owned()).is_err());
    }
}
