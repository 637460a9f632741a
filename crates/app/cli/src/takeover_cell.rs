//! The connection of `mainstay import` to the API processes of its cell.

use std::time::Duration;

use anyhow::Context;
use pki::Role;
use rpc::Channel;
use takeover::cell::CellError;
use takeover::client::{Connector, RpcCell};
use tokio::runtime::{Builder, Runtime};
use world::os::OsHost;

use super::args::ClientArgs;
use super::client::{Cell, Connection, Process};

/// Connects to the cell of this control host.
pub(super) fn connect(args: &ClientArgs) -> anyhow::Result<RpcCell> {
    let cell = Cell::select(args)?;
    let home = cell.home().context("`mainstay import` needs a home of the cell: run it on a control host")?;
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let world = OsHost::world(runtime.handle().clone(), &home.path("run"));
    let connector = runtime.block_on(async {
        let connection = Connection::open(&world, cell)?;
        let first = Box::pin(connection.process(Role::Api)).await?;
        anyhow::Ok(ApiConnector { connection, first })
    })?;
    Ok(RpcCell::new(runtime, world, Box::new(connector)))
}

struct ApiConnector {
    connection: Connection,
    /// The process to use until a call fails.
    first: Process,
}

impl Connector for ApiConnector {
    fn connect(&self, runtime: &Runtime, timeout: Duration, failures: u64) -> Result<Channel, CellError> {
        runtime.block_on(async {
            if failures == 0 {
                return Ok(self.first.channel(timeout));
            }
            // A restarted process may have another port, and one that hangs is still listed for a while.
            let listed = Box::pin(self.connection.list_processes(Role::Api)).await;
            let processes = listed.map_err(|error| CellError::Unavailable(format!("{error:#}")))?;
            let process = processes.iter().cycle().nth(failures as usize).unwrap_or(&self.first);
            Ok(process.channel(timeout))
        })
    }
}
