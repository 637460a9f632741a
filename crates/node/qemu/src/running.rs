//! A running QEMU that the agent manages: its process, its monitor, and where its end is reported.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use driver::known_bugs::Version;
use driver::{Failure, FailureCode, ObservedState, Run, StopCause};
use tokio::sync::watch;
use world::World;

use crate::commands::{
    ChardevAdd, ChardevBackend, ChardevRemove, Command, Cont, QueryChardev, QueryStatus, QueryVersion, Quit, RunState,
    Stop, SystemPowerdown,
};
use crate::console::Console;
use crate::error::{Context, Result, io_error};
use crate::monitor::{CommandError, Monitor, RunEnd};
use crate::process::{Exit, Process};
use crate::qmp::Shutdown;
use crate::tail::{console_log, qemu_log};
use crate::{failed, refused};

/// The timeout of a QMP command; commands answer in milliseconds unless the node is overloaded.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long QEMU may take to exit after `quit`, while it flushes the disk.
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a killed process may take to exit: one blocked on its disk exits when the I/O completes.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);
/// A guest that is still booting ignores the power button, so it is pressed again.
const PRESS_AGAIN: Duration = Duration::from_secs(5);

/// The id of an unused character device, which marks a stalled guest that was also paused by command.
const PAUSED_MARKER: &str = "held"; // Named for compatibility.

/// Where the end of the guest is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// To the caller that starts it, as an error.
    Starting,
    /// To the watcher.
    Up,
    /// To the caller that stops it.
    Stopping,
    /// It has already ended.
    Over,
}

/// A guest that runs, or did until a moment ago.
pub struct Running {
    /// The run in its marker.
    pub run: Run,
    /// Its QMP connection.
    pub monitor: Monitor,
    /// Its serial output.
    pub console: Console,
    /// The clock and tasks.
    pub world: World,
    /// Why the guest has ended, if its QEMU was told to exit because of that.
    end_cause: std::sync::OnceLock<StopCause>,
    /// A cancelled migration has not ended, so the process cannot begin another.
    pub has_hung_migration: AtomicBool,
    version: std::sync::OnceLock<Version>,
    /// Held while volumes and NICs are hot-plugged or unplugged.
    pub plugging: tokio::sync::Mutex<()>,
    pub(crate) activity: crate::activity::Activity,
    /// Its access to the files of local volumes; unset: QEMU's defaults.
    pub disk_io: std::sync::OnceLock<crate::DiskIo>,
    /// Held while a query for its counters is unanswered.
    pub(crate) measuring: Arc<tokio::sync::Mutex<()>>,
    pub(crate) dir: PathBuf,
    pub(crate) process: Process,
    phase: parking_lot::Mutex<Phase>,
    over: watch::Receiver<Option<StopCause>>,
}

impl Running {
    /// Adopts a guest's process. `ended` is called once when the process exits, with its phase at that time, unless
    /// this handle was dropped before.
    pub fn attach(
        world: &World,
        dir: &Path,
        process: Process,
        run: Run,
        phase: Phase,
        out_of_memory: impl Fn() -> bool + Send + 'static,
        ended: impl FnOnce(&Arc<Running>, Phase, StopCause) + Send + 'static,
    ) -> Result<Arc<Running>> {
        let (console, log) = (console_log(dir), qemu_log(dir));
        let follow = |error: std::io::Error| io_error("cannot follow the guest's console", &error);
        // Only runs that an earlier release started have a pipe for the console.
        let piped = console.has_pipe().then(|| console.follow(world)).transpose().map_err(follow)?;
        let log_follower = log.follow(world).map_err(follow)?;
        let (monitor, served) = Monitor::new(world, dir.join("monitor"), process.clone());
        let (end_sender, over) = watch::channel(None);
        let running = Arc::new(Running {
            run,
            monitor,
            console: Console::new(console),
            world: world.clone(),
            end_cause: <_>::default(),
            has_hung_migration: AtomicBool::new(false),
            version: <_>::default(),
            plugging: tokio::sync::Mutex::default(),
            activity: <_>::default(),
            disk_io: <_>::default(),
            measuring: Arc::default(),
            dir: dir.to_owned(),
            process,
            phase: parking_lot::Mutex::new(phase),
            over,
        });
        running.finish_interrupted_resume();
        let weak = Arc::downgrade(&running);
        world.spawn("guest", async move {
            // This agent does not manage the guest any more: another process may, so nothing is changed.
            let Some(ending) = served.await else { return };
            if let Some(follower) = piped {
                follower.finish().await;
            }
            log_follower.finish().await;
            let Some(running) = weak.upgrade() else { return };
            let cause = match running.end_cause.get() {
                Some(known) => known.clone(),
                None => cause(ending, out_of_memory(), log.last_line()),
            };
            let before = std::mem::replace(&mut *running.phase.lock(), Phase::Over);
            ended(&running, before, cause.clone());
            end_sender.send_replace(Some(cause));
        });
        Ok(running)
    }

    /// Runs a command with the default timeout.
    pub async fn execute<C: Command>(&self, command: C) -> Result<C::Reply, CommandError> {
        self.monitor.execute(command, COMMAND_TIMEOUT).await
    }

