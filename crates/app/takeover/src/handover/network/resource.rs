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
        source.wait_until(&format!("Neutron to apply a change of {self}"), UPDATE_WAIT_MAX, || {
            let Some(current) = self.read(source)? else { return Ok(Some(false)) };
            let Some(change) = decide(&current)? else { return Ok(Some(true)) };
            let call =
                current["revision_number"].as_u64().map_or_else(|| self.to_call(), |it| self.to_call().if_match(it));
            match source.put(call, &json!({ self.collection.singular: change })) {
                Ok(response) => Ok(decide(&self.unwrap_response(response)?)?.is_none().then_some(true)),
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

/// Makes `change` raise the revision, which allocation pools and most unchanged values do not. An unchanged description
/// does, and in Ussuri an unchanged name.
pub(super) fn raise_revision(current: &Value, mut change: Value) -> Value {
    for name in ["name", "description"].into_iter().filter(|name| current[*name].is_string()) {
        change[name] = current[name].clone();
    }
    change
}
