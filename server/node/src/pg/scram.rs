//! The server's side of a SCRAM-SHA-256 exchange (RFC 5802), without channel binding.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meridian_sql::catalog::Verifier;

use super::error::Violation;

pub const MECHANISM: &str = "SCRAM-SHA-256";

/// An exchange after the client's first message.
pub struct Exchange {
    verifier: Verifier,
    /// What the client's last message must begin with.
    expected: String,
    client_first: String,
    /// The answer to the client's first message.
    pub challenge: String,
}

fn malformed() -> Violation {
    Violation::malformed("malformed SCRAM message")
}

impl Exchange {
    /// Reads the client's first message. Its user name is ignored, as in PostgreSQL.
    pub fn begin(verifier: Verifier, message: &[u8], nonce: &[u8]) -> Result<Self, Violation> {
        let message = str::from_utf8(message).map_err(|_| malformed())?;
        let (header, bare) = message
            .split_at_checked(3)
            .filter(|(header, _)| ["n,,", "y,,"].contains(header))
            .ok_or_else(malformed)?;
        let mut attributes = bare.split(',');
        let theirs = match (attributes.next(), attributes.next()) {
            (Some(user), Some(theirs)) if user.starts_with("n=") => theirs.strip_prefix("r="),
            _ => None,
        };
        let theirs = theirs
            .filter(|own| own.bytes().all(|byte| byte.is_ascii_graphic()))
            .ok_or_else(malformed)?;
        let nonce = format!("{theirs}{}", STANDARD.encode(nonce));
        Ok(Self {
            expected: format!("c={},r={nonce},", STANDARD.encode(header)),
            client_first: bare.to_owned(),
            challenge: format!("r={nonce},s={},i={}", verifier.salt(), verifier.iterations()),
            verifier,
        })
    }

    /// Reads the client's last message. Returns the answer to it, or `None` if the password is wrong.
    pub fn finish(self, message: &[u8]) -> Result<Option<String>, Violation> {
        let message = str::from_utf8(message).ok().filter(|own| own.starts_with(&self.expected));
        let (signed, proof) =
            message.and_then(|own| own.rsplit_once(",p=")).ok_or_else(malformed)?;
        let proof = STANDARD
            .decode(proof)
            .ok()
            .and_then(|own| own.try_into().ok())
            .ok_or_else(malformed)?;
        let messages = format!("{},{},{signed}", self.client_first, self.challenge);
        Ok(self.verifier.check(&messages, &proof).map(|own| format!("v={}", STANDARD.encode(own))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begin(message: &str) -> Result<Exchange, Violation> {
        Exchange::begin(Verifier::new("secret", [0; 16]), message.as_bytes(), b"abc")
    }

    #[test]
    fn malformed_and_replayed_messages_are_refused() {
        for first in
            ["", "n,,", "p=tls-server-end-point,,n=,r=x", "n,a=b,n=,r=x", "n,,m=1,n=,r=x", "n,é"]
        {
            assert!(begin(first).is_err(), "{first}");
        }
        let proof = STANDARD.encode([0; 32]);
        let finish = |last: String| begin("n,,n=,r=x").unwrap().finish(last.as_bytes());
        assert!(matches!(finish(format!("c=biws,r=xYWJj,p={proof}")), Ok(None)));
        assert!(finish(format!("c=biws,r=xother,p={proof}")).is_err());
        assert!(finish(format!("c=eSws,r=xYWJj,p={proof}")).is_err());
        assert!(finish("c=biws,r=xYWJj,p=AAAA".to_owned()).is_err());
    }
}