    /// The same for a command that passes a descriptor to QEMU.
    pub async fn pass<C: Command>(&self, command: C, fd: impl Into<OwnedFd>) -> Result<C::Reply, CommandError> {
        self.monitor.send(command, Some(fd.into()), COMMAND_TIMEOUT).await
    }

    /// The version of this process, which may differ from the installed one.
    pub async fn version(&self) -> Result<Version, CommandError> {
        if let Some(version) = self.known_version() {
            return Ok(version);
        }
        let reported = self.execute(QueryVersion).await?.qemu;
        Ok(*self.version.get_or_init(|| Version(reported.major, reported.minor, reported.micro)))
    }

    /// The same, if it has been queried.
    pub fn known_version(&self) -> Option<Version> {
        self.version.get().copied()
    }

    /// The state of the guest's vCPUs.
    pub async fn state(&self) -> Result<RunState, CommandError> {
        Ok(self.execute(QueryStatus).await?.status)
    }

    /// Pauses or resumes the guest's vCPUs.
    pub async fn pause(&self, paused: bool) -> Result<()> {
        let cannot =
            |command| move |error| crate::qmp_error(&format!("cannot {command} the guest"), error).into_retryable();
        if !paused {
            // It exists only if the guest was paused while it was stalled.
            let _may_not_be_there = self.execute(ChardevRemove { id: PAUSED_MARKER }).await;
            return self.resume().await.map_err(cannot(Cont::NAME));
        }
        self.execute(Stop).await.map_err(cannot(Stop::NAME))?;
        if self.state().await.map_err(cannot(QueryStatus::NAME))?.is_stalled() && !self.has_pause_marker().await? {
            let marker = ChardevAdd { id: PAUSED_MARKER, backend: ChardevBackend::Null {} };
            self.execute(marker).await.map_err(cannot(ChardevAdd::NAME))?;
        }
        Ok(())
    }

    /// Whether a stalled guest was also paused by command.
    pub async fn has_pause_marker(&self) -> Result<bool> {
        let all = self.execute(QueryChardev).await;
        let all = all.map_err(|error| crate::qmp_error("cannot query the guest", error).into_retryable())?;
        Ok(all.iter().any(|one| one.label == PAUSED_MARKER))
    }

    /// The id of its process. Another process may have it once this one [is over](Running::is_over).
    pub fn pid(&self) -> u32 {
        self.process.pid
    }

    /// Shuts down QEMU's TCP connections to these peers, and returns their number. Unlike QMP's `yank`, this also works
    /// while such a connection blocks the monitor.
    pub fn disconnect(&self, peers: &[std::net::SocketAddr]) -> std::io::Result<usize> {
        self.process.disconnect(peers)
    }

    /// Whether the process has ended.
    pub fn is_over(&self) -> bool {
        *self.phase.lock() == Phase::Over
    }

    /// Waits until QEMU answers, which means that it has accepted its whole configuration.
    pub async fn wait_until_up(&self) -> Result<()> {
        let answer = self.monitor.execute(QueryStatus, Duration::from_secs(60)).await;
        if answer.is_ok() {
            let mut phase = self.phase.lock();
            if matches!(*phase, Phase::Starting | Phase::Up) {
                *phase = Phase::Up;
                return Ok(());
            }
        }
        if let Err(error @ (CommandError::TimedOut | CommandError::Refused(_) | CommandError::BadReply(_))) = answer {
            self.kill().await?;
            return Err(failed!(HypervisorStartFailed, "QEMU did not start: {error}"));
        }
        let text = match self.ended(KILL_TIMEOUT).await {
            Some(StopCause::Died(failure)) => failure.to_string(),
            Some(StopCause::PoweredOff) => "it ended at once".to_owned(),
            None => "it closed its monitor".to_owned(),
        };
        Err(refused!(HypervisorStartFailed, "QEMU did not start: {text}"))
    }

    /// The guest's power state.
    pub async fn observe(&self) -> ObservedState {
        match self.monitor.execute(QueryStatus, Duration::from_secs(3)).await {
            // A guest that has powered off exits in a moment, a stalled one was not paused by command, and one started
            // paused resumes soon. Each case is reported separately.
            Ok(status) if matches!(status.status, RunState::Shutdown | RunState::Prelaunch) => {
                ObservedState::Running(self.run)
            }
            Ok(status) if status.status.is_stalled() && self.has_pause_marker().await != Ok(true) => {
                ObservedState::Running(self.run)
            }
            Ok(status) if !status.running => ObservedState::Paused(self.run),
            // An unresponsive monitor reveals nothing about the guest, and its process exists.
            Ok(_) | Err(CommandError::TimedOut | CommandError::Refused(_) | CommandError::BadReply(_)) => {
                ObservedState::Running(self.run)
            }
            Err(CommandError::Gone) if self.is_over() => ObservedState::Stopped,
            Err(CommandError::Gone) => ObservedState::Running(self.run),
        }
    }

