//! The client side of an HTTP/2 connection.
//!
//! A call queues its frames from the caller's task, so a request of one message needs no task of its own and is sent with
//! one write. hyper's client starts two tasks for each call, and writes the headers before it reads the body.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::{Either, select};
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{Ping, PingPong, Reason, RecvStream, SendStream};
use http::{Request, Response};
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use hyper::rt::Timer;
use hyper_util::rt::TokioTimer;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tonic::Status;
use world::{BoxFuture, World};

use super::keepalive::SlottedTimer;
use super::{STREAMS_MAX, polled_when_woken};
use crate::body::LookaheadBody;
use crate::headers::IndexedNames;

/// Without these probes, a peer that does not answer although its host is up would never be noticed. The limit is generous,
/// because a process that is starved or paused for a while is no reason to drop its connection; the kernel notices a dead host
/// much sooner.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(5);
const KEEPALIVE_WAIT: Duration = Duration::from_secs(10);
/// The flow-control windows for responses.
const CONNECTION_WINDOW_BYTES: u32 = 5 << 20;
const STREAM_WINDOW_BYTES: u32 = 2 << 20;
/// A streaming request is not read further while this much of it is unsent.
const SEND_BUFFER_BYTES: usize = 1 << 20;
/// The limit of a response's headers.
const HEADER_LIST_BYTES_MAX: u32 = 16 << 10;

/// Starts calls on one connection. The connection closes when all clones are dropped and all calls have ended.
#[derive(Clone)]
pub(super) struct Client {
    streams: SendRequest<Bytes>,
    shared: Arc<SharedState>,
}

struct SharedState {
    /// When the peer last sent a part of a response, or answered a ping.
    heard_at: Mutex<Instant>,
    names: IndexedNames,
}

impl SharedState {
    fn record_activity(&self) {
        *self.heard_at.lock() = TokioTimer::new().now();
    }
}

/// Starts HTTP/2 on `io`. The future drives the connection until it closes; dropping it fails the calls in progress.
pub(super) async fn handshake<T>(world: &World, io: T) -> Result<(Client, BoxFuture<'static, ()>), h2::Error>
where
    T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let mut builder = Builder::new();
    builder
        .initial_max_send_streams(STREAMS_MAX)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .initial_window_size(STREAM_WINDOW_BYTES)
        .max_send_buffer_size(SEND_BUFFER_BYTES)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .enable_push(false);
    let (streams, mut connection) = builder.handshake::<T, Bytes>(io).await?;
    let pings = connection.ping_pong().expect("a new connection has its ping handle");
    let timer = SlottedTimer::new(world);
    let shared = Arc::new(SharedState { heard_at: Mutex::new(timer.now()), names: IndexedNames::default() });
    let silent = until_silent(timer, pings, Arc::clone(&shared));
    let driver: BoxFuture<'static, ()> = Box::pin(async move {
        let silent = pin!(polled_when_woken(silent));
        // The calls on the connection receive its error.
        let _closed_or_silent = select(&mut connection, silent).await;
    });
    Ok((Client { streams, shared }, driver))
}

/// Pings a quiet peer, and completes when a ping is not answered in time.
async fn until_silent(timer: SlottedTimer, mut pings: PingPong, shared: Arc<SharedState>) {
    loop {
        let due = *shared.heard_at.lock() + KEEPALIVE_EVERY;
        if timer.now() < due {
            timer.sleep_until(due).await;
            continue;
        }
        let pong = pin!(pings.ping(Ping::opaque()));
        match select(pong, timer.sleep(KEEPALIVE_WAIT)).await {
            Either::Left((Ok(_), _)) => shared.record_activity(),
            Either::Left((Err(_), _)) | Either::Right(_) => return,
        }
    }
}

impl Client {
    /// Whether the connection accepts no more calls.
    pub(super) fn is_closed(&mut self) -> bool {
        matches!(self.streams.poll_ready(&mut Context::from_waker(Waker::noop())), Poll::Ready(Err(_)))
    }

