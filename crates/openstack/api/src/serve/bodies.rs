//! Request and response bodies that are held to the minimum rate.
//!
//! The rate is measured on the bodies, not on the socket, because an HTTP/2 client can stall a stream through flow
//! control while its connection is active.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use axum::BoxError;
use axum::body::Body;
use bytes::Bytes;
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use parking_lot::Mutex;
use world::{BoxFuture, Mono};

use super::connections::Transfer;
use super::exchange::Exchange;
use super::owner::Account;
use super::pace::RATE_MIN;

/// The name of the minimum rate in reports.
pub(super) const RATE_LIMIT: &str = "transfer-rate";
/// A response is passed to the HTTP library in chunks of this size, each of which shows progress.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;

/// The error text for a request body below the minimum rate.
pub(super) fn too_slow() -> String {
    format!("The body arrived at less than {RATE_MIN} bytes per second. Send it again over a faster connection.")
}

/// A transfer, which its connection lists from its first wait until it is dropped.
struct Meter {
    exchange: Arc<Exchange>,
    is_response: bool,
    transfer: Option<Arc<Transfer>>,
}

impl Meter {
    fn now(&self) -> Mono {
        self.exchange.resources.world.now()
    }

    fn wait(&mut self) -> Mono {
        let now = self.now();
        let transfer = self.transfer.get_or_insert_with(|| {
            let transfer = Arc::new(Transfer { is_response: self.is_response, pace: Mutex::default() });
            self.exchange.connection.transfers.lock().push(Arc::clone(&transfer));
            transfer
        });
        transfer.pace.lock().wait(now)
    }

    fn advance(&self, bytes: usize) {
        if let Some(transfer) = &self.transfer {
            transfer.pace.lock().advance(self.now(), bytes);
        }
    }
}

impl Drop for Meter {
    fn drop(&mut self) {
        if let Some(transfer) = &self.transfer {
            self.exchange.connection.transfers.lock().retain(|other| !Arc::ptr_eq(other, transfer));
        }
    }
}

/// A request body that fails when it falls below the minimum rate, and records whether it was read to its end.
pub(super) struct RequestBody {
    inner: Incoming,
    meter: Meter,
    /// It is renewed only when it fires, since the deadline never moves closer.
    timer: Option<BoxFuture<'static, ()>>,
}

impl RequestBody {
    pub(super) fn new(inner: Incoming, exchange: &Arc<Exchange>) -> RequestBody {
        exchange.has_unread_body.store(true, Ordering::Relaxed);
        let meter = Meter { exchange: Arc::clone(exchange), is_response: false, transfer: None };
        RequestBody { inner, meter, timer: None }
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.get_mut();
        if let Poll::Ready(frame) = Pin::new(&mut this.inner).poll_frame(cx) {
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            this.meter.advance(data.map_or(0, Bytes::len));
            if frame.is_none() || this.inner.is_end_stream() {
                this.meter.exchange.has_unread_body.store(false, Ordering::Relaxed);
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(BoxError::from)));
        }
        let deadline = this.meter.wait();
        let exchange = &this.meter.exchange;
        while this.meter.now() < deadline {
            ready!(this.timer.get_or_insert_with(|| exchange.resources.world.sleep_until(deadline)).as_mut().poll(cx));
            this.timer = None;
        }
        if !exchange.is_too_slow.swap(true, Ordering::Relaxed) {
            exchange.report(RATE_LIMIT);
        }
        Poll::Ready(Some(Err(io::Error::new(io::ErrorKind::TimedOut, too_slow()).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// A response body that records how fast it is read. A stalled one is not polled, so its connection checks the record.
pub(super) struct ResponseBody {
    inner: Body,
    /// The unsent part of the current frame.
    rest: Bytes,
    /// The size of the last chunk.
    chunk_bytes: usize,
    meter: Meter,
    /// The account that this response's memory is charged to, and the amount.
    charged: (Arc<Account>, usize),
}

impl ResponseBody {
    pub(super) fn new(inner: Body, exchange: Arc<Exchange>) -> ResponseBody {
        // Only a body in memory has an exact size.
        let bytes = inner.size_hint().exact().map_or(0, |bytes| bytes as usize);
        let account = exchange.account();
        account.unsent_bytes.fetch_add(bytes, Ordering::Relaxed);
        let meter = Meter { exchange, is_response: true, transfer: None };
        ResponseBody { inner, rest: Bytes::new(), chunk_bytes: 0, meter, charged: (account, bytes) }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        this.meter.advance(std::mem::take(&mut this.chunk_bytes));
        if this.rest.is_empty() {
            match ready!(Pin::new(&mut this.inner).poll_frame(cx)).map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => this.rest = data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => return Poll::Ready(None),
            }
        }
        this.chunk_bytes = this.rest.len().min(CHUNK_BYTES);
        this.meter.wait();
        Poll::Ready(Some(Ok(Frame::data(this.rest.split_to(this.chunk_bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.inner.size_hint().exact();
        exact.map_or_else(SizeHint::default, |bytes| SizeHint::with_exact(bytes + self.rest.len() as u64))
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.charged.0.unsent_bytes.fetch_sub(self.charged.1, Ordering::Relaxed);
    }
}
