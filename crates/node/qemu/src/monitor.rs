//! The agent's QMP client: one task for each running guest.
//!
//! The task keeps a connection (QEMU serves one at a time, and a restarted agent reconnects), sends the commands of its
//! [`Monitor`] handles, publishes events, and detects the exit of the process through its pidfd, immediately and
//! without polling. Dropping all handles ends the task and does not affect the guest.
//!
//! A command waits while there is no connection; every caller sets its own timeout.

use std::collections::BTreeMap;
use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use driver::Failure;
use rustix::fs::{Mode, OFlags};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, Interest};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::{broadcast, mpsc, oneshot};
use world::World;

use crate::commands::{Command, QmpCapabilities};
use crate::files::remove_if_exists;
use crate::process::{Exit, Process};
use crate::qmp;
use crate::qmp::{Event, Line, Shutdown};

/// The maximum line length. The longest line is the flat list of block nodes, in which the file name of each layer
/// describes those below it. With 250 volumes it has about 1 MiB, 20 MiB if each has 16 layers, and 80 MiB with 40.
pub(crate) const LINE_BYTES_MAX: usize = 128 << 20;
const COMMANDS_WAITING_MAX: usize = 16;
const EVENTS_WAITING_MAX: usize = 64;
const RECONNECT_AFTER: Duration = Duration::from_millis(300);
/// How long to wait for QEMU's last messages after it has exited.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a command failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommandError {
    /// QEMU refused it, for this reason.
    Refused(Failure),
    /// QEMU ended, or the connection broke while the command was under way.
    Gone,
    /// No answer in time.
    TimedOut,
    /// The reply does not have the declared type.
    BadReply(String),
}

impl std::fmt::Display for CommandError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CommandError::Refused(reason) => write!(f, "QEMU refused: {reason}"),
            CommandError::Gone => write!(f, "QEMU has ended or closed its monitor"),
            CommandError::TimedOut => write!(f, "QEMU's monitor does not answer"),
            CommandError::BadReply(reason) => write!(f, "QEMU sent an unexpected reply to {reason}"),
        }
    }
}

struct Request {
    name: &'static str,
    arguments: Value,
    /// Sent together with the line.
    descriptor: Option<OwnedFd>,
    reply: oneshot::Sender<Result<Value, CommandError>>,
}

/// A handle to a running QEMU.
#[derive(Clone)]
pub struct Monitor {
    world: World,
    requests: mpsc::Sender<Request>,
    events: broadcast::Sender<Event>,
}

/// How a run ended, as far as monitor and kernel know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RunEnd {
    pub(crate) exit: Exit,
    pub(crate) shutdown: Option<Shutdown>,
}

impl Monitor {
    /// A handle, and the task that serves it. The task returns how the process ended, or `None` when it was dropped.
    pub(crate) fn new(
        world: &World,
        socket: PathBuf,
        process: Process,
    ) -> (Monitor, impl Future<Output = Option<RunEnd>> + Send + 'static) {
        let (requests, inbox) = mpsc::channel(COMMANDS_WAITING_MAX);
        let (events, _) = broadcast::channel(EVENTS_WAITING_MAX);
        let monitor = Monitor { world: world.clone(), requests, events: events.clone() };
        let task = MonitorTask { world: world.clone(), socket, process, events, shutdown: None, next_id: 0 };
        (monitor, task.run(inbox))
    }

    /// Runs a command.
    pub async fn execute<C: Command>(&self, command: C, timeout: Duration) -> Result<C::Reply, CommandError> {
        self.send(command, None, timeout).await
    }

    /// Runs a command that passes a descriptor to QEMU.
    pub async fn send<C: Command>(
        &self,
        command: C,
        descriptor: Option<OwnedFd>,
        timeout: Duration,
    ) -> Result<C::Reply, CommandError> {
        let (name, arguments) = (C::NAME, json!(command));
        let (reply, answer) = oneshot::channel();
        let request = Request { name, arguments, descriptor, reply };
        let exchange = async {
            self.requests.send(request).await.map_err(|_| CommandError::Gone)?;
            answer.await.unwrap_or(Err(CommandError::Gone))
        };
        let reply = self.world.timeout(timeout, exchange).await.unwrap_or(Err(CommandError::TimedOut))?;
        serde_json::from_value(reply).map_err(|error| CommandError::BadReply(format!("{name}: {error}")))
    }

