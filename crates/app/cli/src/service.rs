//! Helpers for commands that run until they are signalled.

use tokio::signal::unix::{SignalKind, signal};

/// Reports readiness on standard output, and to systemd if it started this process.
pub fn ready(detail: &str) {
    println!("ready {detail}");
    if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
        tracing::warn!(%error, "cannot notify systemd that this process is ready");
    }
}

/// Returns at SIGTERM or SIGINT.
pub async fn wait_for_shutdown() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::select! {
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    Ok(())
}
