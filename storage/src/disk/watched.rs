//! Times the operations of a disk, so that a stall is noticed while it lasts.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use meridian_truetime::{Env, Moment};

use super::{Disk, DiskFile, Stall};
use crate::error::StorageError;

/// A disk is stalled when one of its operations has taken this long.
const STALL: Duration = Duration::from_secs(3);

/// It stays so for this long after the operation, so that the peers notice even a short stall.
const AFTERMATH: Duration = Duration::from_secs(4);

/// The operations of one disk that have not returned.
#[derive(Debug)]
pub(crate) struct PendingIo {
    env: Env,
    /// How many began at each moment.
    began: Mutex<BTreeMap<Moment, usize>>,
    /// When the last stalled operation began and ended.
    last_stall: Mutex<Option<(Moment, Moment)>>,
}

impl PendingIo {
    pub(crate) fn new(env: Env) -> Arc<Self> {
        Arc::new(Self { env, began: Mutex::default(), last_stall: Mutex::default() })
    }

    /// See [`Health::stall`](crate::Health::stall).
    pub(crate) fn stall(&self) -> Option<Duration> {
        let age = |moment| self.env.moment().since(moment);
        let oldest = self.lock().keys().next().copied();
        oldest.map(age).filter(|time| *time >= STALL).or_else(|| {
            let (began, ended) = (*self.last_stall.lock().unwrap_or_else(PoisonError::into_inner))?;
            (age(ended) < AFTERMATH).then(|| ended.since(began))
        })
    }

    fn begin(self: &Arc<Self>) -> Operation {
        let began = self.env.moment();
        *self.lock().entry(began).or_default() += 1;
        Operation { pending: Arc::clone(self), began }
    }

    fn time<T>(self: &Arc<Self>, work: impl FnOnce() -> T) -> T {
        let _operation = self.begin();
        work()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Moment, usize>> {
        self.began.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Operation {
    pending: Arc<PendingIo>,
    began: Moment,
}

impl Drop for Operation {
    fn drop(&mut self) {
        let now = self.pending.env.moment();
        if now.since(self.began) >= STALL {
            *self.pending.last_stall.lock().unwrap_or_else(PoisonError::into_inner) =
                Some((self.began, now));
        }
        let mut began = self.pending.lock();
        if let Some(count @ 2..) = began.remove(&self.began) {
            began.insert(self.began, count - 1);
        }
    }
}

/// A disk or file whose operations are timed.
#[derive(Debug)]
pub(crate) struct Watched<T> {
    pub(crate) inner: T,
    pub(crate) pending: Arc<PendingIo>,
}

impl Disk for Watched<Arc<dyn Disk>> {
    fn place(&self) -> String {
        self.inner.place()
    }

    fn open(&self, file: &str) -> Result<Box<dyn DiskFile>, StorageError> {
        let inner = self.pending.time(|| self.inner.open(file))?;
        Ok(Box::new(Watched { inner, pending: Arc::clone(&self.pending) }))
    }

    fn exists(&self, file: &str) -> Result<bool, StorageError> {
        self.pending.time(|| self.inner.exists(file))
    }

    fn remove(&self, file: &str) -> Result<(), StorageError> {
        self.pending.time(|| self.inner.remove(file))
    }

    fn rename(&self, from: &str, to: &str) -> Result<(), StorageError> {
        self.pending.time(|| self.inner.rename(from, to))
    }
}

impl DiskFile for Watched<Box<dyn DiskFile>> {
    fn length(&self) -> io::Result<u64> {
        self.inner.length()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.pending.time(|| self.inner.read(offset, out))
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.pending.time(|| self.inner.write(offset, data))
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.pending.time(|| self.inner.set_length(length))
    }

    fn sync(&self) -> io::Result<()> {
        self.pending.time(|| self.inner.sync())
    }

    fn drop_cache(&self) -> io::Result<()> {
        self.inner.drop_cache()
    }

    fn ends_group(&self) -> bool {
        self.inner.ends_group()
    }

    fn stall(&self) -> Option<Stall> {
        let (stall, operation) = (self.inner.stall()?, self.pending.begin());
        Some(Box::pin(async move {
            stall.await;
            drop(operation);
        }))
    }
}
