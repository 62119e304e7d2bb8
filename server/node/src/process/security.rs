//! The section `[security]` of a node's configuration, and the warning for a node without it.

use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use meridian_replication::net::grpc::{NodeTls, TlsError};
use meridian_sql::Administrator;
use meridian_sql::catalog::Verifier;
use meridian_storage::NodeId;
use meridian_truetime::{Env, EnvironmentExt, SystemClock, TrueTime};
use serde::Deserialize;
use toml::Spanned;

use crate::pg::Security;

/// The section as it is written.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SecurityPart {
    ca: Spanned<PathBuf>,
    certificate: Spanned<PathBuf>,
    key: Spanned<PathBuf>,
    administrator: Spanned<String>,
    initial_password: Spanned<PathBuf>,
    #[serde(default)]
    pub(super) channel_binding: bool,
}

/// The checked contents of the files that the section names.
#[derive(Clone, Debug)]
pub struct SecurityConfig {
    /// The node's certificate.
    pub tls: NodeTls,
    /// The role with which the cluster begins.
    pub administrator: Administrator,
}

/// How often the certificates' files are read.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

fn now() -> Duration {
    Duration::from_nanos(SystemClock::new(Duration::ZERO).now().latest.as_nanos())
}

/// Follows changes of the certificates' files for as long as the process runs.
pub(super) async fn reload_certificates(tls: NodeTls, env: Env) {
    let mut last_error = None;
    loop {
        env.sleep(RELOAD_INTERVAL).await;
        let reloaded = tls.reload(now());
        match &reloaded {
            Ok(true) => tracing::warn!("the certificates were reloaded"),
            Err(error) if last_error.as_ref() != Some(error) => {
                tracing::warn!("the earlier certificates stay in use: {error}");
            }
            _ => {}
        }
        last_error = reloaded.err();
    }
}

impl SecurityConfig {
    /// Whether the initial password was written together with a trusted CA. It has then come with new
    /// certificates, and is not meant to reset a lost password.
    pub(super) fn password_came_with_ca(&self) -> bool {
        let all = String::from_utf8_lossy(&self.tls.authorities()).into_owned();
        let mut each = all.split_inclusive("-----END CERTIFICATE-----");
        each.any(|it| self.administrator.password.was_issued_with(it.trim().as_bytes()))
    }

    pub(super) fn for_clients(&self) -> Security {
        Security { tls: self.tls.for_clients(), administrator: self.administrator.clone() }
    }
}

impl SecurityPart {
    /// Reads the files, relative to `folder`. An error has its offset in the configuration.
    pub(super) fn load(
        &self,
        node: NodeId,
        folder: &Path,
    ) -> Result<SecurityConfig, (Option<usize>, String)> {
        let wrong = |path: &Spanned<PathBuf>, problem: &dyn std::fmt::Display| {
            (
                Some(path.span().start),
                format!("{}: {problem}", folder.join(path.get_ref()).display()),
            )
        };
        let read = |path: &Spanned<PathBuf>| {
            std::fs::read(folder.join(path.get_ref())).map_err(|error| wrong(path, &error))
        };
        let tls = NodeTls::new(
            node,
            &read(&self.ca)?,
            &read(&self.certificate)?,
            &read(&self.key)?,
            now(),
        );
        let tls = tls.map_err(|error| match error {
            TlsError::Authority(_) => wrong(&self.ca, &error),
            TlsError::Key(_) => wrong(&self.key, &error),
            _ => wrong(&self.certificate, &error),
        })?;
        let tls = tls.with_files(
            [&self.ca, &self.certificate, &self.key].map(|it| folder.join(it.get_ref())),
        );
        let password =
            Verifier::parse(String::from_utf8_lossy(&read(&self.initial_password)?).trim());
        let password = password.ok_or_else(|| {
            wrong(
                &self.initial_password,
                &"the file has no SCRAM-SHA-256 verifier; meridian init writes one",
            )
        })?;
        let name = self.administrator.get_ref().clone();
        if ["", "public", "none"].contains(&name.as_str())
            || name.len() > 63
            || name.starts_with("pg_")
            || name.contains('\0')
        {
            return Err((
                Some(self.administrator.span().start),
                format!("{name:?} is not a valid role name"),
            ));
        }
        Ok(SecurityConfig { tls, administrator: Administrator { name, password } })
    }
}

/// The warning for a node without `[security]`, if other machines can reach one of its addresses.
pub(super) fn exposure_warning(addresses: [&str; 2]) -> Option<String> {
    let is_exposed = |address: &&str| {
        address.to_socket_addrs().is_ok_and(|mut all| all.any(|own| !own.ip().is_loopback()))
    };
    let exposed: Vec<_> = addresses.into_iter().filter(is_exposed).collect();
    (!exposed.is_empty()).then(|| {
        format!(
            "WARNING: this node listens at {} without authentication or TLS.\n\
             WARNING: anyone who can connect can read and change all data, or join as a node.\n\
             WARNING: see \"Securing an existing cluster\" in docs/cluster.md.",
            exposed.join(" and ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_beyond_loopback_are_warned_of() {
        assert_eq!(exposure_warning(["127.0.0.1:7441", "[::1]:5441"]), None);
        let warning = exposure_warning(["127.0.0.1:7441", "0.0.0.0:5441"]).unwrap();
        assert!(warning.contains("listens at 0.0.0.0:5441 without"), "{warning}");
    }
}
