//! Identity providers and their protocols. No operation contacts the provider.

mod settings;

use std::collections::BTreeMap;

use auth::DomainId;
use secrets::Subject;
use store::{Reader, Record, Txn};

pub use self::settings::{OidcPatch, ProtocolPatch, ProviderPatch};
use self::settings::{check_id, check_provider, invalid};
use super::domains::insert_domain;
use super::federated_ids::remove_users;
use super::{depend_on, depend_on_by_text, link, require_live, require_no_link, set};
use crate::check;
use crate::commit::Decision;
use crate::error::Error;
use crate::index::{DOMAINS, PROVIDERS, Term};
use crate::record::limit::sha256;
use crate::record::{Domain, Extra, IdentityProvider, Mapping, Protocol};
use crate::service::Identity;

/// The id of the domain that is created for a provider. It is the same in every cell, and so are its users' ids.
pub fn provider_domain_id(provider: &str) -> DomainId {
    let digest = sha256(&format!("identity provider {provider}"));
    hex::encode(&digest[..16]).parse().expect("32 hexadecimal digits are an id")
}

/// The operations on identity providers.
#[derive(Clone, Copy)]
pub struct Providers<'a> {
    identity: &'a Identity,
}

impl<'a> Providers<'a> {
    /// The providers of this cell.
    pub fn new(identity: &'a Identity) -> Providers<'a> {
        Providers { identity }
    }

    /// Creates a provider, and its domain unless `domain` is the id of one.
    pub async fn create(
        &self,
        id: &str,
        domain: Option<&str>,
        patch: &ProviderPatch,
    ) -> Result<IdentityProvider, Error> {
        check_id(id)?;
        let created = self.identity.change(|reader| {
            let mut txn = Txn::new();
            let domain = match domain {
                Some(domain) => depend_on_by_text::<Domain>(reader, &mut txn, domain)?.id,
                None => ensure_domain(reader, &mut txn, id)?,
            };
            let mut provider = IdentityProvider {
                id: id.to_owned(),
                domain,
                enabled: false,
                description: String::new(),
                remote_ids: Vec::new(),
                authorization_ttl: None,
                protocols: BTreeMap::new(),
                oidc: None,
                deleting: false,
                generation: self.draw_generation(),
            };
            if reader.entry(&provider.key()).is_some() {
                return Err(Error::duplicate(IdentityProvider::KIND, id));
            }
            self.apply(reader, &mut txn, &mut provider, patch)?;
            check_provider(&provider)?;
            txn.create(provider.key(), provider.encode());
            Decision::plain(txn, provider)
        });
        created.await
    }

    /// Changes a provider. Disabling it, or changing its issuer, ends all its logins.
    pub async fn update(&self, id: &str, patch: &ProviderPatch) -> Result<IdentityProvider, Error> {
        self.modify(id, |reader, txn, provider| self.apply(reader, txn, provider, patch)).await
    }

    /// Deletes a provider with its protocols and users. An interrupted deletion is resumed by deleting again.
    pub async fn delete(&self, id: &str) -> Result<(), Error> {
        self.identity.begin_deletion::<IdentityProvider>(id, |_, _| Ok(())).await?;
        Box::pin(remove_users(self.identity, id)).await?;
        // A concurrent request may have finished the deletion, and a new provider may have the id.
        let dependents = |_: &Reader<'_>, provider: &IdentityProvider| {
            if provider.deleting { Ok(Vec::new()) } else { Err(Error::not_found(IdentityProvider::KIND, id)) }
        };
        self.identity.finish_deletion::<IdentityProvider>(id, dependents, |_| Vec::new()).await
    }

    /// Adds a protocol to a provider.
    pub async fn create_protocol(&self, provider: &str, id: &str, protocol: &Protocol) -> Result<(), Error> {
        check_id(id)?;
        let created = self.modify(provider, |reader, _, provider| {
            require_mapping(reader, &protocol.mapping)?;
            match provider.protocols.insert(id.to_owned(), protocol.clone()) {
                Some(_) => Err(Error::duplicate(Protocol::KIND, id)),
                None => Ok(()),
            }
        });
        created.await.map(drop)
    }

    /// Changes a protocol.
    pub async fn update_protocol(&self, provider: &str, id: &str, patch: &ProtocolPatch) -> Result<Protocol, Error> {
        let updated = self.modify(provider, |reader, _, provider| {
            require_mapping(reader, &patch.mapping)?;
            let protocol = provider.protocols.get_mut(id).ok_or_else(|| Error::not_found(Protocol::KIND, id))?;
            protocol.mapping.clone_from(&patch.mapping);
            set(&mut protocol.remote_id_attribute, &patch.remote_id_attribute);
            Ok(())
        });
        updated.await?.find_protocol(id).cloned()
    }

    /// Deletes a protocol, which ends its logins. Its users remain.
    pub async fn delete_protocol(&self, provider: &str, id: &str) -> Result<(), Error> {
        let deleted = self.modify(provider, |_, _, provider| {
            provider.protocols.remove(id).map(drop).ok_or_else(|| Error::not_found(Protocol::KIND, id))
        });
        deleted.await.map(drop)
    }

    /// The secret of the provider's client; empty if it has none.
    pub fn decrypt_secret(&self, provider: &IdentityProvider) -> Result<String, Error> {
        let Some(encrypted) = provider.encrypted_secret() else { return Ok(String::new()) };
        Ok(self.identity.vault.decrypt_for(Subject::ClientSecret(&provider.id), encrypted)?)
    }

