//! The client side of liveness: a process's own session, the names of others, and the configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use names::{Directory, Listing, Version};
use parking_lot::Mutex;
use pki::Role;
use proto::liveness::v1 as wire;
use proto::liveness::v1::liveness_service_client::LivenessServiceClient;
use proto::liveness::v1::session_response::Payload;
use rpc::{Peers, Prober, Target, Verdict};
use telemetry::{Cx, Ring};
use tokio::sync::Notify;
use world::{Mono, World};

use crate::core::{News, WatchFilter};
use crate::instance::{ConfigDocument, reach};
use crate::wire as convert;

/// Timeout for the response headers.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(3);
/// The initial and the maximum backoff between two rounds through all instances.
const PAUSE_FIRST: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// The minimum time over which sessions are resumed, however few share an instance.
const SPREAD_LEAST: Duration = Duration::from_millis(20);
/// Timeout for a probe that an instance requests.
const TRY_WAIT_MAX: Duration = Duration::from_millis(400);

/// The parameters of a process's session.
pub struct SessionOptions {
    /// The listing that it advertises.
    pub listing: Listing,
    /// The processes that it watches; liveness instances are always included.
    pub watch: WatchFilter,
    /// The instance within this process, if there is one.
    pub local: Option<Target>,
    /// Addresses of instances: at the start nothing else is known.
    pub bootstrap: Vec<Target>,
    /// How to call others.
    pub peers: Arc<dyn Peers>,
    /// The prober for probes that an instance requests.
    pub prober: Arc<dyn Prober>,
    /// The spans of the process.
    pub ring: Arc<Ring>,
    /// Receives each newer configuration.
    pub configured: Box<dyn Fn(ConfigDocument) + Send + Sync>,
}

/// No liveness instance could be reached. Contains the error of each address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct NoInstance(pub BTreeMap<String, String>);

impl std::fmt::Display for NoInstance {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("no liveness instance could be reached")?;
        if self.0.is_empty() {
            return f.write_str(": no address is known; set one as bootstrap address");
        }
        for (index, (address, error)) in self.0.iter().enumerate() {
            write!(f, "{} {address}: {error}", if index == 0 { ";" } else { "," })?;
        }
        Ok(())
    }
}

/// The session of a process. It is kept until the process ends or leaves.
pub struct Session {
    world: World,
    options: SessionOptions,
    directory: Arc<Directory>,
    inside: Mutex<Inside>,
    /// Notified when there is something to report.
    report: Notify,
    /// Notified when a state has changed that callers wait for.
    changed: Notify,
    /// Notified when the process leaves, or wants to receive everything again.
    interrupted: Notify,
}

struct Inside {
    secret: [u8; 16],
    /// Its assigned session number.
    session: u64,
    attempt: u64,
    listing: Listing,
    /// The newest change of facts, and the newest one that was reported.
    change: u64,
    reported: u64,
    answers: Vec<(u64, wire::ProbeResult)>,
    /// The instance that holds it.
    with: Option<Target>,
    /// The time over which sessions are resumed after a break.
    spread: Duration,
    config: u64,
    /// The time from which on the instance that holds the session knows all processes.
    complete_from: Option<Mono>,
    /// The configuration that this process publishes, and whether the present instance has it.
    publish: Option<ConfigDocument>,
    published: bool,
    named: bool,
    leaving: bool,
    errors: BTreeMap<String, String>,
}

/// How an attempt ended.
enum End {
    /// No session was established.
    Never(String),
    /// The session was established, and broke.
    Broken(String),
    /// The session can never be resumed.
    Over,
}

