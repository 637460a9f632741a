//! The operator's options in the journal, and their inheritance from earlier runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::error::PhaseError;
use crate::cell::Journal;
use crate::options::Options;

/// The part of a journal that is fixed when it begins, and remains after it is closed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Parameters {
    /// The names of its projects.
    pub names: Vec<String>,
    /// The operator's options.
    pub options: Options,
}

impl Parameters {
    /// Decodes those of `journal`.
    pub fn decode(journal: &Journal) -> Result<Parameters, PhaseError> {
        Ok(serde_json::from_str(&journal.options)?)
    }

    /// Whether its project is that of a rehearsal.
    pub fn is_rehearsal(&self) -> bool {
        self.names == [importer::identity::REHEARSAL]
    }

    /// The projects, for messages.
    pub fn format_names(&self) -> String {
        self.names.join(", ")
    }

    /// Adds its description of the source to the `given` options, since a forgotten pool would turn an adoption into a
    /// copy. An empty value removes a setting. Consent to copy or discard disks is not inherited.
    pub(super) fn complete(&self, given: &Options) -> Options {
        let given = given.clone();
        let stored = self.options.clone();
        let merge = |mut merged: BTreeMap<String, String>, given: BTreeMap<String, String>| {
            merged.extend(given);
            merged.retain(|_, value| !value.is_empty());
            merged
        };
        Options {
            nova_pool: given.nova_pool.or(stored.nova_pool).filter(|pool| !pool.is_empty()),
            // An empty domain is a valid setting of Nova.
            nova_domain: given.nova_domain.or(stored.nova_domain),
            nova_machine_type: given.nova_machine_type.or(stored.nova_machine_type).filter(|name| !name.is_empty()),
            cinder_pools: merge(stored.cinder_pools, given.cinder_pools),
            physnets: merge(stored.physnets, given.physnets),
            leave: &given.leave | &stored.leave,
            ..given
        }
    }

    /// Whether it has each of the `given` options.
    pub(super) fn includes(&self, given: &Options) -> bool {
        let mut merged = self.complete(given);
        merged.copy_disks |= self.options.copy_disks;
        merged.discards_ephemeral |= self.options.discards_ephemeral;
        merged == self.options
    }
}
