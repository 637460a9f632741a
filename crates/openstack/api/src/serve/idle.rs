//! A stream that fails after an idle timeout in both directions.
//!
//! It catches clients that stop reading the response or sending the body at any point. Each connection has one timer,
//! checked only when it fires, so a transfer costs one clock read.
//!
//! After our side shuts down, input is drained for a bounded time before the connection is closed (lingering close).
//! Closing with unread input would make the kernel send a reset, and the client would lose the response.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use world::{BoxFuture, Mono, World};

use super::Limits;
use super::connections::Connection;

/// A stream with an idle timeout.
pub(super) struct IdleTimeoutStream<T> {
    inner: T,
    world: World,
    idle_timeout: Duration,
    last_activity: Mono,
    timer: BoxFuture<'static, ()>,
    connection: Arc<Connection>,
    linger: Duration,
    linger_bytes: usize,
    end: watch::Receiver<bool>,
    /// Set after our side shuts down: the deadline and remaining byte budget for draining input.
    draining: Option<(BoxFuture<'static, ()>, usize)>,
}

impl<T> IdleTimeoutStream<T> {
    /// Lingering stops once `end` signals shutdown.
    pub(super) fn new(
        inner: T,
        world: &World,
        limits: &Limits,
        connection: &Arc<Connection>,
        end: &watch::Receiver<bool>,
    ) -> IdleTimeoutStream<T> {
        let (last_activity, idle_timeout) = (world.now(), limits.idle_timeout);
        IdleTimeoutStream {
            inner,
            world: world.clone(),
            idle_timeout,
            last_activity,
            timer: world.sleep_until(last_activity + idle_timeout),
            connection: Arc::clone(connection),
            linger: limits.linger,
            linger_bytes: limits.linger_bytes,
            end: end.clone(),
            draining: None,
        }
    }

    /// Records a successful write.
    fn wrote(&mut self, outcome: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if matches!(outcome, Poll::Ready(Ok(_))) {
            self.connection.sent(self.last_activity);
        }
        outcome
    }

    /// Passes on `outcome`, unless it is pending and the idle timeout has expired.
    fn watch<R>(&mut self, cx: &mut Context<'_>, outcome: Poll<io::Result<R>>) -> Poll<io::Result<R>> {
        if outcome.is_ready() {
            self.last_activity = self.world.now();
            return outcome;
        }
        loop {
            ready!(self.timer.as_mut().poll(cx));
            let until = self.last_activity + self.idle_timeout;
            if self.world.now() >= until {
                return Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, "the client was idle for too long")));
            }
            self.timer = self.world.sleep_until(until);
        }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for IdleTimeoutStream<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let outcome = Pin::new(&mut this.inner).poll_read(cx, buffer);
        this.watch(cx, outcome)
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> AsyncWrite for IdleTimeoutStream<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let outcome = Pin::new(&mut this.inner).poll_write(cx, bytes);
        let outcome = this.watch(cx, outcome);
        this.wrote(outcome)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // An empty flush is not progress; only a pending one is subject to the timeout.
        match Pin::new(&mut this.inner).poll_flush(cx) {
            Poll::Pending => this.watch(cx, Poll::Pending),
            done @ Poll::Ready(_) => done,
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.draining.is_none() {
            let outcome = Pin::new(&mut this.inner).poll_shutdown(cx);
            ready!(this.watch(cx, outcome))?;
            this.draining = Some((this.world.sleep(this.linger), this.linger_bytes));
        }
        let Some((until, left)) = &mut this.draining else { return Poll::Ready(Ok(())) };
        let mut discarded = [0; 8192];
        while *left > 0 && !*this.end.borrow() && until.as_mut().poll(cx).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
            match ready!(Pin::new(&mut this.inner).poll_read(cx, &mut buffer)) {
                Ok(()) if !buffer.filled().is_empty() => *left = left.saturating_sub(buffer.filled().len()),
                // EOF or a connection error: there is no more input.
                Ok(()) | Err(_) => break,
            }
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let outcome = Pin::new(&mut this.inner).poll_write_vectored(cx, parts);
        let outcome = this.watch(cx, outcome);
        this.wrote(outcome)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}
