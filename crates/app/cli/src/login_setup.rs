//! `mainstay sso`, `ldap` and `service`. They read files and print; an API process makes all decisions.

mod input;
pub mod ldap;
mod output;
pub mod service;
pub mod sso;

use std::time::Duration;

use pki::Role;
use rpc::Channel;
use tonic::{Response, Status};

use super::client::Cell;

/// The timeout of a query of the cell's own records.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of other calls, which may copy or delete many thousands of users.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(600);

/// Makes one call to an API process.
fn call<T>(
    cell: &Cell,
    timeout: Duration,
    send: impl AsyncFnOnce(Channel) -> Result<Response<T>, Status>,
) -> anyhow::Result<T> {
    cell.run(async |connection| {
        let process = connection.process(Role::Api).await?;
        process.reply(send(process.channel(timeout)).await)
    })
}
