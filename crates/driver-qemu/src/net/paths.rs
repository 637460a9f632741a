//! Whether packets get through to the hosts that share networks with this one: tried at the first contact, when nothing comes back
//! any more, and again while they are lost. A host's firewall or a switch may swallow all of them, or only the large ones, and
//! nobody else would say so.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::{NetworkState, Watcher};
use node_net::{NodeNet, Traffic};
use parking_lot::Mutex;
use tokio::sync::Notify;
use world::{Mono, World};

use crate::layout::off_thread;

/// The other host may hear of this one a little later.
const FIRST: Duration = Duration::from_secs(3);
const AGAIN: Duration = Duration::from_secs(30);
/// How often it is looked whether all that was sent has been in vain. Nothing is sent for that.
const LOOK: Duration = Duration::from_secs(30);
/// For how long WireGuard uses keys, at most.
const KEYS_LAST: Duration = Duration::from_secs(180);
/// What a host says is believed after so many tries.
const TRIES: u32 = 3;
/// A packet that gets through anywhere.
const SMALL: u16 = 100;
/// What VXLAN puts around a packet of a network, over IPv6.
const AROUND: u16 = 70;
/// Hosts that are named; of further ones there is only a number.
const NAMED_MAX: usize = 5;

/// How far packets get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    /// Not known yet.
    Untried,
    /// All get through.
    Open,
    /// Only those that are smaller than this.
    Narrow(u16),
    /// None does.
    Shut,
}

/// A host that shares a network with this one.
#[derive(Clone, Debug)]
struct Contact {
    address: IpAddr,
    /// Whether it must answer. Without encryption its firewall may have reasons not to.
    is_ours: bool,
    /// The largest packets that go there.
    bytes: u16,
    way: Way,
    tries: u32,
    due: Option<Mono>,
    traffic: Traffic,
    /// When it was seen that the two had agreed on keys.
    agreed: Mono,
}

#[derive(Default)]
struct State {
    contacts: BTreeMap<String, Contact>,
    watcher: Option<Arc<dyn Watcher>>,
}

/// The ways from this host to others.
#[derive(Default)]
pub(super) struct Paths {
    state: Mutex<State>,
    news: Notify,
}

impl Paths {
    /// Tries what there is to try from now on, and tells `watcher` of what is new.
    pub(super) fn follow(self: &Arc<Self>, world: &World, node: &Arc<NodeNet>, watcher: &Arc<dyn Watcher>) {
        let first = self.state.lock().watcher.replace(Arc::clone(watcher)).is_none();
        if first {
            let (paths, node, world) = (Arc::downgrade(self), Arc::downgrade(node), world.clone());
            world.clone().spawn("paths to other hosts", async move { run(paths, node, world).await });
        }
    }

    /// Takes note of the hosts that `network` is on.
    pub(super) fn note(&self, now: Mono, network: &NetworkState) {
        let underlay = &network.beyond.underlay;
        let places = network.beyond.places.iter().flat_map(|places| places.values());
        let bytes = network.spec.mtu.saturating_add(AROUND);
        let mut state = self.state.lock();
        let before = state.contacts.len();
        let mut changed = false;
        state
            .contacts
            .retain(|name, contact| underlay.peers.get(name).is_some_and(|peer| peer.frames.ip() == contact.address));
        for place in places {
            let Some(peer) = underlay.peers.get(&*place.node) else { continue };
            let fresh = Contact {
                address: peer.frames.ip(),
                is_ours: peer.tunnel.is_some(),
                bytes,
                way: Way::Untried,
                tries: 0,
                due: Some(now + FIRST),
                traffic: Traffic::default(),
                agreed: now,
            };
            match state.contacts.get_mut(&*place.node) {
                Some(known) if known.bytes >= bytes => {}
                Some(known) => (*known, changed) = (Contact { way: known.way, ..fresh }, true),
                None => changed = state.contacts.insert(place.node.to_string(), fresh).is_none(),
            }
        }
        if changed || before != state.contacts.len() {
            self.news.notify_one();
        }
    }

    /// What does not get through, in words; `None`: nothing of that kind is known.
    pub(super) fn describe(&self) -> Option<String> {
        let state = self.state.lock();
        let sayings: Vec<String> = state.contacts.iter().filter_map(|(name, contact)| contact.saying(name)).collect();
        let more = sayings.len().saturating_sub(NAMED_MAX);
        let rest = (more > 0).then(|| format!("and {more} more like these"));
        let words: Vec<String> = sayings.into_iter().take(NAMED_MAX).chain(rest).collect();
        (!words.is_empty()).then(|| words.join("; "))
    }

