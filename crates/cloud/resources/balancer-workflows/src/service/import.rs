//! Creates the load balancer of another cloud, and removes it again. In between it is an ordinary one.

use balancers::import::{self, ImportedBalancer};
use balancers::tls::Contents;
use balancers::tls_file::FileWriter;
use balancers::{Balancer, BalancerError, Request};
use networks::{NetError, Plan, Requester};
use placement::Node;
use store::Reader;
use telemetry::Cx;

use super::Balancers;
use crate::choice;
use crate::operation::{self, Intent, NO_NODE};

/// An administrator, because one may have set any attribute of the original.
fn to_requester(imported: &ImportedBalancer) -> Requester {
    Requester { project: imported.project.clone(), admin: true }
}

impl Balancers {
    /// Fails as [`Self::import`] would, and changes nothing.
    pub async fn rehearse_import(&self, cx: &Cx, imported: &ImportedBalancer) -> Result<(), BalancerError> {
        let writer = FileWriter { world: cx.world(), vault: &self.vault };
        let requester = to_requester(imported);
        let rehearse = |reader: &Reader<'_>| {
            if reader.entry_of::<Balancer>(&imported.id).is_some() {
                return Ok(());
            }
            let mut plan = Plan::new(reader, cx.world(), &self.picks, &requester);
            import::decide(&mut plan, cx.world(), imported)?.write(&mut plan, writer).map(drop)
        };
        self.read(rehearse).await
    }

    /// Fails unless some node may run load balancers.
    pub fn require_node(reader: &Reader<'_>) -> Result<(), BalancerError> {
        let has_node = reader.all::<Node>().flatten().any(|(node, _)| choice::is_eligible(&node));
        if has_node { Ok(()) } else { Err(BalancerError::Conflict(format!("{NO_NODE}. Install haproxy on one"))) }
    }

    /// Creates `imported`, or applies it again if that has failed.
    pub async fn import(&self, cx: &Cx, imported: &ImportedBalancer) -> Result<(), BalancerError> {
        let writer = FileWriter { world: cx.world(), vault: &self.vault };
        let requester = to_requester(imported);
        let apply = (imported.id, Intent::Apply);
        let decided =
            self.view.decide_until(cx.deadline(), |reader, txn| match reader.shared::<Balancer>(&imported.id)? {
                Some((stored, _)) if stored.deleting => {
                    Err(NetError::Busy("it is still being removed".to_owned()).into())
                }
                Some((stored, _)) if stored.failure.is_some() => {
                    operation::begin_repair(cx, reader, txn, &self.owners, apply)
                }
                Some(_) => Ok(()),
                None => {
                    let mut plan = Plan::new(reader, cx.world(), &self.picks, &requester);
                    import::decide(&mut plan, cx.world(), imported)?.write(&mut plan, writer)?;
                    *txn = plan.finish().0;
                    operation::begin(cx, reader, txn, &self.owners, apply)
                }
            });
        Box::pin(decided).await.map(drop)
    }

    /// Begins the deletion of `imported`, without an entry in the recycle bin. Its VIP port remains.
    pub async fn withdraw(&self, cx: &Cx, imported: &ImportedBalancer) -> Result<(), BalancerError> {
        let writer = FileWriter { world: cx.world(), vault: &self.vault };
        let requester = to_requester(imported);
        let request = Request::DeleteBalancer { id: imported.id, cascade: true };
        let decided = self.view.decide_until(cx.deadline(), |reader, txn| {
            if reader.shared::<Balancer>(&imported.id)?.is_none_or(|(stored, _)| stored.deleting) {
                return Ok(());
            }
            let mut plan = Plan::new(reader, cx.world(), &self.picks, &requester);
            balancers::decide(&mut plan, cx.world(), &request, &Contents::new())?.write(&mut plan, writer)?;
            *txn = plan.finish().0;
            operation::begin(cx, reader, txn, &self.owners, (imported.id, Intent::Delete))
        });
        Box::pin(decided).await.map(drop)
    }
}
