//! The load of a node and its guests over the last hour and day.
//!
//! A point needs two readings of one process that are close in time; everything else is a gap. The history has a clock of
//! its own, which never goes back. It follows the monotonic clock, and also jumps when the wall clock jumps ahead, since
//! the monotonic clock stops while a host is suspended.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use driver::GuestId;
use node_spec::message::{bytes, id};
use proto::agent::state::v1::{SavedLoadHistory, SavedLoadTrack};
use proto::agent::v1::{LoadHistory, LoadPeriod, LoadPoint};
use world::{Mono, Wall};

use super::reading::{Point, Reading, Size};
use super::ring::{Ring, Window};

const INTERVAL_SECONDS: u64 = 15;
/// The time between periodic readings.
pub(super) const INTERVAL: Duration = Duration::from_secs(INTERVAL_SECONDS);
/// A periodic reading is ignored this soon after another one: its time is only accurate to a second.
pub(super) const INTERVAL_MIN: Duration = Duration::from_secs(5);
/// Readings that are further apart give no point, and an older point is not current.
const INTERVAL_SECONDS_MAX: u64 = 3 * INTERVAL_SECONDS;
const MICROS_PER_SECOND: u64 = 1_000_000;

/// The owner of a track.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    Node,
    Guest(GuestId),
}

/// The history of one subject. Its 528 points take 7,392 bytes.
#[derive(Default)]
struct Track {
    size: Size,
    hour: Ring<INTERVAL_SECONDS, 240>,
    day: Ring<300, 288>,
    /// The previous reading, and its time.
    baseline: Option<(u64, Reading)>,
    /// The point that ends at the baseline.
    latest: Option<Point>,
}

impl Track {
    fn add(&mut self, now: u64, reading: Reading) {
        self.latest = None;
        if let Some((from, earlier)) = self.recent_baseline(now)
            && let Some(point) = reading.load_since(&earlier)
        {
            self.hour.add(from, now, &point);
            self.day.add(from, now, &point);
            self.latest = Some(point);
        }
        (self.size, self.baseline) = (reading.size, Some((now, reading)));
    }

    fn recent_baseline(&self, now: u64) -> Option<(u64, Reading)> {
        self.baseline.filter(|(at, _)| now.saturating_sub(*at) <= INTERVAL_SECONDS_MAX)
    }
}

/// The tracks of a node and its guests.
pub(super) struct History {
    clock_us: u64,
    /// The host's clocks when `clock_us` was set.
    mono: Mono,
    wall: Wall,
    /// Boxed, because the map's nodes are often half empty.
    tracks: BTreeMap<Subject, Box<Track>>,
}

impl History {
    /// The clock starts at `wall`, so that intervals begin at round times.
    pub(super) fn new(mono: Mono, wall: Wall) -> History {
        History { clock_us: wall.as_micros(), mono, wall, tracks: BTreeMap::new() }
    }

    /// Sets the present, to which the other methods refer.
    pub(super) fn advance(&mut self, mono: Mono, wall: Wall) {
        let elapsed = (mono.as_nanos() / 1000).saturating_sub(self.mono.as_nanos() / 1000);
        (self.clock_us, self.mono, self.wall) = (self.clock_us.saturating_add(elapsed), mono, wall);
    }

    fn now(&self) -> u64 {
        self.clock_us / MICROS_PER_SECOND
    }

    /// Adds a periodic reading.
    pub(super) fn record(&mut self, subject: Subject, reading: Reading) {
        let now = self.now();
        let track = self.tracks.entry(subject).or_default();
        if track.baseline.is_none_or(|(_, earlier)| reading.taken.since(earlier.taken) >= INTERVAL_MIN) {
            track.add(now, reading);
        }
    }

    /// Adds the periodic readings of `guests`. One without a reading does not run.
    pub(super) fn record_guests(&mut self, guests: &[GuestId], readings: &BTreeMap<GuestId, Reading>) {
        for guest in guests {
            if let Some(reading) = readings.get(guest) {
                self.record(Subject::Guest(*guest), *reading);
            } else if let Some(track) = self.tracks.get_mut(&Subject::Guest(*guest)) {
                track.baseline = None;
            }
        }
    }