impl Session {
    /// Starts the session.
    pub fn start(world: &World, options: SessionOptions) -> Arc<Session> {
        let inside = Inside {
            secret: world.random(),
            session: 0,
            attempt: 0,
            listing: options.listing.clone(),
            change: 0,
            reported: 0,
            answers: Vec::new(),
            with: None,
            spread: SPREAD_LEAST,
            config: 0,
            complete_from: None,
            publish: None,
            published: false,
            named: false,
            leaving: false,
            errors: BTreeMap::new(),
        };
        let session = Arc::new(Session {
            world: world.clone(),
            options,
            directory: Directory::new(),
            inside: Mutex::new(inside),
            report: Notify::new(),
            changed: Notify::new(),
            interrupted: Notify::new(),
        });
        world.spawn("liveness session", Arc::clone(&session).run());
        world.spawn("liveness tell", Arc::clone(&session).send_reports());
        session
    }

    /// The processes of the cell.
    pub fn directory(&self) -> &Arc<Directory> {
        &self.directory
    }

    /// The number of the session, and the instance that holds it; `None` while there is none.
    pub fn established(&self) -> Option<(u64, Target)> {
        let inside = self.inside.lock();
        inside.with.clone().map(|with| (inside.session, with))
    }

    /// Completes when the list of processes has arrived for the first time.
    ///
    /// # Errors
    /// If that takes longer than `within`; contains the error of each address.
    pub async fn ready(&self, within: Duration) -> Result<(), NoInstance> {
        let named = async {
            loop {
                let mut changed = std::pin::pin!(self.changed.notified());
                changed.as_mut().enable();
                if self.inside.lock().named {
                    return;
                }
                changed.await;
            }
        };
        let named = self.world.timeout(within, named).await;
        named.map_err(|_| NoInstance(self.inside.lock().errors.clone()))
    }

