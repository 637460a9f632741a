//! Counts the uses of a trust.

use std::sync::Arc;

use bytes::Bytes;
use store::{Hookable, Reader, Record, Txn};

use super::LoginError;
use crate::commit::Decision;
use crate::error::Error;
use crate::record::Trust;
use crate::service::Identity;
use crate::verify::VerifiedToken;

/// An encoded token and its details.
type IssuedToken = (String, Arc<VerifiedToken>);

impl Identity {
    /// Issues a token for the trust `id`, and counts the use in the same commit.
    pub(crate) async fn issue_counted(
        &self,
        id: &str,
        issue: impl Fn(&Reader<'_>) -> Result<Option<IssuedToken>, LoginError> + Sync,
    ) -> Result<Option<IssuedToken>, LoginError> {
        let decide = |reader: &Reader<'_>| {
            let issued = issue(reader);
            let verified = issued.as_ref().ok().and_then(Option::as_ref).map(|(_, verified)| verified);
            match verified.map(|verified| count(reader, id, verified)).transpose()?.flatten() {
                Some(txn) => Decision::plain(txn, issued),
                None => Decision::nothing(issued),
            }
        };
        // A repeated request issues another token and is another use, so the request's commit hook is detached.
        self.with_commit_hook(None).change(decide).await.map_err(LoginError::TrustUse)?
    }
}

/// Decrements a trust's remaining uses; `None`: they are unlimited.
fn count(reader: &Reader<'_>, id: &str, verified: &VerifiedToken) -> Result<Option<Txn>, Error> {
    let Some((trust, revision)) = reader.get::<Trust>(id)? else { return Ok(None) };
    let Some(uses) = trust.remaining_uses else { return Ok(None) };
    let remaining_uses = Some(uses.saturating_sub(1));
    let counted = Trust { remaining_uses, last_use: Bytes::copy_from_slice(&verified.claims.audit), ..trust };
    let mut txn = Txn::new();
    txn.replace(counted.key(), revision, counted.encode());
    Ok(Some(txn))
}
