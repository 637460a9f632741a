//! Errors in applying a network.

use std::io;

use driver::{DriverError, NetworkId, PortId};

/// A network error. Each may leave the change partly applied; repeating the same call continues it.
#[derive(Debug, thiserror::Error)]
pub enum NetError {
    /// A description that no node can apply; it must be changed.
    #[error("the description of network {network} cannot be applied: {reason}")]
    Description {
        /// The network.
        network: NetworkId,
        /// The problem with it.
        reason: String,
    },
    /// The configuration given to [`crate::NodeNet::open`] is wrong.
    #[error("{0}")]
    Config(String),
    /// The port's network has not been ensured by this process, or does not have the port.
    #[error("port {port} is not on network {network} as it was last ensured on this node")]
    UnknownPort {
        /// The network.
        network: NetworkId,
        /// The port.
        port: PortId,
    },
    /// Another process, most likely a running guest, has the port's tap open.
    #[error("the tap {tap} of port {port} is in use by another process")]
    Busy {
        /// The port.
        port: PortId,
        /// Its device.
        tap: String,
    },
    /// The port has subports, which this node cannot connect.
    #[error("port {port} is the parent of a trunk with subports, but {reason}")]
    NoTrunks {
        /// The parent.
        port: PortId,
        /// The cause and the fix.
        reason: String,
    },
    /// A provider network cannot be connected to its physical network.
    #[error("provider network {network} is disconnected: {cause}")]
    NoUplink {
        /// The network.
        network: NetworkId,
        /// The cause and the fix.
        cause: String,
    },
    /// The host already has another route to this range.
    #[error(
        "the host cannot reach network {network}: its range {range} overlaps the host's own route to {route}; give the network another range"
    )]
    HostRange {
        /// The network.
        network: NetworkId,
        /// Its range.
        range: String,
        /// The host's route.
        route: String,
    },
    /// A system command failed.
    #[error("{command} failed: {stderr}")]
    Tool {
        /// The command.
        command: String,
        /// Its error output.
        stderr: String,
    },
    /// A system call failed.
    #[error("cannot {what}: {source}")]
    Io {
        /// The attempted action.
        what: String,
        /// The cause.
        source: io::Error,
    },
}

impl NetError {
    /// For `map_err`: wraps the error of the named action.
    pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(io::Error) -> NetError {
        move |source| NetError::Io { what: what.into(), source }
    }
}

impl From<NetError> for DriverError {
    fn from(error: NetError) -> DriverError {
        let text = error.to_string();
        match error {
            NetError::Description { .. }
            | NetError::Config(_)
            | NetError::NoTrunks { .. }
            | NetError::NoUplink { .. }
            | NetError::HostRange { .. } => DriverError::refused(text),
            NetError::UnknownPort { .. } | NetError::Busy { .. } | NetError::Tool { .. } | NetError::Io { .. } => {
                DriverError::failed(text)
            }
        }
    }
}
