//! The role that a session runs as.
//!
//! A session is *registered* if its user has authenticated or is a created role. Other sessions exist only
//! in clusters without authentication, and are superusers. Privileges are read from the present catalog,
//! also by a statement that reads the past. A READ ONLY transaction needs them in its snapshot too.

use std::sync::Arc;

use std::time::Duration;

use meridian_sql_catalog::{
    Authority, BOOTSTRAP_ROLE, CatalogSnapshot, EVERYONE, PropertyKey, RoleInfo, Securable, denied,
};
use meridian_sql_types::{SqlError, SqlState};

use super::StatementContext;

/// In [`SessionParameters::user`](super::SessionParameters), separates the name from the id of a registered
/// session's role. No client can send it.
const SEPARATOR: char = '\0';

/// The name and the role id in what [`with_role_id`] has given.
pub(super) fn split(user: &str) -> (&str, Option<u64>) {
    user.split_once(SEPARATOR)
        .map_or((user, None), |(name, id)| (name, Some(id.parse().unwrap_or_default())))
}

/// The user of a registered session.
pub(crate) fn with_role_id(user: &str, id: u64) -> String {
    format!("{user}{SEPARATOR}{id}")
}

/// The value of the setting `role` before SET ROLE.
pub(crate) const NO_ROLE: &str = "none";

/// For how long a superuser does not wait again for a system tablet that has not answered.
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
        self.role_id.get().map_or_else(|| self.user.clone(), |id| with_role_id(&self.user, *id))
    }

    fn is_registered(&self) -> bool {
        self.role_id.get().is_some()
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
        Some(self.present_catalog())
    }

    fn present_catalog(&self) -> Arc<CatalogSnapshot> {
        match self.is_snapshot() {
            true => self.view.recording(&self.catalog_cache().snapshot()),
            false => self.catalog(),
        }
    }

    /// The role of the user who has connected, unless it was dropped since.
    fn session_role(&self, catalog: &CatalogSnapshot) -> Option<RoleInfo> {
        match self.role_id.get() {
            Some(id) => catalog.created_role(&self.user).filter(|role| role.id == *id).cloned(),
            None => Some(RoleInfo::superuser(&self.user)),
        }
    }

    /// What that user may do; only what PUBLIC may, if the role was dropped.
    fn session_authority(&self, catalog: Arc<CatalogSnapshot>) -> Authority {
        let role = self.session_role(&catalog).unwrap_or_else(|| RoleInfo::new(EVERYONE));
        Authority::new(catalog, self.database_id(), role)
    }

    /// Requires that the session's user still exists, and may still be its current role. A statement that
    /// records or compares the current role's name must check this.
    pub(crate) fn check_identity(&self) -> Result<(), SqlError> {
        let Some(catalog) = self.privileges() else { return Ok(()) };
        if self.session_role(&catalog).is_none() {
            return Err(SqlError::new(
                SqlState::UNDEFINED_OBJECT,
                format!("role \"{}\" was concurrently dropped", self.user),
            ));
        }
        match self.settings.role() {
            Some(role) if !self.session_authority(catalog).is_member(role) => {
                Err(denied(format!("permission denied to set role \"{role}\"")))
            }
            _ => Ok(()),
        }
    }

    /// That of the current role under a catalog from [`Self::privileges`], unless it is a superuser.
    pub(super) fn authority_in(&self, catalog: Arc<CatalogSnapshot>) -> Option<Authority> {
        let own = self.session_authority(Arc::clone(&catalog));
        let current = match self.settings.role() {
            None => own,
            Some(role) if own.is_member(role) => own.of(role),
            // The membership was revoked.
            Some(_) => Authority::new(catalog, self.database_id(), RoleInfo::new(EVERYONE)),
        };
        (!current.role().is_superuser).then_some(current)
    }

    /// What the current role may do; `None` if it is a superuser.
    pub(crate) fn authority(&self) -> Option<Arc<Authority>> {
        self.authority_in(self.privileges()?).map(Arc::new)
    }

    /// Requires a superuser in order to do something.
    pub(crate) fn require_superuser(&self, action: &str) -> Result<(), SqlError> {
        self.authority().map_or(Ok(()), |own| own.require_superuser(action))
    }

    /// Makes sure that the privileges are recent enough for a statement that begins now.
    pub(crate) async fn confirm_privileges(&mut self) -> Result<(), SqlError> {
        if self.deterministic || !self.is_registered() && self.settings.role().is_none() {
            return Ok(());
        }
        let (cache, env) = (self.catalog_cache(), self.tablets().env());
        let (recent, known) = (self.tablets().recent_catalog_version(true), cache.latest());
        if recent.is_some() && recent <= known.version {
            return Ok(());
        }
        let refresh = Box::pin(async {
            match recent {
                Some(version) => cache.reach(version).await,
                None => cache.present(env.moment()).await,
            }
        });
        if self.authority_in(Arc::clone(&known.snapshot)).is_some() {
            return refresh.await.map(drop);
        }
        if self.unconfirmed.is_none_or(|since| env.moment().since(since) > GRACE)
            && cache.unless_outage(refresh).await.is_none()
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
        self.check_identity()?;
        let change = self.settings.set_superuser(own.role().is_superuser);
        self.settings_changed(change);
        Ok(())
    }

    /// Checks a value for the setting `role`, against the present catalog.
    pub(crate) async fn check_role(&self, role: &str) -> Result<(), SqlError> {
        if role == NO_ROLE || role == self.user {
            return Ok(());
        }
        // The setting changes at once, so the check cannot wait for the end of the statement.
        self.catalog_cache().present(self.tablets().env().moment()).await?;
        self.sync_catalog(false).await?;
        let catalog = self.present_catalog();
        if !catalog.has_role(role) {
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

    /// Removes the rows and keys from the error of a violated constraint, unless the role may read them.
    pub(crate) fn redact(&self, mut error: SqlError) -> SqlError {
        let is_violation =
            error.sqlstate.code().starts_with("23") || error.sqlstate.code() == "44000";
        let Some(authority) = self.authority().filter(|_| is_violation) else { return error };
        let catalog = self.catalog();
        let may_read =
            |table| authority.has_any(&PropertyKey::access(table), Securable::Table, "r");
        let table = error
            .schema
            .as_deref()
            .zip(error.table.as_deref())
            .and_then(|(schema, name)| catalog.table(schema, name));
        let is_readable = table.is_some_and(|table| {
            let mut violated = table
                .foreign_keys
                .iter()
                .filter(|key| Some(&key.name) == error.constraint.as_ref());
            may_read(table.id) && violated.all(|key| may_read(key.parent))
        });
        if !is_readable {
            error.detail = None;
        }
        error
    }
}
