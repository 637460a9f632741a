//! The attribute `federated` of users: their ids at identity providers.

use api::Fault;
use api::body::{IgnoredMembers, List};
use identity::record::{FederatedId, User};
use serde_json::{Value, json};

use crate::field_types::AnyText;

api::body! {
    /// A user's ids at an identity provider.
    pub(crate) struct ProviderIds {
        "idp_id" => provider: AnyText,
        "protocols" => protocols: List<ProtocolId>,
        "*" => _others: IgnoredMembers,
    }
}

api::body! {
    /// A user's id in a protocol.
    pub(crate) struct ProtocolId {
        "protocol_id" => protocol: AnyText,
        /// The user's `id` that the mapping yields, or else its `name`.
        "unique_id" => unique_id: AnyText,
        "*" => _others: IgnoredMembers,
    }
}

/// The ids in a request, sorted.
pub(crate) fn parse(providers: Vec<ProviderIds>) -> Result<Vec<FederatedId>, Fault> {
    let mut ids = Vec::new();
    for ProviderIds { provider, protocols, .. } in providers {
        if protocols.is_empty() {
            return Err(Fault::bad_request("Invalid input for field 'federated': 'protocols' is empty."));
        }
        for ProtocolId { protocol, unique_id, .. } in protocols {
            ids.push(FederatedId { provider: provider.clone(), protocol, unique_id });
        }
    }
    ids.sort();
    Ok(ids)
}

/// The attribute's value; null if the user has no ids.
pub(crate) fn to_json(user: &User) -> Value {
    let providers = user.federated.chunk_by(|one, next| one.provider == next.provider).map(|ids| {
        let protocols = ids.iter().map(|id| json!({ "protocol_id": id.protocol, "unique_id": id.unique_id }));
        json!({ "idp_id": ids[0].provider, "protocols": protocols.collect::<Value>() })
    });
    if user.federated.is_empty() { Value::Null } else { providers.collect() }
}

/// Whether one id of `user` passes all filters of a query, if it has any.
pub(crate) fn matches<'a>(user: &User, get: impl Fn(&str) -> Option<&'a str>) -> bool {
    let filters = ["idp_id", "protocol_id", "unique_id"].map(get);
    let passes = |id: &FederatedId| {
        let values = [&id.provider, &id.protocol, &id.unique_id];
        filters.iter().zip(values).all(|(filter, value)| filter.is_none_or(|filter| filter == value.as_str()))
    };
    filters.iter().all(Option::is_none) || user.federated.iter().any(passes)
}
