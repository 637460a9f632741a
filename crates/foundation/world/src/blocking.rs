//! Runs code that computes for long, or may block indefinitely on a hung NFS server, so that it delays no other task.
//!
//! The runtime's other tasks continue on another thread. The code itself has no timeout: a write that was given up could
//! still take effect later, when the volume has another writer.

use std::pin::pin;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Calls a function that may block.
pub fn call<T>(function: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(function),
        _ => function(),
    }
}

/// Awaits a future that may block whenever it is polled.
pub async fn wait<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    std::future::poll_fn(|context| call(|| future.as_mut().poll(context))).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn blocked_task_does_not_occupy_the_only_worker() {
        let (release, released) = std::sync::mpsc::channel();
        let (start, started) = tokio::sync::oneshot::channel();
        let blocked = Handle::current().spawn(wait(async move {
            start.send(()).unwrap();
            released.recv().unwrap();
        }));
        started.await.unwrap();
        Handle::current().spawn(async move { release.send(()).unwrap() }).await.unwrap();
        blocked.await.unwrap();
    }
}
