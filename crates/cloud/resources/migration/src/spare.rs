//! Spare nodes, whose capacity only evacuations and drains may claim.
//!
//! The margin is a whole node and not a share of each: servers that ran together on one host fit together on an equal
//! one, whereas shares can be too small for a large server. It also needs no cell-wide check that creates would race.

use placement::Provider;
use servers::AcceptError;
use store::Record;
use telemetry::Cx;

use crate::drain::accept::required;
use crate::service::Migrations;

impl Migrations {
    /// Holds `node` as a spare, or releases it. Its servers stay until the cell is rebalanced.
    pub async fn set_spare(&self, cx: &Cx, node: &str, is_spare: bool) -> Result<(), AcceptError> {
        self.decide(cx, |reader, txn| {
            let (mut found, revision) = required(reader, node)?;
            if is_spare && found.is_retired() {
                return Err(AcceptError::Conflict(format!("{node} was removed from the cell: choose another node")));
            }
            if found.is_spare == is_spare {
                return Ok(());
            }
            found.is_spare = is_spare;
            txn.replace(found.key(), revision, found.encode());
            // A claim has the provider as a precondition, so one that was planned before this commit is planned again.
            if let Some((provider, revision)) = reader.get::<Provider>(&found.provider)? {
                txn.replace(provider.key(), revision, provider.encode());
            }
            Ok(())
        })
        .await
    }
}
