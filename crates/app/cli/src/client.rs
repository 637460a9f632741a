//! The connection of an operator command to its cell, and the explanation of failed calls.
//!
//! On a control host, a command calls processes directly, with the home's certificate. Elsewhere it calls them through the
//! API's gateway, with a person's token. Commands see no difference.

pub mod choice;
mod gateway;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow};
use daemon::home::{self, Home};
use daemon::process::membership;
use pki::Role;
use rpc::tls::TlsPeers;
use rpc::{Channel, Peers, Target};
use telemetry::{Cx, Ring};
use tonic::{Code, Response, Status};
use world::World;
use world::os::OsHost;

use self::choice::Choice;
use self::gateway::GatewayPeers;
use super::args::ClientArgs;
use super::names;
use super::remote::Session;

/// Selects the cell, logs in if it is remote, and runs `calls`.
pub fn run<T>(args: &ClientArgs, calls: impl AsyncFnOnce(&Connection) -> anyhow::Result<T>) -> anyhow::Result<T> {
    Cell::select(args)?.run(calls)
}

/// A cell, with the credentials for it.
#[derive(Clone)]
pub enum Cell {
    Local(Arc<Home>),
    Remote(Arc<Session>),
}

impl From<&Home> for Cell {
    fn from(home: &Home) -> Cell {
        Cell::Local(Arc::new(home.clone()))
    }
}

impl Cell {
    /// The cell that the options and the environment name. It may prompt, so a command calls it once.
    pub fn select(args: &ClientArgs) -> anyhow::Result<Cell> {
        Cell::open(&Choice::resolve(args)?)
    }

    pub fn open(choice: &Choice) -> anyhow::Result<Cell> {
        Ok(match choice {
            Choice::Home(named) => Cell::Local(Arc::new(Home::open(&home::which(named.as_deref())?)?)),
            Choice::Remote(account) => Cell::Remote(Arc::new(account.log_in()?)),
        })
    }

    pub fn home(&self) -> Option<&Home> {
        match self {
            Cell::Local(home) => Some(home),
            Cell::Remote(_) => None,
        }
    }

    pub fn name(&self) -> &str {
        match self {
            Cell::Local(home) => &home.cell.name,
            Cell::Remote(session) => &session.operator.cell,
        }
    }

    /// Runs `calls` in a runtime of its own.
    pub fn run<T>(&self, calls: impl AsyncFnOnce(&Connection) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        // A remote command writes nothing to this directory.
        let dir = self.home().map_or_else(std::env::temp_dir, |home| home.path("run"));
        let world = OsHost::world(runtime.handle().clone(), &dir);
        runtime.block_on(async { Box::pin(calls(&Connection::open(&world, self.clone())?)).await })
    }

    /// The same. `None`: the calls were cancelled after `timeout`.
    pub fn run_within<T>(
        &self,
        timeout: Duration,
        calls: impl AsyncFnOnce(&Connection) -> anyhow::Result<T>,
    ) -> anyhow::Result<Option<T>> {
        self.run(async move |connection| {
            tokio::select! {
                result = Box::pin(calls(connection)) => result.map(Some),
                () = connection.world().sleep(timeout) => Ok(None),
            }
        })
    }
}

/// Finds and calls the processes of a cell.
#[derive(Clone)]
pub struct Connection {
    pub cell: Cell,
    peers: Arc<dyn Peers>,
    ring: Arc<Ring>,
}

impl Connection {
    pub fn open(world: &World, cell: Cell) -> anyhow::Result<Connection> {
        let peers: Arc<dyn Peers> = match &cell {
            Cell::Local(home) => {
                let credentials = home.credentials(world, Role::Operator, "admin")?;
                let direct: Arc<TlsPeers> = TlsPeers::new(world, home.identity(Role::Operator, "admin"), &credentials)?;
                direct
            }
            Cell::Remote(session) => Arc::new(GatewayPeers(Arc::clone(session))),
        };
        Ok(Connection { cell, peers, ring: Ring::new(world, "operator/admin") })
    }

    pub fn world(&self) -> &World {
        self.ring.world()
    }

    /// The process at `target`.
    pub fn address(&self, target: Target) -> Process {
        Process { connection: self.clone(), target }
    }

    pub async fn coordinator(&self) -> anyhow::Result<Process> {
        self.process(Role::Coordinator).await
    }

    /// A process with `role` on this machine, or else any that accepts calls.
    pub async fn process(&self, role: Role) -> anyhow::Result<Process> {
        let home = match &self.cell {
            Cell::Local(home) => home,
            Cell::Remote(session) => return Ok(self.address(gateway::address_any(session, role))),
        };
        if let Some(found) = home.find_process(role) {
            return Ok(self.address(found));
        }
        let elsewhere = self.list_processes(role).await.with_context(|| {
            let dir = home.path("");
            let dir = dir.display();
            format!(
                "no {role} of the cell in {dir} runs on this machine (mainstay serve or dev --home {dir}), nor elsewhere"
            )
        })?;
        elsewhere.into_iter().next().with_context(|| format!("no {role} accepts calls now; try again soon"))
    }

    /// All processes with `role` that accept calls.
    pub async fn list_processes(&self, role: Role) -> anyhow::Result<Vec<Process>> {
        let listings = Box::pin(names::list(self, Some(role))).await?;
        let serving = listings.iter().filter(|listing| listing.takes_calls());
        Ok(serving.filter_map(::names::Listing::target).map(|target| self.address(target)).collect())
    }

    /// The liveness instances that are known without a call.
    pub fn list_liveness_instances(&self) -> anyhow::Result<Vec<Process>> {
        let targets = match &self.cell {
            Cell::Local(home) => membership::bootstrap(home, &[])?,
            Cell::Remote(session) => vec![gateway::address_any(session, Role::Liveness)],
        };
        Ok(targets.into_iter().map(|target| self.address(target)).collect())
    }
}

/// The receiver of calls.
#[derive(Clone)]
pub struct Process {
    connection: Connection,
    pub target: Target,
}

impl Process {
    /// A channel for calls that must complete `within` this time from now.
    pub fn channel(&self, within: Duration) -> Channel {
        let Connection { peers, ring, .. } = &self.connection;
        peers.channel(&self.target, &Cx::root(ring, None, ring.world().now() + within))
    }

    /// The message of a response, or an error that suggests a fix.
    pub fn reply<T>(&self, result: Result<Response<T>, Status>) -> anyhow::Result<T> {
        result.map(Response::into_inner).map_err(|status| self.error(status))
    }

    pub fn error(&self, status: Status) -> anyhow::Error {
        call_error(&self.target, status)
    }
}

/// Converts a failed call into an error that suggests a fix.
pub fn call_error(target: &Target, status: Status) -> anyhow::Error {
    let answers = [
        Code::NotFound,
        Code::AlreadyExists,
        Code::InvalidArgument,
        Code::FailedPrecondition,
        Code::PermissionDenied,
        Code::Unauthenticated,
    ];
    if answers.contains(&status.code()) {
        return anyhow!("{}", status.message());
    }
    if status.code() == Code::Unimplemented {
        return anyhow!("{target} does not support this command: does it run an older release?");
    }
    let reason = rpc::Error::from(status).reason;
    // A target without a name is displayed with its endpoint.
    let location = if target.name.is_empty() { String::new() } else { format!(" at {}", target.endpoint) };
    anyhow!("{target}{location} did not answer: {reason}; is the cell running?")
}
