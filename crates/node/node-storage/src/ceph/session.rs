//! Consecutive requests for one image share a process and its connection to Ceph.
//!
//! Starting `rbd` and authenticating take far longer than a request, and an attachment makes a dozen. So `session.py`
//! serves them through Ceph's Python bindings, which the `ceph` tool needs too. Requests and replies are lines of JSON.
//!
//! A session never serves two images, because another node may blocklist it as a client of one. Like a tool, it is
//! killed when its request is cancelled. It ends after any error, and after some idle seconds.

use std::collections::VecDeque;
use std::path::Path;
use std::process::Stdio;

use driver::{DriverError, FailureCode};
use parking_lot::Mutex;
use qemu::{Result, failed, refused, spawn_error};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, ChildStdout, Command};
use tokio::sync::oneshot;
use world::World;

use super::{Ceph, TIMEOUT_OPTIONS};

/// Distributions install the bindings for this interpreter, which need not be the first in `PATH`.
pub(super) const PYTHON: &str = "/usr/bin/python3";
const PROGRAM: &str = include_str!("session.py");
/// Bounds the memory of idle sessions when a node starts many guests.
const IDLE_MAX: usize = 8;

#[derive(Clone, Copy, Serialize)]
#[serde(tag = "call", rename_all = "snake_case")]
pub(super) enum Request<'a> {
    Size,
    Watchers,
    LockHolders,
    ListMetadata,
    SetMetadata { key: &'a str, value: &'a str },
    RemoveMetadata { key: &'a str },
}

#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Reply<T> {
    Done(T),
    MissingImage,
    MissingPool,
    Failed(String),
    /// The process has ended without reading the request.
    Expired,
}

/// The sessions of a node that have no request in progress.
pub(super) struct Sessions {
    world: World,
    /// The least recently used is first.
    idle: Mutex<VecDeque<Session>>,
}

struct Session {
    image: String,
    requests: ChildStdin,
    replies: BufReader<ChildStdout>,
    /// Dropping it kills the process.
    _alive: oneshot::Sender<()>,
}

impl Ceph {
    /// Makes a request; `None` if the image does not exist. `cannot` prefixes its errors.
    pub(super) async fn try_request<T>(&self, cannot: &str, image: &str, request: Request<'_>) -> Result<Option<T>>
    where
        T: DeserializeOwned,
    {
        loop {
            let mut session = match self.sessions.take(image) {
                Some(session) => session,
                None => self.sessions.start(self.tool(PYTHON), self, image)?,
            };
            let reply = session.exchange(request).await.unwrap_or_else(|error| Reply::Failed(error.to_string()));
            let result = match reply {
                Reply::Done(result) => Some(result),
                Reply::MissingImage => None,
                Reply::Expired => continue,
                Reply::MissingPool => {
                    return Err(refused!(StorageBackendFailed, "{cannot}: the pool of {image} does not exist"));
                }
                Reply::Failed(text) => {
                    let failure = qemu::tool_failure(cannot, &text).or_code(FailureCode::StorageBackendFailed);
                    return Err(DriverError::Failed(failure));
                }
            };
            self.sessions.retain(session);
            return Ok(result);
        }
    }

    /// The same for an image that must exist.
    pub(super) async fn request<T>(&self, cannot: &str, image: &str, request: Request<'_>) -> Result<T>
    where
        T: DeserializeOwned,
    {
        let result = self.try_request(cannot, image, request).await?;
        result.ok_or_else(|| failed!(StorageBackendFailed, "{cannot}: the image {image} does not exist"))
    }
}

impl Sessions {
    pub(super) fn new(world: &World) -> Sessions {
        Sessions { world: world.clone(), idle: Mutex::default() }
    }

    fn take(&self, image: &str) -> Option<Session> {
        let mut idle = self.idle.lock();
        let position = idle.iter().rposition(|session| session.image == image)?;
        idle.remove(position)
    }

    fn retain(&self, session: Session) {
        let mut idle = self.idle.lock();
        if idle.len() == IDLE_MAX {
            idle.pop_front();
        }
        idle.push_back(session);
    }

    fn start(&self, mut python: Command, ceph: &Ceph, image: &str) -> Result<Session> {
        // `-I` keeps the working directory and the environment out of the module path.
        python.args(["-I", "-c", PROGRAM, &ceph.conf, &ceph.user, image]).args(TIMEOUT_OPTIONS);
        python.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).kill_on_drop(true);
        let mut process = python.spawn().map_err(|error| spawn_error(Path::new(PYTHON), &error))?;
        let requests = process.stdin.take().ok_or_else(|| failed!("the Ceph client has no input"))?;
        let replies = process.stdout.take().ok_or_else(|| failed!("the Ceph client has no output"))?;
        let (alive, dropped) = oneshot::channel();
        self.world.spawn("reap a Ceph client", async move {
            tokio::select! {
                biased;
                _ = dropped => {}
                _ = process.wait() => {}
            }
        });
        Ok(Session { image: image.to_owned(), requests, replies: BufReader::new(replies), _alive: alive })
    }
}

impl std::fmt::Debug for Sessions {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Sessions").finish_non_exhaustive()
    }
}

impl Session {
    async fn exchange<T: DeserializeOwned>(&mut self, request: Request<'_>) -> std::io::Result<Reply<T>> {
        let line = serde_json::to_string(&request)? + "\n";
        // The write fails only if the process has ended, and its last reply has the reason.
        let _written = self.requests.write_all(line.as_bytes()).await;
        let mut reply = String::new();
        if self.replies.read_line(&mut reply).await? == 0 {
            return Err(std::io::Error::other("the Ceph client has ended without a reply"));
        }
        Ok(serde_json::from_str(&reply)?)
    }
}
