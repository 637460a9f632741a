//! The network between processes: a request sent on a wire reaches the peer's `rpc::Server` later, or never.
//!
//! It carries no bytes, only requests and responses. Both ends share a [`call::Call`]. Neither end learns anything from
//! the other's destructors: when a process dies, the network breaks its calls, and the survivor notices after a while,
//! with or without the data in transit. If no reset can be sent, each end finds out through unanswered keepalives;
//! until then the connection is half open.
//!
//! Calls overtake each other; the messages of one call stay in order, and a lost segment delays all later ones. Other
//! message faults are in [`faults`].

mod call;
pub mod faults;
mod probe;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{Either, select};
use http::Request;
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use pki::Identity;
use rpc::{Channel, Peer, Peers, Server, Target, Wire};
use telemetry::Cx;
use tonic::Status;
use tonic::body::Body;
use world::BoxFuture;

use crate::exec::points::{Boundary, Failure};
use crate::exec::{Exec, Process};
use crate::rng::Rng;

use call::{Call, Caller, Item};
use faults::Faults;
pub(crate) use faults::Quirk;

/// The range of a message's latency, in microseconds.
const DELAY_US: (u64, u64) = (20, 3_000);
/// How long it takes until a broken connection is noticed.
const BREAK_US: (u64, u64) = (20, 50_000);
/// The same if only keepalives can detect it, at the caller's end and at the other.
pub(crate) const KEEPALIVE_NANOS: (u64, u64) = (8_000_000_000, 15_000_000_000);
/// One in this many messages loses a segment, and waits this many microseconds for the retransmission.
const LOSS: u64 = 300;
const RESEND_US: (u64, u64) = (200_000, 3_000_000);
/// The delay of a message that the sweep makes late: until its operation has ended.
pub(crate) const LATE_NANOS: u64 = 3600 * 1_000_000_000;
/// Methods that answer with a stream: they are never duplicated, and their ends are distinguished by their connections.
const STREAMS: [&str; 8] = ["Watch", "Snapshot", "Range", "Attend", "Exchange", "Fetch", "Upload", "Read"];

#[derive(Default)]
struct NetState {
    listeners: BTreeMap<String, (Process, Server)>,
    calls: BTreeMap<u64, Arc<Call>>,
    next: u64,
    faults: Faults,
    is_lossless: bool,
    /// The bytes of the requests that each listener has received.
    request_bytes: BTreeMap<String, u64>,
}

/// The network.
pub struct Net {
    exec: Exec,
    /// The process of the network itself: messages in transit outlive their sender.
    pub(crate) process: Process,
    inside: Mutex<NetState>,
    rng: Mutex<Rng>,
}

impl Net {
    /// An empty network, whose own tasks run in `process`.
    pub fn new(exec: &Exec, process: Process) -> Arc<Net> {
        let rng = Mutex::new(Rng::new(exec.seed(), "network"));
        Arc::new(Net { exec: exec.clone(), process, inside: Mutex::default(), rng })
    }

    /// Makes `process` the listener for `name`.
    pub fn listen(&self, name: &str, process: Process, server: Server) {
        self.inside.lock().listeners.insert(name.to_owned(), (process, server));
    }

    /// Sets whether every segment arrives without a retransmission. By default, some take seconds.
    pub fn set_lossless(&self, is_lossless: bool) {
        self.inside.lock().is_lossless = is_lossless;
    }

    /// The bytes of the bodies of all requests that `name` has received.
    pub fn request_bytes(&self, name: &str) -> u64 {
        self.inside.lock().request_bytes.get(name).copied().unwrap_or_default()
    }

    /// Stalls messages from and to `name` for a while.
    pub fn stall(&self, name: &str, span_nanos: u64) {
        let until = self.exec.now() + span_nanos;
        self.inside.lock().faults.stalled.insert(name.to_owned(), until);
    }

    /// Cuts the link from `from` to `to` for a while. If that outlasts the keepalives, each end of each call between
    /// them notices by itself.
    pub fn cut(self: &Arc<Self>, from: &str, to: &str, span_nanos: u64) {
        let until = self.exec.now() + span_nanos;
        self.inside.lock().faults.cut.insert((from.to_owned(), to.to_owned()), until);
        let (net, from, to) = (Arc::clone(self), from.to_owned(), to.to_owned());
        let found_out = async move {
            net.exec.sleep(net.process, KEEPALIVE_NANOS.0).await;
            let still = net.inside.lock().faults.hold(net.exec.now(), &from, &to) > 0;
            if still {
                net.sever(|call| (call.from == from && call.to == to) || (call.from == to && call.to == from));
            }
        };
        self.exec.spawn(self.process, Box::pin(found_out));
    }

    /// Injects `quirk` into the next call to `name`.
    pub fn quirk(&self, name: &str, quirk: Quirk) {
        self.inside.lock().faults.quirks.entry(name.to_owned()).or_default().push_back(quirk);
    }

    /// Everything gets through again.
    pub fn heal(&self) {
        self.inside.lock().faults = Faults::default();
    }

