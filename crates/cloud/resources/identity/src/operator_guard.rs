//! Protects the records that decide who logs in as an operator, and where clients send an operator's token.
//!
//! It examines every transaction of this crate, and not the routes, so a new route or a cascading deletion cannot miss it.
//! It restricts only requests with a token. Logins, changes by the old password, RPCs and background work have their own proof.

use auth::{DomainId, GroupId, OperatorAccess, UserId};
use store::{DecodeError, Op, Reader, Record, Txn};
use world::origin::ActorType;

use crate::error::Error;
use crate::index::MEMBERS_BY_GROUP;
use crate::operator_access::{find_role, find_roles, has_any_role};
use crate::record::credential::TOTP;
use crate::record::{
    Actor, Domain, DomainConfig, Endpoint, Group, IdentityProvider, Mapping, Membership, OperatorRole, Service, User,
    UserCredential,
};

/// The sender of a request whose token is not a full operator's.
pub(crate) struct Requester {
    user_id: String,
    is_read_only_operator: bool,
}

/// A record before and after a transaction.
struct Change<R> {
    before: Option<R>,
    after: Option<R>,
}

impl<R: Record> Change<R> {
    /// Both versions are absent if `op` concerns another table.
    fn decode(reader: &Reader<'_>, op: &Op) -> Result<Change<R>, DecodeError> {
        if !R::all().contains(op.key()) {
            return Ok(Change { before: None, after: None });
        }
        let before = reader.entry(op.key()).map(R::decode_entry).transpose()?.map(|(record, _)| record);
        let after = if let Op::Put(_, value) = op { Some(R::decode(value)?) } else { None };
        Ok(Change { before, after })
    }

    /// Whether either version meets `condition`: a credential can be moved to an operator, and away from one.
    fn touches(&self, condition: impl Fn(&R) -> Result<bool, DecodeError>) -> Result<bool, DecodeError> {
        try_any(self.before.iter().chain(&self.after), condition)
    }
}

impl Requester {
    /// The sender of the current request; `None` if the guard does not restrict it.
    pub(crate) fn find_restricted() -> Option<Requester> {
        let origin = world::origin::current()?;
        let access = *origin.operator_access.get().filter(|access| **access != Some(OperatorAccess::Full))?;
        let actor = origin.actor.get().cloned().unwrap_or_default();
        let user_id = if actor.actor_type == ActorType::Operator { actor.user_id } else { actor.id };
        Some(Requester { user_id, is_read_only_operator: access.is_some() })
    }

    /// Refuses `txn` if it changes a protected record.
    pub(crate) fn check_change(&self, reader: &Reader<'_>, txn: &Txn) -> Result<(), Error> {
        for op in &txn.ops {
            if let Some(subject) = self.find_protected(reader, op)? {
                return Err(Error::Refused(format!(
                    "Only a full operator may change {subject}; the role admin is not sufficient. Ask an operator."
                )));
            }
        }
        Ok(())
    }

    /// Refuses to reveal an operator's second factor.
    pub(crate) fn check_read(&self, reader: &Reader<'_>, credential: &UserCredential) -> Result<(), Error> {
        if credential.is(TOTP) && self.is_other_operator(reader, &credential.user)? {
            return Err(Error::Refused("Only a full operator may read an operator's second factor.".to_owned()));
        }
        Ok(())
    }

