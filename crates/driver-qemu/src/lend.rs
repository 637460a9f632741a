//! Volumes on this node's disk that guests of other nodes have.
//!
//! A QEMU without a machine has such a volume open, as a guest would, and serves it by NBD: encrypted, and only to whoever knows the key of
//! the loan. Its process outlives the agent, like those of guests, and has a user of its own. The same commands copy the volume and make it
//! larger.
//!
//! `loan.json` is there from before the process is started until after it has ended. So an agent that starts, also after a boot of the
//! machine, goes on to lend what was lent, at the same port: the guest elsewhere waits meanwhile. To end the process is the fence: whatever
//! becomes of the other node, it writes nothing more.

use std::fs::File;
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use driver::{DriverError, GuestId, Loan, Run, VolumeId};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::accel::Accel;
use crate::cgroup::Limits;
use crate::disk::missing;
use crate::drive::{Drive, LENT_AS};
use crate::guests::Guests;
use crate::launch::Launch;
use crate::layout::failed;
use crate::monitor;
use crate::plug::{Opened, Terms, unsure};
use crate::process::{self, Process};
use crate::running::{COMMAND, Phase, Running};
use crate::start::log_pipe;
use crate::tls;

/// The users of these processes: neither accounts nor guests have such numbers.
const USERS_FIRST: u32 = 2_100_000_000;
const USERS: u64 = 40_000_000;
/// MiB for what is being read and written.
const MEMORY_MIB: u64 = 256;
/// How soon a volume is served again after that has failed.
const REST_MIN: Duration = Duration::from_millis(200);
const REST_MAX: Duration = Duration::from_secs(30);
/// Where the process finds what it inherits: the lock, both ends of its log, its monitor.
const LOCK: i32 = 3;
const LOG_HOLD: i32 = 4;
const MONITOR: i32 = 5;
/// How QEMU calls what it serves.
const EXPORT: &str = "volume";
const LISTENER: &str = "listener";
const CREDENTIALS: &str = "loan";
/// Where volumes are served: from the port that NBD has by its standard on. The first that is free is taken.
const PORTS: std::ops::Range<u16> = 10809..14809;

/// By what a volume is lent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Lent {
    /// The number of the attachment.
    pub(crate) turn: u64,
    pub(crate) key: String,
    /// The node of the guest.
    pub(crate) node: String,
    pub(crate) port: u16,
}

impl Guests {
    pub(crate) async fn lend(self: &Arc<Self>, volume: VolumeId, loan: &Loan) -> Result<(), DriverError> {
        let _alone = self.lending.lock().await;
        let had = self.layout.lent(volume)?;
        if had.as_ref().is_some_and(|had| had.turn > loan.turn) {
            let taken = || DriverError::Refused(format!("another server has got the volume {volume} meanwhile"));
            return if loan.key.is_some() { Err(taken()) } else { Ok(()) };
        }
        let Some(key) = &loan.key else {
            return if had.is_some() { self.end_loan(volume).await } else { Ok(()) };
        };
        let lent = match had {
            Some(had) if had.key == *key => had,
            Some(_) | None => {
                self.end_loan(volume).await?;
                self.check_file(volume).await?;
                let port = free_port()?;
                let lent = Lent { turn: loan.turn, key: key.clone(), node: loan.node.clone(), port };
                self.layout.keep_lent(volume, &lent)?;
                lent
            }
        };
        let served = self.serve(volume, &lent).await;
        match served {
            Ok(_) => self.tend(volume),
            Err(_) => self.end_loan(volume).await?,
        }
        served.map(drop)
    }

    pub(crate) fn lent_at(&self, volume: VolumeId) -> Result<u16, DriverError> {
        let lent = self.layout.lent(volume)?;
        lent.map(|lent| lent.port).ok_or_else(|| DriverError::Failed(format!("the volume {volume} is not lent")))
    }

    /// Takes back a volume that an attachment with an earlier number, or with this one, had on another node.
    pub(crate) async fn reclaim(self: &Arc<Self>, volume: VolumeId, turn: u64) -> Result<(), DriverError> {
        if self.layout.lent(volume)?.is_none() {
            return Ok(());
        }
        self.lend(volume, &Loan { turn, key: None, node: String::new() }).await?;
        match self.layout.lent(volume)? {
            None => Ok(()),
            Some(lent) => Err(DriverError::Refused(format!("a server on {} has got the volume {volume}", lent.node))),
        }
    }

    /// The process that serves a volume, if it is lent.
    pub(crate) async fn lender(self: &Arc<Self>, volume: VolumeId) -> Result<Option<Arc<Running>>, DriverError> {
        let _alone = self.lending.lock().await;
        match self.layout.lent(volume)? {
            Some(lent) => self.serve(volume, &lent).await.map(Some),
            None => Ok(None),
        }
    }

