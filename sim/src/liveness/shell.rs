//! The shell around an instance's logic: streams, effects, and the clock.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use liveness::core::{Core, Effect, Now, ProcessKey, Refusal, Report, SessionRequest, Settings, WatchFilter};
use names::Version;
use world::Mono;

use super::mesh::Follow;
use super::net::SECOND;
use super::tcp::Side;
use super::tries::ProbeAttempt;
use super::{Action, Actor, C, Event, I, Lab, Message};

/// The server's HTTP/2 ping interval and timeout.
pub(super) const PING_EVERY: u64 = 10 * SECOND;
pub(super) const PING_WITHIN: u64 = 5 * SECOND;
/// Sessions that are resumed per second after their instance has gone.
const RESUMED_PER_SECOND: u64 = 1000;

/// An instance.
pub(super) struct Instance {
    pub(super) number: I,
    pub(super) incarnation: u64,
    pub(super) running: bool,
    pub(super) core: Core,
    /// The stream of each session.
    pub(super) streams: BTreeMap<ProcessKey, (u64, C)>,
    served: BTreeMap<C, ServedStream>,
    /// Subscribers to all changes.
    watchers: BTreeSet<C>,
    /// Connections that wait for a name.
    waiting: BTreeMap<ProcessKey, BTreeSet<C>>,
    tick_at: Option<u64>,
    pub(super) asked: BTreeMap<u64, (ProcessKey, u64)>,
    pub(super) questions: u64,
    pub(super) tries: usize,
    pub(super) tries_wait: Vec<ProbeAttempt>,
    pub(super) follows: Vec<Follow>,
}

struct ServedStream {
    peer: ProcessKey,
    request: SessionRequest,
    watches: bool,
    admitted: bool,
    seen: Version,
}

impl Instance {
    pub(super) fn new(number: I, instances: usize) -> Instance {
        Instance {
            number,
            incarnation: 0,
            running: false,
            core: Core::new(String::new(), 0, Settings::default()),
            streams: BTreeMap::new(),
            served: BTreeMap::new(),
            watchers: BTreeSet::new(),
            waiting: BTreeMap::new(),
            tick_at: None,
            asked: BTreeMap::new(),
            questions: 0,
            tries: 0,
            tries_wait: Vec::new(),
            follows: (0..instances).map(|_| Follow::default()).collect(),
        }
    }
}

/// The observer name of an instance.
pub(super) fn observer(instance: I) -> String {
    format!("liveness/i{instance}")
}

impl Lab {
    pub(super) fn start_instance(&mut self, number: I) {
        let incarnation = self.instances[number].incarnation + 1;
        let own = Instance::new(number, self.plan.instances);
        self.instances[number] = own;
        let version = self.rng.draw() | 1;
        let instance = &mut self.instances[number];
        instance.incarnation = incarnation;
        instance.running = true;
        instance.core = Core::new(observer(number), version, Settings::default());
        self.checks.instance_begins(number);
        for other in (0..self.plan.instances).filter(|other| *other != number) {
            let actor = Actor::Instance(number, incarnation);
            self.queue.push(self.now, Event::Action(actor, Action::Follow(other)));
            self.queue.push(self.now + super::mesh::WATCH_EVERY, Event::Action(actor, Action::WatchDeaf(other)));
        }
        self.start_process(number);
    }

    /// The process of an instance dies; its kernel closes its connections.
    pub(super) fn kill_instance(&mut self, number: I) {
        let incarnation = self.instances[number].incarnation;
        self.instances[number].running = false;
        self.end_process(number, None);
        self.kernel_closes(|link| link.instance == (number, incarnation), Side::Server);
        for other in 0..self.plan.instances {
            self.mesh_ends(other, number);
        }
    }

    pub(super) fn this_instance(&self, number: I) -> Actor {
        Actor::Instance(number, self.instances[number].incarnation)
    }

    /// Runs `action` on the core of `number`, and performs the resulting effects.
    pub(super) fn with<T>(&mut self, number: I, action: impl FnOnce(&mut Core, Now) -> T) -> T {
        let (result, mut effects) = self.inside(number, action);
        while !effects.is_empty() {
            let mut looks = Vec::new();
            for effect in effects {
                self.perform(number, effect, &mut looks);
            }
            let heard = |core: &mut Core, now: Now| {
                for (peer, session_epoch, ago) in looks {
                    core.heard(now, &peer, session_epoch, ago);
                }
            };
            ((), effects) = self.inside(number, heard);
        }
        result
    }

    fn inside<T>(&mut self, number: I, action: impl FnOnce(&mut Core, Now) -> T) -> (T, Vec<Effect>) {
        let now = self.clocks(number);
        let instance = &mut self.instances[number];
        let before = instance.core.version().number;
        let result = action(&mut instance.core, now);
        let effects = instance.core.effects();
        let changed = instance.core.version().number != before;
        self.set_clock(number);
        if changed {
            self.changed(number, before);
        }
        (result, effects)
    }

