//! Interactive console sessions: VNC and the serial port.
//!
//! QEMU receives one end of a socket pair, so nothing listens on any port. Each VNC user has a separate connection. All
//! serial users share one: while any user is connected, the port is wired to the agent, which stores the guest's output
//! as it arrives; after the last user leaves, it is wired to QEMU's ring buffer again. If the agent is killed in
//! between, output is lost until the next agent starts.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use driver::{ConsoleSession, ConsoleType, GuestId};
use qemu::commands::{AddClient, ChardevChange, Closefd};
use qemu::{CommandError, Context, Result, Running, SerialSession, qmp_error, refused, to_memory};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::{broadcast, mpsc};

use crate::agent_channel::pass_socket;
use crate::guest::guests::Guests;

/// Chunks queued for a slow reader. When the queue is full, a serial reader misses output, and VNC updates wait.
const QUEUE_CHUNKS: usize = 64;
const CHUNK_BYTES: usize = 32 << 10;
/// The amount of earlier output shown to a new serial user.
const BACKLOG_BYTES: usize = 4 << 10;
/// How often to check whether any serial user is still connected.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Guests {
    pub(crate) async fn open_console(
        self: &Arc<Self>,
        guest: GuestId,
        console_type: ConsoleType,
    ) -> Result<ConsoleSession> {
        let running =
            self.find_running(guest).await?.ok_or_else(|| refused!(ServerNotRunning, "the server does not run"))?;
        match console_type {
            ConsoleType::Screen => screen(&running).await,
            ConsoleType::Serial => serial(&running).await,
        }
    }
}

async fn screen(running: &Running) -> Result<ConsoleSession> {
    let name = format!("screen-{}", hex::encode(running.world.random::<8>()));
    let socket = pass_socket(running, &name).await?;
    let connected = running.execute(AddClient { protocol: "vnc", fdname: &name, skipauth: true }).await;
    if let Err(error) = connected {
        let _may_be_consumed = running.execute(Closefd { fdname: &name }).await;
        return Err(match error {
            CommandError::Refused(_) => refused!(
                ScreenNeedsRestart,
                "the server was started by an earlier release and shows its screen after its next start: restart it"
            ),
            error @ (CommandError::Gone | CommandError::TimedOut | CommandError::BadReply(_)) => {
                qmp_error("cannot connect to the screen", error)
            }
        });
    }
    let (input, input_receiver) = mpsc::channel(QUEUE_CHUNKS);
    let (output_sender, output) = mpsc::channel(QUEUE_CHUNKS);
    let (read, write) = socket.into_split();
    running.world.spawn("VNC input", write_all(input_receiver, write));
    running.world.spawn("screen", async move {
        let mut read = read;
        while let Some(chunk) = next(&mut read).await {
            if output_sender.send(chunk).await.is_err() {
                return;
            }
        }
    });
    Ok(ConsoleSession { input, output })
}

async fn serial(running: &Arc<Running>) -> Result<ConsoleSession> {
    let session = serial_session(running).await?;
    let (input, mut input_receiver) = mpsc::channel::<Bytes>(QUEUE_CHUNKS);
    let (output_sender, output) = mpsc::channel(QUEUE_CHUNKS);
    let live_output = session.output.upgrade().ok_or_else(|| refused!(ServerNotRunning, "the server does not run"))?;
    let mut subscription = live_output.subscribe();
    drop(live_output);
    let before = Bytes::from(running.console.last(BACKLOG_BYTES));
    running.world.spawn("serial console user", async move {
        if output_sender.send(before).await.is_err() {
            return;
        }
        loop {
            tokio::select! {
                chunk = input_receiver.recv() => {
                    let Some(chunk) = chunk else { return };
                    if session.input.send(chunk).await.is_err() {
                        return;
                    }
                }
                chunk = subscription.recv() => match chunk {
                    Ok(chunk) => {
                        if output_sender.send(chunk).await.is_err() {
                            return;
                        }
                    }
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return,
                },
            }
        }
    });
    Ok(ConsoleSession { input, output })
}

/// The shared serial session, created for the first user.
async fn serial_session(running: &Arc<Running>) -> Result<Arc<SerialSession>> {
    let mut known = running.console.session.lock().await;
    if let Some(session) = known.upgrade() {
        return Ok(session);
    }
    let name = format!("serial-{}", hex::encode(running.world.random::<8>()));
    let socket = pass_socket(running, &name).await?;
    let changed = running.execute(ChardevChange::to_socket("console", &name)).await;
    changed.context("cannot connect to the serial port")?;
    let (input, input_receiver) = mpsc::channel(QUEUE_CHUNKS);
    let print = broadcast::channel(QUEUE_CHUNKS).0;
    let session = Arc::new(SerialSession { input, output: print.downgrade() });
    *known = Arc::downgrade(&session);
    let (read, write) = socket.into_split();
    running.world.spawn("serial input", write_all(input_receiver, write));
    running.world.spawn("serial port", self::print(Arc::clone(running), read, print));
    Ok(session)
}

/// Stores and broadcasts the guest's output while any user is connected.
async fn print(running: Arc<Running>, mut read: OwnedReadHalf, output: broadcast::Sender<Bytes>) {
    loop {
        match running.world.timeout(IDLE_CHECK_INTERVAL, next(&mut read)).await {
            Ok(Some(chunk)) => {
                running.console.append(&chunk);
                let _may_have_no_receiver = output.send(chunk);
            }
            // The guest has ended.
            Ok(None) => return,
            Err(_) => {}
        }
        let known = running.console.session.lock().await;
        if known.strong_count() == 0 {
            let _it_may_have_ended = running.execute(to_memory()).await;
            return;
        }
    }
}

/// The next bytes; `None` at the end of the stream.
async fn next(read: &mut OwnedReadHalf) -> Option<Bytes> {
    let mut chunk = BytesMut::with_capacity(CHUNK_BYTES);
    match read.read_buf(&mut chunk).await {
        Ok(0) | Err(_) => None,
        Ok(_) => Some(chunk.freeze()),
    }
}

async fn write_all(mut input_receiver: mpsc::Receiver<Bytes>, mut write: tokio::net::unix::OwnedWriteHalf) {
    while let Some(chunk) = input_receiver.recv().await {
        if write.write_all(&chunk).await.is_err() {
            return;
        }
    }
}