    /// Makes a volume that is lent larger. Its guest's QEMU finds that when it connects again.
    pub(crate) async fn grow_lent(&self, lender: &Running, volume: VolumeId, bytes: u64) -> Result<(), DriverError> {
        let drive = Drive(volume);
        let (_, now) = lender.size(drive).await?;
        if now < bytes {
            let cannot = |error| unsure("cannot make the volume larger", error);
            let _may_not_be_there = lender.tell("block-export-del", json!({"id": EXPORT, "mode": "hard"})).await;
            while lender
                .tell("query-block-exports", json!({}))
                .await
                .map_err(cannot)?
                .as_array()
                .is_some_and(|all| !all.is_empty())
            {
                self.world.sleep(REST_MIN / 10).await;
            }
            // Killed before the volume is served again, the next agent starts another process.
            let grown = lender.resize(drive, bytes).await;
            self.export_lent(lender, volume).await?;
            grown?;
        }
        Ok(())
    }

    /// Ends the processes that serve volumes. What is lent stays so: the next agent serves it again.
    pub(crate) async fn stop_lending(self: &Arc<Self>) -> Result<(), DriverError> {
        for volume in self.layout.all_volumes().map_err(|error| failed("cannot list the volumes", &error))? {
            if self.layout.lent(volume)?.is_some() {
                let _alone = self.lending.lock().await;
                self.stop_serving(volume).await?;
            }
        }
        Ok(())
    }

    /// Goes on to lend what was lent.
    pub(crate) fn lend_again(self: &Arc<Self>) {
        for volume in self.layout.all_volumes().unwrap_or_default() {
            if !matches!(self.layout.lent(volume), Ok(None)) {
                self.tend(volume);
            }
        }
    }

    /// Serves the volume for as long as it is lent, whatever happens to the process.
    fn tend(self: &Arc<Self>, volume: VolumeId) {
        if self.tended.lock().insert(volume) {
            self.world.spawn("lent volume", tend(Arc::downgrade(self), volume));
        }
    }

    async fn end_loan(self: &Arc<Self>, volume: VolumeId) -> Result<(), DriverError> {
        self.stop_serving(volume).await?;
        self.layout.forget_lent(volume)
    }

    async fn stop_serving(self: &Arc<Self>, volume: VolumeId) -> Result<(), DriverError> {
        if let Some(running) = self.serving(volume).await? {
            running.stop(None).await?;
        }
        self.remove_groups(as_guest(volume)).await
    }

    /// The process that has the volume open for others, if there is one.
    async fn serving(self: &Arc<Self>, volume: VolumeId) -> Result<Option<Arc<Running>>, DriverError> {
        if let Some(running) = self.lenders.lock().get(&volume).filter(|running| !running.is_over()) {
            return Ok(Some(Arc::clone(running)));
        }
        let dir = self.layout.lender(volume);
        if !dir.path().exists() {
            return Ok(None);
        }
        let find = || process::find(&[], (as_guest(volume), user(volume)), &dir.lock());
        match self.found(&dir.lock(), find).await? {
            Some((process, run)) => self.hold_lender(volume, process, run, Phase::Up).map(Some),
            None => Ok(None),
        }
    }

    fn hold_lender(
        self: &Arc<Self>,
        volume: VolumeId,
        process: Process,
        run: Run,
        phase: Phase,
    ) -> Result<Arc<Running>, DriverError> {
        let ended = move |_: &Arc<Running>, _: Phase, cause| {
            tracing::info!(%volume, ?cause, "the process that served a volume has ended");
        };
        let dir = self.layout.lender(volume);
        let running = Running::attach(&self.world, &dir, process, run, phase, || false, ended)?;
        self.lenders.lock().insert(volume, Arc::clone(&running));
        Ok(running)
    }

    /// Makes sure that the volume is served.
    async fn serve(self: &Arc<Self>, volume: VolumeId, lent: &Lent) -> Result<Arc<Running>, DriverError> {
        if let Some(running) = self.serving(volume).await? {
            let exports = running.tell("query-block-exports", json!({})).await;
            let exports = exports.map_err(|error| unsure("cannot look at what is served", error))?;
            if exports.as_array().is_some_and(|exports| !exports.is_empty()) {
                return Ok(running);
            }
            // An agent was killed while it set this up: nobody has it yet.
            running.stop(None).await?;
        }
        let running = self.start_lender(volume).await?;
        let ready = async {
            running.up().await?;
            let file = File::options().read(true).write(true).open(self.layout.volume_disk(volume));
            let file = file.map_err(|error| failed("cannot open the volume", &error))?;
            running.open(Drive(volume), Opened::File(file), Terms::default()).await?;
            self.listen_for(&running, volume, lent).await?;
            self.export_lent(&running, volume).await
        };
        if let Err(error) = ready.await {
            running.stop(None).await?;
            return Err(error);
        }
        Ok(running)
    }

