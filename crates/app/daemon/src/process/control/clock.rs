//! Resumes the clock guard of a control process, saves its state, and applies `mainstay clock confirm`.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use world::clock_guard::{ClockGuard, ClockState};
use world::{Mono, World};

use crate::home::Home;
use crate::home::clock::{self, SavedClock};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// After a boot, the guard's expected time is behind by up to this much, besides the time without power.
const SAVE_INTERVAL: Duration = Duration::from_secs(600);

/// The guard of this process.
pub(super) struct ProcessClock {
    pub(super) guard: ClockGuard,
    /// Whether the home had no earlier time to compare with.
    pub(super) is_new: bool,
    /// Dropping it ends the thread.
    _running: Sender<()>,
}

/// `log_dir` must not have been written by this process yet.
pub(super) fn start(world: &World, home: &Home, name: &str, log_dir: &Path) -> std::io::Result<ProcessClock> {
    let file = clock::file_of(home, name);
    let saved =
        SavedClock::read(&file).or_else(|| clock::read_newest(home)).or_else(|| clock::infer_from_logs(world, log_dir));
    let guard = saved.as_ref().map_or_else(|| ClockGuard::new(world), |saved| saved.resume(world));
    let mut writer = StateWriter {
        world: world.clone(),
        home: home.clone(),
        file,
        guard: guard.clone(),
        confirmation: saved.as_ref().map_or(0, |saved| saved.confirmation),
        saved: ClockState::default(),
        next_save: Mono::START,
    };
    writer.check();
    let (running, ended) = channel();
    // A thread, because a save waits for the disk.
    std::thread::Builder::new().name("clock guard".to_owned()).spawn(move || {
        while writer.wait(&ended) {
            writer.check();
        }
    })?;
    Ok(ProcessClock { guard, is_new: saved.is_none(), _running: running })
}

struct StateWriter {
    world: World,
    home: Home,
    file: PathBuf,
    guard: ClockGuard,
    confirmation: u64,
    saved: ClockState,
    next_save: Mono,
}

impl StateWriter {
    /// Waits for the next check. Returns whether the process still runs.
    fn wait(&self, ended: &Receiver<()>) -> bool {
        let began = self.world.now();
        let before = SavedClock::new(self.guard.state(), self.confirmation);
        let is_running = ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout);
        // The monotonic clock stands still while the host is suspended, which would look like a jump.
        if before.age().is_some_and(|age| age > self.world.now().since(began) + CHECK_INTERVAL) {
            self.guard.replace(before.resume(&self.world).state());
        }
        is_running
    }

    fn check(&mut self) {
        if let Some(new) = clock::read_confirmation(&self.home).filter(|it| it.confirmation != self.confirmation) {
            tracing::info!("an operator has confirmed the clock");
            // The clock may have jumped again since the command.
            let confirmed = new.resume(&self.world).state();
            self.guard.replace(confirmed);
            self.confirmation = new.confirmation;
            self.next_save = Mono::START;
        }
        let state = self.guard.state();
        if state.has_changed_since(&self.saved) {
            if let Some((_, problem)) = operator::clock::find_problem(&state) {
                tracing::warn!(problem, "this host's clock is unconfirmed");
            }
        } else if self.world.now() < self.next_save {
            return;
        }
        if let Err(error) = SavedClock::new(state, self.confirmation).write(&self.file) {
            tracing::warn!(
                error = format!("{error:#}"),
                "cannot save the confirmed time; after a boot, expiry waits longer"
            );
        }
        self.saved = state;
        self.next_save = self.world.now() + SAVE_INTERVAL;
    }
}
