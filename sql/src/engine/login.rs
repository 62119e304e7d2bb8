//! What a port with authentication needs of the engine.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_sql_catalog::{CatalogSnapshot, DEFAULT_DATABASE, Property, PropertyKey, Verifier};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::Engine;
use crate::context::authority::with_role_id;
use crate::context::{SessionParameters, StatementContext};
use crate::ddl;
use crate::session::Session;

/// The superuser with which a secure cluster begins.
///
/// Each verifier is applied once, at the first login. A later change of the password is kept, and a new
/// verifier resets a forgotten one.
#[derive(Clone, Debug)]
pub struct Administrator {
    /// The role's name.
    pub name: String,
    /// Its initial password.
    pub password: Verifier,
}

/// How much longer a login waits at a node that knows no roles, as in a cluster that is just starting.
const FIRST_LOGIN: Duration = Duration::from_secs(6);

impl Engine {
    /// From now on, the [`Administrator`]'s verifier is applied only if the cluster has never had one.
    pub fn keep_administrator_password(&self) {
        self.keeps_password.store(true, Ordering::Relaxed);
    }

    /// The present roles, which include the administrator.
    async fn roles(&self, administrator: &Administrator) -> Result<Arc<CatalogSnapshot>, SqlError> {
        let Administrator { name, password } = administrator;
        let catalog = Arc::clone(&self.resources.catalog.refresh(Timestamp::MIN).await?.snapshot);
        if catalog.properties().contains_key(&PropertyKey::initial_password(&password.salt())) {
            return Ok(catalog);
        }
        let mut context = StatementContext::in_database(&self.resources, DEFAULT_DATABASE)?;
        let had_one =
            catalog.properties().values().any(|it| matches!(it, Property::InitialPassword));
        let applies = !(had_one && self.keeps_password.load(Ordering::Relaxed));
        ddl::set_administrator(&mut context, applies.then_some(name), password).await?;
        context.refresh(context.high_water().get()).await
    }

    /// The verifier of a user's password; `None` if there is no such user, or no valid password. While the
    /// system tablet does not answer, it is the one that this node knows; only superusers then get a session.
    ///
    /// # Errors
    /// `57P03` if this node has neither read the roles nor a replica of them.
    pub async fn verifier(
        &self,
        administrator: &Administrator,
        user: &str,
    ) -> Result<Option<Verifier>, SqlError> {
        let (tablets, cache) = (&self.resources.tablets, &self.resources.catalog);
        let roles = || Box::pin(self.roles(administrator));
        let known = || Some(cache.snapshot()).filter(|it| it.created_roles().next().is_some());
        let catalog = match cache.unless_outage(roles()).await.or_else(known) {
            Some(catalog) => catalog,
            None => tablets
                .env()
                .timeout(FIRST_LOGIN, roles())
                .await
                .ok()
                .and_then(Result::ok)
                .ok_or_else(|| {
                    SqlError::new(
                        SqlState::CANNOT_CONNECT_NOW,
                        "the cluster is not ready to authenticate clients",
                    )
                })?,
        };
        let role = catalog.created_role(user).cloned();
        let now = tablets.now().middle().to_utc().timestamp_micros();
        Ok(role
            .filter(|own| own.valid_until.is_none_or(|until| now < until))
            .and_then(|own| own.password))
    }

    /// A session of a client that has proved its password.
    ///
    /// # Errors
    /// `28000` for a role without LOGIN, `42501` without CONNECT on the database, and as [`Engine::session`].
    pub async fn authenticated_session(
        self: &Arc<Self>,
        mut parameters: SessionParameters,
    ) -> Result<Session, SqlError> {
        // If the role was dropped during the exchange, no role has this id and the session does not start.
        let id = self
            .resources
            .catalog
            .snapshot()
            .created_role(&parameters.user)
            .map_or(u64::MAX, |role| role.id);
        parameters.user = with_role_id(&parameters.user, id);
        let mut session = self.session(parameters)?;
        Box::pin(session.start()).await?;
        Ok(session)
    }
}
