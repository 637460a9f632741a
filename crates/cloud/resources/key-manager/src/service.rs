//! The requests of the key manager. Each checks the caller's rights on the revision that it reads or replaces, so a change
//! of an ACL applies from its own commit on.

use std::sync::Arc;

use auth::{Caller, ProjectId};
use keypairs::KeyGenerator;
use secrets::{Subject, Vault};
use store::{CommitHook, Hookable, Reader, Record, Revision, Txn, View, Writer};
use world::World;
use world::origin::{self, Origin};

use crate::cleanup;
use crate::container::{Container, Entry, NewContainer};
use crate::error::Error;
use crate::header::{Access, AclPatch, Consumer, ConsumerName, Header, require_member};
use crate::id::{ContainerId, OrderId, Reference, SecretId};
use crate::index::{BY_ACL_USER, BY_PROJECT, format_term};
use crate::item::{self, Item};
use crate::order::Order;
use crate::payload::{EncryptedPayload, Payload};
use crate::secret::{MetadataChange, NewSecret, Secret};

/// Bounds the commits that one request spends on expired secrets.
const PURGE_BATCHES_MAX: usize = 8;
/// Bounds the list of shared items. No quota does, since every project can add to it.
const SHARED_LIST_MAX: usize = 10_000;

/// Selects the items of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListScope {
    /// Those of the caller's project.
    Project,
    /// Those whose ACL names the caller, in all projects.
    Shared,
}

/// The key manager. Cloning is cheap.
#[derive(Clone)]
pub struct KeyManager {
    pub(crate) world: World,
    pub(crate) generator: KeyGenerator,
    view: Writer,
    vault: Vault,
}

impl Hookable for KeyManager {
    fn with_commit_hook(&self, commit_hook: Option<&Arc<dyn CommitHook>>) -> KeyManager {
        KeyManager { view: self.view.with_commit_hook(commit_hook), ..self.clone() }
    }
}

impl KeyManager {
    /// A key manager that reads and writes `view`.
    pub fn new(world: &World, view: &Arc<View>, vault: Vault) -> KeyManager {
        KeyManager { world: world.clone(), generator: KeyGenerator::default(), view: Writer::new(view), vault }
    }

    /// Its view, for [quotas](crate::quota).
    pub fn view(&self) -> &Writer {
        &self.view
    }

    /// A secret or container to which the caller has this access.
    pub async fn get<I: Item>(&self, caller: &Caller, id: I::Id, access: Access) -> Result<I, Error> {
        Ok(self.view.read(|reader| self.find::<I>(reader, caller, id, access)).await??.0)
    }

    /// A container that the caller may read.
    pub async fn get_container(&self, caller: &Caller, id: ContainerId) -> Result<Container, Error> {
        self.get::<Container>(caller, id, Access::Read).await
    }

    /// An order. As in Barbican, those of other projects do not exist, whatever the caller's role.
    pub async fn get_order(&self, caller: &Caller, id: OrderId) -> Result<Order, Error> {
        let project = caller.project()?;
        let (order, _) = self.view.read(|reader| item::find::<Order>(reader, id, self.world.time())).await??;
        if order.header.project != *project {
            return Err(Order::report_missing(id));
        }
        order.header.authorize(caller, Access::Manage)?;
        Ok(order)
    }