    /// Completes when the session is established.
    pub async fn wait_established(&self) {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            if self.inside.lock().with.is_some() {
                return;
            }
            changed.await;
        }
    }

    /// Changes this process's advertised listing. Nothing is sent if it is unchanged.
    pub fn report(&self, change: impl FnOnce(&mut Listing)) {
        let mut inside = self.inside.lock();
        let mut listing = inside.listing.clone();
        change(&mut listing);
        if listing != inside.listing {
            inside.listing = listing;
            inside.change += 1;
            drop(inside);
            self.report.notify_one();
        }
    }

    /// Completes when all changes of the listing have been reported.
    pub async fn wait_reported(&self) {
        loop {
            let mut changed = std::pin::pin!(self.changed.notified());
            changed.as_mut().enable();
            let all = {
                let inside = self.inside.lock();
                inside.reported >= inside.change
            };
            if all {
                return;
            }
            changed.await;
        }
    }

    /// Announces that this process is about to exit, and ends its session. Waits no longer than `within`.
    pub async fn leave(&self, within: Duration) {
        let (with, secret) = {
            let mut inside = self.inside.lock();
            inside.leaving = true;
            (inside.with.clone(), inside.secret)
        };
        if let Some(with) = with {
            let cx = Cx::root(&self.options.ring, None, self.world.now() + within);
            let mut client = LivenessServiceClient::new(self.options.peers.channel(&with, &cx));
            // If that fails, liveness sees the end of the process.
            let _said_or_not = client.leave(wire::LeaveRequest { secret: secret.to_vec().into() }).await;
        }
        self.interrupted.notify_waiters();
    }

    /// Resumes the session, so that everything that this process has missed is sent again.
    pub fn renew(&self) {
        self.interrupted.notify_waiters();
    }

    /// Publishes this configuration to every instance that holds the session from now on.
    pub fn publish(&self, config: ConfigDocument) {
        let mut inside = self.inside.lock();
        inside.publish = Some(config);
        inside.published = false;
        drop(inside);
        self.report.notify_one();
    }

    /// Instances in the order in which they are tried: the one within this process, the known ones, and then the bootstrap
    /// addresses. Those are tried even if an instance is known there, because another may answer there by now.
    fn instances(&self) -> Vec<Target> {
        let (own, local) = (&self.options.listing.identity, &self.options.local);
        let mut known: Vec<Target> = {
            let listed = self.directory.of(Role::Liveness);
            let others = listed.iter().filter(|listing| local.is_none() || listing.identity != *own);
            let good = others.filter(|listing| !listing.status.is_final());
            good.filter_map(|listing| listing.target()).collect()
        };
        let count = u64::try_from(known.len()).ok().filter(|many| *many > 1);
        let by = count.map_or(0, |many| usize::try_from(self.world.random_below(many)).unwrap_or(0));
        known.rotate_left(by);
        let mut bootstrap = self.options.bootstrap.clone();
        bootstrap.retain(|target| !known.contains(target));
        local.iter().cloned().chain(known).chain(bootstrap).collect()
    }

    async fn run(self: Arc<Self>) {
        let mut pause = PAUSE_FIRST;
        let mut last: Option<String> = None;
        let mut warned = BTreeMap::new();
        loop {
            let mut targets = self.instances();
            // The instance that was just lost comes last.
            targets.sort_by_key(|target| last.as_ref() == Some(&target.endpoint) && !target.endpoint.is_empty());
            let mut was_established = false;
            for target in targets {
                if self.inside.lock().leaving {
                    return;
                }
                let end = self.connect_once(&target).await;
                self.lose();
                let said = match end {
                    End::Never(said) => said,
                    End::Broken(said) => {
                        tracing::info!(instance = %target, said, "lost the connection of the session; resuming it");
                        last = Some(target.endpoint.clone());
                        was_established = true;
                        break;
                    }
                    End::Over => {
                        self.begin_new_session();
                        was_established = true;
                        break;
                    }
                };
                tracing::debug!(
                    instance = %target, endpoint = target.endpoint, said,
                    "no session with this liveness instance"
                );
                self.inside.lock().errors.insert(target.endpoint, said);
            }
            if self.inside.lock().leaving {
                return;
            }
            pause = if was_established { PAUSE_FIRST } else { (pause * 2).min(PAUSE_MAX) };
            // All processes that shared the last instance reconnect at the same time, to any other instance.
            let spread = self.inside.lock().spread;
            let most = if was_established { spread } else { pause.max(spread) };
            if !was_established {
                self.warn(&mut warned);
            }
            let micros = u64::try_from(most.as_micros()).unwrap_or(u64::MAX).max(1);
            self.world.sleep(Duration::from_micros(self.world.random_below(micros))).await;
        }
    }

    /// Forgets the instance of the session, and its questions, because it does not wait for the answers any more.
    fn lose(&self) {
        let mut inside = self.inside.lock();
        inside.with = None;
        inside.answers.clear();
        inside.complete_from = None;
        drop(inside);
        self.directory.vouch(None);
    }

    /// Logs once for each reason why there is no session, for the operator.
    fn warn(&self, warned: &mut BTreeMap<String, String>) {
        let errors = self.inside.lock().errors.clone();
        if !errors.is_empty() && errors != *warned {
            tracing::warn!(error = %NoInstance(errors.clone()), "this process has no liveness session; retrying");
            *warned = errors;
        }
    }

    fn begin_new_session(&self) {
        tracing::warn!("the cell declared this process dead; beginning a new session");
        let mut inside = self.inside.lock();
        inside.secret = self.world.random();
        inside.session = 0;
        inside.attempt = 0;
    }

    /// Keeps the session until the stream ends, or the process leaves.
    async fn connect_once(self: &Arc<Self>, target: &Target) -> End {
        let request = {
            let mut inside = self.inside.lock();
            inside.attempt += 1;
            inside.change = inside.change.max(inside.attempt << 32);
            wire::SessionRequest {
                secret: inside.secret.to_vec().into(),
                session: inside.session,
                attempt: inside.attempt,
                facts: Some(convert::facts(&inside.listing)),
                watch: convert::watch(&self.options.watch),
                seen: Some(convert::version(self.directory.version())),
                config: inside.config,
            }
        };
        let carried = request.attempt << 32;
        let cx = Cx::root(&self.options.ring, None, self.world.now() + ANSWER_WAIT_MAX);
        let mut client = LivenessServiceClient::new(self.options.peers.channel(target, &cx));
        let mut stream = match client.attend(request).await {
            Ok(answer) => answer.into_inner(),
            Err(status) => return End::Never(rpc::Error::from(status).reason),
        };
        let mut gathered = convert::NewsBuffer::default();
        let mut was_established = false;
        let why = |was_established, said: String| if was_established { End::Broken(said) } else { End::Never(said) };
        loop {
            let interrupted = std::pin::pin!(self.interrupted.notified());
            let message = std::pin::pin!(stream.message());
            let said = match select(message, interrupted).await {
                Either::Left((Ok(Some(message)), _)) => message.payload,
                Either::Left((Ok(None), _)) => return why(was_established, "the instance ended the session".into()),
                Either::Left((Err(status), _)) => return why(was_established, rpc::Error::from(status).reason),
                Either::Right(((), _)) => return why(was_established, "this process leaves, or asks again".into()),
            };
            match said {
                Some(Payload::Welcome(welcome)) => {
                    was_established = true;
                    self.welcome(target, &welcome, carried);
                }
                Some(Payload::Names(names)) => {
                    if let Some(news) = gathered.add(&self.options.listing.identity.cell, names)
                        && !self.take(news)
                    {
                        return why(was_established, "the updates came out of order".into());
                    }
                }
                Some(Payload::Config(config)) => self.configure(config),
                Some(Payload::Question(question)) => self.answer(question),
                Some(Payload::Waiting(wire::SessionPending { reason })) => {
                    tracing::warn!(instance = %target, reason, "this process has no liveness session yet");
                }
                Some(Payload::Ended(wire::SessionEnded { over: true, .. })) => return End::Over,
                Some(Payload::Ended(wire::SessionEnded { reason, .. })) => return why(was_established, reason),
                Some(Payload::Nudge(_)) | None => {}
            }
        }
    }

    fn welcome(&self, target: &Target, welcome: &wire::Welcome, carried: u64) {
        let mut inside = self.inside.lock();
        inside.session = welcome.session;
        let patience = Duration::from_micros(welcome.grace_us.saturating_add(welcome.spread_us));
        // An instance of the previous release does not report how long it has been running: count it as just started.
        inside.complete_from = Some(self.world.now() + patience.saturating_sub(Duration::from_micros(welcome.up_us)));
        inside.spread = Duration::from_micros(welcome.spread_us).max(SPREAD_LEAST);
        inside.with = Some(target.clone());
        inside.published = false;
        inside.reported = inside.reported.max(carried);
        inside.errors.clear();
        drop(inside);
        tracing::info!(instance = welcome.instance, session = welcome.session, "liveness session established");
        self.changed.notify_waiters();
        self.report.notify_one();
    }

    /// Applies the news. Returns whether they continue the directory's version.
    fn take(&self, news: News) -> bool {
        let News { whole, after, version, changes } = news;
        if whole {
            let listings = changes.into_iter().filter_map(|change| match change {
                names::Change::Put(listing) => Some(listing),
                names::Change::Forget(..) => None,
            });
            self.directory.replace(version, listings);
        } else if self.directory.apply(after, version, changes).is_err() {
            // Ask for everything again.
            self.directory.replace(Version::default(), self.directory.all());
            return false;
        }
        let complete_from = {
            let mut inside = self.inside.lock();
            inside.named = true;
            inside.complete_from
        };
        self.directory.vouch(complete_from);
        self.changed.notify_waiters();
        true
    }

    fn configure(&self, config: wire::Config) {
        let wire::Config { revision, document } = config;
        self.inside.lock().config = revision;
        (self.options.configured)(ConfigDocument { revision, document });
    }

    fn answer(self: &Arc<Self>, question: wire::Question) {
        let wire::Question { number, endpoint } = question;
        if endpoint.is_empty() {
            self.inside.lock().answers.push((number, wire::ProbeResult::Unspecified));
            self.report.notify_one();
            return;
        }
        let own = Arc::clone(self);
        self.world.spawn("liveness answer", async move {
            let tried = reach(&own.world, &own.options.prober, &endpoint, TRY_WAIT_MAX).await;
            own.inside.lock().answers.push((number, convert::tried(tried)));
            own.report.notify_one();
        });
    }

    /// Sends all pending reports, one after the other.
    async fn send_reports(self: Arc<Self>) {
        let mut pause = PAUSE_FIRST;
        loop {
            // Independent of each other: a process that does not answer a question counts as hanging.
            let (reported, published) = (self.send_next_report().await, self.publish_next().await);
            let more = self.report.notified();
            match (reported, published) {
                (None, None) => more.await,
                (Some(false), _) | (_, Some(false)) => {
                    // Anything new may succeed at once, above all after another instance has admitted this process.
                    drop(select(std::pin::pin!(more), self.world.sleep(throttle::jitter(&self.world, pause))).await);
                    pause = (pause * 2).min(PAUSE_MAX);
                }
                (Some(true) | None, Some(true) | None) => pause = PAUSE_FIRST,
            }
        }
    }

    /// Sends one pending report, if there is one; returns whether that succeeded.
    async fn send_next_report(&self) -> Option<bool> {
        let (with, request) = self.next_report()?;
        let change = request.facts.as_ref().map(|_| request.change);
        let cx = Cx::root(&self.options.ring, None, self.world.now() + ANSWER_WAIT_MAX);
        let mut client = LivenessServiceClient::new(self.options.peers.channel(&with, &cx));
        // If that fails, the facts are sent when the session is resumed; an answer is worthless then.
        let done = client.tell(request).await.is_ok();
        if done {
            let mut inside = self.inside.lock();
            inside.reported = inside.reported.max(change.unwrap_or(0));
            drop(inside);
            self.changed.notify_waiters();
        }
        Some(done)
    }

    /// Publishes the configuration to the present instance, if it does not have it; returns whether that succeeded.
    async fn publish_next(&self) -> Option<bool> {
        let (with, config) = {
            let inside = self.inside.lock();
            let due = inside.publish.clone().filter(|_| !inside.published);
            (inside.with.clone()?, due?)
        };
        let cx = Cx::root(&self.options.ring, None, self.world.now() + ANSWER_WAIT_MAX);
        let mut client = LivenessServiceClient::new(self.options.peers.channel(&with, &cx));
        let message = wire::Config { revision: config.revision, document: config.document.clone() };
        let answer = client.publish(wire::PublishRequest { config: Some(message) }).await.map_err(rpc::Error::from);
        let done = match answer {
            // It would give the same answer again.
            Err(error) if error.verdict == Verdict::No => {
                tracing::error!(
                    instance = %with, %error,
                    "this liveness instance refuses the configuration, so no process gets it from there"
                );
                true
            }
            answer => answer.is_ok(),
        };
        if done {
            let mut inside = self.inside.lock();
            inside.published = inside.with.as_ref() == Some(&with) && inside.publish.as_ref() == Some(&config);
        }
        Some(done)
    }

    fn next_report(&self) -> Option<(Target, wire::TellRequest)> {
        let mut inside = self.inside.lock();
        let with = inside.with.clone()?;
        let mut request = wire::TellRequest { secret: inside.secret.to_vec().into(), ..Default::default() };
        let answer = inside.answers.pop();
        if let Some((number, tried)) = answer {
            request.answers = Some(number);
            request.set_tried(tried);
        }
        if inside.change > inside.reported {
            request.facts = Some(convert::facts(&inside.listing));
            request.change = inside.change;
        }
        (answer.is_some() || request.facts.is_some()).then_some((with, request))
    }
}
