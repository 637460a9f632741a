//! The files in which control processes retain the states of their clock guards, and an operator confirms the time.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use world::clock_guard::{ClockGuard, ClockState, Downtime};
use world::{Wall, World};

use super::{Home, write_private};

const CONFIRMATION: &str = "clock.json";
const PROCESS_PREFIX: &str = "clock-";

/// The kernel's monotonic time, which all processes of one boot share.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Uptime {
    boot_id: String,
    seconds: f64,
}

impl Uptime {
    fn read() -> Option<Uptime> {
        let boot_id = fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned();
        let seconds = fs::read_to_string("/proc/uptime").ok()?.split(' ').next()?.parse().ok()?;
        Some(Uptime { boot_id, seconds })
    }

    fn elapsed(&self) -> Option<Duration> {
        let now = Uptime::read().filter(|now| now.boot_id == self.boot_id)?;
        Duration::try_from_secs_f64(now.seconds - self.seconds).ok()
    }
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "ClockState")]
struct StoredState {
    expected_ns: i128,
    offset_ns: i128,
    gap_ns: i128,
    steady_for: Duration,
    unconfirmed_for: Duration,
    settling_for: Duration,
    was_off: bool,
}

/// The content of a file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SavedClock {
    #[serde(with = "StoredState")]
    pub state: ClockState,
    /// The id of the confirmation that the state includes.
    pub confirmation: u64,
    uptime: Option<Uptime>,
}

impl SavedClock {
    pub fn new(state: ClockState, confirmation: u64) -> SavedClock {
        SavedClock { state, confirmation, uptime: Uptime::read() }
    }

    /// `None` if the file is missing or damaged.
    pub fn read(file: &Path) -> Option<SavedClock> {
        serde_json::from_slice(&fs::read(file).ok()?).ok()
    }

    pub fn write(&self, file: &Path) -> anyhow::Result<()> {
        write_private(file, &serde_json::to_vec(self)?)
    }

    /// The time since then, including any suspension of the host; `None` after a boot.
    pub fn age(&self) -> Option<Duration> {
        self.uptime.as_ref()?.elapsed()
    }

    pub fn resume(&self, world: &World) -> ClockGuard {
        ClockGuard::resume(world, self.state, self.age().map_or(Downtime::Unknown, Downtime::Measured))
    }
}

/// The file of the process `name`.
pub fn file_of(home: &Home, name: &str) -> PathBuf {
    home.path(format!("{PROCESS_PREFIX}{name}.json"))
}

/// The state that any process of the home has saved with the latest time, or a newer confirmation.
pub fn read_newest(home: &Home) -> Option<SavedClock> {
    let confirmation = read_confirmation(home);
    let files = fs::read_dir(home.path(""))
        .ok()?
        .flatten()
        .filter(|it| it.file_name().to_string_lossy().starts_with(PROCESS_PREFIX));
    let saved = files.filter_map(|file| SavedClock::read(&file.path()));
    let current = saved.filter(|saved| confirmation.as_ref().is_none_or(|it| it.confirmation == saved.confirmation));
    current.max_by_key(|saved| saved.state.expected_ns).or(confirmation)
}

/// Declares the present time as right, to all processes of the home.
pub fn confirm(world: &World, home: &Home) -> anyhow::Result<()> {
    SavedClock::new(ClockState::confirmed(world.wall()), u64::from_le_bytes(world.random()))
        .write(&home.path(CONFIRMATION))
}

pub fn read_confirmation(home: &Home) -> Option<SavedClock> {
    SavedClock::read(&home.path(CONFIRMATION))
}

/// A state for a process of a release without the guard: its host has been off since the last write to `log_dir`.
pub fn infer_from_logs(world: &World, log_dir: &Path) -> Option<SavedClock> {
    let newest =
        fs::read_dir(log_dir).ok()?.flatten().filter_map(|file| file.metadata().ok()?.modified().ok()).max()?;
    let written = Wall::default() + newest.duration_since(UNIX_EPOCH).ok()?;
    Some(SavedClock { state: ClockState::confirmed(written.earlier(world.wall())), confirmation: 0, uptime: None })
}
