//! A running guest that the agent manages: its process, its monitor, and where its end is reported.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use driver::{DriverError, ObservedState, Run, StopCause};
use serde_json::{Value, json};
use tokio::sync::watch;
use world::World;

use crate::care::IO_ERROR_STATUS;
use crate::console::Console;
use crate::layout::{GuestDir, io_error};
use crate::monitor::{CommandError, Monitor, RunEnd};
use crate::pools::PRELAUNCH;
use crate::process::{Exit, Process};
use crate::qmp::Shutdown;
use crate::start;

/// The timeout of a QMP command; commands answer in milliseconds unless the node is overloaded.
pub(crate) const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);
/// How long QEMU may take to exit after `quit`, while it flushes the disk.
const QUIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a killed process may take to exit: one blocked on its disk exits when the I/O completes.
const KILL_TIMEOUT: Duration = Duration::from_secs(20);
/// A guest that is still booting ignores the power button, so it is pressed again.
const PRESS_AGAIN: Duration = Duration::from_secs(5);

/// Where the end of the guest is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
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
pub(crate) struct Running {
    pub(crate) run: Run,
    pub(crate) monitor: Monitor,
    pub(crate) console: Console,
    pub(crate) world: World,
    /// The guest OS has powered off; its QEMU is about to exit.
    pub(crate) powered_off: AtomicBool,
    /// Held while volumes and NICs are hot-plugged or unplugged.
    pub(crate) plugging: tokio::sync::Mutex<()>,
    process: Process,
    phase: parking_lot::Mutex<Phase>,
    over: watch::Receiver<Option<StopCause>>,
}