    /// Has those tried to whom something was sent since the last time, and who seem not to have got it: nothing has come from
    /// them, or only calls for new keys.
    fn compare(&self, now: Mono, counted: &BTreeMap<IpAddr, Traffic>) {
        for contact in self.state.lock().contacts.values_mut() {
            let Some(traffic) = counted.get(&contact.address).copied() else { continue };
            let before = std::mem::replace(&mut contact.traffic, traffic);
            if traffic.agreed != before.agreed {
                contact.agreed = now;
            }
            let is_silent = traffic.received == before.received || now.since(contact.agreed) > KEYS_LAST;
            if traffic.sent > before.sent && is_silent {
                contact.due = contact.due.or(Some(now));
            }
        }
    }

    /// Whether there is anybody whose traffic is counted.
    fn has_counted(&self) -> bool {
        self.state.lock().contacts.values().any(|contact| contact.is_ours)
    }

    /// Who is to be tried next, and when.
    fn next(&self) -> Option<(Mono, String, Contact)> {
        let state = self.state.lock();
        let due = state.contacts.iter().filter_map(|(name, contact)| Some((contact.due?, name, contact)));
        due.min_by_key(|(due, ..)| *due).map(|(due, name, contact)| (due, name.clone(), contact.clone()))
    }

    /// Takes note of how a try went; tells of it if that changes what is to be said.
    fn tried(&self, now: Mono, name: &str, tried: &Contact, way: Way) {
        let mut state = self.state.lock();
        let Some(contact) = state.contacts.get_mut(name).filter(|known| known.address == tried.address) else { return };
        let before = contact.saying(name);
        contact.tries = if way == Way::Open { 0 } else { contact.tries + 1 };
        if way == Way::Open || contact.tries >= TRIES {
            contact.way = way;
        }
        if contact.bytes == tried.bytes {
            contact.due = (way != Way::Open).then_some(now + if contact.tries < TRIES { FIRST } else { AGAIN });
        }
        let watcher = if contact.saying(name) == before { None } else { state.watcher.clone() };
        drop(state);
        if let Some(watcher) = watcher {
            watcher.changed();
        }
    }
}

impl Contact {
    fn saying(&self, name: &str) -> Option<String> {
        match self.way {
            Way::Untried | Way::Open => None,
            Way::Narrow(bytes) => Some(format!("packets of {bytes} bytes are lost on the way to {name}")),
            Way::Shut if self.is_ours => Some(format!("nothing gets through to {name}")),
            Way::Shut => None,
        }
    }
}

/// It must not keep `node`: a driver that is dropped gives up the ports of its networks' services.
async fn run(paths: Weak<Paths>, node: Weak<NodeNet>, world: World) {
    let mut questions: u16 = 0;
    let mut look = world.now() + LOOK;
    while let Some(these) = paths.upgrade() {
        let now = world.now();
        if now >= look {
            look = now + LOOK;
            let Some(node) = node.upgrade() else { return };
            match off_thread("count traffic", move || Ok(node.traffic()?)).await {
                Ok(counted) => these.compare(now, &counted),
                Err(error) => tracing::debug!(%error, "the traffic with other hosts cannot be counted"),
            }
        }
        let next = these.next();
        let Some((_, name, contact)) = next.as_ref().filter(|(due, ..)| *due <= now) else {
            let looks = these.has_counted().then_some(look);
            let wake = next.iter().map(|(due, ..)| *due).chain(looks).min();
            match wake {
                Some(wake) => drop(world.timeout(wake.since(now), these.news.notified()).await),
                None => these.news.notified().await,
            }
            continue;
        };
        questions = questions.wrapping_add(1);
        let (address, bytes) = (contact.address, contact.bytes);
        let asked = off_thread("ask for an echo", move || Ok(way(address, bytes, questions))).await;
        these.tried(world.now(), name, contact, asked.unwrap_or(Way::Shut));
    }
}

fn way(address: IpAddr, bytes: u16, id: u16) -> Way {
    // What this host cannot send does not get through either.
    let passes = |bytes| node_net::answers(address, bytes, id).unwrap_or(false);
    match () {
        () if passes(bytes) => Way::Open,
        () if passes(SMALL) => Way::Narrow(bytes),
        () => Way::Shut,
    }
}

