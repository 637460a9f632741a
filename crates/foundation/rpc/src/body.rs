//! Wrappers of bodies: responses with an action at their end, and requests that announce their end early.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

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

/// A request body that reads one frame ahead, so that its last data frame also ends the HTTP/2 stream. A separate frame
/// for the end would cost a second TLS record and system call.
pub(crate) struct LookaheadBody {
    body: Body,
    /// The result of the next poll, if it is not pending.
    next: Poll<Option<Result<Frame<bytes::Bytes>, Status>>>,
}

impl LookaheadBody {
    pub(crate) fn new(body: Body) -> LookaheadBody {
        LookaheadBody { body, next: Poll::Pending }
    }

    /// Reads the next frame if it is ready. A generated client encodes its message at this point.
    pub(crate) fn prefetch(&mut self) {
        if self.next.is_pending() {
            self.next = http_body::Body::poll_frame(Pin::new(&mut self.body), &mut Context::from_waker(Waker::noop()));
        }
    }
}

impl http_body::Body for LookaheadBody {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Self::Data>, Status>>> {
        let mut polled = std::mem::replace(&mut self.next, Poll::Pending);
        if polled.is_pending() {
            polled = Pin::new(&mut self.body).poll_frame(cx);
        }
        self.next = match &polled {
            Poll::Ready(Some(Ok(_))) => Pin::new(&mut self.body).poll_frame(cx),
            Poll::Ready(None) => Poll::Ready(None),
            Poll::Ready(Some(Err(_))) | Poll::Pending => Poll::Pending,
        };
        polled
    }

    fn is_end_stream(&self) -> bool {
        matches!(self.next, Poll::Ready(None)) || (self.next.is_pending() && self.body.is_end_stream())
    }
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

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use futures_util::FutureExt;
    use http_body::Body as _;
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    fn lookahead(frames: Vec<Result<&'static str, Status>>) -> LookaheadBody {
        let frames = frames.into_iter().map(|frame| frame.map(|text| Frame::data(Bytes::from(text))));
        LookaheadBody::new(Body::new(StreamBody::new(futures_util::stream::iter(frames))))
    }

    fn next(body: &mut LookaheadBody) -> Option<Result<Bytes, Status>> {
        body.frame().now_or_never().unwrap().map(|frame| frame.map(|frame| frame.into_data().unwrap()))
    }

    #[test]
    fn last_frame_ends_the_request_unless_an_error_follows() {
        let mut body = lookahead(vec![Ok("one"), Ok("two")]);
        assert_eq!((next(&mut body).unwrap().unwrap(), body.is_end_stream()), ("one".into(), false));
        assert_eq!((next(&mut body).unwrap().unwrap(), body.is_end_stream()), ("two".into(), true));
        assert!(next(&mut body).is_none());

        let mut body = lookahead(vec![Ok("one"), Err(Status::aborted("the source failed"))]);
        assert_eq!((next(&mut body).unwrap().unwrap(), body.is_end_stream()), ("one".into(), false));
        assert!(next(&mut body).unwrap().is_err());
    }
}
