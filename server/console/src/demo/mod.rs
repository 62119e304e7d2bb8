//! What only the demo's console has: controls, workloads and traces.

mod context;
mod control;
mod pairs;
mod tables;
mod trace;
mod workload;

pub(crate) use self::context::{Executed, Status};
pub(crate) use self::control::Control;
pub(crate) use self::trace::TraceRequest;

use std::sync::Arc;

use futures::future::AbortHandle;
use meridian_server_node::cluster::Cluster;
use meridian_truetime::{Env, EnvironmentExt};
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore, oneshot, watch};

use self::context::DemoContext;
use self::workload::Workload;
use crate::error::HttpError;

#[derive(Debug)]
pub(crate) struct Demo {
    context: Arc<DemoContext>,
    stopping: watch::Receiver<bool>,
    /// Ends the running workload. Its lock also keeps controls from overlapping.
    workload: Mutex<Option<AbortHandle>>,
    /// One trace runs at a time.
    tracing: Arc<Semaphore>,
}

impl Demo {
    pub fn new(cluster: Arc<Cluster>, env: Env, stopping: watch::Receiver<bool>) -> Arc<Self> {
        let (context, tracing) =
            (Arc::new(DemoContext::new(cluster, env)), Arc::new(Semaphore::new(1)));
        Arc::new(Self { context, stopping, workload: Mutex::default(), tracing })
    }

    pub fn status(&self) -> Status {
        self.context.status().clone()
    }

    /// Carries out a control to its end, even if the client goes away. Returns its statements.
    pub async fn apply(self: Arc<Self>, control: Control) -> Result<Vec<Executed>, HttpError> {
        let (env, (answer, result)) = (Arc::clone(&self.context.env), oneshot::channel());
        env.spawn(async move {
            let _ = answer.send(self.carry_out(control).await);
        });
        result.await.map_err(|_| HttpError::unavailable("the server is stopping"))?
    }

    async fn carry_out(&self, control: Control) -> Result<Vec<Executed>, HttpError> {
        let mut running = self.workload.lock().await;
        let mut executed = Vec::new();
        for sql in control.statements() {
            executed.push(self.context.execute(sql, control.stopped_node()).await?);
        }
        match control {
            Control::StartWorkload { workload } => {
                self.replace_workload(&mut running, Some(workload));
            }
            Control::StopWorkload => self.replace_workload(&mut running, None),
            Control::SetProtocol { protocol } if executed.iter().all(|it| it.error.is_none()) => {
                self.context.status().protocol = protocol;
            }
            _ => {}
        }
        Ok(executed)
    }

    fn replace_workload(&self, running: &mut Option<AbortHandle>, next: Option<Workload>) {
        running.take().iter().for_each(AbortHandle::abort);
        self.context.status().reset_workload(next.map(Workload::name));
        let Some(workload) = next else { return };
        let (task, handle) = futures::future::abortable(workload.run(Arc::clone(&self.context)));
        let mut stopping = self.stopping.clone();
        self.context.env.spawn(async move {
            tokio::select! {
                _ = task => {}
                _ = stopping.wait_for(|stopping| *stopping) => {}
            }
        });
        *running = Some(handle);
    }

    pub async fn trace(&self, request: TraceRequest) -> Result<Value, HttpError> {
        let protocol = self.context.status().protocol;
        let copy = request.copy_of(&self.context.cluster, protocol)?;
        let permit = Arc::clone(&self.tracing).acquire_owned().await;
        trace::in_child_process(copy, permit).await
    }
}
