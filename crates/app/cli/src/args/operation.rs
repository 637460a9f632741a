//! `mainstay operation`.

use clap::Subcommand;

use super::{ClientArgs, HistoryArgs};
use crate::request::Request;

#[derive(Debug, clap::Args)]
pub struct Operation {
    #[command(flatten)]
    pub ask: ClientArgs,
    #[command(subcommand)]
    pub command: OperationCommand,
}

#[derive(Debug, Subcommand)]
pub enum OperationCommand {
    #[command(flatten)]
    Query(OperationQuery),
    /// List operations that have ended, oldest first: actor, resource, start, duration and outcome.
    History(HistoryArgs),
}

#[derive(Debug, Subcommand)]
pub enum OperationQuery {
    /// List operations in progress.
    List,
    /// Show an operation and its journal.
    Show {
        /// The operation's id, or the name or id of its server.
        operation: String,
    },
    /// Retry a stuck operation now.
    Retry {
        /// The operation's id, or the name or id of its server.
        operation: String,
    },
}

impl From<OperationQuery> for Request {
    fn from(request: OperationQuery) -> Request {
        match request {
            OperationQuery::List => Request::Operations,
            OperationQuery::Show { operation } => Request::Operation(operation),
            OperationQuery::Retry { operation } => Request::Retry(operation),
        }
    }
}