    /// Queues `request`. After an error, nothing of it was sent.
    pub(super) fn start(self, world: &World, request: Request<LookaheadBody>) -> Result<Call, h2::Error> {
        let Client { mut streams, shared } = self;
        let (mut head, mut body) = request.into_parts();
        shared.names.index_new(&mut head.headers);
        let is_empty = body.is_end_stream();
        let first = if is_empty { Some(None) } else { body.frame().now_or_never() };
        let (response, mut stream) = streams.send_request(Request::from_parts(head, ()), is_empty)?;
        let upload = match first {
            _ if is_empty => None,
            Some(Some(Ok(frame))) if frame.is_data() && body.is_end_stream() => {
                // This fails only if the stream has ended, which the response reports.
                let _queued_or_ended = stream.send_data(frame.into_data().unwrap_or_default(), true);
                None
            }
            first => {
                let (answered_tx, answered) = oneshot::channel();
                world.spawn("rpc upload", upload(stream, first, body, answered));
                Some(answered_tx)
            }
        };
        Ok(Call { response, upload, shared })
    }
}

/// A call that waits for its response. Dropping it cancels the call.
pub(super) struct Call {
    response: ResponseFuture,
    /// Dropping it unused stops the task that sends a streaming request.
    upload: Option<oneshot::Sender<()>>,
    shared: Arc<SharedState>,
}

impl Call {
    /// The head of the response; the body may follow.
    pub(super) async fn response(self) -> Result<Response<ResponseBody>, h2::Error> {
        let Call { response, upload, shared } = self;
        let response = response.await?;
        shared.record_activity();
        if let Some(upload) = upload {
            let _running_or_ended = upload.send(());
        }
        Ok(response.map(|stream| ResponseBody { stream, is_data_complete: false, shared }))
    }
}

/// The next frame of a request; `None` at its end.
type NextFrame = Option<Result<Frame<Bytes>, Status>>;

/// Sends a streaming request, beginning with `first` if that was already read.
async fn upload(
    mut stream: SendStream<Bytes>,
    first: Option<NextFrame>,
    body: LookaheadBody,
    answered: oneshot::Receiver<()>,
) {
    let sent = {
        let sending = pin!(send_frames(&mut stream, first, body));
        match select(sending, answered).await {
            Either::Left((sent, _)) => sent,
            Either::Right((Ok(()), sending)) => sending.await,
            Either::Right((Err(_), _)) => Err(Reason::CANCEL),
        }
    };
    if let Err(reason) = sent {
        stream.send_reset(reason);
    }
}

/// Sends `body` until its end or the end of the stream. The error is the reason to reset the stream with.
async fn send_frames(
    stream: &mut SendStream<Bytes>,
    mut first: Option<NextFrame>,
    mut body: LookaheadBody,
) -> Result<(), Reason> {
    loop {
        let next = poll_fn(|cx| match (stream.poll_reset(cx), first.take()) {
            (Poll::Ready(_), _) => Poll::Ready(None),
            (Poll::Pending, Some(first)) => Poll::Ready(Some(first)),
            (Poll::Pending, None) => Pin::new(&mut body).poll_frame(cx).map(Some),
        });
        let Some(next) = next.await else { return Ok(()) };
        let (data, is_last) = match next.map(|frame| frame.map(Frame::into_data)) {
            None => (Bytes::new(), true),
            Some(Ok(Ok(data))) => (data, body.is_end_stream()),
            Some(Ok(Err(frame))) => {
                let _queued_or_ended = stream.send_trailers(frame.into_trailers().unwrap_or_default());
                return Ok(());
            }
            Some(Err(_)) => return Err(Reason::INTERNAL_ERROR),
        };
        let may_send = data.is_empty() || wait_for_window(stream).await;
        if !may_send || stream.send_data(data, is_last).is_err() || is_last {
            return Ok(());
        }
    }
}

/// Waits until flow control permits more data; `false` if the stream ends first.
async fn wait_for_window(stream: &mut SendStream<Bytes>) -> bool {
    stream.reserve_capacity(1);
    while stream.capacity() == 0 {
        if !matches!(poll_fn(|cx| stream.poll_capacity(cx)).await, Some(Ok(_))) {
            return false;
        }
    }
    true
}

/// The body of a response.
pub(super) struct ResponseBody {
    stream: RecvStream,
    is_data_complete: bool,
    shared: Arc<SharedState>,
}