    /// Isolates `process`: both ends of its calls give up.
    pub fn unreachable(&self, process: Process) {
        self.sever(|call| call.is_between(process));
    }

    fn sever(&self, which: impl Fn(&Call) -> bool) {
        let calls = self.take_calls(which);
        let later = KEEPALIVE_NANOS.1 - KEEPALIVE_NANOS.0;
        for call in calls {
            let lost = self.rng.lock().chance(1, 2);
            call.broken(self.exec.now(), lost);
            call.hang_up(self.exec.now() + later);
        }
    }

    fn take_calls(&self, which: impl Fn(&Call) -> bool) -> Vec<Arc<Call>> {
        let mut inside = self.inside.lock();
        let taken: Vec<u64> = inside.calls.iter().filter(|(_, call)| which(call)).map(|(id, _)| *id).collect();
        taken.iter().filter_map(|id| inside.calls.remove(id)).collect()
    }

    /// How `process` reaches others, as `identity`.
    pub fn peers(self: &Arc<Self>, process: Process, identity: Identity) -> Arc<dyn Peers> {
        Arc::new(SimPeers { net: Arc::clone(self), process, identity })
    }

    /// The prober of the process called `name`.
    pub fn prober(self: &Arc<Self>, name: &str) -> Arc<dyn rpc::Prober> {
        Arc::new(probe::SimProber::new(self, name))
    }

    /// Methods of the calls that `process` makes or serves, sorted.
    pub fn busy_with(&self, process: Process) -> Vec<String> {
        let inside = self.inside.lock();
        let mut methods: Vec<String> =
            inside.calls.values().filter(|call| call.is_between(process)).map(|call| call.method.clone()).collect();
        methods.sort();
        methods.dedup();
        methods
    }

    /// `process` has died: its calls break.
    pub fn died(&self, process: Process) {
        self.inside.lock().listeners.retain(|_, (of, _)| *of != process);
        for call in self.take_calls(|call| call.is_between(process)) {
            let (span, lost) = {
                let mut rng = self.rng.lock();
                // A host that loses power sends no reset.
                let silent = rng.chance(1, 10);
                let span = if silent { KEEPALIVE_NANOS.0 } else { rng.span_nanos(BREAK_US.0, BREAK_US.1) };
                (span, rng.chance(1, 2))
            };
            let when = self.exec.now() + span;
            if call.caller == process {
                call.hang_up(when);
            } else {
                call.broken(when, lost);
            }
        }
    }

    /// Drops all listeners and calls.
    pub fn end(&self) {
        // Their destructors may re-enter here, so the lock is released first.
        let state = std::mem::take(&mut *self.inside.lock());
        drop(state);
    }

    /// The nanoseconds that a message takes if it is sent now.
    pub(crate) fn delay(&self, from: &str, to: &str) -> u64 {
        let is_lossless = self.inside.lock().is_lossless;
        let drawn = {
            let mut rng = self.rng.lock();
            let resent = if !is_lossless && rng.chance(1, LOSS) { rng.span_nanos(RESEND_US.0, RESEND_US.1) } else { 0 };
            rng.span_nanos(DELAY_US.0, DELAY_US.1) + resent
        };
        drawn + self.inside.lock().faults.hold(self.exec.now(), from, to)
    }

    fn call(&self, method: &str, process: Process, from: &str, to: &str) -> Arc<Call> {
        let mut inside = self.inside.lock();
        inside.next += 1;
        let id = inside.next;
        let call = Arc::new(Call::new(id, method.to_owned(), process, from.to_owned(), to.to_owned()));
        inside.calls.insert(id, Arc::clone(&call));
        call
    }

    fn forget(&self, call: &Call) {
        self.inside.lock().calls.remove(&call.id);
    }

    /// The caller has cancelled the call; the other end learns of it later.
    fn abandon(&self, call: &Call) {
        if self.exec.is_alive(call.caller) && self.inside.lock().calls.remove(&call.id).is_some() {
            call.hang_up(self.exec.now() + self.delay(&call.from, &call.to));
        }
    }

    /// Delivers a request to the target's listener at the time of arrival, `extra_delay` nanoseconds later than usual.
    async fn deliver(self: Arc<Self>, call: Arc<Call>, request: Request<Bytes>, identity: Identity, extra_delay: u64) {
        let delay = self.delay(&call.from, &call.to) + extra_delay;
        self.exec.sleep(self.process, delay).await;
        let listener = self.inside.lock().listeners.get(&call.to).cloned();
        let Some((process, server)) = listener else {
            let refused = rpc::Error::not_now(format!("no process listens at {}", call.to));
            call.push(self.exec.now() + self.delay(&call.to, &call.from), Item::Failed(refused.into()));
            return;
        };
        // A request whose sender has died or cancelled may have been in transit, or not.
        if extra_delay == 0 && call.is_hung_up() && self.rng.lock().chance(1, 2) {
            return;
        }
        call.served_by(process);
        let _arriving_does_not_fail = self.exec.reach(process, Boundary::CallReceived, &call.method).await;
        let (parts, body) = request.into_parts();
        *self.inside.lock().request_bytes.entry(call.to.clone()).or_default() += body.len() as u64;
        let mut request = Request::from_parts(parts, Body::new(Full::new(body)));
        request.extensions_mut().insert(Peer(identity));
        self.exec.spawn(process, Box::pin(Arc::clone(&self).serve(call.clone(), process, server, request)));
    }