    fn set_clock(&mut self, number: I) {
        let (now, actor) = (self.now, self.this_instance(number));
        let instance = &mut self.instances[number];
        let Some(next) = instance.core.next().map(Mono::as_nanos) else { return };
        let at = next.max(now);
        if instance.tick_at.is_none_or(|there| at < there) {
            instance.tick_at = Some(at);
            self.queue.push(at, Event::Action(actor, Action::Tick(at)));
        }
    }

    /// Notifies the subscribers, followers and waiters of a change.
    fn changed(&mut self, number: I, before: u64) {
        let instance = &self.instances[number];
        let changed = instance.core.changed_after(before).unwrap_or_default();
        let mut free = Vec::new();
        for (peer, listing) in changed {
            if let Some(listing) = listing {
                self.checks.saw(number, &self.processes, &self.instances, &self.net, self.now, listing);
            } else {
                self.checks.forgotten(number, &peer);
            }
            free.extend(instance.waiting.get(&peer).into_iter().flatten().copied());
        }
        for link in instance.watchers.iter().copied().collect::<Vec<_>>() {
            self.send_news(number, link);
        }
        for link in free {
            self.admit(number, link);
        }
        self.notify_followers(number);
    }

    fn send_news(&mut self, number: I, link: C) {
        let instance = &mut self.instances[number];
        let Some(served) = instance.served.get_mut(&link).filter(|served| served.watches) else { return };
        let news = instance.core.news(served.seen, &WatchFilter::All);
        if news.whole || !news.changes.is_empty() {
            served.seen = news.version;
            self.send(link, Side::Server, Message::News(Box::new(news)));
        }
    }

    fn perform(&mut self, number: I, effect: Effect, looks: &mut Vec<(ProcessKey, u64, Option<Duration>)>) {
        let stream = |lab: &Lab, peer: &ProcessKey| lab.instances[number].streams.get(peer).copied();
        match effect {
            Effect::Look(peer, session_epoch) => {
                let link = stream(self, &peer).map(|(_, link)| link);
                let link = link.filter(|link| !self.links[*link].local);
                let ago = link.map(|link| Duration::from_nanos(self.now - self.heard(link, Side::Server)));
                self.checks.traffic.looks += 1;
                looks.push((peer, session_epoch, ago));
            }
            Effect::Nudge(peer) => {
                if let Some((_, link)) = stream(self, &peer) {
                    self.send(link, Side::Server, Message::Nudge);
                }
            }
            Effect::Ask(peer, question) => {
                if let Some((_, link)) = stream(self, &peer) {
                    self.send(link, Side::Server, Message::Question(question, None));
                }
            }
            Effect::Try(peer, endpoint, round) => {
                if let Ok(aim) = endpoint.parse() {
                    self.try_to_reach(number, &peer, aim, round);
                }
            }
            Effect::Close(peer, session_epoch) => {
                if let Some((_, link)) = stream(self, &peer).filter(|(of, _)| *of == session_epoch) {
                    self.send(link, Side::Server, Message::Ended(false));
                    self.stream_ends(number, link);
                }
            }
        }
    }

    pub(super) fn instance_action(&mut self, number: I, action: Action) {
        match action {
            Action::Received(link, side, message) => self.instance_receives(number, link, side, message),
            Action::Tick(set) if self.instances[number].tick_at != Some(set) => {}
            Action::Tick(_) => {
                self.instances[number].tick_at = None;
                self.with(number, |core, now| core.tick(now));
                self.set_clock(number);
            }
            Action::ProbeResult(aim, round, by, tried) => self.probe_finished(number, aim, round, &by, tried),
            Action::Reach(from, incarnation, aim, round) => self.reach_for(number, from, incarnation, aim, round),
            Action::Hear(from, incarnation, update) => self.hear(number, from, incarnation, *update),
            Action::Deaf(other) => self.deaf(number, other),
            Action::Follow(other) => self.follow(number, other),
            Action::WatchDeaf(other) => self.watch_deaf(number, other),
            Action::Ping(link, side) => self.ping(link, side),
            Action::PingLate(link, side, since) => self.ping_late(link, side, since),
            Action::Reconnect(_)
            | Action::Connected(..)
            | Action::Failed(_)
            | Action::HeadLate(_)
            | Action::Answer(..) => {}
        }
    }