    /// Subscribes to QEMU's events.
    pub fn events(&self) -> broadcast::Receiver<Event> {
        self.events.subscribe()
    }
}

/// Binds the socket on which QEMU will listen, replacing any older one.
pub fn bind_monitor(path: &Path) -> std::io::Result<std::os::unix::net::UnixListener> {
    remove_if_exists(path)?;
    let (_dir, short) = shortened(path)?;
    std::os::unix::net::UnixListener::bind(short)
}

/// An equivalent path that fits into a socket address (108 bytes), however deep the state directory is.
pub(crate) fn shortened(path: &Path) -> std::io::Result<(File, PathBuf)> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(std::io::ErrorKind::InvalidInput.into());
    };
    let dir = File::from(rustix::fs::open(parent, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?);
    let short = Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string()).join(name);
    Ok((dir, short))
}

struct MonitorTask {
    world: World,
    socket: PathBuf,
    process: Process,
    events: broadcast::Sender<Event>,
    shutdown: Option<Shutdown>,
    next_id: u64,
}

/// Why a connection ended.
enum Disconnect {
    /// All handles were dropped.
    Dropped,
    /// The process has ended.
    Ended,
    /// The connection broke; the process lives.
    Broken(String),
}

impl MonitorTask {
    async fn run(mut self, mut inbox: mpsc::Receiver<Request>) -> Option<RunEnd> {
        loop {
            match self.connection(&mut inbox).await {
                Disconnect::Dropped => return None,
                Disconnect::Ended => return Some(RunEnd { exit: self.process.reap(), shutdown: self.shutdown }),
                Disconnect::Broken(reason) => {
                    tracing::debug!(socket = %self.socket.display(), reason, "no monitor connection")
                }
            }
            let process = self.process.clone();
            tokio::select! {
                biased;
                _ = process.ended() => {}
                () = self.world.sleep(RECONNECT_AFTER) => {}
            }
        }
    }

    async fn connection(&mut self, inbox: &mut mpsc::Receiver<Request>) -> Disconnect {
        let process = self.process.clone();
        let mut ended = std::pin::pin!(process.ended());
        let connect = async {
            let (_dir, short) = shortened(&self.socket)?;
            UnixStream::connect(short).await
        };
        let stream = match connect.await {
            Ok(stream) => stream,
            // No process is listening, so QEMU has most likely exited. If not, this only waits.
            Err(error) => {
                let soon = self.world.timeout(Duration::from_millis(1), ended.as_mut()).await;
                return if soon.is_ok() { Disconnect::Ended } else { Disconnect::Broken(error.to_string()) };
            }
        };
        let (read, write) = stream.into_split();
        let mut lines = Lines { read, buffer: Vec::new() };
        let mut waiting = BTreeMap::new();
        let mut ready = false;
        // A command received before QEMU was ready for it.
        let mut pending = None;
        loop {
            tokio::select! {
                biased;
                line = lines.next() => match line {
                    Ok(line) => match self.handle_line(&line, &mut waiting, &mut ready, &write).await {
                        Ok(()) => {}
                        Err(reason) => return Disconnect::Broken(reason),
                    },
                    Err(reason) => {
                        // An exiting QEMU closes its monitor first.
                        let soon = self.world.timeout(RECONNECT_AFTER, ended.as_mut()).await;
                        return if soon.is_ok() { Disconnect::Ended } else { Disconnect::Broken(reason) };
                    }
                },
                _ = ended.as_mut() => {
                    let world = self.world.clone();
                    let rest = async {
                        while let Ok(line) = lines.next().await {
                            let _replies_are_unused = self.handle_line(&line, &mut waiting, &mut ready, &write).await;
                        }
                    };
                    let _all_was_read = world.timeout(DRAIN_TIMEOUT, rest).await;
                    return Disconnect::Ended;
                }
                request = inbox.recv(), if pending.is_none() => match request {
                    None => return Disconnect::Dropped,
                    Some(request) => pending = Some(request),
                },
            }
            if ready && let Some(request) = pending.take() {
                self.next_id += 1;
                let line = qmp::line(self.next_id, request.name, &request.arguments);
                if let Err(error) = write_line(&write, &line, request.descriptor.as_ref()).await {
                    let _caller_left = request.reply.send(Err(CommandError::Gone));
                    return Disconnect::Broken(error.to_string());
                }
                waiting.insert(self.next_id, request.reply);
            }
        }
    }

