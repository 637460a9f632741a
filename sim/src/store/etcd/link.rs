//! A connection to a simulated member of etcd. It carries gRPC messages, with the delays and partitions of the network.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, TryStreamExt, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use store_etcd::model::{EtcdModel, WatchCursor};
use store_etcd::{Dialer, Transport};
use tokio::sync::oneshot;
use tonic::Status;
use tonic::body::Body;
use world::BoxFuture;

use super::SimEtcd;
use crate::exec::Process;
use crate::store::unsure::Doubt;

/// gRPC's prefix of a message: a flag for compression, and the length.
const PREFIX_BYTES: usize = 5;
/// The time in which a member agrees with the others on a call, in microseconds.
const QUORUM_US: (u64, u64) = (100, 5_000);
/// The sizes of a watch's fragments, in events. etcd counts bytes, of which simulated commits have too few.
const FRAGMENT_EVENTS: [usize; 3] = [7, 100, 10_000];

/// A process that uses etcd.
#[derive(Clone)]
pub(super) struct Client {
    pub(super) etcd: Arc<SimEtcd>,
    pub(super) process: Process,
    pub(super) name: String,
}

impl Dialer for Client {
    fn dial(&self, host: &str) -> std::io::Result<Arc<dyn Transport>> {
        let opened = self.etcd.exec.now();
        if !self.etcd.is_up(host, opened) {
            return Err(std::io::ErrorKind::ConnectionRefused.into());
        }
        Ok(Arc::new(Link { client: self.clone(), member: host.to_owned(), opened, is_aborted: AtomicBool::new(false) }))
    }
}

struct Link {
    client: Client,
    member: String,
    /// The time of its opening.
    opened: u64,
    is_aborted: AtomicBool,
}

impl Transport for Link {
    fn send(self: Arc<Self>, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, Status>> {
        Box::pin(async move {
            let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
            // Only the first frame: the request of a watch never ends.
            let frame = request.into_body().frame().await.transpose()?;
            let framed = frame.and_then(|frame| frame.into_data().ok()).expect("a request has a message");
            let message = framed.slice(PREFIX_BYTES..);
            self.check_open()?;
            if method == "Watch" { self.watch(message).await } else { self.call(method, message).await }
        })
    }

    fn is_closed(&self) -> bool {
        self.is_aborted.load(Ordering::Relaxed) || !self.client.etcd.is_up(&self.member, self.opened)
    }

    fn abort(&self) {
        self.is_aborted.store(true, Ordering::Relaxed);
        self.client.etcd.changed.notify_waiters();
    }
}

impl Link {
    fn check_open(&self) -> Result<(), Status> {
        if self.is_closed() { Err(Status::unavailable("simulated: the connection broke")) } else { Ok(()) }
    }

    /// Waits while a response travels to the client.
    async fn receive(&self) -> Result<(), Status> {
        let Client { etcd, process, name } = &self.client;
        etcd.exec.sleep(*process, etcd.net.delay(&self.member, name)).await;
        self.check_open()
    }

    async fn call(&self, method: String, message: Bytes) -> Result<Response<Body>, Status> {
        let Client { etcd, name, .. } = &self.client;
        let doubt = etcd.doubts.take_if(|| EtcdModel::is_write(message.clone()));
        let delay = etcd.net.delay(name, &self.member) + etcd.rng.lock().span_nanos(QUORUM_US.0, QUORUM_US.1);
        let response = match doubt {
            None | Some(Doubt::Happened) => self.deliver(method, message, delay).await.ok(),
            Some(Doubt::Lost) => None,
            Some(Doubt::Late(span)) => {
                drop(self.deliver(method, message, delay + span));
                None
            }
        };
        if doubt.is_some() {
            self.abort();
        }
        self.receive().await?;
        Ok(respond(stream::iter([Ok(frame(&response.expect("only a broken connection has no response")?))])))
    }

    /// Serves a request after `delay`, even if its sender has given up or died by then.
    fn deliver(&self, method: String, message: Bytes, delay: u64) -> oneshot::Receiver<Result<Vec<u8>, Status>> {
        let etcd = Arc::clone(&self.client.etcd);
        let in_transit = etcd.net.process;
        let (reply, response) = oneshot::channel();
        let delivery = async move {
            etcd.exec.sleep(in_transit, delay).await;
            let _caller_may_be_gone = reply.send(etcd.serve(&method, message));
        };
        self.client.etcd.exec.spawn(in_transit, Box::pin(delivery));
        response
    }

    async fn watch(self: Arc<Self>, message: Bytes) -> Result<Response<Body>, Status> {
        let (cursor, created) = self.client.etcd.model.lock().open_watch(message)?;
        self.receive().await?;
        let events = stream::unfold((self, cursor), |(link, mut cursor)| async move {
            let events = link.receive_events(&mut cursor).await;
            Some((events, (link, cursor)))
        });
        Ok(respond(stream::iter([Ok(frame(&created))]).chain(events)))
    }

    /// The next responses of a watch. It advances only here, so a lagging or paused client can fall behind a compaction.
    async fn receive_events(&self, cursor: &mut WatchCursor) -> Result<Vec<u8>, Status> {
        let Client { etcd, process, name } = &self.client;
        loop {
            let lagging_until = etcd.faults.lock().lagging_until.get(name).copied().unwrap_or(0);
            etcd.exec.sleep(*process, lagging_until.saturating_sub(etcd.exec.now())).await;
            self.check_open()?;
            let events_max = *etcd.rng.lock().pick(&FRAGMENT_EVENTS);
            let mut responses = etcd.model.lock().advance_watch(cursor, events_max);
            if !responses.is_empty() && std::mem::take(&mut etcd.faults.lock().skips_response) {
                responses.clear();
            }
            if !responses.is_empty() {
                self.receive().await?;
                return Ok(Vec::from_iter(responses.iter().map(|response| frame(response))).concat());
            }
            etcd.changed.notified().await;
        }
    }
}

/// Adds gRPC's prefix.
fn frame(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

/// A response with these framed messages, which ends with success.
fn respond(messages: impl Stream<Item = Result<Vec<u8>, Status>> + Send + 'static) -> Response<Body> {
    let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"))]);
    let frames = messages.map_ok(|data| Frame::data(Bytes::from(data)));
    Response::new(Body::new(StreamBody::new(frames.chain(stream::iter([Ok(Frame::trailers(trailers))])))))
}
