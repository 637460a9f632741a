//! Reads and conditional updates of one resource in Neutron.

use std::fmt;
use std::time::Duration;

use serde_json::{Value, json};

use crate::document::{Document, ItemKind, Key};
use crate::handover::HandoverError;
use crate::neutron::{Collection, stays};
use crate::source::{Call, Source, SourceError};

/// The time for which an update is repeated while other requests change the resource.
const UPDATE_WAIT_MAX: Duration = Duration::from_secs(120);

/// The address of a resource.
#[derive(Clone, Copy)]
pub(super) struct Resource<'a> {
    collection: &'static Collection,
    id: &'a str,
}

impl<'a> Resource<'a> {
    /// `None` if Neutron has no such kind, or the id is empty.
    pub(super) fn new(kind: ItemKind, id: &'a str) -> Option<Resource<'a>> {
        Collection::find(kind).filter(|_| !id.is_empty()).map(|collection| Resource { collection, id })
    }

    /// `None` unless a cutover imports the document. No other resource is ever fenced or deleted.
    pub(super) fn of(document: &'a Document) -> Option<Resource<'a>> {
        Resource::new(document.kind, &document.id).filter(|_| document.project.is_some() && !stays(document))
    }

    pub(super) fn id(self) -> &'a str {
        self.id
    }

    pub(super) fn to_call(self) -> Call {
        self.collection.to_call(self.id)
    }

    /// `None` if it was deleted.
    pub(super) fn read(self, source: &Source) -> Result<Option<Value>, SourceError> {
        source.find(self.to_call())?.map(|response| self.unwrap_response(response)).transpose()
    }

    fn unwrap_response(self, mut response: Value) -> Result<Value, SourceError> {
        let body = response.get_mut(self.collection.singular).map(Value::take).filter(Value::is_object);
        body.ok_or_else(|| SourceError::malformed(self, "the response lacks the resource"))
    }

    /// Sends the changes that `decide` derives from the current state, until it has none. Returns whether the resource
    /// exists.
    pub(super) fn update(
        self,
        source: &Source,
        decide: impl Fn(&Value) -> Result<Option<Value>, HandoverError>,
    ) -> Result<bool, HandoverError> {
        self.converge(source, |current, _| decide(current))
    }

    /// Sends the change that `build` derives from the current state, until Neutron acknowledges it. A request that has failed
    /// may have changed only Neutron's database, or only its data plane. Returns whether the resource exists.
    pub(super) fn write(self, source: &Source, build: impl Fn(&Value) -> Value) -> Result<bool, HandoverError> {
        self.converge(source, |current, is_response| {
            let change = build(current);
            let is_done = is_response && find_difference(current, &change).is_none();
            Ok((!is_done).then(|| raise_revision(current, change)))
        })
    }

    /// `decide` also learns whether the state is the response to its last change.
    fn converge(
        self,
        source: &Source,
        decide: impl Fn(&Value, bool) -> Result<Option<Value>, HandoverError>,
    ) -> Result<bool, HandoverError> {
        let mut is_conditional = true;
        source.wait_until(&format!("Neutron to apply a change of {self}"), UPDATE_WAIT_MAX, || {
            let Some(current) = self.read(source)? else { return Ok(Some(false)) };
            let Some(change) = decide(&current, false)? else { return Ok(Some(true)) };
            let call = match current["revision_number"].as_u64().filter(|_| is_conditional) {
                Some(revision) if self.collection.kind == ItemKind::Router => self.to_call().if_match(revision).once(),
                Some(revision) => self.to_call().if_match(revision),
                None => self.to_call(),
            };
            match source.put(call, &json!({ self.collection.singular: change })) {
                Ok(response) => Ok(decide(&self.unwrap_response(response)?, true)?.is_none().then_some(true)),
                // With OVN, Zed checks the condition of a router only after its own change, and then fails.
                Err(SourceError::UnknownOutcome { .. }) if is_conditional => {
                    is_conditional = false;
                    Ok(None)
                }
                // Another request was faster, or an earlier attempt of this one.
                Err(error) if error.status() == Some(412) => Ok(None),
                Err(error) if error.status() == Some(404) && self.read(source)?.is_none() => Ok(Some(false)),
                Err(error) => Err(HandoverError::from(error)),
            }
        })
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Key::new(self.collection.kind, self.id).fmt(f)
    }
}

/// The first of the `wanted` attributes in which `current` differs.
pub(super) fn find_difference<'a>(current: &Value, wanted: &'a Value) -> Option<&'a str> {
    wanted
        .as_object()?
        .iter()
        .find(|(name, value)| !is_equal(&current[name.as_str()], value))
        .map(|(name, _)| name.as_str())
}

/// Neutron's lists have no order.
fn is_equal(left: &Value, right: &Value) -> bool {
    match left.as_array().zip(right.as_array()) {
        Some((left, right)) => left.len() == right.len() && left.iter().all(|entry| right.contains(entry)),
        None => left == right,
    }
}

/// Makes `change` raise the revision, which allocation pools and most unchanged values do not. An unchanged description
/// does, and in Ussuri an unchanged name.
pub(super) fn raise_revision(current: &Value, mut change: Value) -> Value {
    for name in ["name", "description"].into_iter().filter(|name| current[*name].is_string()) {
        change[name] = current[name].clone();
    }
    change
}
