//! Limits the entries for logins, sessions and refusals within one window, and counts the events beyond the limits.
//!
//! The first event of a kind gets its own entry at once, and its repetitions are counted. When a source has used its share,
//! its further events are counted together; when the shares are used up, so are those of all other sources. Successes, refusals
//! of authenticated clients and refusals of anonymous clients have separate shares, so that none can displace another.

use std::collections::BTreeMap;

use prost::Message;
use proto::audit::state::v1::{Actor, ActorType, Entry, Outcome};

/// The different events that get their own entries, per class and per source.
pub(crate) const EVENTS_MAX: usize = 200;
pub(crate) const EVENTS_PER_SOURCE_MAX: usize = 20;
/// The sources that are counted separately, per class.
pub(crate) const SOURCES_MAX: usize = 200;

/// The credential of an S3 request. These have their own share, since each request is a login.
pub const S3_SIGNATURE: &str = "S3 signature";

/// The events of one window.
#[derive(Default)]
pub(crate) struct Limiter {
    classes: [Class; 4],
}

#[derive(Default)]
struct Class {
    /// The repetitions of each event that has an entry, by its encoding without the request id.
    events: BTreeMap<Vec<u8>, Count>,
    /// By client address and, if it has authenticated, actor: the number of its events above, and the others.
    sources: BTreeMap<(String, String), (usize, Count)>,
    others: Count,
}

/// Counted events, as an entry with the fields that all of them share.
#[derive(Default)]
struct Count(Option<Entry>);

impl Count {
    fn add(&mut self, event: Entry) {
        let Some(sum) = &mut self.0 else {
            self.0 = Some(Entry { count: 1, ..event });
            return;
        };
        sum.count = sum.count.saturating_add(1);
        sum.request_id.clear();
        if sum.action != event.action {
            sum.action = "several requests".to_owned();
        }
        keep_if_equal(&mut sum.client, &event.client);
        keep_if_equal(&mut sum.reason, &event.reason);
        keep_if_equal(&mut sum.resources, &event.resources);
        let (actor, other) = (sum.actor.get_or_insert_default(), event.actor.unwrap_or_default());
        keep_if_equal(&mut actor.credential, &other.credential);
        keep_if_equal(&mut actor.project_id, &other.project_id);
        keep_if_equal(&mut actor.project_name, &other.project_name);
        if (&actor.id, &actor.name, &actor.domain) != (&other.id, &other.name, &other.domain) {
            *actor = Actor { r#type: actor.r#type, ..Actor::default() };
        }
    }
}

fn keep_if_equal<T: Default + PartialEq>(field: &mut T, other: &T) {
    if field != other {
        *field = T::default();
    }
}

impl Limiter {
    /// Returns `event` if it gets its own entry, and counts it otherwise.
    pub(crate) fn admit(&mut self, event: Entry) -> Option<Entry> {
        let actor = event.actor.as_ref().filter(|actor| actor.r#type() != ActorType::Unspecified);
        let class = match (event.outcome() == Outcome::Success, actor) {
            (true, Some(actor)) if actor.credential == S3_SIGNATURE => &mut self.classes[3],
            (true, _) => &mut self.classes[0],
            (false, Some(_)) => &mut self.classes[1],
            (false, None) => &mut self.classes[2],
        };
        let source = (event.client.clone(), actor.map(|actor| actor.id.clone()).unwrap_or_default());
        let encoding = Entry { request_id: String::new(), ..event.clone() }.encode_to_vec();
        if let Some(repetitions) = class.events.get_mut(&encoding) {
            repetitions.add(event);
            return None;
        }
        if class.sources.len() >= SOURCES_MAX && !class.sources.contains_key(&source) {
            class.others.add(event);
            return None;
        }
        let (admitted, excess) = class.sources.entry(source).or_default();
        if *admitted >= EVENTS_PER_SOURCE_MAX || class.events.len() >= EVENTS_MAX {
            excess.add(event);
            return None;
        }
        *admitted += 1;
        class.events.insert(encoding, Count::default());
        Some(event)
    }

    /// Ends the window, and returns the entries for its counted events.
    pub(crate) fn close(&mut self) -> Vec<Entry> {
        let counts = std::mem::take(&mut self.classes).into_iter().flat_map(|class| {
            let excess = class.sources.into_values().map(|(_, excess)| excess);
            class.events.into_values().chain(excess).chain([class.others])
        });
        counts.filter_map(|count| count.0).collect()
    }
}
