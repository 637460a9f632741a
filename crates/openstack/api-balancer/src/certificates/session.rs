//! Reads the secrets behind a reference for one caller, from either key manager.

use std::collections::BTreeMap;

use api::Caller;
use api_tls::bundle::Parts;
use balancers::tls::{ContentKind, Lookup};
use http::HeaderValue;
use key_manager::{ContainerId, KeyManager, Reference, SecretId};

use super::barbican::Barbican;
use super::error::ReadError;

const CERTIFICATE: &str = "certificate";
const PASSPHRASE: &str = "private_key_passphrase";
/// The secrets of a certificate container.
const ENTRIES: &[&str] = &[CERTIFICATE, "intermediates", "private_key", PASSPHRASE];
/// Those that are read for a CA, whose key the balancer does not need.
const PUBLIC_ENTRIES: &[&str] = &[CERTIFICATE, "intermediates"];

/// The rights with which references are read.
#[derive(Clone, Copy)]
pub(crate) struct Credentials<'a> {
    pub(crate) caller: &'a Caller,
    /// Barbican gets it unchanged: the token of an application credential cannot be exchanged for another.
    pub(crate) token: Option<&'a HeaderValue>,
}

/// The key managers, for one request.
pub(super) struct Session<'a> {
    pub(super) built_in: &'a KeyManager,
    pub(super) barbican: Option<Barbican>,
    pub(super) credentials: Credentials<'a>,
}

impl Session<'_> {
    pub(super) async fn read_parts(&self, lookup: &Lookup) -> Result<Parts, ReadError> {
        let container = match lookup.reference.trim().parse::<Reference>().map_err(|_| ReadError::Malformed)? {
            Reference::Container(id) => id,
            Reference::Secret(id) => match self.read_payload(id).await {
                // A bare id may be that of a container.
                Err(ReadError::NotFound) if !lookup.reference.contains('/') => ContainerId::from_uuid(*id.as_uuid()),
                result => return result.map(Parts::single),
            },
        };
        let secrets = self.read_container(container).await?;
        if !secrets.contains_key(CERTIFICATE) {
            return Err(ReadError::MissingEntry(CERTIFICATE));
        }
        let mut parts = Parts::default();
        let names = if lookup.kind == ContentKind::Certificate { ENTRIES } else { PUBLIC_ENTRIES };
        for &name in names {
            let Some(id) = secrets.get(name) else { continue };
            match self.read_payload(*id).await {
                Ok(payload) if name == PASSPHRASE => parts.passphrase = String::from_utf8_lossy(&payload).into_owned(),
                Ok(payload) => parts.payloads.push(payload),
                Err(ReadError::NotFound) => return Err(ReadError::MissingEntry(name)),
                Err(error) => return Err(error),
            }
        }
        Ok(parts)
    }

    async fn read_payload(&self, id: SecretId) -> Result<Vec<u8>, ReadError> {
        self.check_access_rules(&format!("/v1/secrets/{id}/payload"))?;
        let built_in = self.built_in.read_payload(self.credentials.caller, id).await.map_err(ReadError::from);
        match (built_in, &self.barbican) {
            (Err(ReadError::NotFound), Some(barbican)) => barbican.read_payload(self.require_token()?, id).await,
            (built_in, _) => Ok(built_in?.bytes),
        }
    }

    /// The secrets of a container, by name.
    async fn read_container(&self, id: ContainerId) -> Result<BTreeMap<String, SecretId>, ReadError> {
        self.check_access_rules(&format!("/v1/containers/{id}"))?;
        let built_in = self.built_in.get_container(self.credentials.caller, id).await.map_err(ReadError::from);
        match (built_in, &self.barbican) {
            (Err(ReadError::NotFound), Some(barbican)) => barbican.read_container(self.require_token()?, id).await,
            (built_in, _) => {
                let container = built_in?;
                Ok(ENTRIES.iter().filter_map(|name| Some(((*name).to_owned(), container.find_secret(name)?))).collect())
            }
        }
    }

    /// A credential that is limited to load balancers must not use keys that it cannot read.
    fn check_access_rules(&self, path: &str) -> Result<(), ReadError> {
        if self.credentials.caller.allows_request("key-manager", "GET", path) {
            Ok(())
        } else {
            Err(ReadError::AccessRule)
        }
    }

    fn require_token(&self) -> Result<&HeaderValue, ReadError> {
        self.credentials.token.ok_or(ReadError::Forbidden)
    }
}
