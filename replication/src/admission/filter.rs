//! Applies the [`Admission`] to outgoing and incoming messages.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use meridian_storage::NodeId;
use meridian_truetime_macros::async_impl;

use super::{ANSWER, Admission};
use crate::net::{
    Incoming, NetError, Outgoing, Registry, Service, ServiceError, ServiceName, Transport,
};

#[derive(Clone, Debug)]
struct Filter {
    /// Weak, because the registry outlives a node that has stopped.
    admission: Weak<Admission>,
    transport: Arc<dyn Transport>,
    exempt: &'static [ServiceName],
}

impl Admission {
    /// The transport and the registry that the node must use. The `exempt` services are those that a
    /// node needs before it can run.
    #[must_use]
    pub fn filter(
        self: &Arc<Self>,
        registry: &Registry,
        exempt: &'static [ServiceName],
    ) -> (Arc<dyn Transport>, Registry) {
        let filter = Filter {
            admission: Arc::downgrade(self),
            transport: Arc::clone(&self.transport),
            exempt,
        };
        let transport = Arc::new(filter.clone());
        let wrap = move |name, service| -> Arc<dyn Service> {
            Arc::new(FilteredService { filter: filter.clone(), name, service })
        };
        (transport, registry.wrapping(Arc::new(wrap)))
    }
}

impl Filter {
    async fn admit(
        &self,
        peer: NodeId,
        service: ServiceName,
        deadline: Duration,
    ) -> Result<(), NetError> {
        match self.admission.upgrade() {
            _ if self.exempt.contains(&service) => Ok(()),
            Some(admission) => admission.admit(peer, deadline).await,
            None => Err(NetError::unreachable(peer, "this node has stopped")),
        }
    }
}

#[async_impl]
impl Transport for Filter {
    async fn call(
        &self,
        to: NodeId,
        service: ServiceName,
        request: Bytes,
        deadline: Duration,
    ) -> Result<Bytes, NetError> {
        self.admit(to, service, deadline).await?;
        self.transport.call(to, service, request, deadline).await
    }

    async fn open(
        &self,
        to: NodeId,
        service: ServiceName,
    ) -> Result<(Outgoing, Incoming), NetError> {
        self.admit(to, service, ANSWER).await?;
        self.transport.open(to, service).await
    }

    async fn is_down(&self, node: NodeId) -> bool {
        self.transport.is_down(node).await
    }
}

struct FilteredService {
    filter: Filter,
    name: ServiceName,
    service: Arc<dyn Service>,
}

#[async_impl]
impl Service for FilteredService {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        self.filter.admit(from, self.name, ANSWER).await.map_err(ServiceError::new)?;
        self.service.call(from, request).await
    }

    async fn stream(
        &self,
        from: NodeId,
        incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), ServiceError> {
        self.filter.admit(from, self.name, ANSWER).await.map_err(ServiceError::new)?;
        self.service.stream(from, incoming, outgoing).await
    }

    fn runs_sql(&self) -> bool {
        self.service.runs_sql()
    }

    fn is_offered_to(&self, peer: NodeId) -> bool {
        let Some(admission) = self.filter.admission.upgrade() else { return false };
        let is_exempt = self.filter.exempt.contains(&self.name) && admission.stall().is_none();
        is_exempt || !matches!(admission.verdict(peer), Some(Err(_)))
    }
}
