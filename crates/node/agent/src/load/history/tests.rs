//! Rates, and the events that must leave gaps instead of spikes.

use driver::Run;
use driver::stats::{DiskStats, GuestStats};
use world::ids::uuid::Uuid;

use super::*;

const GUEST: GuestId = GuestId::from_uuid(Uuid::from_u128(7));
const SUBJECT: Subject = Subject::Guest(GUEST);
const SIZE: Size = Size { cpus: 2, memory_bytes: 1024, storage_bytes: 0 };
/// The start of a slot in both rings, in seconds.
const START: u64 = 3_000_000;

/// A host with one guest, whose counters rise at constant rates.
struct Host {
    history: History,
    mono_seconds: u64,
    wall_seconds: u64,
    run: u64,
    disks: Vec<&'static str>,
}

impl Host {
    /// The guest has one point.
    fn new() -> Host {
        let history = History::new(Mono::START, Wall::from_micros(START * MICROS_PER_SECOND));
        let mut host = Host { history, mono_seconds: 0, wall_seconds: START, run: 1, disks: vec!["root"] };
        host.history.record(SUBJECT, host.reading());
        host.measure(1);
        host
    }

    fn mono(&self) -> Mono {
        Mono::START + Duration::from_secs(self.mono_seconds)
    }

    fn wall(&self) -> Wall {
        Wall::from_micros(self.wall_seconds * MICROS_PER_SECOND)
    }

    fn wait(&mut self, seconds: u64) {
        self.mono_seconds += seconds;
        self.wall_seconds += seconds;
        self.history.advance(self.mono(), self.wall());
    }

    /// The guest uses one of its two vCPUs, and reads 100 bytes per second from each disk.
    fn reading(&self) -> Reading {
        let (uptime, read_bytes) = (Duration::from_secs(self.mono_seconds), 100 * self.mono_seconds);
        let disk = |name: &&str| DiskStats { name: (*name).to_owned(), read_bytes, ..DiskStats::default() };
        let stats = GuestStats {
            guest: GUEST,
            run: Run(self.run),
            uptime,
            cpu_time: uptime,
            vcpu_times: Vec::new(),
            resident_bytes: 5000,
            disks: self.disks.iter().map(disk).collect(),
            nics: Vec::new(),
            is_unresponsive: self.disks.is_empty(),
            has_config_drive: false,
        };
        Reading::of_guest(self.mono(), SIZE, &stats)
    }

    fn measure(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.wait(INTERVAL_SECONDS);
            self.history.record(SUBJECT, self.reading());
        }
    }

    /// One series of the last hour, with `-` for a gap.
    fn series(&self, value: fn(&LoadPoint) -> f32) -> String {
        let points = self.history.read(SUBJECT, LoadPeriod::Hour).points;
        points.iter().map(|point| value(point).to_string().replace("NaN", "-")).collect::<Vec<_>>().join(" ")
    }

    fn cpu(&self) -> String {
        self.series(|point| point.cpu_percent)
    }
}

#[test]
fn counters_become_rates_in_bounded_buffers() {
    let mut host = Host::new();
    host.measure(6000);
    for (period, len, step) in [(LoadPeriod::Hour, 240, 15), (LoadPeriod::Day, 288, 300)] {
        let read = host.history.read(SUBJECT, period);
        assert_eq!((read.points.len(), read.step_seconds, read.cpus), (len, step, 2));
        for point in read.points.iter().chain(&read.current) {
            assert_eq!((point.cpu_percent, point.memory_used_bytes, point.read_rate), (50.0, 1024.0, 100.0));
            assert!(point.receive_rate.is_nan() && point.storage_used_bytes.is_nan(), "{point:?}");
        }
    }
    let track: &Track = &host.history.tracks[&SUBJECT];
    assert!(size_of_val(track) + 7392 < 8000, "the manual states the bytes per guest");
    host.history.retain_guests(&BTreeSet::new());
    assert!(host.history.tracks.is_empty());
}

#[test]
fn changed_or_missing_disks_leave_a_gap_in_their_series() {
    let mut host = Host::new();
    for disks in [vec!["root", "volume"], vec!["root"], Vec::new(), vec!["root"]] {
        host.disks = disks;
        host.measure(2);
    }
    assert_eq!(host.series(|point| point.read_rate), "100 - 200 - 100 - - - 100");
    assert_eq!(host.cpu(), ["50"; 9].join(" "));
}

#[test]
fn restarted_or_stopped_guest_leaves_a_gap() {
    let mut host = Host::new();
    host.run += 1;
    host.measure(2);
    assert!(host.history.current(SUBJECT).is_some());
    host.wait(INTERVAL_SECONDS);
    host.history.record_guests(&[GUEST], &BTreeMap::new());
    assert!(host.history.current(SUBJECT).is_none());
    host.measure(2);
    assert_eq!(host.cpu(), "50 - 50 - - 50");
}

#[test]
fn jumps_of_the_wall_clock_displace_no_points() {
    let mut host = Host::new();
    host.wall_seconds -= 86_400;
    host.measure(1);
    host.wall_seconds += 4 * INTERVAL_SECONDS;
    host.measure(2);
    assert_eq!(host.cpu(), "50 50 50 50");
    host.wait(INTERVAL_SECONDS_MAX + 1);
    assert!(host.history.current(SUBJECT).is_none());
}

#[test]
fn first_point_needs_no_periodic_reading() {
    let mut host = Host::new();
    host.history.retain_guests(&BTreeSet::new());
    let first = host.reading();
    host.wait(1);
    host.history.record_pair(SUBJECT, first, host.reading());
    assert_eq!(host.cpu(), "50");
    host.measure(1);
    assert_eq!(host.cpu(), "50 50");
}

#[test]
fn restored_history_has_a_gap_for_the_downtime() {
    let mut host = Host::new();
    host.measure(1);
    let saved = host.history.save().unwrap();
    host.wait(INTERVAL_SECONDS);
    host.history = History::new(host.mono(), host.wall());
    assert!(host.history.save().is_none());
    host.history.restore(&saved);
    assert!(host.history.current(SUBJECT).is_none());
    host.measure(2);
    assert_eq!(host.cpu(), "50 50 - - 50");
    assert_eq!(host.history.read(SUBJECT, LoadPeriod::Day).points.len(), 1);
}