    async fn handle_line(
        &mut self,
        line: &[u8],
        waiting: &mut BTreeMap<u64, oneshot::Sender<Result<Value, CommandError>>>,
        ready: &mut bool,
        write: &OwnedWriteHalf,
    ) -> Result<(), String> {
        match qmp::parse(line).map_err(|bad| format!("QEMU's monitor sent an unknown message: {}", bad.0))? {
            Line::Greeting => {
                let hello = qmp::command(0, &QmpCapabilities);
                write_line(write, &hello, None).await.map_err(|error| error.to_string())?;
            }
            Line::Return(0, _) => {
                *ready = true;
                // Events may have been missed without a connection: the watcher has to check the state.
                let _may_have_no_receiver = self.events.send(Event::Changed);
            }
            Line::Error(0, reason) => return Err(reason),
            Line::Return(id, value) => drop(waiting.remove(&id).map(|reply| reply.send(Ok(value)))),
            Line::Error(id, reason) => drop(
                waiting
                    .remove(&id)
                    .map(|reply| reply.send(Err(CommandError::Refused(crate::classify_output(&reason))))),
            ),
            Line::Event(event) => {
                // The guest's own shutdown event is followed by that of its QEMU.
                if let Event::Shutdown(reason) = &event {
                    self.shutdown.get_or_insert_with(|| reason.clone());
                }
                let _may_have_no_receiver = self.events.send(event);
            }
        }
        Ok(())
    }
}

async fn write_line(write: &OwnedWriteHalf, line: &[u8], descriptor: Option<&OwnedFd>) -> std::io::Result<()> {
    let stream: &UnixStream = write.as_ref();
    let mut sent = 0;
    while sent < line.len() {
        let attempt = stream.async_io(Interest::WRITABLE, || {
            let mut space = [std::mem::MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
            let mut control = rustix::net::SendAncillaryBuffer::new(&mut space);
            let descriptors = descriptor.filter(|_| sent == 0).map(|one| [one.as_fd()]);
            if let Some(descriptors) = &descriptors {
                control.push(rustix::net::SendAncillaryMessage::ScmRights(descriptors));
            }
            let bytes = [std::io::IoSlice::new(&line[sent..])];
            Ok(rustix::net::sendmsg(stream, &bytes, &mut control, rustix::net::SendFlags::NOSIGNAL)?)
        });
        sent += attempt.await?;
    }
    Ok(())
}

/// Lines from QEMU. `next` is cancel-safe.
struct Lines {
    read: OwnedReadHalf,
    buffer: Vec<u8>,
}

impl Lines {
    async fn next(&mut self) -> Result<Vec<u8>, String> {
        let mut searched = 0;
        loop {
            if let Some(end) = self.buffer[searched..].iter().position(|byte| *byte == b'\n') {
                let mut line: Vec<u8> = self.buffer.drain(..=searched + end).collect();
                line.truncate(line.trim_ascii_end().len());
                return Ok(line);
            }
            searched = self.buffer.len();
            if searched > LINE_BYTES_MAX {
                return Err("QEMU's monitor sent an overlong line".into());
            }
            match self.read.read_buf(&mut self.buffer).await {
                Ok(0) => return Err("QEMU closed its monitor".into()),
                Ok(_) => {}
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}
