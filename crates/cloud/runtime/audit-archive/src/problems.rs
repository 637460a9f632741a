//! Conditions that need an operator, for `mainstay status`.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use world::{Mono, World};

/// A condition is reported once it has lasted this long. Shorter ones are normal when a process restarts.
const GRACE: Duration = Duration::from_secs(10);

/// The part of the archive that a problem concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Topic {
    Chain,
    Disk,
    MissingBlocks,
    /// The replica of the process with this identity.
    Replica(String),
    Export(&'static str),
    Verification,
}

pub(crate) struct Problems {
    world: World,
    /// Each with the time of its first occurrence.
    current: Mutex<BTreeMap<Topic, (Mono, String)>>,
}

impl Problems {
    pub(crate) fn new(world: &World) -> Problems {
        Problems { world: world.clone(), current: Mutex::default() }
    }

    /// Sets or clears the problem of a topic.
    pub(crate) fn set(&self, topic: Topic, problem: Option<String>) {
        let mut current = self.current.lock();
        let since = current.remove(&topic).map_or_else(|| self.world.now(), |(since, _)| since);
        if let Some(problem) = problem {
            current.insert(topic, (since, problem));
        }
    }

    pub(crate) fn has(&self, topic: &Topic) -> bool {
        self.current.lock().contains_key(topic)
    }

    /// How long the problem of a topic has lasted.
    pub(crate) fn age(&self, topic: &Topic) -> Duration {
        self.current.lock().get(topic).map_or(Duration::ZERO, |(since, _)| self.world.now() - *since)
    }

    pub(crate) fn topics(&self) -> Vec<Topic> {
        self.current.lock().keys().cloned().collect()
    }

    pub(crate) fn lasting(&self) -> Vec<String> {
        let (current, now) = (self.current.lock(), self.world.now());
        let lasting =
            current.iter().filter(|(topic, (since, _))| **topic == Topic::Verification || now - *since >= GRACE);
        lasting.map(|(_, (_, problem))| problem.clone()).collect()
    }
}