    /// Adds the point between two readings that were just taken, unless the subject has a current point by now.
    pub(super) fn record_pair(&mut self, subject: Subject, first: Reading, second: Reading) {
        if self.current(subject).is_none() {
            let now = self.now();
            let track = self.tracks.entry(subject).or_default();
            track.baseline = Some((now, first));
            track.add(now, second);
        }
    }

    /// Frees the tracks of all other guests.
    pub(super) fn retain_guests(&mut self, guests: &BTreeSet<GuestId>) {
        self.tracks.retain(|subject, _| match subject {
            Subject::Node => true,
            Subject::Guest(guest) => guests.contains(guest),
        });
    }

    /// Whether a guest has a recent point.
    pub(super) fn has_running_guest(&self) -> bool {
        self.tracks.keys().any(|subject| *subject != Subject::Node && self.current(*subject).is_some())
    }

    /// The newest point, if it is recent.
    pub(super) fn current(&self, subject: Subject) -> Option<Point> {
        let track = self.tracks.get(&subject)?;
        track.recent_baseline(self.now()).and(track.latest)
    }

    pub(super) fn read(&self, subject: Subject, period: LoadPeriod) -> LoadHistory {
        let Some(track) = self.tracks.get(&subject) else { return LoadHistory::default() };
        let window = match period {
            LoadPeriod::Unspecified => Window::default(),
            LoadPeriod::Hour => track.hour.window(self.now()),
            LoadPeriod::Day => track.day.window(self.now()),
        };
        LoadHistory {
            cpus: track.size.cpus,
            memory_bytes: track.size.memory_bytes,
            storage_bytes: track.size.storage_bytes,
            current: self.current(subject).map(to_wire),
            points: window.points.into_iter().map(to_wire).collect(),
            step_seconds: window.step_seconds as u32,
            age_seconds: window.age_seconds as u32,
        }
    }

    /// `None` if it has no point.
    pub(super) fn save(&self) -> Option<SavedLoadHistory> {
        let tracks = self.tracks.iter().map(|(subject, track)| SavedLoadTrack {
            guest: match subject {
                Subject::Node => Bytes::new(),
                Subject::Guest(guest) => bytes(guest.as_uuid()),
            },
            cpus: track.size.cpus,
            memory_bytes: track.size.memory_bytes,
            storage_bytes: track.size.storage_bytes,
            rings: vec![track.hour.save(), track.day.save()],
        });
        let tracks: Vec<_> = tracks.filter(|track| track.rings.iter().any(|ring| !ring.points.is_empty())).collect();
        let saved = SavedLoadHistory { clock_us: self.clock_us, wall_us: self.wall.as_micros(), tracks };
        (!saved.tracks.is_empty()).then_some(saved)
    }

    /// Replaces the content with that of an earlier process. Only the wall clock knows the time between the two.
    pub(super) fn restore(&mut self, saved: &SavedLoadHistory) {
        self.clock_us = saved.clock_us.saturating_add(self.wall.as_micros().saturating_sub(saved.wall_us));
        let now = self.now();
        let tracks = saved.tracks.iter().filter_map(|saved| {
            let is_node = saved.guest.is_empty();
            let subject =
                if is_node { Subject::Node } else { Subject::Guest(GuestId::from_uuid(id(&saved.guest).ok()?)) };
            let size = Size { cpus: saved.cpus, memory_bytes: saved.memory_bytes, storage_bytes: saved.storage_bytes };
            let (hour, day) = (Ring::restore(&saved.rings, now), Ring::restore(&saved.rings, now));
            Some((subject, Box::new(Track { size, hour, day, baseline: None, latest: None })))
        });
        self.tracks = tracks.collect();
    }
}

fn to_wire(point: Point) -> LoadPoint {
    let [cpu_percent, memory_used_bytes, read_rate, write_rate, receive_rate, transmit_rate, storage_used_bytes] =
        point;
    LoadPoint { cpu_percent, memory_used_bytes, read_rate, write_rate, receive_rate, transmit_rate, storage_used_bytes }
}
