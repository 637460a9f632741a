//! The stream of one session, or of a process that only watches.

use std::collections::VecDeque;
use std::sync::Arc;

use names::Version;
use parking_lot::Mutex;
use proto::liveness::v1 as wire;
use proto::liveness::v1::session_response::Payload;
use rpc::Link;
use tokio::sync::Notify;

use super::Instance;
use crate::core::{ProcessKey, Refusal, SessionRequest, WatchFilter};
use crate::wire as convert;

/// Questions that wait to be sent: a process that does not read gets no more of them.
const QUESTIONS_MAX: usize = 16;

/// The instance's end of a session's stream.
pub(super) struct Stream {
    pub(super) attempt: u64,
    /// The connection under it; `None` within a process.
    pub(super) link: Option<Link>,
    wake: Arc<Notify>,
    todo: Mutex<Todo>,
}

#[derive(Default)]
struct Todo {
    nudge: bool,
    questions: Vec<(u64, String)>,
    closed: bool,
}

impl Stream {
    pub(super) fn nudge(&self) {
        self.todo.lock().nudge = true;
        self.wake.notify_one();
    }

    pub(super) fn ask(&self, number: u64, endpoint: String) {
        let mut todo = self.todo.lock();
        if todo.questions.len() < QUESTIONS_MAX {
            todo.questions.push((number, endpoint));
        }
        drop(todo);
        self.wake.notify_one();
    }

    pub(super) fn close(&self) {
        self.todo.lock().closed = true;
        self.wake.notify_one();
    }
}

/// The sending side of one session's stream: first the admission, which may have to wait; then all news.
pub(super) struct SessionSender {
    instance: Arc<Instance>,
    process: ProcessKey,
    request: SessionRequest,
    wanted: Option<WatchFilter>,
    stream: Arc<Stream>,
    watcher: u64,
    admitted: bool,
    seen: Version,
    config: u64,
    queue: VecDeque<Payload>,
    ended: bool,
}

impl SessionSender {
    /// Begins a session, unless it is refused permanently.
    pub(super) fn begin(
        instance: &Arc<Instance>,
        request: SessionRequest,
        wanted: Option<WatchFilter>,
        seen: Version,
        config: u64,
        link: Option<Link>,
    ) -> Result<SessionSender, Refusal> {
        let process: ProcessKey = Arc::new((request.listing.identity.role, request.listing.identity.name.clone()));
        let wake = Arc::new(Notify::new());
        let stream = Stream { attempt: request.attempt, link, wake: Arc::clone(&wake), todo: Mutex::default() };
        let watcher = {
            let mut inside = instance.inside.lock();
            let no_roles = WatchFilter::Roles(Default::default());
            inside.watchers.add_for(&process, wanted.as_ref().unwrap_or(&no_roles), &wake)
        };
        let mut sender = SessionSender {
            instance: Arc::clone(instance),
            process,
            request,
            wanted,
            stream: Arc::new(stream),
            watcher,
            admitted: false,
            seen,
            config,
            queue: VecDeque::new(),
            ended: false,
        };
        match sender.admit() {
            Ok(()) => {}
            // Until then, the process gets news about others.
            Err(refusal @ Refusal::InUse { .. }) => {
                tracing::warn!(
                    who = %sender.request.listing.identity, reason = %refusal,
                    "a process has to wait, because its name is in use"
                );
                sender.queue.push_back(Payload::Waiting(wire::SessionPending { reason: refusal.to_string() }));
            }
            Err(Refusal::Over(how)) => sender.end(true, &format!("this session has ended: {how}")),
            Err(refusal @ (Refusal::NotItsRole { .. } | Refusal::Superseded)) => return Err(refusal),
        }
        Ok(sender)
    }

    fn admit(&mut self) -> Result<(), Refusal> {
        let (instance, request) = (Arc::clone(&self.instance), &self.request);
        let admitted = instance.with(|core, now| core.open_session(now, request))?;
        instance.inside.lock().streams.insert(Arc::clone(&self.process), Arc::clone(&self.stream));
        self.admitted = true;
        let micros = |span: std::time::Duration| u64::try_from(span.as_micros()).unwrap_or(u64::MAX);
        self.queue.push_back(Payload::Welcome(wire::Welcome {
            instance: instance.name.clone(),
            session: admitted.session,
            spread_us: micros(instance.spread()),
            grace_us: micros(instance.settings().grace),
            up_us: micros(instance.up()),
        }));
        Ok(())
    }

