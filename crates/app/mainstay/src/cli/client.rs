//! Finds the process that operator commands call, and explains failed calls.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use pki::Role;
use rpc::tls::TlsPeers;
use rpc::{Channel, Peers, Target};
use telemetry::{Cx, Ring};
use tonic::Code;
use world::World;
use world::os::OsHost;

use super::names;
use crate::home::Home;

/// Calls with the certificate of a home's operator.
pub struct Operator {
    peers: Arc<TlsPeers>,
    ring: Arc<Ring>,
}

impl Operator {
    pub fn of(world: &World, home: &Home) -> anyhow::Result<Operator> {
        let credentials = home.credentials(world, Role::Operator, "admin")?;
        let peers = TlsPeers::new(world, home.identity(Role::Operator, "admin"), &credentials)?;
        Ok(Operator { peers, ring: Ring::new(world, "operator/admin") })
    }

    /// A channel for calls that must complete `within` this time from now.
    pub fn channel(&self, target: &Target, within: Duration) -> Channel {
        self.peers.channel(target, &Cx::root(&self.ring, None, self.ring.world().now() + within))
    }
}

/// Runs `calls` in a runtime of its own. `None`: they were cancelled after `timeout`.
pub fn run_within<T>(
    home: &Home,
    timeout: Duration,
    calls: impl AsyncFnOnce(&World) -> anyhow::Result<T>,
) -> anyhow::Result<Option<T>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), &home.path("run"));
    runtime.block_on(async {
        tokio::select! {
            result = Box::pin(calls(&world)) => result.map(Some),
            () = world.sleep(timeout) => Ok(None),
        }
    })
}

/// Converts a failed call into an error that suggests a fix.
pub fn call_error(target: &Target, status: tonic::Status) -> anyhow::Error {
    let answers = [
        Code::NotFound,
        Code::InvalidArgument,
        Code::FailedPrecondition,
        Code::PermissionDenied,
        Code::Unauthenticated,
    ];
    if answers.contains(&status.code()) {
        return anyhow::anyhow!("{}", status.message());
    }
    if status.code() == Code::Unimplemented {
        return anyhow::anyhow!("{target} does not support this command: does it run an older release?");
    }
    let reason = rpc::Error::from(status).reason;
    anyhow::anyhow!("{target} at {} did not answer: {reason}; is the cell running?", target.endpoint)
}

/// A coordinator on this machine, or else any that accepts calls.
pub async fn coordinator(world: &World, home: &Home) -> anyhow::Result<Target> {
    process(world, home, Role::Coordinator).await
}

/// A process with `role` on this machine, or else any that accepts calls.
pub async fn process(world: &World, home: &Home, role: Role) -> anyhow::Result<Target> {
    let here = home.processes().unwrap_or_default();
    if let Some(found) = here.into_iter().find(|process| [Role::Control, role].contains(&process.role)) {
        return Ok(found);
    }
    let dir = home.path("");
    let dir = dir.display();
    let elsewhere = names::resolve(world, home, role).await.with_context(|| {
        format!(
            "no {role} of the cell in {dir} runs on this machine (mainstay serve or dev --home {dir}), nor elsewhere"
        )
    })?;
    elsewhere
        .iter()
        .find_map(::names::Listing::target)
        .with_context(|| format!("no {role} accepts calls now; try again soon"))
}