impl Running {
    /// Adopts a guest's process. `ended` is called once when the process exits, with its phase at that time, unless
    /// this handle was dropped before.
    pub(crate) fn attach(
        world: &World,
        dir: &GuestDir,
        process: Process,
        run: Run,
        phase: Phase,
        out_of_memory: impl Fn() -> bool + Send + 'static,
        ended: impl FnOnce(&Arc<Running>, Phase, StopCause) + Send + 'static,
    ) -> Result<Arc<Running>, DriverError> {
        let (console, log) = (start::console(dir), start::log(dir));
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
            powered_off: AtomicBool::new(false),
            plugging: tokio::sync::Mutex::default(),
            process,
            phase: parking_lot::Mutex::new(phase),
            over,
        });
        let weak = Arc::downgrade(&running);
        world.spawn("guest", async move {
            // This agent does not manage the guest any more: another process may, so nothing is changed.
            let Some(ending) = served.await else { return };
            if let Some(follower) = piped {
                follower.finish().await;
            }
            log_follower.finish().await;
            let Some(running) = weak.upgrade() else { return };
            let cause = match running.powered_off.load(Ordering::Relaxed) {
                true => StopCause::PoweredOff,
                false => cause(ending, out_of_memory(), log.last_line()),
            };
            let before = std::mem::replace(&mut *running.phase.lock(), Phase::Over);
            ended(&running, before, cause.clone());
            end_sender.send_replace(Some(cause));
        });
        Ok(running)
    }

    pub(crate) fn is_over(&self) -> bool {
        *self.phase.lock() == Phase::Over
    }

    /// Waits until QEMU answers, which means that it has accepted its whole configuration.
    pub(crate) async fn wait_until_up(&self) -> Result<(), DriverError> {
        let answer = self.monitor.execute("query-status", Value::Null, Duration::from_secs(60)).await;
        if answer.is_ok() {
            let mut phase = self.phase.lock();
            if matches!(*phase, Phase::Starting | Phase::Up) {
                *phase = Phase::Up;
                return Ok(());
            }
        }
        if let Err(error @ (CommandError::TimedOut | CommandError::Refused(_))) = answer {
            self.kill().await?;
            return Err(DriverError::Failed(format!("QEMU did not start: {error}")));
        }
        let text = match self.ended(KILL_TIMEOUT).await {
            Some(StopCause::Died(text)) => text,
            Some(StopCause::PoweredOff) => "it ended at once".to_owned(),
            None => "it closed its monitor".to_owned(),
        };
        Err(DriverError::Refused(format!("QEMU did not start: {text}")))
    }

    pub(crate) async fn observe(&self) -> ObservedState {
        match self.monitor.execute("query-status", Value::Null, Duration::from_secs(3)).await {
            // A guest that has powered off exits in a moment, one out of disk space resumes by itself, and one started
            // paused resumes soon. Each case is reported separately.
            Ok(status) if status["status"] == "shutdown" || status["status"] == PRELAUNCH => {
                ObservedState::Running(self.run)
            }
            Ok(status) if status["status"] == IO_ERROR_STATUS && self.has_pause_marker().await != Ok(true) => {
                ObservedState::Running(self.run)
            }
            Ok(status) if status["running"] == json!(false) => ObservedState::Paused(self.run),
            // An unresponsive monitor reveals nothing about the guest, and its process exists.
            Ok(_) | Err(CommandError::TimedOut | CommandError::Refused(_)) => ObservedState::Running(self.run),
            Err(CommandError::Gone) if self.is_over() => ObservedState::Stopped,
            Err(CommandError::Gone) => ObservedState::Running(self.run),
        }
    }

    /// Stops the guest: tries an ACPI shutdown for as long as `graceful` allows, then `quit`, then SIGKILL.
    pub(crate) async fn stop(&self, graceful: Option<Duration>) -> Result<(), DriverError> {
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
            let _it_may_have_ended = self.monitor.execute("cont", Value::Null, COMMAND_TIMEOUT.min(bound)).await;
            while self.world.now() < deadline {
                let _it_may_have_ended =
                    self.monitor.execute("system_powerdown", Value::Null, COMMAND_TIMEOUT.min(bound)).await;
                let left = deadline.since(self.world.now());
                if self.ended(left.min(PRESS_AGAIN)).await.is_some() {
                    return Ok(());
                }
            }
        }
        let _what_is_there_is_kept = self.console.pull(&self.monitor).await;
        let _it_may_have_ended = self.monitor.execute("quit", Value::Null, QUIT_TIMEOUT).await;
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

    async fn kill(&self) -> Result<(), DriverError> {
        self.process.kill().map_err(|error| io_error("cannot kill the guest's process", &error))?;
        match self.ended(KILL_TIMEOUT).await {
            Some(_) => Ok(()),
            None => Err(DriverError::Failed(
                "the guest's process does not end although it was killed: it may wait for its disk".into(),
            )),
        }
    }

    /// Waits until the process has exited and that was reported.
    pub(crate) async fn ended(&self, timeout: Duration) -> Option<StopCause> {
        let mut over = self.over.clone();
        let reported = async { over.wait_for(Option::is_some).await.ok().and_then(|cause| cause.clone()) };
        self.world.timeout(timeout, reported).await.ok().flatten()
    }

    /// Writes a point-in-time copy of the guest's disk with this block node or name to the qcow2 file `into`, which
    /// must exist and be large enough.
    ///
    /// Uses a backup job: QEMU copies blocks before the guest overwrites them, so the guest keeps running. If the agent
    /// dies meanwhile, guest and job keep running, and the next export cancels the job.
    pub(crate) async fn export(&self, disk: &str, into: &Path) -> Result<(), DriverError> {
        let failed_to = |error: CommandError| DriverError::Failed(format!("cannot export the guest's disk: {error}"));
        let run = async |name, arguments| self.monitor.execute(name, arguments, COMMAND_TIMEOUT).await;
        let jobs = run("query-block-jobs", Value::Null).await.map_err(failed_to)?;
        for job in jobs.as_array().into_iter().flatten() {
            let _it_may_end_by_itself = run("block-job-cancel", json!({"device": job["device"], "force": true})).await;
        }
        let set = u32::from_le_bytes(self.world.random()) >> 1;
        let (file_node, node) = (format!("export-file-{set:x}"), format!("export-{set:x}"));
        let file = std::fs::File::options()
            .read(true)
            .write(true)
            .open(into)
            .map_err(|error| io_error("cannot open the export", &error))?;
        let copy = file.try_clone().map_err(|error| io_error("cannot open the export", &error))?;
        let mut events = self.monitor.events();
        self.monitor
            .send("add-fd", json!({"fdset-id": set}), Some(copy.into()), COMMAND_TIMEOUT)
            .await
            .map_err(failed_to)?;
        let result = async {
            let path = format!("/dev/fdset/{set}");
            run(
                "blockdev-add",
                json!({"driver": "file", "node-name": file_node, "filename": path, "discard": "unmap"}),
            )
            .await?;
            run("blockdev-add", json!({"driver": "qcow2", "node-name": node, "file": file_node, "discard": "unmap", "detect-zeroes": "unmap"})).await?;
            // Small chunks, few at a time: a guest write waits for those in flight.
            let chunks = json!({"max-workers": 4, "max-chunk": 1 << 20});
            let job = json!({"job-id": node, "device": disk, "target": node, "sync": "full", "x-perf": chunks});
            run("blockdev-backup", job).await?;
            loop {
                match events.recv().await {
                    Ok(crate::qmp::Event::JobEnded(id, end)) if id == node => {
                        return end.map_err(CommandError::Refused);
                    }
                    Ok(_) | Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => {}
                    Err(tokio::sync::broadcast::error::RecvError::Closed) => return Err(CommandError::Gone),
                }
            }
        };
        let result = tokio::select! {
            result = result => result,
            _ = self.ended(Duration::MAX) => Err(CommandError::Gone),
        };
        for name in [&node, &file_node] {
            let _it_may_not_be_there = run("blockdev-del", json!({"node-name": name})).await;
        }
        let _it_may_not_be_there = run("remove-fd", json!({"fdset-id": set})).await;
        match result {
            Ok(()) => file.sync_all().map_err(|error| io_error("cannot export the guest's disk", &error)),
            Err(CommandError::Refused(text)) if text.contains("No space left on device") => {
                Err(DriverError::Refused("cannot export the guest's disk: no space left on the node's disk".into()))
            }
            Err(error) => Err(failed_to(error)),
        }
    }
}

/// The human-readable cause of an exit.
fn cause(ending: RunEnd, out_of_memory: bool, last_line: Option<String>) -> StopCause {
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
    StopCause::Died(match last_line {
        Some(line) => format!("{text}: {line}"),
        None => text,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_cause_describes_the_exit() {
        let check = |shutdown, exit, line: Option<&str>, wanted: Result<(), &str>| {
            let found = cause(RunEnd { exit, shutdown }, false, line.map(str::to_owned));
            assert_eq!(found, wanted.map_or_else(|text| StopCause::Died(text.into()), |()| StopCause::PoweredOff));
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