    /// Runs in the serving process: answers and streams the response, until the caller hangs up.
    async fn serve(self: Arc<Self>, call: Arc<Call>, process: Process, server: Server, request: Request<Body>) {
        let respond = std::pin::pin!(async {
            let (parts, mut body) = server.answer(request).await.into_parts();
            let _leaving_does_not_fail = self.exec.reach(process, Boundary::CallAnswered, &call.method).await;
            self.send(&call, Item::Head(Box::new(parts)));
            while let Some(frame) = body.frame().await {
                match frame {
                    Ok(frame) => self.send(&call, Item::Frame(frame)),
                    Err(status) => {
                        self.send(&call, Item::Failed(status));
                        return;
                    }
                }
            }
            self.send(&call, Item::End);
        });
        let hung_up = std::pin::pin!(call.hung_up(&self.exec, process));
        match select(respond, hung_up).await {
            Either::Left(((), _)) | Either::Right(((), _)) => {}
        }
    }

    fn send(&self, call: &Call, item: Item) {
        call.push(self.exec.now() + self.delay(&call.to, &call.from), item);
    }
}

struct SimPeers {
    net: Arc<Net>,
    process: Process,
    identity: Identity,
}

impl Peers for SimPeers {
    fn channel(&self, target: &Target, cx: &Cx) -> Channel {
        let wire = SimWire {
            net: Arc::clone(&self.net),
            process: self.process,
            identity: self.identity.clone(),
            to: target.name.clone(),
        };
        Channel::new(Arc::new(wire), cx)
    }
}

struct SimWire {
    net: Arc<Net>,
    process: Process,
    identity: Identity,
    to: String,
}

impl Wire for SimWire {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<http::Response<Body>, Status>> {
        let (net, process, identity) = (Arc::clone(&self.net), self.process, self.identity.clone());
        let to = self.to.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let body = body.collect().await?.to_bytes();
            let path = parts.uri.path();
            let method = path.rsplit('/').next().unwrap_or(path).to_owned();
            let streams = STREAMS.contains(&method.as_str());
            let boundary = if streams { Boundary::StreamAsked } else { Boundary::CallSent };
            let swept = net.exec.reach(process, boundary, &method).await;
            let mut quirk = if streams { None } else { net.inside.lock().faults.quirk(&to) };
            match swept {
                Some(Failure::NotDone) => quirk = Some(Quirk::LoseRequest),
                Some(Failure::DoneUnacknowledged) => quirk = Some(Quirk::LoseAnswer),
                Some(Failure::DoneLate) => quirk = Some(Quirk::Late(LATE_NANOS)),
                Some(Failure::DoneAgain) => quirk = Some(Quirk::Again(LATE_NANOS)),
                Some(Failure::Refused) | None => {}
            }
            if let Some(quirk) = quirk {
                net.exec.note(&to, "quirk", &format!("{method} from {}: {quirk:?}", identity.name));
            }
            let make = || net.call(&method, process, &identity.name, &to);
            let call = make();
            let request = Request::from_parts(parts, body);
            let (exec, of_net) = (net.exec.clone(), net.process);
            let carry = |call: &Arc<Call>, extra_delay| {
                let delivery =
                    Arc::clone(&net).deliver(Arc::clone(call), request.clone(), identity.clone(), extra_delay);
                net.exec.spawn(net.process, Box::pin(delivery));
            };
            let broke = || Status::unavailable(format!("the connection to {to} broke"));
            // No caller waits for it; the server eventually notices.
            let alone = |call: &Arc<Call>, extra_delay| {
                net.forget(call);
                carry(call, extra_delay);
                let (net, call) = (Arc::clone(&net), Arc::clone(call));
                let found_out = async move {
                    net.exec.sleep(net.process, extra_delay + KEEPALIVE_NANOS.1).await;
                    call.hang_up(net.exec.now());
                };
                exec.spawn(of_net, Box::pin(found_out));
            };
            match quirk {
                None => carry(&call, 0),
                Some(Quirk::LoseRequest) => {
                    net.forget(&call);
                    return Err(broke());
                }
                Some(Quirk::LoseAnswer) => {
                    alone(&call, 0);
                    return Err(broke());
                }
                Some(Quirk::Late(span)) => {
                    alone(&call, span);
                    return Err(broke());
                }
                Some(Quirk::Again(span)) => {
                    carry(&call, 0);
                    alone(&make(), span);
                }
            }
            let answered = Caller::new(&net, call).response().await;
            let _arriving_does_not_fail = net.exec.reach(process, Boundary::AnswerReceived, &method).await;
            answered
        })
    }
}
