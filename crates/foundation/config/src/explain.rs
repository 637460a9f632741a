//! Explains a key's effective value: all values that are set for it, and which of them applies at a location. Pure.

use crate::document::{Document, Layers, StoredValue, understand};
use crate::key::Spec;
use crate::scope::{ConfigLocation, Scope};

/// The value of a key at one scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layer {
    /// The scope.
    pub scope: Scope,
    /// The value.
    pub configured: StoredValue,
    /// Whether the scope covers the location in question.
    pub reaches: bool,
    /// Why this release does not apply it, if it does not.
    pub unapplied: Option<String>,
}

/// The value of a key at a location, and why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The value as text.
    pub value: String,
    /// The scope that sets it; `None`: it is the default.
    pub winner: Option<Scope>,
    /// All values that are set, the most specific first.
    pub layers: Vec<Layer>,
}

/// The value of `spec` at `location`, and why.
pub fn explain(document: &Document, spec: &Spec, location: &ConfigLocation) -> Explanation {
    let mut layers: Vec<Layer> = document
        .values
        .iter()
        .filter(|(slot, _)| slot.key == spec.name)
        .map(|(slot, configured)| Layer {
            scope: slot.scope.clone(),
            configured: configured.clone(),
            reaches: location.scopes().any(|scope| scope == slot.scope),
            unapplied: understand(slot, configured).err().map(|why| why.to_string()),
        })
        .collect();
    layers.sort_by_key(|layer| std::cmp::Reverse(layer.scope.level()));
    let all = Layers::of(document);
    let (value, winner) = all.winner(spec, location);
    Explanation { value: spec.kind.write(&value), winner, layers }
}
