//! The services through which items are created, and the caller that stands for an item's owner.

use std::sync::Arc;
use std::time::Duration;

use auth::{Caller, ProjectId, UserId};
use config::Settings;
use identity::Identity;
use images::Images;
use keypairs::KeyPairs;
use networks::Networks;
use servers::Servers;
use store::{CommitHook, Hookable, Reader, Writer};
use volumes::Volumes;
use world::World;

use crate::error::ImportError;
use crate::journal::Run;

/// The user of resources whose creator is not known.
const UNKNOWN_USER: &str = "import";
/// The least time between two probes. Without it, every waiting item would probe after every other item's commit.
const PROBE_PAUSE: Duration = Duration::from_millis(50);

/// The services of an API process.
#[derive(Clone)]
pub struct Services {
    /// Time and randomness.
    pub world: World,
    /// The store.
    pub view: Writer,
    /// The cell's configuration.
    pub settings: Arc<Settings>,
    /// Projects, users and roles.
    pub identity: Arc<Identity>,
    /// Images.
    pub images: Arc<Images>,
    /// Networks, ports and routers.
    pub networks: Networks,
    /// The network state that nodes have confirmed.
    pub statuses: network_status::Statuses,
    /// Volumes and snapshots.
    pub volumes: Volumes,
    /// Servers, flavors and groups.
    pub servers: Servers,
    /// Placement and start of staged servers.
    pub migrations: migration::Migrations,
    /// Load balancers.
    pub balancers: balancer_workflows::Balancers,
    /// Key pairs.
    pub key_pairs: KeyPairs,
    /// Whether this is a scratch cell, which has no nodes, pools, coordinator or image data.
    pub is_rehearsal: bool,
}

impl Services {
    /// Waits until `probe` returns a value. It is called again after changes of `tables`.
    pub async fn wait_for<T>(
        &self,
        tables: &'static [&'static str],
        probe: impl Fn(&Reader<'_>) -> Result<Option<T>, ImportError>,
    ) -> Result<T, ImportError> {
        loop {
            let seen = self.view.revision();
            if let Some(value) = self.view.read(&probe).await?? {
                return Ok(value);
            }
            self.world.sleep(PROBE_PAUSE).await;
            self.view.changed(tables, seen).await;
        }
    }

    /// The same services, whose commits fail once `run` is fenced.
    #[must_use]
    pub fn fenced_by(&self, run: &Run) -> Services {
        let fence: Arc<dyn CommitHook> = Arc::new(run.clone());
        let hook = Some(&fence);
        Services {
            view: self.view.with_commit_hook(hook),
            identity: self.identity.with_commit_hook(hook),
            images: self.images.with_commit_hook(hook),
            networks: self.networks.with_commit_hook(hook),
            volumes: self.volumes.with_commit_hook(hook),
            servers: self.servers.with_commit_hook(hook),
            balancers: self.balancers.with_commit_hook(hook),
            key_pairs: self.key_pairs.with_commit_hook(hook),
            migrations: self.migrations.with_commit_hook(hook),
            ..self.clone()
        }
    }
}

/// The owner of an item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    /// Its project.
    pub project: ProjectId,
    /// Its creator, if that is known. The user need not exist.
    pub user: Option<UserId>,
}

impl Owner {
    /// The caller of the ordinary create path. It is an administrator, because one may have set any attribute of the
    /// original. The audit log names the operator, from the task's origin.
    pub fn to_caller(&self) -> Caller {
        let user = self.user.clone().unwrap_or_else(|| UNKNOWN_USER.parse().expect("a plain word is an id"));
        Caller::without_token(user, self.project.clone(), &["admin", "manager", "member", "reader"])
    }
}