impl ResponseBody {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<Bytes>>, h2::Error>> {
        if !self.is_data_complete {
            if let Some(data) = ready!(self.stream.poll_data(cx)).transpose()? {
                let _released_or_ended = self.stream.flow_control().release_capacity(data.len());
                self.shared.record_activity();
                return Poll::Ready(Ok(Some(Frame::data(data))));
            }
            self.is_data_complete = true;
        }
        self.stream.poll_trailers(cx).map_ok(|trailers| trailers.map(Frame::trailers))
    }
}

impl http_body::Body for ResponseBody {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        Poll::Ready(match ready!(self.poll_next(cx)) {
            // A server that has answered stops the rest of the request in this way.
            Err(error) if error.reason() == Some(Reason::NO_ERROR) => None,
            next => next.transpose(),
        })
    }

    fn is_end_stream(&self) -> bool {
        self.stream.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use std::io::{self, IoSlice};
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http_body_util::{Full, StreamBody};
    use tokio::io::DuplexStream;
    use tonic::body::Body;
    use world::os::OsHost;

    use super::*;

    /// Counts its writes.
    struct CountingWriter(tokio::io::WriteHalf<DuplexStream>, Arc<AtomicUsize>);

    impl AsyncWrite for CountingWriter {
        fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
        }

        fn poll_write_vectored(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
            parts: &[IoSlice<'_>],
        ) -> Poll<io::Result<usize>> {
            self.1.fetch_add(1, Ordering::Relaxed);
            Pin::new(&mut self.0).poll_write_vectored(cx, parts)
        }

        fn is_write_vectored(&self) -> bool {
            true
        }

        fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.0).poll_shutdown(cx)
        }
    }

    /// A client of a server that answers with the length of each request, and the client's count of writes.
    async fn connect() -> (World, Client, Arc<AtomicUsize>) {
        let world = OsHost::world(tokio::runtime::Handle::current(), std::path::Path::new("/nonexistent"));
        let (near, far) = tokio::io::duplex(1 << 16);
        let service = hyper::service::service_fn(|request: Request<hyper::body::Incoming>| async {
            let length = request.into_body().collect().await?.to_bytes().len();
            Ok::<_, hyper::Error>(Response::new(Full::new(Bytes::from(length.to_string()))))
        });
        let server = hyper::server::conn::http2::Builder::new(hyper_util::rt::TokioExecutor::new());
        world.spawn("server", server.serve_connection(hyper_util::rt::TokioIo::new(far), service).map(drop));
        let ((reader, writer), writes) = (tokio::io::split(near), Arc::new(AtomicUsize::new(0)));
        let io = tokio::io::join(reader, CountingWriter(writer, Arc::clone(&writes)));
        let (client, driver) = handshake(&world, io).await.unwrap();
        world.spawn("client", driver);
        (world, client, writes)
    }

    async fn send(world: &World, client: &Client, parts: Vec<Result<usize, Status>>) -> Result<Bytes, h2::Error> {
        let frames = parts.into_iter().map(|part| part.map(|length| Frame::data(Bytes::from(vec![0; length]))));
        let body = LookaheadBody::new(Body::new(StreamBody::new(futures_util::stream::iter(frames))));
        let call = client.clone().start(world, Request::post("https://peer/call").body(body).unwrap())?;
        Ok(call.response().await?.into_body().collect().await?.to_bytes())
    }

    #[tokio::test]
    async fn request_of_one_message_is_one_write() {
        let (world, client, writes) = connect().await;
        for _ in 0..2 {
            assert_eq!(send(&world, &client, Vec::new()).await.unwrap(), "0");
        }
        let before = writes.load(Ordering::Relaxed);
        assert_eq!(send(&world, &client, vec![Ok(2000)]).await.unwrap(), "2000");
        assert_eq!(writes.load(Ordering::Relaxed), before + 1);
    }

    #[tokio::test]
    async fn streaming_request_arrives_whole_or_fails() {
        let (world, client, _) = connect().await;
        assert_eq!(send(&world, &client, vec![Ok(1_000_000); 3]).await.unwrap(), "3000000");
        assert!(send(&world, &client, vec![Ok(1), Err(Status::aborted("the source failed"))]).await.is_err());
        assert_eq!(send(&world, &client, vec![Ok(3_000_000)]).await.unwrap(), "3000000");
    }
}
