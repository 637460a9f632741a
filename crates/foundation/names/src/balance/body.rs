//! Request bodies, buffered for a retry if that is free.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Body as _, Frame};
use http_body_util::Full;
use tonic::Status;
use tonic::body::Body;

/// The largest body that is buffered.
const BUFFERED_BYTES_MAX: usize = 1024 * 1024;

/// The body of a request.
pub(super) enum RetryableBody {
    /// The complete body, as for every call that sends one message.
    Whole(Bytes),
    /// A stream, until it was sent.
    Stream(Option<Body>),
}

impl RetryableBody {
    /// Checks whether all of `body` has already arrived, without waiting.
    pub(super) async fn of(mut body: Body) -> RetryableBody {
        let mut ahead: VecDeque<Result<Frame<Bytes>, Status>> = VecDeque::new();
        let ended = poll_fn(|cx| {
            while ahead.len() < 2 {
                match Pin::new(&mut body).poll_frame(cx) {
                    Poll::Ready(Some(frame)) => ahead.push_back(frame),
                    Poll::Ready(None) => return Poll::Ready(true),
                    Poll::Pending => return Poll::Ready(false),
                }
            }
            Poll::Ready(false)
        })
        .await;
        if ended && ahead.is_empty() {
            return RetryableBody::Whole(Bytes::new());
        }
        if let (true, Some(Ok(frame))) = (ended, ahead.front())
            && let Some(bytes) = frame.data_ref().filter(|bytes| bytes.len() <= BUFFERED_BYTES_MAX)
            && ahead.len() == 1
        {
            return RetryableBody::Whole(bytes.clone());
        }
        RetryableBody::Stream(Some(Body::new(PrefetchedBody { ahead, rest: body })))
    }

    /// The body, to be sent.
    pub(super) fn take(&mut self) -> Body {
        match self {
            RetryableBody::Whole(bytes) => Body::new(Full::new(bytes.clone())),
            RetryableBody::Stream(body) => body.take().unwrap_or_default(),
        }
    }

    /// Whether it can be sent, once more or at all.
    pub(super) fn can_send(&self) -> bool {
        match self {
            RetryableBody::Whole(_) => true,
            RetryableBody::Stream(body) => body.is_some(),
        }
    }
}

/// A stream of which some frames were already read.
struct PrefetchedBody {
    ahead: VecDeque<Result<Frame<Bytes>, Status>>,
    rest: Body,
}

impl http_body::Body for PrefetchedBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        match self.ahead.pop_front() {
            Some(frame) => Poll::Ready(Some(frame)),
            None => Pin::new(&mut self.rest).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ahead.is_empty() && self.rest.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    async fn all(body: Body) -> String {
        String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap()
    }

    #[tokio::test]
    async fn one_message_can_be_sent_again_and_a_stream_only_once() {
        let mut retryable = RetryableBody::of(Body::new(Full::new(Bytes::from("one")))).await;
        for _ in 0..2 {
            assert!(retryable.can_send());
            assert_eq!(all(retryable.take()).await, "one");
        }
        // The second frame arrives only later.
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let frame = |text: &'static str| Ok::<_, Status>(Frame::data(Bytes::from(text)));
        let later =
            stream::once(async move { receiver.await.map_err(|_| Status::internal("gone")) }).map_ok(Frame::data);
        let chunks = stream::iter([frame("one")]).chain(later);
        let mut retryable = RetryableBody::of(Body::new(StreamBody::new(chunks))).await;
        sender.send(Bytes::from("two")).unwrap();
        assert!(retryable.can_send());
        assert_eq!(all(retryable.take()).await, "onetwo");
        assert!(!retryable.can_send());
    }
}
