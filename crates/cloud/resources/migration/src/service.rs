//! The service that accepts requests to migrate servers, and to drain and fence nodes.

use std::sync::Arc;

use dispatch::Owners;
use servers::AcceptError;
use store::{CommitHook, Hookable, Reader, Txn, View, Writer};
use telemetry::Cx;

/// Accepts requests to migrate servers, and to drain and fence nodes. Cloning is cheap.
#[derive(Clone)]
pub struct Migrations {
    view: Writer,
    pub(crate) owners: Owners,
}

impl Migrations {
    /// Requests are accepted against `view`; operations are assigned to `owners`.
    pub fn new(view: &Arc<View>, owners: &Owners) -> Migrations {
        Migrations { view: Writer::new(view), owners: owners.clone() }
    }

    /// The view that this reads.
    pub fn view(&self) -> &Arc<View> {
        &self.view
    }

    /// Plans on the latest state and commits, retrying if that state has changed.
    pub(crate) async fn decide(
        &self,
        cx: &Cx,
        decide: impl Fn(&Reader<'_>, &mut Txn) -> Result<(), AcceptError>,
    ) -> Result<(), AcceptError> {
        self.view.decide_until(cx.deadline(), decide).await?;
        Ok(())
    }
}

impl Hookable for Migrations {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> Migrations {
        Migrations { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}