#[cfg(test)]
mod tests {
    use driver::{Beyond, NetworkSpec, Place, Underlay, across};

    use super::*;

    fn network(mtu: u16, hosts: &[&str]) -> NetworkState {
        let place = |(number, host): (usize, &&str)| {
            let place = Place {
                port: format!("00000000-0000-4000-8000-{number:012}").parse().unwrap(),
                node: (*host).into(),
                mac: [2; 6],
                addresses: Vec::new(),
                host_name: String::new(),
                domain: String::new(),
                project: String::new(),
            };
            (place.port, Arc::new(place))
        };
        let endpoint = "192.0.2.7:5011".parse().unwrap();
        let tunnel = Some(across::Tunnel { key: "k".into(), endpoint });
        let peer = across::Peer { frames: "[fd00::7]:5010".parse().unwrap(), tunnel };
        let peers = hosts.iter().map(|host| ((*host).to_owned(), peer.clone())).collect();
        let beyond = Beyond {
            underlay: Arc::new(Underlay { peers, ..Underlay::default() }),
            places: Some(Arc::new(hosts.iter().enumerate().map(place).collect())),
            ..Beyond::default()
        };
        let plain = crate::tests_support::network(&crate::tests_support::spec().nics[0]);
        let spec = NetworkSpec { mtu, ..(*plain.spec).clone() };
        NetworkState { spec: Arc::new(spec), beyond, ..plain }
    }

    fn try_all(paths: &Paths, way: impl Fn(&str) -> Way) {
        for _ in 0..TRIES {
            let hosts = paths.state.lock().contacts.clone();
            hosts.iter().for_each(|(name, contact)| paths.tried(Mono::START, name, contact, way(name)));
        }
    }

    #[test]
    fn what_is_lost_between_hosts_is_said_until_it_passes() {
        let paths = Paths::default();
        paths.note(Mono::START, &network(1350, &["n2", "n3", "n4"]));
        assert_eq!((paths.describe(), paths.next().is_some()), (None, true));
        let lost = |name: &str| match name {
            "n2" => Way::Open,
            "n3" => Way::Narrow(1420),
            _ => Way::Shut,
        };
        try_all(&paths, lost);
        let said = "packets of 1420 bytes are lost on the way to n3; nothing gets through to n4";
        assert_eq!(paths.describe().as_deref(), Some(said));
        try_all(&paths, |_| Way::Open);
        assert_eq!(
            (paths.describe(), paths.next().is_none()),
            (None, true),
            "all is well, and nothing is asked any more"
        );
        paths.note(Mono::START, &network(8850, &["n2", "n3", "n4"]));
        assert!(paths.next().is_some(), "larger packets go there now");
    }

    #[test]
    fn a_host_from_which_nothing_comes_back_is_tried_again() {
        let paths = Paths::default();
        paths.note(Mono::START, &network(1350, &["n2"]));
        try_all(&paths, |_| Way::Open);
        let count = |seconds, agreed, sent, received| {
            let traffic = Traffic { received, sent, agreed };
            let now = Mono::START + Duration::from_secs(seconds);
            paths.compare(now, &[("fd00::7".parse().unwrap(), traffic)].into());
            let is_tried = paths.next().is_some();
            try_all(&paths, |_| Way::Open);
            is_tried
        };
        let counted = [count(30, 7, 10, 10), count(60, 7, 10, 10), count(90, 7, 20, 11), count(120, 7, 30, 11)];
        assert_eq!(counted, [false, false, false, true]);
        // It calls for new keys, and does not hear the answers.
        assert_eq!([count(200, 7, 40, 12), count(230, 7, 50, 13), count(260, 8, 60, 14)], [false, true, false]);
        assert!(!count(600, 8, 60, 14), "nothing was sent");
    }

    #[test]
    fn many_hosts_that_are_not_reached_are_counted() {
        let paths = Paths::default();
        let names: Vec<String> = (10..30).map(|number| format!("n{number}")).collect();
        paths.note(Mono::START, &network(1350, &names.iter().map(String::as_str).collect::<Vec<_>>()));
        try_all(&paths, |_| Way::Shut);
        assert!(paths.describe().is_some_and(|words| words.ends_with("to n14; and 15 more like these")));
    }
}
