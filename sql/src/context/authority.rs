//! The role that a session runs as.
//!
//! A session is *registered* if its user has authenticated or is a created role. Other sessions exist only
//! in clusters without authentication, and are superusers. Privileges are read from the present catalog,
//! also by a statement that reads the past.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_sql_catalog::{Authority, BOOTSTRAP_ROLE, CatalogSnapshot, RoleInfo, denied};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::StatementContext;

/// Follows the name in [`SessionParameters::user`](super::SessionParameters) if the session is registered.
/// No client can send it.
pub(crate) const REGISTERED: char = '\0';

/// The value of the setting `role` before SET ROLE.
pub(crate) const NO_ROLE: &str = "none";

/// How long a superuser waits for the system tablet. Then the session goes on with the cached catalog, so that
/// an administrator can inspect a cluster that has lost its majority.
pub(crate) const SUPERUSER_PATIENCE: Duration = Duration::from_secs(2);

/// For how long it then does not wait again.
const GRACE: Duration = Duration::from_secs(10);

impl StatementContext {
    /// The user who has connected.
    pub(crate) fn session_user(&self) -> &str {
        &self.user
    }

    /// The current role.
    pub(crate) fn user(&self) -> &str {
        self.settings.role().unwrap_or(&self.user)
    }

    /// The session's user, for another node that is to run a statement as that.
    pub(crate) fn resolved_user(&self) -> String {
        self.user.chars().chain(self.is_registered().then_some(REGISTERED)).collect()
    }

    fn is_registered(&self) -> bool {
        self.registered.load(Ordering::Relaxed)
    }

    /// Whether the session's user could be a created role, which only the catalog can tell.
    pub(super) fn may_be_registered(&self) -> bool {
        !self.is_registered() && !["", BOOTSTRAP_ROLE].contains(&self.user.as_str())
    }

    /// The catalog that the session's privileges are read from, unless it has all.
    pub(super) fn privileges(&self) -> Option<Arc<CatalogSnapshot>> {
        if !self.is_registered() && self.settings.role().is_none() {
            return None;
        }
        if self.deterministic {
            return Some(self.catalog());
        }
        let cache = self.catalog_cache();
        Some(self.catalog_changes().over(&cache.snapshot(), || cache.new_version()))
    }

    /// That of the user who has connected. A role that was dropped has only what PUBLIC has.
    fn session_authority(&self, catalog: Arc<CatalogSnapshot>) -> Authority {
        let role = match self.is_registered() {
            true => catalog
                .created_role(&self.user)
                .cloned()
                .unwrap_or_else(|| RoleInfo::new(&self.user)),
            false => RoleInfo::superuser(&self.user),
        };
        Authority::new(catalog, self.database_id(), role)
    }

    /// That of the current role under a catalog from [`Self::privileges`], unless it is a superuser.
    pub(super) fn authority_in(&self, catalog: Arc<CatalogSnapshot>) -> Option<Arc<Authority>> {
        let own = self.session_authority(Arc::clone(&catalog));
        let current = match self.settings.role() {
            None => own,
            Some(role) if own.is_member(role) => own.of(role),
            // The membership was revoked, or the role was set in a way that is not checked.
            Some(_) => Authority::new(catalog, self.database_id(), RoleInfo::new("")),
        };
        (!current.role().is_superuser).then(|| Arc::new(current))
    }

    /// What the current role may do; `None` if it is a superuser.
    pub(crate) fn authority(&self) -> Option<Arc<Authority>> {
        self.authority_in(self.privileges()?)
    }

    /// Requires a superuser in order to do something.
    pub(crate) fn require_superuser(&self, action: &str) -> Result<(), SqlError> {
        self.authority().map_or(Ok(()), |own| own.require_superuser(action))
    }

    /// Makes sure that the privileges are recent enough for a statement that begins now.
    pub(crate) async fn confirm_privileges(&mut self) -> Result<(), SqlError> {
        let cache = self.catalog_cache();
        if self.deterministic
            || !self.is_registered() && self.settings.role().is_none()
            || cache.holds_lease()
        {
            return Ok(());
        }
        let (env, refresh) = (self.tablets().env(), Box::pin(cache.refresh(Timestamp::MIN)));
        if self.authority().is_some() || cache.snapshot().version == 0 {
            return refresh.await.map(drop);
        }
        if self.unconfirmed.is_none_or(|since| env.moment().since(since) > GRACE)
            && !matches!(env.timeout(SUPERUSER_PATIENCE, refresh).await, Ok(Ok(_)))
        {
            self.unconfirmed = Some(env.moment());
        }
        Ok(())
    }

    /// Checks that the session's user may log in to its database.
    pub(crate) fn check_login(&mut self) -> Result<(), SqlError> {
        let Some(catalog) = self.privileges() else { return Ok(()) };
        let own = self.session_authority(catalog);
        if !own.role().can_login {
            let message = format!("role \"{}\" is not permitted to log in", self.user);
            return Err(SqlError::new(SqlState::INVALID_AUTHORIZATION_SPECIFICATION, message));
        }
        own.require_on_database(&format!("\"{}\"", self.database), "c")?;
        let change = self.settings.set_superuser(own.role().is_superuser);
        self.settings_changed(change);
        Ok(())
    }

    /// Checks a value for the setting `role`, against the present catalog.
    pub(crate) async fn check_role(&self, role: &str) -> Result<(), SqlError> {
        if role == NO_ROLE || role == self.user {
            return Ok(());
        }
        let cache = self.catalog_cache();
        let catalog = self
            .catalog_changes()
            .over(&cache.refresh(Timestamp::MIN).await?, || cache.new_version());
        if !catalog.role_names().contains(role) {
            return Err(SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("role \"{role}\" does not exist"),
            ));
        }
        match self.session_authority(catalog).is_member(role) {
            true => Ok(()),
            false => Err(denied(format!("permission denied to set role \"{role}\""))),
        }
    }

    /// The transaction takes a privilege away. Without created roles, no session can have relied on it.
    pub(crate) fn note_revocation(&self) {
        if self.catalog_cache().snapshot().created_roles().next().is_some()
            && let Some(mut deferred) = self.deferred()
        {
            deferred.revokes = true;
        }
    }
}
