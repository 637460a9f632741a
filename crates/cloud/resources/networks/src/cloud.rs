//! The I/O shell: runs a pure planning function on the latest state and commits the result.

use std::sync::Arc;

use store::{CommitHook, Hookable, Reader, View, Writer};
use world::World;

use crate::deleted;
use crate::error::NetError;
use crate::network::MTU_DEFAULT;
use crate::picks::Picks;
use crate::plan::{Plan, Requester};
use crate::restore::RestoreQueues;

/// The service for networks and related resources. One per process; clone to share.
#[derive(Clone)]
pub struct Networks {
    world: World,
    view: Writer,
    picks: Picks,
    restore_queues: Arc<RestoreQueues>,
    default_mtu: Arc<dyn Fn() -> u16 + Send + Sync>,
}

impl Networks {
    /// Creates it on this view, which must have the indexes of [`crate::indexes`].
    pub fn new(world: &World, view: Arc<View>) -> Networks {
        let default_mtu = Arc::new(|| MTU_DEFAULT);
        Networks {
            world: world.clone(),
            view: Writer::new(&view),
            picks: Picks::default(),
            restore_queues: Arc::default(),
            default_mtu,
        }
    }

    /// Sets the default MTU of new tenant networks.
    pub fn with_mtu(self, usual: impl Fn() -> u16 + Send + Sync + 'static) -> Networks {
        Networks { default_mtu: Arc::new(usual), ..self }
    }

    /// The default MTU of new tenant networks.
    pub fn default_mtu(&self) -> u16 {
        (self.default_mtu)()
    }

    /// The view that is read.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// This process's pending allocations, shared with plans for other commits.
    pub fn picks(&self) -> &Picks {
        &self.picks
    }

    /// This process's pending restores.
    pub fn restore_queues(&self) -> &RestoreQueues {
        &self.restore_queues
    }

    /// Reads a state that is at least as new as this call.
    pub async fn read<T>(&self, read: impl Fn(&Reader<'_>) -> Result<T, NetError>) -> Result<T, NetError> {
        self.view.read(read).await?
    }

    /// Validates a plan of any size on the latest state, including its quotas. Commits nothing.
    pub async fn dry_run<T>(
        &self,
        requester: &Requester,
        decide: impl Fn(&mut Plan<'_>) -> Result<T, NetError>,
    ) -> Result<(), NetError> {
        self.read(|reader| {
            // Its picks are separate, so that they keep no address from a concurrent request.
            let mut plan = Plan::new(reader, &self.world, &Picks::default(), requester);
            plan.is_dry_run = true;
            decide(&mut plan)?;
            plan.check_quotas()
        })
        .await
    }

    /// Runs `decide` on the latest state and commits its plan atomically. `decide` may run several times; only its last
    /// plan is committed. The resources and connections that it removes enter the recycle bin.
    pub async fn decide<T>(
        &self,
        requester: &Requester,
        decide: impl Fn(&mut Plan<'_>) -> Result<T, NetError>,
    ) -> Result<T, NetError> {
        let decided = self.view.decide(|reader, txn| {
            let mut plan = Plan::new(reader, &self.world, &self.picks, requester);
            let value = decide(&mut plan)?;
            if !plan.bypasses_bin {
                deleted::retain(&self.world, reader, &mut plan.txn);
            }
            // Picked values stay reserved in this process until the commit completes.
            let (planned, picked) = plan.finish();
            *txn = planned;
            Ok::<_, NetError>((value, picked))
        });
        Ok(decided.await?.value.0)
    }
}

impl Hookable for Networks {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Networks {
        Networks { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}
