//! Lets a deterministic commit protocol re-execute procedures on this node.

use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{Computed, Node, Procedures, SYSTEM_TABLET, TxnError};
use tokio::sync::oneshot;

use crate::plan::Resources;
use crate::plpgsql::{self, Executor};
use crate::session::Session;
use crate::tablets::Transaction;
use crate::tablets::cluster::ClusterTablets;
use crate::tablets::cluster::transaction::ClusterTransaction;

/// Re-executes procedures at their position in Calvin's order.
pub(crate) struct Reexecutor {
    node: Weak<Node>,
    resources: Weak<Resources>,
}

impl std::fmt::Debug for Reexecutor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Reexecutor").finish_non_exhaustive()
    }
}

impl Reexecutor {
    pub(crate) fn new(node: Weak<Node>, resources: Weak<Resources>) -> Self {
        Self { node, resources }
    }

    fn execute(
        &self,
        call: Vec<u8>,
        at: Timestamp,
    ) -> BoxFuture<'_, Result<Option<Computed>, TxnError>> {
        Box::pin(async move {
            let stopped = || TxnError::Internal("the node has stopped".to_owned());
            let node = self.node.upgrade().ok_or_else(stopped)?;
            let resources = self.resources.upgrade().ok_or_else(stopped)?;
            let env = Arc::clone(node.env());
            let inner = node.begin_at(at)?;
            let (mut tell, computed) = oneshot::channel();

            let open = move |context| -> Box<dyn Executor> { Box::new(Session::new(context)) };
            // Planning needs a large stack.
            env.compute(async move {
                let tablets = ClusterTablets::new(Arc::clone(&node));
                let txn = Arc::new(ClusterTransaction { inner, tablets });
                let own = Arc::clone(&txn) as Arc<dyn Transaction>;
                let answer = tokio::select! {
                    biased;
                    () = tell.closed() => return,
                    answer = plpgsql::reexecute(&resources, &open, &call, at, own) => answer,
                };
                let computed = answer.map(|answer| {
                    let (answer, takes_effect) = answer?;
                    if !takes_effect {
                        txn.inner.discard_writes();
                    }
                    Some(txn.inner.computed(answer))
                });
                let _ = tell.send(computed);
            });
            let computed = computed.await.map_err(|_| stopped())?;
            // No other error comes this far.
            computed.map_err(|_| TxnError::TooOld { tablet: SYSTEM_TABLET, horizon: at })
        })
    }
}

impl Procedures for Reexecutor {
    fn run<'s: 'f, 'c: 'f, 'f>(
        &'s self,
        call: &'c [u8],
        at: Timestamp,
    ) -> BoxFuture<'f, Result<Option<Computed>, TxnError>> {
        self.execute(call.to_vec(), at)
    }
}
