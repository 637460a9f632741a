//! Assigns a file to each reference of a request, and collects those whose content has not been read.

use std::collections::BTreeMap;
use std::sync::Arc;

use store::Reader;
use world::ids::uuid::Uuid;

use crate::error::BalancerError;
use crate::id::BalancerId;
use crate::model::Balancer;
use crate::tls::{
    Content, ContentKind, Contents, Lookup, PemSource, PendingLookups, RevocationCheck, TlsFileId, TlsReference,
};
use crate::tls_file::{self, TlsFile};

/// The references of one request.
pub(super) struct References<'a> {
    balancer: BalancerId,
    contents: &'a Contents,
    files: BTreeMap<Lookup, TlsFileId>,
}

impl<'a> References<'a> {
    pub(super) fn new(balancer: BalancerId, contents: &'a Contents) -> References<'a> {
        References { balancer, contents, files: BTreeMap::new() }
    }

    /// Adds a reference. Without its content it gets a placeholder, with which the other rules can be checked.
    pub(super) fn add(&mut self, kind: ContentKind, text: &str) -> TlsReference {
        let placeholder = TlsFileId::from_uuid(Uuid::from_u128(self.files.len() as u128));
        let file = self.files.entry(Lookup { kind, reference: text.to_owned() }).or_insert_with_key(|lookup| {
            self.contents.get(lookup).map_or(placeholder, |content| tls_file::derive_id(self.balancer, content))
        });
        TlsReference { text: text.to_owned(), file: *file }
    }

    /// The content of each file that the request names, or else [`BalancerError::Unresolved`].
    pub(super) fn collect_contents(
        &self,
        reader: &Reader<'_>,
        balancer: &Balancer,
    ) -> Result<BTreeMap<TlsFileId, Arc<Content>>, BalancerError> {
        let found = self.files.iter().map(|(lookup, file)| Some((*file, Arc::clone(self.contents.get(lookup)?))));
        match found.collect::<Option<_>>() {
            Some(contents) => Ok(contents),
            None => Err(BalancerError::Unresolved(self.list_unresolved(reader, balancer)?)),
        }
    }

    fn list_unresolved(&self, reader: &Reader<'_>, balancer: &Balancer) -> Result<PendingLookups, BalancerError> {
        let requested: BTreeMap<TlsFileId, &Lookup> = self.files.iter().map(|(lookup, file)| (*file, lookup)).collect();
        let locate = |file: TlsFileId| -> Result<PemSource, BalancerError> {
            if let Some(lookup) = requested.get(&file) {
                return Ok(PemSource::Requested(Lookup::clone(lookup)));
            }
            Ok(PemSource::Stored(reader.get::<TlsFile>(&file)?.map(|(it, _)| it.public_pem).unwrap_or_default()))
        };
        let mut unresolved =
            PendingLookups { lookups: self.files.keys().cloned().collect(), ..PendingLookups::default() };
        let of_listeners = balancer.listeners.iter().map(|listener| &listener.tls.settings);
        for settings in of_listeners.chain(balancer.pools.iter().map(|pool| &pool.tls.settings)) {
            if let Some(authorities) = &settings.authorities
                && let Some(revocations) = &settings.revocations
                && (requested.contains_key(&authorities.file) || requested.contains_key(&revocations.file))
            {
                let authorities = locate(authorities.file)?;
                unresolved.checks.insert(RevocationCheck { authorities, revocations: locate(revocations.file)? });
            }
        }
        Ok(unresolved)
    }
}
