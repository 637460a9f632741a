//! Helpers shared by all handlers: the call context, the administrator check, links, ids for old clients.

use std::sync::Arc;

use api::paging::{Page, next_url};
use api::{Caller, Fault, Microversion, Param, Parameters, RequestCx};
use rpc::Peers;
use serde_json::{Value, json};
use telemetry::{Cx, RequestId, Span, SpanId, TraceId};
use world::ids::uuid::Uuid;

use crate::Compute;

/// An authenticated request.
pub(crate) type Call = api::Call<Arc<Compute>>;

impl Compute {
    /// The context of a call, and its span; `about` is the id of its resource, if known.
    pub(crate) fn open(&self, request: &RequestCx, name: &'static str, about: Option<&str>) -> (Cx, Span) {
        let id: RequestId = request.request_id.as_str().into();
        let about = |cx: Cx| match about {
            Some(subject) => cx.about(&subject).span(name),
            None => cx.span(name),
        };
        if let Some((trace, parent)) = request.client_trace {
            // A client's trace id is not trusted as ours, but its trace gets a span that names our request.
            let client_cx = Cx::continued(
                &self.ring,
                TraceId(trace),
                SpanId(parent),
                Some(RequestId::clone(&id)),
                request.deadline,
            );
            drop(about(client_cx));
        }
        about(Cx::root(&self.ring, Some(id), request.deadline))
    }

    /// A client's channel to the coordinator.
    pub(crate) fn coordinator(&self, cx: &Cx) -> rpc::Channel {
        let peers: &dyn Peers = &*self.peers;
        peers.channel(&self.coordinator, cx)
    }
}

/// Rejects callers that are not administrators, with Nova's message.
pub(crate) fn admin(caller: &Caller, rule: &str) -> Result<(), Fault> {
    require_role(caller, "admin", rule)
}

/// Rejects callers with neither `role` nor `admin`. `rule` is Nova's name for the permission.
pub(crate) fn require_role(caller: &Caller, role: &str, rule: &str) -> Result<(), Fault> {
    if caller.is_admin() || caller.has_role(role) {
        return Ok(());
    }
    Err(Fault::forbidden(format!("Policy doesn't allow {rule} to be performed. It needs the role {role}.")))
}

/// Rejects read-only callers.
pub(crate) fn member(caller: &Caller) -> Result<(), Fault> {
    caller.project()?;
    if caller.is_admin() { Ok(()) } else { Ok(caller.require("member")?) }
}

/// Versions before `minor` have no such path.
pub(crate) fn since(version: Microversion, minor: u16) -> Result<(), Fault> {
    if version.at_least(2, minor) { Ok(()) } else { Err(Fault::not_found("The resource could not be found.")) }
}

/// Versions from `minor` on have no such path.
pub(crate) fn until(version: Microversion, minor: u16) -> Result<(), Fault> {
    if version.at_least(2, minor) { Err(Fault::not_found("The resource could not be found.")) } else { Ok(()) }
}

/// The links of something under `/compute/v2.1/{path}`.
pub(crate) fn links(public_url: &str, path: &str) -> Value {
    json!([
        { "rel": "self", "href": format!("{public_url}/compute/v2.1/{path}") },
        { "rel": "bookmark", "href": format!("{public_url}/compute/{path}") },
    ])
}

/// How many entries a page has.
pub(crate) const LIMIT: Param = Param::new("limit", "The maximum number of entries, up to 1000.");
/// Where a page begins.
pub(crate) const MARKER: Param = Param::new("marker", "The last entry of the previous page.");

/// The link to the next page of a list: the same query, with `marker` in it.
pub(crate) fn next(cx: &RequestCx, path: &str, pairs: &[(String, String)], marker: &str) -> Value {
    let base = format!("{}/compute/v2.1/{path}", cx.platform.public_url);
    json!([{ "rel": "next", "href": next_url(&base, pairs, marker) }])
}

/// A numeric id for old clients: 31 bits of the UUID.
pub(crate) fn number_of(id: &Uuid) -> u64 {
    u64::from((id.as_u128() & 0x7fff_ffff) as u32)
}

/// Parses a boolean as clients write it.
pub(crate) fn parse_flag(word: &str) -> Option<bool> {
    api::schema::parse_bool(&Value::from(word))
}

/// All values of a query parameter, in their order.
pub(crate) fn all_values<'a>(pairs: &'a [(String, String)], name: &'a str) -> impl Iterator<Item = &'a str> {
    pairs.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
}

/// Text of a query parameter by name; the last one counts.
pub(crate) fn last<'a>(pairs: &'a [(String, String)], name: &str) -> Option<&'a str> {
    pairs.iter().rev().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
}

/// Rejects unknown query parameters, which microversions before `minor` ignore.
pub(crate) fn check_known_params<P: Parameters>(
    pairs: &[(String, String)],
    version: Microversion,
    minor: u16,
) -> Result<(), Fault> {
    let unknown =
        pairs.iter().find(|(name, _)| !P::ALL.iter().any(|check_known_params| check_known_params.name == name));
    match unknown.filter(|_| version.at_least(2, minor)) {
        Some((name, _)) => Err(unexpected(name)),
        None => Ok(()),
    }
}

/// The error for an unknown query parameter.
pub(crate) fn unexpected(name: &str) -> Fault {
    Fault::bad_request(format!(
        "Invalid input for query parameters {name}. Additional properties are not allowed ('{name}' was unexpected)"
    ))
}

/// The error for a marker that is not in the list.
pub(crate) fn no_marker(marker: &str) -> Fault {
    Fault::bad_request(format!("marker [{marker}] not found"))
}

/// `limit` and `offset` of a query. In these lists, unlike those with a marker, Nova reads a zero limit as none.
pub(crate) fn window(pairs: &[(String, String)], most: usize) -> Result<(usize, usize), Fault> {
    let number = |name: &str| -> Result<Option<usize>, Fault> {
        let Some(text) = last(pairs, name) else { return Ok(None) };
        text.parse().map(Some).map_err(|_| Fault::bad_request(format!("Invalid {name}: {text}")))
    };
    Ok((number("limit")?.filter(|limit| *limit > 0).unwrap_or(most).min(most), number("offset")?.unwrap_or(0)))
}

/// `limit` and `marker` of a query.
pub(crate) fn page(pairs: &[(String, String)]) -> Page {
    Page { limit: last(pairs, "limit").map(str::to_owned), marker: last(pairs, "marker").map(str::to_owned) }
}
