//! Lets usage reports read this coordinator's archive of the audit log.

use std::sync::Arc;

use audit_archive::Archive;
use audit_log::Entry;
use usage::report::{Log, Losses};
use world::Wall;

pub(super) struct ArchivedLog(pub(super) Arc<Archive>);

#[tonic::async_trait]
impl Log for ArchivedLog {
    async fn scan(
        &self,
        since: Wall,
        until: Wall,
        visit: &mut (dyn for<'e> FnMut(&'e Entry) + Send),
    ) -> Result<Losses, rpc::Error> {
        let mut scan = self.0.scan(since, until).await?;
        while let Some(entries) = scan.next().await? {
            entries.iter().for_each(&mut *visit);
        }
        Ok(Losses { expired_before: scan.expired_before(), damage: scan.warnings().to_vec() })
    }
}
