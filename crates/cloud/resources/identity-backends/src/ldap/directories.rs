//! The handle of all directories, and this process's memory of each. A restart may lose all of that memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use auth::DomainId;
use identity::Identity;
use identity::directory::{LdapOptions, LdapSettings, Mirror};
use parking_lot::Mutex;
use world::{Mono, World};

use super::client::NetworkConnector;
use super::error::LdapError;
use super::protocol::Connector;
use super::report::SyncReport;
use super::session::{Failover, parse_settings};
use crate::wait_limit::WaitLimit;

/// The time within which a disabled user must lose access.
const OVERDUE_AFTER: Duration = Duration::from_secs(300);

/// The LDAP directories of all domains.
pub struct Directories {
    pub(super) world: World,
    pub(super) identity: Arc<Identity>,
    connector: Arc<dyn Connector>,
    pub(super) known: Mutex<BTreeMap<DomainId, Arc<Directory>>>,
}

/// This process's memory of one directory.
#[derive(Default)]
pub(super) struct Directory {
    /// Since when each server has seemed to lag. A pass holds the lock, so a process runs one at a time.
    pub(super) lagging_since: tokio::sync::Mutex<BTreeMap<String, Mono>>,
    pub(super) logins: WaitLimit,
    pub(super) status: Mutex<DirectoryStatus>,
}

#[derive(Default)]
pub(super) struct DirectoryStatus {
    pub(super) domain_name: String,
    /// The server that responded last. Logins begin with it, so that only one waits for a server that hangs.
    pub(super) working_server: String,
    pub(super) last_pass: Option<FinishedPass>,
}

pub(super) struct FinishedPass {
    pub(super) started: Mono,
    pub(super) ended: Mono,
    pub(super) outcome: Result<SyncReport, LdapError>,
}

impl Directories {
    /// Reaches the servers over the network. Logins and periodic passes begin with [`Directories::start`].
    pub fn new(identity: &Arc<Identity>) -> Arc<Directories> {
        Directories::with_connector(identity, Arc::new(NetworkConnector { world: identity.world().clone() }))
    }

    pub(super) fn with_connector(identity: &Arc<Identity>, connector: Arc<dyn Connector>) -> Arc<Directories> {
        let world = identity.world().clone();
        Arc::new(Directories { world, identity: Arc::clone(identity), connector, known: Mutex::default() })
    }

    pub(super) fn recall(&self, domain: &DomainId) -> Arc<Directory> {
        Arc::clone(self.known.lock().entry(domain.clone()).or_default())
    }

    pub(super) fn load_settings(&self, mirror: &Mirror) -> Result<LdapSettings, LdapError> {
        parse_settings(&LdapOptions::load(&self.identity, &mirror.config, &LdapOptions::default())?)
    }

    pub(super) fn begin_failover<'a>(&'a self, settings: &'a LdapSettings) -> Failover<'a> {
        Failover::new(&self.world, &*self.connector, settings)
    }

    /// The messages for `mainstay status`.
    pub fn list_problems(&self) -> Vec<String> {
        let mut messages = Vec::new();
        for directory in self.known.lock().values() {
            let status = directory.status.lock();
            let Some(pass) = &status.last_pass else { continue };
            let problems = match &pass.outcome {
                Err(error) => vec![format!("it is not synchronized, so people who leave retain access: {error}")],
                Ok(_) if self.world.now().since(pass.started) > OVERDUE_AFTER => {
                    vec!["its copy is older than five minutes. Use a faster server, or select fewer entries".to_owned()]
                }
                Ok(report) => report.problems.clone(),
            };
            let name = &status.domain_name;
            messages.extend(problems.iter().map(|problem| format!("LDAP directory of domain {name:?}: {problem}")));
        }
        messages
    }
}