    async fn listen_for(&self, running: &Running, volume: VolumeId, lent: &Lent) -> Result<(), DriverError> {
        let cannot = |error| unsure("cannot serve the volume", error);
        let listener = listen(lent.port).map_err(cannot_serve)?;
        let keys = tls::keep(&self.layout.volume(volume), &lent.key, self.root.then(|| user(volume)))?;
        running.add_key(CREDENTIALS, tls::End::Server, keys).await.map_err(cannot)?;
        let named = json!({"fdname": LISTENER});
        running.monitor.send("getfd", named, Some(listener.into()), COMMAND).await.map_err(cannot)?;
        let address = json!({"type": "fd", "data": {"str": LISTENER}});
        let started = running.tell("nbd-server-start", json!({"addr": address, "tls-creds": CREDENTIALS})).await;
        started.map(drop).map_err(cannot)
    }

    async fn export_lent(&self, running: &Running, volume: VolumeId) -> Result<(), DriverError> {
        let what = json!({
            "type": "nbd", "id": EXPORT, "node-name": Drive(volume).top(), "name": LENT_AS, "writable": true,
        });
        let done = running.tell("block-export-add", what).await;
        done.map(drop).map_err(|error| unsure("cannot serve the volume", error))
    }

    async fn start_lender(self: &Arc<Self>, volume: VolumeId) -> Result<Arc<Running>, DriverError> {
        let dir = self.layout.lender(volume);
        let lock = process::lock(&dir.lock()).map_err(cannot_serve)?;
        let lock = lock.ok_or_else(|| DriverError::Failed("another process still serves the volume".into()))?;
        let (log_hold, log) = log_pipe(&dir).map_err(cannot_serve)?;
        let listener = monitor::bind(&dir.join("monitor")).map_err(cannot_serve)?;
        let limits = Limits::of(1, MEMORY_MIB, Accel::Kvm);
        let groups = self.cgroups.ensure(as_guest(volume), limits).map_err(cannot_serve)?;
        let run = Run(1);
        let launch = Launch {
            qemu: &self.tools.qemu,
            argv: argv(volume, run),
            descriptors: vec![(lock.into(), LOCK), (log_hold, LOG_HOLD), (listener.into(), MONITOR)],
            log,
            groups,
            user: self.root.then(|| user(volume)),
            accel: Accel::Tcg,
            background: false,
        };
        let process = launch.spawn().map_err(|error| missing(Path::new("/bin/sh"), &error))?;
        self.hold_lender(volume, process, run, Phase::Starting)
    }
}

async fn tend(guests: Weak<Guests>, volume: VolumeId) {
    let mut rest = REST_MIN;
    loop {
        let (world, served) = {
            let Some(guests) = guests.upgrade() else { return };
            let _alone = guests.lending.lock().await;
            let served = match guests.layout.lent(volume) {
                Ok(Some(lent)) => guests.serve(volume, &lent).await,
                Ok(None) => {
                    guests.tended.lock().remove(&volume);
                    guests.lenders.lock().remove(&volume);
                    return;
                }
                Err(error) => Err(error),
            };
            (guests.world.clone(), served)
        };
        match served {
            Ok(running) => {
                rest = REST_MIN;
                running.ended(Duration::MAX).await;
            }
            Err(error) => {
                tracing::warn!(%volume, %error, "a volume that is lent to another node cannot be served");
                world.sleep(rest).await;
                rest = (rest * 2).min(REST_MAX);
            }
        }
    }
}

fn cannot_serve(error: std::io::Error) -> DriverError {
    failed("cannot serve the volume", &error)
}

/// The first port at which nothing is served or received.
pub(crate) fn free_port() -> Result<u16, DriverError> {
    let port = PORTS.into_iter().find(|port| listen(*port).is_ok());
    port.ok_or_else(|| DriverError::Failed(format!("no port from {} to {} is free", PORTS.start, PORTS.end - 1)))
}

/// A socket for whoever can reach the node.
pub(crate) fn listen(port: u16) -> std::io::Result<TcpListener> {
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
    // A host without IPv6 has the other kind only.
    TcpListener::bind(any).or_else(|_| TcpListener::bind(("0.0.0.0", port)))
}

/// As what the process is known: no guest has this id.
fn as_guest(volume: VolumeId) -> GuestId {
    GuestId::from_uuid(*volume.as_uuid())
}

fn user(volume: VolumeId) -> u32 {
    let (high, low) = volume.as_uuid().as_u64_pair();
    USERS_FIRST + u32::try_from((high ^ low) % USERS).unwrap_or(0)
}

fn argv(volume: VolumeId, run: Run) -> Vec<String> {
    let name = crate::argv::marker(as_guest(volume), run);
    let words = [
        ["-name", &name],
        ["-machine", "none"],
        // It runs nothing.
        ["-accel", "tcg,tb-size=1"],
        ["-display", "none"],
        ["-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny"],
        ["-chardev", &format!("socket,id=monitor,fd={MONITOR},server=on,wait=off")],
        ["-mon", "chardev=monitor,mode=control"],
    ];
    ["-nodefaults", "-no-user-config", "-S"].into_iter().chain(words.into_iter().flatten()).map(str::to_owned).collect()
}
