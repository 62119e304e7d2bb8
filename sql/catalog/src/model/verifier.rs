//! SCRAM-SHA-256 verifiers (RFC 5802 and 7677), in the text format of PostgreSQL's `pg_authid`.

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};

const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();

type Key = [u8; 32];

/// What a server stores of a password. It is enough to check a client's proof, and not to log in.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verifier {
    iterations: NonZeroU32,
    salt: Vec<u8>,
    stored_key: Key,
    server_key: Key,
}

fn mac(key: &[u8], message: &[u8]) -> Key {
    let mut tag = Key::default();
    tag.copy_from_slice(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message).as_ref());
    tag
}

fn hash(bytes: &[u8]) -> Key {
    let mut sum = Key::default();
    sum.copy_from_slice(digest::digest(&digest::SHA256, bytes).as_ref());
    sum
}

impl Verifier {
    /// The verifier of a password, with a salt that must be random.
    #[must_use]
    pub fn new(password: &str, salt: [u8; 16]) -> Self {
        Self::derive(password, &salt, ITERATIONS)
    }

    /// The verifier of a cluster's first password. Its salt comes from the certificate of the cluster's new
    /// CA, which is as unique as a random one.
    #[must_use]
    pub fn issued_with(password: &str, authority: &[u8]) -> Self {
        Self::derive(password, &hash(authority)[..16], ITERATIONS)
    }

    /// Whether it was [issued with](Self::issued_with) this certificate.
    #[must_use]
    pub fn was_issued_with(&self, authority: &[u8]) -> bool {
        self.salt == hash(authority)[..16]
    }

    fn derive(password: &str, salt: &[u8], iterations: NonZeroU32) -> Self {
        // As in PostgreSQL, a password that SASLprep refuses is used as it is.
        let prepared = stringprep::saslprep(password).unwrap_or(password.into());
        let mut salted = Key::default();
        pbkdf2::derive(
            pbkdf2::PBKDF2_HMAC_SHA256,
            iterations,
            salt,
            prepared.as_bytes(),
            &mut salted,
        );
        Self {
            iterations,
            salt: salt.to_vec(),
            stored_key: hash(&mac(&salted, b"Client Key")),
            server_key: mac(&salted, b"Server Key"),
        }
    }

    /// Reads `SCRAM-SHA-256$iterations:salt$stored key:server key`.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (derivation, keys) = text.strip_prefix("SCRAM-SHA-256$")?.split_once('$')?;
        let ((iterations, salt), (stored, server)) =
            (derivation.split_once(':')?, keys.split_once(':')?);
        let key = |text| STANDARD.decode(text).ok()?.try_into().ok();
        Some(Self {
            iterations: iterations.parse().ok()?,
            salt: STANDARD.decode(salt).ok()?,
            stored_key: key(stored)?,
            server_key: key(server)?,
        })
    }

    /// A verifier that accepts no password, for a user who has none. Its salt depends only on the name and
    /// on this verifier's secret, so repeated attempts do not reveal that the user is unknown.
    #[must_use]
    pub fn decoy(&self, user: &str) -> Self {
        let salt = mac(&mac(&self.server_key, b"Decoy"), user.as_bytes())[..16].to_vec();
        Self {
            iterations: ITERATIONS,
            salt,
            stored_key: Key::default(),
            server_key: Key::default(),
        }
    }

    /// The salt, in Base64.
    #[must_use]
    pub fn salt(&self) -> String {
        STANDARD.encode(&self.salt)
    }

    /// The salt, `StoredKey` and `ServerKey`, with which a server runs the exchange.
    #[must_use]
    pub fn salt_and_keys(&self) -> (&[u8], &[u8], &[u8]) {
        (&self.salt, &self.stored_key, &self.server_key)
    }

    /// How often a client hashes the password.
    #[must_use]
    pub fn iterations(&self) -> u32 {
        self.iterations.get()
    }

    /// Checks a client's proof over the messages of an exchange. Returns the server's signature if it is right.
    #[must_use]
    pub fn check(&self, messages: &str, proof: &[u8; 32]) -> Option<[u8; 32]> {
        let mut client_key = mac(&self.stored_key, messages.as_bytes());
        client_key.iter_mut().zip(proof).for_each(|(byte, proof)| *byte ^= proof);
        let signature = mac(&self.server_key, messages.as_bytes());
        self.is_stored_key(&hash(&client_key)).then_some(signature)
    }

    /// Checks a password that a client has sent as it is, over an encrypted connection.
    #[must_use]
    pub fn accepts(&self, password: &str) -> bool {
        self.is_stored_key(&Self::derive(password, &self.salt, self.iterations).stored_key)
    }

    /// Compares in constant time.
    fn is_stored_key(&self, candidate: &Key) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.server_key);
        hmac::verify(&key, candidate, &mac(&self.server_key, &self.stored_key)).is_ok()
    }
}

impl fmt::Display for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [stored, server] = [self.stored_key, self.server_key].map(|key| STANDARD.encode(key));
        write!(f, "SCRAM-SHA-256${}:{}${stored}:{server}", self.iterations, self.salt())
    }
}

impl fmt::Debug for Verifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_password_is_checked_and_a_decoy_accepts_none() {
        let verifier = Verifier::new("secret", [7; 16]);
        assert!(verifier.accepts("secret"));
        assert!(!verifier.accepts("Secret") && !verifier.accepts(""));
        assert!(!verifier.decoy("nobody").accepts("secret"));
    }

    fn decoded<const N: usize>(text: &str) -> [u8; N] {
        STANDARD.decode(text).unwrap().try_into().unwrap()
    }

    #[test]
    fn the_exchange_of_rfc_7677_is_accepted_and_no_other() {
        let nonce = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
        let salt = "W22ZaJ0SNY7soEsUEjb6gQ==";
        let messages =
            format!("n=user,r=rOprNGfwEbeRWgbNEkqO,r={nonce},s={salt},i=4096,c=biws,r={nonce}");
        let proof = decoded("dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=");
        let verifier = Verifier::new("pencil", decoded(salt));
        let signature = decoded("6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
        assert_eq!(verifier.check(&messages, &proof), Some(signature));
        assert_eq!(verifier.check(&messages[1..], &proof), None);
        assert_eq!(Verifier::new("pen", decoded(salt)).check(&messages, &proof), None);
        assert_eq!(verifier.decoy("user").check(&messages, &proof), None);
        assert_eq!(Verifier::parse(&verifier.to_string()), Some(verifier));
    }
}
