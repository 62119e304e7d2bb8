//! Publishes a session's row of `pg_stat_activity`.

use std::sync::Arc;

use super::Session;
use crate::activity::{QueryText, Registration, State, Status, WaitEvent, prefix};
use crate::outcome::TransactionStatus;
use crate::prepared::Prepared;

/// How many bytes of `application_name` are shown.
const NAME_BYTES: usize = 63;

impl Session {
    /// Lists the session in `pg_stat_activity` until it is dropped. The caller reports what the
    /// client does, with [`Self::report_query`], [`Self::report_statement`] and [`Self::report_idle`].
    pub fn attach(&mut self, registration: Registration) {
        self.registration = Some(registration);
        self.publish(|status| {
            self.context.session_user().clone_into(&mut status.user);
            self.context.database_name().clone_into(&mut status.database);
            status.backend_start = Some(self.context.tablets().now().middle());
        });
    }

    /// The client has sent a text to run or to prepare.
    pub fn report_query(&self, text: &Arc<String>) {
        self.report_active(QueryText::Message(Arc::clone(text)));
    }

    /// The client has asked to run a prepared statement.
    pub fn report_statement(&self, prepared: &Prepared) {
        let text = prepared.inner.client_text.clone();
        self.report_active(QueryText::Statement(
            text.unwrap_or_else(|| prepared.written().shared_sql()),
        ));
    }

    fn report_active(&self, query: QueryText) {
        self.publish(|status| {
            let now = Some(self.context.tablets().now().middle());
            (status.state, status.query, status.wait) = (State::Active, Some(query), None);
            (status.query_start, status.state_change) = (now, now);
            if status.transaction_start.is_none() {
                status.transaction_start = now;
                status.transactions += 1;
            }
        });
    }

    /// The session is ready for the next query.
    pub fn report_idle(&self) {
        self.publish(|status| {
            let (state, is_open) = match self.transaction_status() {
                TransactionStatus::Idle => (State::Idle, false),
                TransactionStatus::InTransaction => (State::IdleInTransaction, true),
                TransactionStatus::Failed => (State::Aborted, self.savepoint_count() > 0),
            };
            (status.state, status.wait) = (state, Some(WaitEvent::ClientRead));
            status.state_change = Some(self.context.tablets().now().middle());
            status.transaction_start.take_if(|_| !is_open);
            status.query.iter_mut().for_each(QueryText::shrink);
        });
    }

    /// The session waits for its client within a statement, until the result is dropped.
    #[must_use]
    pub fn report_client_wait(&self) -> impl Send + use<> {
        self.registration.as_ref().map(|own| own.entry.wait(WaitEvent::ClientRead))
    }

    /// Publishes what earlier statements may have changed, and then applies `change`.
    pub(super) fn publish(&self, change: impl FnOnce(&mut Status)) {
        let Some(own) = &self.registration else { return };
        let (context, mut status) = (&self.context, own.entry.status());
        let application = prefix(context.settings().application_name(), NAME_BYTES);
        if status.application != application {
            application.clone_into(&mut status.application);
        }
        status.role_id = context.role_id();
        status.database_id = self.has_started.then(|| context.database_id());
        status.transaction_start = context.block_start().or(status.transaction_start);
        change(&mut status);
    }
}
