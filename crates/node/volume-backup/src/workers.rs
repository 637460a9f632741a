//! The threads that read, hash, compress and write.

use std::sync::{Arc, mpsc};

use driver::DriverError;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::Result;

type Job = Box<dyn FnOnce() + Send>;

/// Runs blocking jobs. Its threads end when it is dropped.
pub struct Workers {
    /// `None`: a job runs on the caller's thread.
    queue: Option<mpsc::Sender<Job>>,
}

/// A job that has been submitted.
pub(crate) struct Task<T>(oneshot::Receiver<Result<T>>);

impl Workers {
    /// Runs each job at once, on the caller's thread: for simulations.
    pub fn inline() -> Workers {
        Workers { queue: None }
    }

    /// Starts `count` threads.
    pub fn threads(count: usize) -> Result<Workers> {
        let (queue, jobs) = mpsc::channel::<Job>();
        let jobs = Arc::new(Mutex::new(jobs));
        for _ in 0..count {
            let jobs = Arc::clone(&jobs);
            let work = move || {
                loop {
                    let Ok(job) = jobs.lock().recv() else { return };
                    job();
                }
            };
            let spawned = std::thread::Builder::new().name("volume backup".into()).spawn(work);
            spawned.map_err(|error| DriverError::failed(format!("cannot start a thread: {error}")))?;
        }
        Ok(Workers { queue: Some(queue) })
    }

    /// Runs `job`, and returns its result.
    pub async fn run<T: Send + 'static>(&self, job: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        self.submit(job).result().await
    }

    /// Starts `job` without waiting for it. It is skipped if its task is dropped first.
    pub(crate) fn submit<T: Send + 'static>(&self, job: impl FnOnce() -> Result<T> + Send + 'static) -> Task<T> {
        let (sender, receiver) = oneshot::channel();
        let job = move || {
            if !sender.is_closed() {
                let _abandoned = sender.send(job());
            }
        };
        match &self.queue {
            // Without threads the job is dropped, which its task reports.
            Some(queue) => drop(queue.send(Box::new(job))),
            None => job(),
        }
        Task(receiver)
    }
}

impl<T> Task<T> {
    pub(crate) async fn result(self) -> Result<T> {
        self.0.await.unwrap_or_else(|_| Err(DriverError::Failed("a backup thread has ended".into())))
    }
}
