//! Restores a key pair with a server that has its public key.

use std::collections::BTreeSet;

use async_trait::async_trait;
use auth::{Caller, ProjectId, UserId};
use identity::record::User;
use keypairs::{KEY_PAIRS, KeyPair};
use recycle_bin::{BinEntry, EntryId, StateError};
use servers::accept::limits;
use servers::{AcceptError, Server, recycle};
use store::{Reader, Record, Revision, Txn};
use telemetry::Cx;

use crate::action::Presence;
use crate::error::ImportError;
use crate::item::{ManifestItem, Relations};
use crate::key::{ItemKind, Key};
use crate::restore::{Demand, Effects};
use crate::services::Services;

const USER_DELETED: &str = "its user is deleted. Import the key as another user";

/// The key pair that the restore of `server` includes, if `caller` may create key pairs for the server's user.
pub(super) fn find_included(server: &Server, caller: &Caller) -> Option<Key> {
    let (name, public_key) = server.key.as_ref()?;
    (caller.is_admin() || caller.user_id == server.user).then(|| to_alias(&server.user, name, public_key))
}

/// It contains the public key, because a user can reuse a name for another key.
fn to_alias(user: &UserId, name: &str, public_key: &str) -> Key {
    Key::new(ItemKind::KeyPair, format_args!("{user}/{name}/{public_key}"))
}

#[derive(Debug)]
pub(super) struct KeyPairRestore {
    pub(super) entry: EntryId,
    pub(super) project: ProjectId,
    pub(super) pair: KeyPair,
}

impl KeyPairRestore {
    fn find_user(&self, reader: &Reader<'_>) -> Result<Option<(User, Revision)>, ImportError> {
        Ok(reader.get::<User>(&self.pair.user)?.filter(|(user, _)| !user.deleting))
    }

    fn add_record(&self, reader: &Reader<'_>, txn: &mut Txn) -> Result<(), ImportError> {
        if reader.get::<KeyPair>(&self.pair.id())?.is_some_and(|(it, _)| it.public_key == self.pair.public_key) {
            return Ok(());
        }
        if !recycle::is_key_pair_in_use(reader, &self.project, &self.pair)? {
            return Err(ImportError::Refused("no server with its key was restored. Restore one first".to_owned()));
        }
        let (user, user_revision) =
            self.find_user(reader)?.ok_or_else(|| ImportError::Conflict(USER_DELETED.to_owned()))?;
        // A concurrent deletion of the user would leave the key pair behind.
        txn.unchanged(user.key(), user_revision);
        let found = reader.get::<BinEntry>(&self.entry)?;
        let (entry, revision) = found.ok_or_else(|| AcceptError::from(StateError::Releasing(self.entry.clone())))?;
        recycle_bin::consume(txn, &entry, revision).map_err(AcceptError::from)?;
        Ok(keypairs::insert(reader, &self.pair, Some(&self.project), txn)?)
    }
}

#[async_trait]
impl ManifestItem for KeyPairRestore {
    fn key(&self) -> Key {
        Key::new(ItemKind::KeyPair, &self.entry.resource)
    }

    fn relations(&self) -> Relations {
        let KeyPair { user, name, public_key, .. } = &self.pair;
        Relations { aliases: vec![to_alias(user, name, public_key)], ..Relations::default() }
    }

    fn check(&self, _: &Services, reader: &Reader<'_>, _: &BTreeSet<Key>) -> Result<Presence, ImportError> {
        Ok(match reader.get::<KeyPair>(&self.pair.id())? {
            Some((stored, _)) if stored.public_key == self.pair.public_key => Presence::Present,
            Some(_) => Presence::Conflict("its user has another key with this name. Delete that first".to_owned()),
            None if self.find_user(reader)?.is_none() => Presence::Conflict(USER_DELETED.to_owned()),
            None => Presence::Absent,
        })
    }

    fn describe(&self, _: &Services, reader: &Reader<'_>) -> Result<Effects, ImportError> {
        let KeyPair { user, fingerprint, .. } = &self.pair;
        let demand = Demand {
            quota: format!("{KEY_PAIRS} of user {user}"),
            used: limits::used(reader, user.as_str(), KEY_PAIRS),
            ..super::describe_demand(reader, &self.project, KEY_PAIRS, 1)?
        };
        let note = format!("its public key {fingerprint} returns, because a restored server has it");
        Ok(Effects { demands: vec![demand], notes: vec![note], ..Effects::default() })
    }

    /// Its commit requires a server, so it waits for the activation, which follows the creation of all servers.
    async fn create(&self, _: &Services, _: &Cx) -> Result<(), ImportError> {
        Ok(())
    }

    async fn activate(&self, services: &Services, cx: &Cx) -> Result<(), ImportError> {
        services.view.decide_until(cx.deadline(), |reader, txn| self.add_record(reader, txn)).await.map(drop)
    }
}