    fn end(&mut self, over: bool, reason: &str) {
        self.queue.push_back(Payload::Ended(wire::SessionEnded { over, reason: reason.to_owned() }));
        self.ended = true;
    }

    /// The next message; `None` when the stream has ended.
    pub(super) async fn next(&mut self) -> Option<Payload> {
        loop {
            if let Some(payload) = self.queue.pop_front() {
                return Some(payload);
            }
            if self.ended {
                return None;
            }
            if !self.admitted {
                match self.admit() {
                    Ok(()) | Err(Refusal::InUse { .. }) => {}
                    Err(Refusal::Over(how)) => self.end(true, how),
                    Err(refusal) => self.end(false, &refusal.to_string()),
                }
            }
            self.gather();
            if self.queue.is_empty() {
                self.stream.wake.notified().await;
            }
        }
    }

    /// Collects the messages that can be sent now.
    fn gather(&mut self) {
        let (news, config) = {
            let inside = self.instance.inside.lock();
            let news = self.wanted.as_ref().map(|wanted| inside.core.news(self.seen, wanted));
            let config = (inside.config.revision > self.config).then(|| inside.config.clone());
            (news, config)
        };
        if let Some(news) = news {
            let new = news.whole || !news.changes.is_empty();
            self.seen = if new { news.version } else { self.seen };
            if new {
                self.queue.extend(convert::names(news).into_iter().map(Payload::Names));
            }
        }
        if let Some(config) = config {
            self.config = config.revision;
            self.queue
                .push_back(Payload::Config(wire::Config { revision: config.revision, document: config.document }));
        }
        let todo = std::mem::take(&mut *self.stream.todo.lock());
        let questions = todo.questions.into_iter().map(|(number, endpoint)| wire::Question { number, endpoint });
        self.queue.extend(questions.map(Payload::Question));
        if todo.nudge {
            self.queue.push_back(Payload::Nudge(wire::Nudge {}));
        }
        if todo.closed {
            self.end(false, "this liveness instance does not hold the session any more");
        }
    }
}

impl Drop for SessionSender {
    fn drop(&mut self) {
        let mut inside = self.instance.inside.lock();
        inside.watchers.remove_for(&self.process, self.watcher);
        let own = inside.streams.get(&self.process).is_some_and(|current| Arc::ptr_eq(current, &self.stream));
        if own {
            inside.streams.remove(&self.process);
        }
        drop(inside);
        if self.admitted {
            let (process, attempt) = (Arc::clone(&self.process), self.stream.attempt);
            let refused = self.stream.link.as_ref().is_some_and(rpc::Link::is_refused);
            self.instance.with(|core, now| match refused {
                true => core.removed(now, &process, attempt),
                false => core.broken(now, &process, attempt),
            });
        }
    }
}

/// The sending side of a watch, for a process without a session.
pub(super) struct WatchSender {
    instance: Arc<Instance>,
    wanted: WatchFilter,
    watcher: u64,
    wake: Arc<Notify>,
    seen: Version,
    queue: VecDeque<wire::Names>,
}

impl WatchSender {
    pub(super) fn begin(instance: &Arc<Instance>, wanted: WatchFilter, seen: Version) -> WatchSender {
        let wake = Arc::new(Notify::new());
        let watcher = instance.inside.lock().watchers.add(&wanted, &wake);
        WatchSender { instance: Arc::clone(instance), wanted, watcher, wake, seen, queue: VecDeque::new() }
    }

    pub(super) async fn next(&mut self) -> wire::Names {
        loop {
            if let Some(names) = self.queue.pop_front() {
                return names;
            }
            let news = self.instance.inside.lock().core.news(self.seen, &self.wanted);
            if news.whole || !news.changes.is_empty() {
                self.seen = news.version;
                self.queue.extend(convert::names(news));
            } else {
                self.wake.notified().await;
            }
        }
    }
}

impl Drop for WatchSender {
    fn drop(&mut self) {
        self.instance.inside.lock().watchers.remove(self.watcher);
    }
}