    async fn modify(
        &self,
        id: &str,
        edit: impl Fn(&Reader<'_>, &mut Txn, &mut IdentityProvider) -> Result<(), Error> + Sync,
    ) -> Result<IdentityProvider, Error> {
        let modified = self.identity.change(|reader| {
            let (before, revision) = require_live::<IdentityProvider>(reader, id)?;
            let mut provider = before.clone();
            let mut txn = Txn::new();
            edit(reader, &mut txn, &mut provider)?;
            if provider == before {
                return Decision::nothing(provider);
            }
            check_provider(&provider)?;
            if ends_logins(&before, &provider) {
                provider.generation = self.draw_generation();
            }
            txn.replace(provider.key(), revision, provider.encode());
            Decision::rights("an identity provider was changed", txn, provider)
        });
        modified.await
    }

    fn apply(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        provider: &mut IdentityProvider,
        patch: &ProviderPatch,
    ) -> Result<(), Error> {
        set(&mut provider.enabled, &patch.enabled);
        set(&mut provider.description, &patch.description);
        set(&mut provider.authorization_ttl, &patch.authorization_ttl);
        if let Some(remote_ids) = &patch.remote_ids {
            // The client sends the blank lines of `--remote-id-file` too.
            provider.remote_ids = remote_ids.iter().filter(|id| !id.is_empty()).cloned().collect();
            claim_remote_ids(reader, txn, provider)?;
        }
        match &patch.oidc {
            Some(Some(oidc)) => self.apply_oidc(reader, txn, provider, oidc)?,
            Some(None) => provider.oidc = None,
            None => {}
        }
        Ok(())
    }

    fn apply_oidc(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        provider: &mut IdentityProvider,
        patch: &OidcPatch,
    ) -> Result<(), Error> {
        let oidc = provider.oidc.get_or_insert_default();
        let before = oidc.clone();
        set(&mut oidc.issuer, &patch.issuer);
        set(&mut oidc.client_id, &patch.client_id);
        set(&mut oidc.audiences, &patch.audiences);
        set(&mut oidc.ca, &patch.ca);
        set(&mut oidc.scopes, &patch.scopes);
        let has_new_server = oidc.issuer != before.issuer || oidc.ca != before.ca;
        match patch.client_secret.as_deref() {
            Some("") => oidc.encrypted_secret.clear(),
            Some(secret) => {
                check::text("oidc/client_secret", secret)?;
                let subject = Subject::ClientSecret(&provider.id);
                oidc.encrypted_secret =
                    self.identity.vault.encrypt(self.identity.world(), (reader, txn), subject, secret)?;
            }
            // Otherwise a caller could have the stored secret sent to a server of its choice.
            None if has_new_server && !before.encrypted_secret.is_empty() => {
                return Err(invalid("oidc/client_secret", "the issuer or its CA changes. Enter the secret again"));
            }
            None => {}
        }
        Ok(())
    }

    fn draw_generation(&self) -> u64 {
        u64::from_be_bytes(self.identity.world().random::<8>())
    }
}

/// Whether the change withdraws the trust in earlier logins, which must then stay invalid if it is reverted.
fn ends_logins(before: &IdentityProvider, after: &IdentityProvider) -> bool {
    let has_new_issuer = before.oidc.as_ref().map(|oidc| &oidc.issuer) != after.oidc.as_ref().map(|oidc| &oidc.issuer);
    let accepts_logins = |provider: &IdentityProvider| provider.enabled && !provider.protocols.is_empty();
    has_new_issuer || (accepts_logins(before) && !accepts_logins(after))
}

/// Adds the provider's own domain to `txn`, unless an earlier provider with this id has left it.
fn ensure_domain(reader: &Reader<'_>, txn: &mut Txn, provider: &str) -> Result<DomainId, Error> {
    let id = provider_domain_id(provider);
    if reader.entry(&Domain::key_of(&id)).is_some() {
        return Ok(depend_on::<Domain>(reader, txn, &id)?.id);
    }
    // A domain that merely has the same name is never adopted: it has other users and projects.
    let is_name_taken = reader.keys_by(DOMAINS, &provider.to_lowercase()).next().is_some();
    let domain = Domain {
        name: if is_name_taken { id.to_string() } else { provider.to_owned() },
        id,
        description: format!("Users of the identity provider {provider}"),
        enabled: true,
        deleting: false,
        tags: Vec::new(),
        extra: Extra::default(),
        immutable: None,
    };
    insert_domain(reader, txn, &domain)?;
    Ok(domain.id)
}

/// Rejects a remote id that another provider has.
fn claim_remote_ids(reader: &Reader<'_>, txn: &mut Txn, provider: &IdentityProvider) -> Result<(), Error> {
    for remote_id in &provider.remote_ids {
        if reader.keys_by(PROVIDERS, &Term::RemoteId(remote_id).text()).any(|key| *key != provider.key()) {
            return Err(Error::duplicate("remote id", remote_id.as_str()));
        }
    }
    // A key for each id would not fit into one transaction, so the epoch of links serializes these changes.
    require_no_link(reader, txn);
    link(txn);
    Ok(())
}

/// It adds no precondition, since a mapping that is in use may be deleted anyway.
fn require_mapping(reader: &Reader<'_>, id: &str) -> Result<(), Error> {
    match reader.get::<Mapping>(id)? {
        Some(_) => Ok(()),
        None => Err(invalid("mapping_id", &format!("the mapping {id:?} does not exist. Create it first"))),
    }
}