    fn instance_receives(&mut self, number: I, link: C, side: Side, message: Message) {
        if !self.was_read(link, side, &message) {
            return;
        }
        match message {
            Message::Connect(request, watches) => self.serve(number, link, *request, watches),
            Message::Report(facts, answer) => {
                let Some(served) = self.instances[number].served.get(&link) else { return };
                let (peer, lock) = (served.peer.clone(), served.request.lock);
                let mut answers = None;
                if let Some((question, tried)) = answer {
                    if question >> 63 == 1 {
                        self.answered(number, &peer, question, tried);
                    } else {
                        answers = Some(question);
                    }
                }
                self.with(number, |core, now| {
                    core.handle_report(now, &peer, &lock, Report { facts: facts.map(|facts| *facts), answers })
                });
            }
            Message::Leave => {
                let Some(served) = self.instances[number].served.get(&link) else { return };
                let (peer, lock) = (served.peer.clone(), served.request.lock);
                self.with(number, |core, now| core.leave(now, &peer, &lock));
            }
            Message::End => self.stream_ends(number, link),
            Message::Head
            | Message::Welcome(..)
            | Message::News(_)
            | Message::Question(..)
            | Message::Nudge
            | Message::Ended(_)
            | Message::Refused
            | Message::Ping
            | Message::Pong => {}
        }
    }

    fn serve(&mut self, number: I, link: C, request: SessionRequest, watches: Option<Version>) {
        let peer: ProcessKey = ProcessKey::new((request.listing.identity.role, request.listing.identity.name.clone()));
        let (watches, seen) = (watches.is_some(), watches.unwrap_or_default());
        let served = ServedStream { peer, request, watches, admitted: false, seen };
        self.instances[number].served.insert(link, served);
        if watches {
            self.instances[number].watchers.insert(link);
        }
        self.admit(number, link);
        self.send_news(number, link);
    }

    fn admit(&mut self, number: I, link: C) {
        let Some(served) = self.instances[number].served.get(&link).filter(|served| !served.admitted) else { return };
        let (request, peer) = (served.request.clone(), served.peer.clone());
        let admitted = self.with(number, |core, now| core.open_session(now, &request));
        let instance = &mut self.instances[number];
        match admitted {
            Ok(admitted) => {
                if let Some(served) = instance.served.get_mut(&link) {
                    served.admitted = true;
                }
                if let Some(waiting) = instance.waiting.get_mut(&peer) {
                    waiting.remove(&link);
                }
                instance.streams.insert(peer, (request.attempt, link));
                let spread = instance.core.held() as u64 * SECOND / RESUMED_PER_SECOND;
                self.checks.admitted(&request.listing, admitted.session, &self.processes);
                self.send(link, Side::Server, Message::Welcome(admitted.session, spread));
            }
            Err(Refusal::InUse { .. }) => {
                if instance.waiting.entry(peer).or_default().insert(link) {
                    self.send(link, Side::Server, Message::Head);
                }
            }
            Err(Refusal::Over(_)) => {
                self.send(link, Side::Server, Message::Ended(true));
                self.stream_ends(number, link);
            }
            Err(Refusal::Superseded | Refusal::NotItsRole { .. }) => {
                self.send(link, Side::Server, Message::Refused);
                self.stream_ends(number, link);
            }
        }
    }

    /// A stream ends, from either side.
    fn stream_ends(&mut self, number: I, link: C) {
        let instance = &mut self.instances[number];
        if let Some(served) = instance.served.remove(&link) {
            instance.watchers.remove(&link);
            if let Some(waiting) = instance.waiting.get_mut(&served.peer) {
                waiting.remove(&link);
            }
            if instance.streams.get(&served.peer).is_some_and(|(_, of)| *of == link) {
                instance.streams.remove(&served.peer);
            }
            if served.admitted {
                let session_epoch = served.request.attempt;
                self.with(number, |core, now| core.broken(now, &served.peer, session_epoch));
            }
        }
        self.close(link, Side::Server);
    }

    /// An abandoned attempt arrives late, and its stream ends a moment later.
    pub(super) fn late(&mut self, number: I, request: SessionRequest) {
        if !self.instances[number].running {
            return;
        }
        let peer: ProcessKey = ProcessKey::new((request.listing.identity.role, request.listing.identity.name.clone()));
        let admitted = self.with(number, |core, now| core.open_session(now, &request));
        if admitted.is_ok() {
            self.checks.late_admitted += 1;
            self.instances[number].streams.remove(&peer);
            let incarnation = self.instances[number].incarnation;
            self.queue.push(self.now + SECOND / 100, Event::LateEnd(number, incarnation, Box::new(request)));
        }
    }

    pub(super) fn late_end(&mut self, number: I, incarnation: u64, request: &SessionRequest) {
        if self.instances[number].running && self.instances[number].incarnation == incarnation {
            let peer: ProcessKey =
                ProcessKey::new((request.listing.identity.role, request.listing.identity.name.clone()));
            self.with(number, |core, now| core.broken(now, &peer, request.attempt));
        }
    }
}
