//! Response bodies with an action at their end.

use std::pin::Pin;
use std::task::{Context, Poll};

use http::HeaderMap;
use http_body::{Frame, SizeHint};
use tonic::Status;
use tonic::body::Body;
use world::BoxFuture;

/// Wraps `body` to drop `guard` when its last frame has been sent or the receiver has dropped it: a call is in progress
/// until then, not only until its headers are sent.
pub fn hold_until_end(body: Body, guard: impl Send + Unpin + 'static) -> Body {
    if http_body::Body::is_end_stream(&body) {
        return body;
    }
    Body::new(GuardedBody { body, guard: Some(guard) })
}

/// Wraps `body` to end with the status that `end` resolves to, unless it has ended before.
pub(crate) fn end_with(body: Body, end: BoxFuture<'static, Status>) -> Body {
    Body::new(InterruptibleBody { body: Some(body), end })
}

struct GuardedBody<G> {
    body: Body,
    guard: Option<G>,
}

impl<G: Unpin> http_body::Body for GuardedBody<G> {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Self::Data>, Status>>> {
        let polled = Pin::new(&mut self.body).poll_frame(cx);
        let ended = matches!(polled, Poll::Ready(None | Some(Err(_))));
        if ended || (polled.is_ready() && self.body.is_end_stream()) {
            self.guard = None;
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

struct InterruptibleBody {
    body: Option<Body>,
    end: BoxFuture<'static, Status>,
}

impl http_body::Body for InterruptibleBody {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Self::Data>, Status>>> {
        let Some(body) = &mut self.body else { return Poll::Ready(None) };
        if let Poll::Ready(frame) = Pin::new(body).poll_frame(cx) {
            return Poll::Ready(frame);
        }
        match self.end.as_mut().poll(cx) {
            Poll::Ready(status) => {
                // Dropping the body signals the end to its producer.
                self.body = None;
                let mut trailers = HeaderMap::new();
                Poll::Ready(Some(status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))))
            }
            Poll::Pending => Poll::Pending,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(http_body::Body::is_end_stream)
    }
}