    fn find_protected(&self, reader: &Reader<'_>, op: &Op) -> Result<Option<&'static str>, DecodeError> {
        let user = Change::<User>::decode(reader, op)?;
        let subject = if OperatorRole::all().contains(op.key()) {
            "the operator role"
        } else if user.touches(|user| self.is_other_operator(reader, &user.id))? {
            "an operator's user"
        } else if changes_protected_link(reader, &user)? {
            "the federated ids of a provider that logs operators in"
        } else if self.changes_protected_credential(reader, &Change::decode(reader, op)?)? {
            "an operator's credentials"
        } else if Change::<Group>::decode(reader, op)?.touches(|group| has_role(reader, &group.id))? {
            "a group of operators"
        } else if Change::<Membership>::decode(reader, op)?.touches(|member| has_role(reader, &member.group))? {
            "the members of a group of operators"
        } else if Change::<Domain>::decode(reader, op)?.touches(|domain| has_operators(reader, &domain.id))? {
            "a domain that has operators"
        } else if Change::<DomainConfig>::decode(reader, op)?.touches(|config| has_operators(reader, &config.domain))? {
            "the directory settings of a domain that has operators"
        } else if Change::<IdentityProvider>::decode(reader, op)?.touches(|provider| is_listed(reader, &provider.id))? {
            "an identity provider that logs operators in"
        } else if Change::<Mapping>::decode(reader, op)?.touches(|mapping| maps_operators(reader, &mapping.id))? {
            "the mapping of an identity provider that logs operators in"
        } else if adds_token_recipient(reader, &Change::decode(reader, op)?)? {
            "the URLs in the catalog, to which clients send operators' tokens"
        } else if redirects_service(reader, &Change::decode(reader, op)?)? {
            "the type or the state of a service whose endpoints would receive operators' tokens"
        } else {
            return Ok(None);
        };
        Ok(Some(subject))
    }

    /// An operator's own token counts as another user's unless it has the role: an application credential must not be able to
    /// set its user's password.
    fn is_other_operator(&self, reader: &Reader<'_>, user: &UserId) -> Result<bool, DecodeError> {
        let is_own = self.is_read_only_operator && user.as_str() == self.user_id;
        Ok(!is_own && !find_roles(reader, user)?.is_empty())
    }

    fn changes_protected_credential(
        &self,
        reader: &Reader<'_>,
        change: &Change<UserCredential>,
    ) -> Result<bool, DecodeError> {
        change.touches(|credential| {
            // The other types never carry the role, and must not block the deletion of their project.
            let is_exempt =
                !credential.is(TOTP) && (change.after.is_none() || credential.user.as_str() == self.user_id);
            Ok(!is_exempt && self.is_other_operator(reader, &credential.user)?)
        })
    }
}

/// A user that is linked to a future operator's id at the provider would receive that operator's groups.
fn changes_protected_link(reader: &Reader<'_>, change: &Change<User>) -> Result<bool, DecodeError> {
    let Some(after) = &change.after else { return Ok(false) };
    if change.before.as_ref().is_some_and(|before| before.federated == after.federated) {
        return Ok(false);
    }
    change.touches(|user| try_any(&user.federated, |link| is_listed(reader, &link.provider)))
}

/// Whether clients would get a URL that the service does not offer yet. Deletions, regions and filters only select among
/// existing URLs, and so are free.
///
/// The whole URL counts, not its host: a path can name an uploaded image or object, whose links a client would follow.
fn adds_token_recipient(reader: &Reader<'_>, change: &Change<Endpoint>) -> Result<bool, DecodeError> {
    let Some(after) = change.after.as_ref().filter(|_| has_any_role(reader)) else { return Ok(false) };
    let is_offered = has_endpoint(reader, &after.service, |known| {
        // An operator may have disabled it because its host is no longer trusted.
        let is_revived = after.enabled && !known.enabled && known.is_external();
        // The clients of another interface would send their tokens unencrypted over another network.
        let is_exposed = after.interface != known.interface && known.url.starts_with("http:");
        known.url == after.url && !is_revived && !is_exposed
    })?;
    Ok(!is_offered)
}

/// Whether existing endpoints would get the clients of another type, or return to the catalog.
fn redirects_service(reader: &Reader<'_>, change: &Change<Service>) -> Result<bool, DecodeError> {
    let Change { before: Some(before), after: Some(after) } = change else { return Ok(false) };
    let is_revived = after.enabled && !before.enabled;
    let is_redirected = |endpoint: &Endpoint| before.kind != after.kind || (is_revived && endpoint.is_external());
    Ok(has_any_role(reader) && has_endpoint(reader, &after.id, is_redirected)?)
}

fn has_endpoint(
    reader: &Reader<'_>,
    service: &str,
    condition: impl Fn(&Endpoint) -> bool,
) -> Result<bool, DecodeError> {
    try_any(reader.all::<Endpoint>(), |found| {
        let (endpoint, _) = found?;
        Ok(endpoint.service == service && condition(&endpoint))
    })
}

fn has_role(reader: &Reader<'_>, group: &GroupId) -> Result<bool, DecodeError> {
    Ok(find_role(reader, &Actor::Group(group.clone()))?.is_some())
}

fn has_operators(reader: &Reader<'_>, domain: &DomainId) -> Result<bool, DecodeError> {
    let has_user = |id: &UserId| -> Result<bool, DecodeError> {
        Ok(reader.get::<User>(id)?.is_some_and(|(user, _)| user.domain == *domain))
    };
    try_any(reader.all::<OperatorRole>(), |role| match role?.0.holder {
        Actor::User(id) => has_user(&id),
        Actor::Group(id) => {
            let has_group = reader.get::<Group>(&id)?.is_some_and(|(group, _)| group.domain == *domain);
            // A member's password is checked by the directory of its own domain.
            let members = reader.by::<Membership>(MEMBERS_BY_GROUP, id.as_str());
            Ok(has_group || try_any(members, |member| has_user(&member?.0.user))?)
        }
    })
}

/// Also true for a deleted provider, whose id an administrator could otherwise register again.
fn is_listed(reader: &Reader<'_>, provider: &str) -> Result<bool, DecodeError> {
    try_any(reader.all::<OperatorRole>(), |role| Ok(role?.0.providers.contains(provider)))
}

fn maps_operators(reader: &Reader<'_>, mapping: &str) -> Result<bool, DecodeError> {
    try_any(reader.all::<IdentityProvider>(), |found| {
        let (provider, _) = found?;
        Ok(provider.protocols.values().any(|protocol| protocol.mapping == mapping) && is_listed(reader, &provider.id)?)
    })
}

fn try_any<T>(
    items: impl IntoIterator<Item = T>,
    condition: impl Fn(T) -> Result<bool, DecodeError>,
) -> Result<bool, DecodeError> {
    items.into_iter().map(condition).find(|result| !matches!(result, Ok(false))).unwrap_or(Ok(false))
}
