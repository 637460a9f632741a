//! Services that a scenario adds to the control processes. The others do without them, because they multiply the events of a run.

use std::sync::Arc;

use tonic::service::Routes;

use super::layout::Daemon;

/// The parts of a control process that is starting.
pub(crate) struct ProcessParts {
    pub(crate) daemon: Daemon,
    pub(crate) own: pki::Identity,
    pub(crate) ring: Arc<telemetry::Ring>,
    pub(crate) view: Arc<store::View>,
    pub(crate) peers: Arc<dyn rpc::Peers>,
    pub(crate) directory: Arc<names::Directory>,
    pub(crate) owners: dispatch::Owners,
}

/// Starts the services, and adds their routes.
pub(crate) type Extension = Box<dyn Fn(ProcessParts, Routes) -> Routes + Send + Sync>;