    /// The items that the caller may read, oldest first. Pass a page of containers to [`KeyManager::drop_dangling`].
    pub async fn list<I: Item>(&self, caller: &Caller, scope: ListScope) -> Result<Vec<I>, Error> {
        let project = require_member(caller)?;
        let entries = self.view.read(|reader| {
            let collect = |index: &'static str, owner: &str, limit: usize| -> Vec<store::Entry> {
                reader
                    .keys_by(index, &format_term::<I>(owner))
                    .take(limit)
                    .filter_map(|key| reader.entry(key).cloned())
                    .collect()
            };
            match scope {
                ListScope::Project => collect(BY_PROJECT, project.as_str(), usize::MAX),
                ListScope::Shared => collect(BY_ACL_USER, caller.user_id.as_str(), SHARED_LIST_MAX + 1),
            }
        });
        let entries = entries.await?;
        if scope == ListScope::Shared && entries.len() > SHARED_LIST_MAX {
            let reason = "too many ACLs name this user for one list. Read the secrets by their references";
            return Err(Error::Invalid { property: "acl_only", reason });
        }
        let time = self.world.time();
        let mut items = Vec::new();
        // Every page has the total, so all records are decoded. That happens outside the view's lock.
        for entry in &entries {
            let item = I::decode_entry(entry)?.0;
            if !item.may_have_expired(time) && item.header().authorize(caller, Access::Read).is_ok() {
                items.push(item);
            }
        }
        items.sort_by_key(|item| item.header().created.sort_key());
        Ok(items)
    }

    /// The same containers, without their references to deleted secrets.
    pub async fn drop_dangling(&self, containers: &[Container]) -> Result<Vec<Container>, Error> {
        let pruned = self.view.read(|reader| {
            let mut containers = containers.to_vec();
            containers.iter_mut().for_each(|container| container.drop_dangling(reader));
            containers
        });
        Ok(pruned.await?)
    }

    /// Deletes a secret or container. As in Barbican, consumers do not prevent that.
    pub async fn delete<I: Item>(&self, caller: &Caller, id: I::Id) -> Result<(), Error> {
        let decided = self.view.decide(|reader, txn| {
            self.find::<I>(reader, caller, id, I::DELETE).map(|(item, revision)| item::remove(txn, &item, revision))
        });
        decided.await.map(drop)
    }

    /// Changes an ACL, or removes it.
    pub async fn set_acl<I: Item>(&self, caller: &Caller, id: I::Id, patch: Option<&AclPatch>) -> Result<I, Error> {
        self.update::<I>(caller, id, Access::Manage, |_, _, item| {
            match patch {
                Some(patch) => item.header_mut().patch_acl(patch, self.world.wall()),
                None => item.header_mut().acl = None,
            }
            Ok(())
        })
        .await
    }

    /// Registers a consumer, unless it is registered.
    pub async fn add_consumer<I: Item>(&self, caller: &Caller, id: I::Id, name: ConsumerName) -> Result<I, Error> {
        let consumer = Consumer { name, project: caller.project()?.clone(), created: self.world.wall() };
        self.purge_expired(&consumer.project).await?;
        self.update::<I>(caller, id, Access::Read, |_, _, item| {
            item.header_mut().add_consumer(consumer.clone());
            Ok(())
        })
        .await
    }

    /// Removes a consumer.
    pub async fn remove_consumer<I: Item>(&self, caller: &Caller, id: I::Id, name: ConsumerName) -> Result<I, Error> {
        self.update::<I>(caller, id, Access::Read, |_, _, item| item.header_mut().remove_consumer(caller, &name)).await
    }

    /// Creates a secret in the caller's project.
    pub async fn create_secret(&self, caller: &Caller, new: &NewSecret) -> Result<SecretId, Error> {
        let secret = self.build_secret(caller, new)?;
        self.purge_expired(&secret.header.project).await?;
        let decided = self.view.decide(|reader, txn| {
            item::create(reader, txn, &secret)?;
            new.payload.iter().try_for_each(|payload| self.store_payload(reader, txn, &secret, payload))
        });
        decided.await?;
        Ok(secret.id)
    }

    pub(crate) fn build_secret(&self, caller: &Caller, new: &NewSecret) -> Result<Secret, Error> {
        let secret = Secret {
            id: SecretId::random(&self.world),
            header: Header::new(caller, new.name.as_deref(), self.world.wall())?,
            attributes: new.attributes.clone(),
            content_type: new.payload.as_ref().map(|payload| payload.content_type),
            metadata: Default::default(),
        };
        if secret.may_have_expired(self.world.time()) {
            let reason = "'expiration' is before current time. A time without a zone is in UTC";
            return Err(Error::Invalid { property: "expiration", reason });
        }
        Ok(secret)
    }

    /// Adds the payload to a secret that was created without one.
    pub async fn put_payload(&self, caller: &Caller, id: SecretId, payload: &Payload) -> Result<Secret, Error> {
        self.update::<Secret>(caller, id, Access::Manage, |reader, txn, secret| {
            if secret.content_type.is_some() {
                return Err(Error::Conflict("Secret already has data, cannot modify it. Store a new secret."));
            }
            secret.content_type = Some(payload.content_type);
            self.store_payload(reader, txn, secret, payload)
        })
        .await
    }

    /// Decrypts the payload of a secret.
    pub async fn read_payload(&self, caller: &Caller, id: SecretId) -> Result<Payload, Error> {
        let found = self.view.read(|reader| {
            let secret = self.find::<Secret>(reader, caller, id, Access::Read)?.0;
            secret.content_type.zip(reader.get::<EncryptedPayload>(&id)?).ok_or(Error::NoPayload(id))
        });
        // Decrypted outside the view's lock, because the vault may have to load its keys.
        found
            .await?
            .and_then(|(content_type, (stored, _))| Ok(Payload { content_type, bytes: stored.decrypt(&self.vault)? }))
    }

    /// Changes the metadata of a secret.
    pub async fn change_metadata(
        &self,
        caller: &Caller,
        id: SecretId,
        change: MetadataChange<'_>,
    ) -> Result<Secret, Error> {
        self.update::<Secret>(caller, id, Access::Manage, |_, _, secret| secret.change_metadata(change)).await
    }

    /// Creates a container in the caller's project.
    pub async fn create_container(&self, caller: &Caller, new: &NewContainer) -> Result<ContainerId, Error> {
        let container = Container {
            id: ContainerId::random(&self.world),
            header: Header::new(caller, new.name.as_deref(), self.world.wall())?,
            container_type: new.container_type,
            entries: new.entries.clone(),
        };
        new.validate()?;
        let decided = self.view.decide(|reader, txn| {
            new.entries.iter().try_for_each(|entry| self.require_own_secret(reader, caller, entry.secret))?;
            item::create(reader, txn, &container)
        });
        decided.await?;
        Ok(container.id)
    }

    /// Adds a secret to a generic container.
    pub async fn add_entry(&self, caller: &Caller, id: ContainerId, entry: &Entry) -> Result<Container, Error> {
        self.update::<Container>(caller, id, Access::Manage, |reader, _, container| {
            container.add_entry(entry)?;
            self.require_own_secret(reader, caller, entry.secret)
        })
        .await
    }

    /// Removes a secret from a container.
    pub async fn remove_entry(&self, caller: &Caller, id: ContainerId, entry: &Entry) -> Result<Container, Error> {
        self.update::<Container>(caller, id, Access::Manage, |_, _, container| container.remove_entry(entry)).await
    }

    fn find<I: Item>(
        &self,
        reader: &Reader<'_>,
        caller: &Caller,
        id: I::Id,
        access: Access,
    ) -> Result<(I, Revision), Error> {
        let found = item::find::<I>(reader, id, self.world.time())?;
        found.0.header().authorize(caller, access)?;
        Ok(found)
    }

    /// It adds no precondition: a container may refer to a secret that is deleted later, or concurrently.
    fn require_own_secret(&self, reader: &Reader<'_>, caller: &Caller, id: SecretId) -> Result<(), Error> {
        let secret = item::find::<Secret>(reader, id, self.world.time())?.0;
        if caller.is_in(&secret.header.project) { Ok(()) } else { Err(Error::NotFound(Reference::Secret(id))) }
    }

    async fn update<I: Item>(
        &self,
        caller: &Caller,
        id: I::Id,
        access: Access,
        change: impl Fn(&Reader<'_>, &mut Txn, &mut I) -> Result<(), Error>,
    ) -> Result<I, Error> {
        let decided = self.view.decide(|reader, txn| {
            let (old, revision) = self.find::<I>(reader, caller, id, access)?;
            let mut new = old.clone();
            change(reader, txn, &mut new)?;
            if new != old {
                new.header_mut().updated = self.world.wall();
                item::replace(reader, txn, &old, revision, &new)?;
            }
            Ok::<I, Error>(new)
        });
        Ok(decided.await?.value)
    }

    pub(crate) fn store_payload(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        secret: &Secret,
        payload: &Payload,
    ) -> Result<(), Error> {
        let text = payload.encode()?;
        let encrypted = self.vault.encrypt(&self.world, (reader, txn), Subject::TenantSecret(&secret.id()), &text)?;
        let stored = EncryptedPayload { secret: secret.id, project: secret.header.project.clone(), encrypted };
        txn.put(stored.key(), stored.encode());
        Ok(())
    }

    /// Frees the quota that expired secrets hold. The tenant cannot, since they are hidden.
    pub(crate) async fn purge_expired(&self, project: &ProjectId) -> Result<(), Error> {
        // Without the commit hook and the caller's origin: these commits are not the effect of the request.
        let view: &View = &self.view;
        for _ in 0..PURGE_BATCHES_MAX {
            let decided = view.decide(|reader, txn| {
                cleanup::remove_expired(reader, txn, project.as_str(), self.world.time()).map_err(Error::from)
            });
            let origin = Origin::background("cleanup", cleanup::EXPIRY_REASON);
            if origin::scope(origin, decided).await?.revision.is_none() {
                break;
            }
        }
        Ok(())
    }
}