    /// Stops the guest: tries an ACPI shutdown for as long as `graceful` allows, then `quit`, then SIGKILL.
    pub async fn stop(&self, graceful: Option<Duration>) -> Result<()> {
        {
            let mut phase = self.phase.lock();
            if *phase == Phase::Over {
                return Ok(());
            }
            *phase = Phase::Stopping;
        }
        if let Some(bound) = graceful {
            let deadline = self.world.now() + bound;
            // A paused guest cannot handle the power button.
            let _it_may_have_ended = self.world.timeout(COMMAND_TIMEOUT.min(bound), self.resume()).await;
            while self.world.now() < deadline {
                let _it_may_have_ended = self.monitor.execute(SystemPowerdown, COMMAND_TIMEOUT.min(bound)).await;
                let left = deadline.since(self.world.now());
                if self.ended(left.min(PRESS_AGAIN)).await.is_some() {
                    return Ok(());
                }
            }
        }
        let _best_effort = self.console.pull(&self.monitor).await;
        let _it_may_have_ended = self.monitor.execute(Quit, QUIT_TIMEOUT).await;
        if self.ended(QUIT_TIMEOUT).await.is_some() {
            return Ok(());
        }
        let killed = self.kill().await;
        if killed.is_err() {
            // No caller waits for its end any more: report it as an event.
            let mut phase = self.phase.lock();
            if *phase == Phase::Stopping {
                *phase = Phase::Up;
            }
        }
        killed
    }

    /// Ends a graceful [`Running::stop`] at once. Without one, it does nothing.
    pub async fn end_shutdown(&self) {
        if *self.phase.lock() == Phase::Stopping {
            let _reported_by_the_first_stop = self.stop(None).await;
        }
    }

    /// Ends the process of a guest whose vCPUs have stopped for good, and reports `cause` as its end.
    pub async fn quit(&self, cause: StopCause) {
        let _best_effort = self.console.pull(&self.monitor).await;
        self.end_cause.get_or_init(|| cause);
        let _it_may_have_ended = self.execute(Quit).await;
    }

    async fn kill(&self) -> Result<()> {
        self.process.kill().context("cannot kill the guest's process")?;
        match self.ended(KILL_TIMEOUT).await {
            Some(_) => Ok(()),
            None => Err(failed!("the guest's process does not end although it was killed: it may wait for its disk")),
        }
    }

    /// Waits until the process has exited and that was reported.
    pub async fn ended(&self, timeout: Duration) -> Option<StopCause> {
        let mut over = self.over.clone();
        let reported = async { over.wait_for(Option::is_some).await.ok().and_then(|cause| cause.clone()) };
        self.world.timeout(timeout, reported).await.ok().flatten()
    }
}

/// The human-readable cause of an exit.
fn cause(ending: RunEnd, out_of_memory: bool, last_line: Option<String>) -> StopCause {
    let has_panicked = matches!(ending.shutdown, Some(Shutdown::Panic));
    let code = if has_panicked { FailureCode::GuestPanicked } else { FailureCode::GuestProcessEnded };
    let text = match (ending.shutdown, ending.exit) {
        (Some(Shutdown::Guest), _) => return StopCause::PoweredOff,
        // An exit with code 0 and without a known reason was seen too late to learn more.
        (None, Exit::Code(0)) => return StopCause::PoweredOff,
        (Some(Shutdown::Panic), _) => "the guest's kernel panicked".to_owned(),
        (Some(Shutdown::Host(reason)), _) => format!("its QEMU was ended from outside ({reason})"),
        (None, Exit::Signal(9)) if out_of_memory => {
            "its QEMU process took more memory than its limit and was killed".to_owned()
        }
        (None, Exit::Signal(signal)) => format!("its QEMU process was killed by signal {signal}"),
        (None, Exit::Code(code)) => format!("its QEMU process failed with exit code {code}"),
        (None, Exit::Unknown) => "its QEMU process has ended; the exit status is unknown".to_owned(),
    };
    let text = match last_line {
        Some(line) => format!("{text}: {line}"),
        None => text,
    };
    StopCause::Died(Failure::new(code, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_cause_describes_the_exit() {
        let check = |shutdown: Option<Shutdown>, exit, line: Option<&str>, wanted: Result<(), &str>| {
            let has_panicked = matches!(shutdown, Some(Shutdown::Panic));
            let code = if has_panicked { FailureCode::GuestPanicked } else { FailureCode::GuestProcessEnded };
            let found = cause(RunEnd { exit, shutdown }, false, line.map(str::to_owned));
            assert_eq!(
                found,
                wanted.map_or_else(|text| StopCause::Died(Failure::new(code, text)), |()| StopCause::PoweredOff)
            );
        };
        check(Some(Shutdown::Guest), Exit::Unknown, Some("a warning"), Ok(()));
        check(None, Exit::Code(0), None, Ok(()));
        check(None, Exit::Signal(9), None, Err("its QEMU process was killed by signal 9"));
        check(None, Exit::Code(1), Some("qemu: no"), Err("its QEMU process failed with exit code 1: qemu: no"));
        check(
            Some(Shutdown::Host("host-signal".into())),
            Exit::Code(0),
            None,
            Err("its QEMU was ended from outside (host-signal)"),
        );
    }
}
