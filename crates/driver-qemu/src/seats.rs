//! People before a guest: at its screen, or at its serial port.
//!
//! QEMU is handed one end of a pair of sockets, so nothing listens anywhere. Each person at the screen has a connection of their own. At
//! the serial port all share one: while somebody is there, the port leads to the agent, which keeps what the guest prints as it comes;
//! when the last one has gone, it leads into QEMU's memory again. If the agent is killed in between, what is printed until the next one
//! has started is lost.

use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as Pair;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use driver::{Conversation, DriverError, GuestId, Seat};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::net::unix::OwnedReadHalf;
use tokio::sync::{broadcast, mpsc};

use crate::console::to_memory;
use crate::guests::Guests;
use crate::layout::failed;
use crate::monitor::CommandError;
use crate::plug::unsure;
use crate::running::{COMMAND, Running};

/// Pieces that wait for a slow reader. At the serial port it misses some then; at the screen the guest's picture waits.
const PIECES: usize = 64;
const PIECE_BYTES: usize = 32 << 10;
/// What somebody who comes to the serial port sees of what was printed before.
const BEFORE_BYTES: usize = 4 << 10;
/// How often it is looked whether somebody is still at the serial port.
const LOOK: Duration = Duration::from_secs(2);

/// The serial port of a guest while people speak with it.
pub(crate) struct Talk {
    say: mpsc::Sender<Bytes>,
    /// It is gone when the guest has ended.
    heard: broadcast::WeakSender<Bytes>,
}

impl Guests {
    pub(crate) async fn converse(self: &Arc<Self>, guest: GuestId, seat: Seat) -> Result<Conversation, DriverError> {
        let Some(running) = self.look(guest).await? else {
            return Err(DriverError::Refused("the server does not run".into()));
        };
        match seat {
            Seat::Screen => running.screen().await,
            Seat::Serial => running.serial().await,
        }
    }
}

impl Running {
    /// Hands QEMU one end of a new pair of sockets under this name, and returns the other.
    pub(crate) async fn hand_over(&self, name: &str) -> Result<UnixStream, DriverError> {
        let cannot = |error: std::io::Error| failed("cannot connect to the guest", &error);
        let (own, its) = Pair::pair().map_err(cannot)?;
        own.set_nonblocking(true).map_err(cannot)?;
        let handed = self.monitor.send("getfd", json!({"fdname": name}), Some(OwnedFd::from(its)), COMMAND).await;
        handed.map_err(|error| unsure("cannot connect to the guest", error))?;
        UnixStream::from_std(own).map_err(cannot)
    }

    async fn screen(&self) -> Result<Conversation, DriverError> {
        let name = format!("screen-{}", hex::encode(self.world.random::<8>()));
        let socket = self.hand_over(&name).await?;
        let connected = self.tell("add_client", json!({"protocol": "vnc", "fdname": name, "skipauth": true})).await;
        if let Err(error) = connected {
            let _it_may_have_taken_it = self.tell("closefd", json!({"fdname": name})).await;
            return Err(match error {
                CommandError::Refused(_) => DriverError::Refused(
                    "the server was started by an earlier release and shows its screen after its next start: restart it"
                        .into(),
                ),
                error @ (CommandError::Gone | CommandError::Silent) => unsure("cannot connect to the screen", error),
            });
        }
        let (say, said) = mpsc::channel(PIECES);
        let (tell, heard) = mpsc::channel(PIECES);
        let (read, write) = socket.into_split();
        self.world.spawn("typed at a screen", write_all(said, write));
        self.world.spawn("screen", async move {
            let mut read = read;
            while let Some(piece) = next(&mut read).await {
                if tell.send(piece).await.is_err() {
                    return;
                }
            }
        });
        Ok(Conversation { say, heard })
    }

    async fn serial(self: &Arc<Self>) -> Result<Conversation, DriverError> {
        let talk = self.talk().await?;
        let (say, mut said) = mpsc::channel::<Bytes>(PIECES);
        let (tell, heard) = mpsc::channel(PIECES);
        let heard_now = talk.heard.upgrade().ok_or_else(|| DriverError::Refused("the server does not run".into()))?;
        let mut news = heard_now.subscribe();
        drop(heard_now);
        let before = Bytes::from(self.console.last(BEFORE_BYTES));
        self.world.spawn("person at a serial port", async move {
            if tell.send(before).await.is_err() {
                return;
            }
            loop {
                tokio::select! {
                    piece = said.recv() => {
                        let Some(piece) = piece else { return };
                        if talk.say.send(piece).await.is_err() {
                            return;
                        }
                    }
                    piece = news.recv() => match piece {
                        Ok(piece) => {
                            if tell.send(piece).await.is_err() {
                                return;
                            }
                        }
                        Err(broadcast::error::RecvError::Lagged(_)) => {}
                        Err(broadcast::error::RecvError::Closed) => return,
                    },
                }
            }
        });
        Ok(Conversation { say, heard })
    }

    /// The conversation at the serial port, which begins with the first who comes.
    async fn talk(self: &Arc<Self>) -> Result<Arc<Talk>, DriverError> {
        let mut known = self.console.talk.lock().await;
        if let Some(talk) = known.upgrade() {
            return Ok(talk);
        }
        let name = format!("serial-{}", hex::encode(self.world.random::<8>()));
        let socket = self.hand_over(&name).await?;
        let address = json!({"type": "fd", "data": {"str": name}});
        let backend = json!({"type": "socket", "data": {"addr": address, "server": false}});
        let changed = self.tell("chardev-change", json!({"id": "console", "backend": backend})).await;
        changed.map_err(|error| unsure("cannot connect to the serial port", error))?;
        let (say, said) = mpsc::channel(PIECES);
        let print = broadcast::channel(PIECES).0;
        let talk = Arc::new(Talk { say, heard: print.downgrade() });
        *known = Arc::downgrade(&talk);
        let (read, write) = socket.into_split();
        self.world.spawn("typed at a serial port", write_all(said, write));
        self.world.spawn("serial port", Arc::clone(self).print(read, print));
        Ok(talk)
    }

    /// Keeps and tells what the guest prints, as long as somebody is there.
    async fn print(self: Arc<Self>, mut read: OwnedReadHalf, heard: broadcast::Sender<Bytes>) {
        loop {
            match self.world.timeout(LOOK, next(&mut read)).await {
                Ok(Some(piece)) => {
                    self.console.keep(&piece);
                    let _nobody_may_listen = heard.send(piece);
                }
                // The guest has ended.
                Ok(None) => return,
                Err(_) => {}
            }
            let known = self.console.talk.lock().await;
            if known.strong_count() == 0 {
                let _it_may_have_ended = self.tell("chardev-change", to_memory()).await;
                return;
            }
        }
    }
}

/// The next bytes; nothing at the end.
async fn next(read: &mut OwnedReadHalf) -> Option<Bytes> {
    let mut piece = BytesMut::with_capacity(PIECE_BYTES);
    match read.read_buf(&mut piece).await {
        Ok(0) | Err(_) => None,
        Ok(_) => Some(piece.freeze()),
    }
}

async fn write_all(mut said: mpsc::Receiver<Bytes>, mut write: tokio::net::unix::OwnedWriteHalf) {
    while let Some(piece) = said.recv().await {
        if write.write_all(&piece).await.is_err() {
            return;
        }
    }
}
