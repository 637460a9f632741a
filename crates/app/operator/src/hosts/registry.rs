//! Reads and changes the records of hosts. Each change is one commit, and a repeated one commits nothing.

use std::net::IpAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use members::host::{Host, HostState, SETTINGS_BYTES_MAX, SavedSettings};
use secrets::{Subject, Vault, VaultError};
use store::{DecideError, DecodeError, ReadError, Reader, Record, Txn, View};
use world::World;

#[derive(Debug, thiserror::Error)]
pub(crate) enum HostError {
    #[error("there is no host {0}: `mainstay host list` shows the hosts")]
    NotFound(String),
    #[error("the settings of host {0} are not available to this node")]
    NotOwn(String),
    #[error("host {0} was removed from the cell: `mainstay host add {0}` on a control host adds it again")]
    Removed(String),
    #[error("the settings of host {0} exceed {SETTINGS_BYTES_MAX} bytes")]
    TooLarge(String),
    #[error("host {name} would have the same process name as host {other}: choose another name")]
    NameUsed { name: String, other: String },
    #[error(transparent)]
    Vault(#[from] VaultError),
    #[error("saved settings are damaged: {0}")]
    Encoding(base64::DecodeError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Damaged(#[from] DecodeError),
    #[error(transparent)]
    Undecided(#[from] DecideError),
}

/// The holder of the certificate that a call has used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caller<'a> {
    Operator,
    Node(&'a str),
}

/// A host's report about itself.
pub(crate) struct Report<'a> {
    pub(crate) name: &'a str,
    pub(crate) address: IpAddr,
    /// Absent until its join is complete.
    pub(crate) settings: Option<&'a [u8]>,
}

/// The hosts of a cell.
pub struct HostRegistry {
    /// The source of nonces.
    pub world: World,
    /// The cell's records.
    pub view: Arc<View>,
    /// Encrypts the settings, which contain passwords and private keys.
    pub vault: Vault,
}

impl HostRegistry {
    pub(crate) async fn list(&self) -> Result<Vec<Host>, HostError> {
        self.view.read(read_all).await?
    }

    pub(crate) async fn get(&self, caller: Caller<'_>, name: &str) -> Result<Host, HostError> {
        self.view.read(|reader| read_permitted(reader, caller, name)).await?
    }

    /// Returns the archive of the host's settings, which is empty if none is saved.
    pub(crate) fn decrypt_settings(&self, host: &Host) -> Result<Vec<u8>, HostError> {
        let Some(saved) = &host.settings else { return Ok(Vec::new()) };
        let encoded = self.vault.decrypt_for(Subject::HostSettings(&host.name), &saved.encrypted)?;
        STANDARD.decode(encoded).map_err(HostError::Encoding)
    }

    /// Stores `host`. Without `settings`, the saved ones remain.
    pub(crate) async fn put(&self, host: &Host, settings: Option<&[u8]>) -> Result<(), HostError> {
        let decided = self.view.decide(|reader, txn| {
            let all = read_all(reader)?;
            if let Some(other) = all.iter().find(|other| shares_process(host, other)) {
                return Err(HostError::NameUsed { name: host.name.clone(), other: other.name.clone() });
            }
            let saved = all.into_iter().find(|known| known.name == host.name).and_then(|known| known.settings);
            self.write(reader, txn, Caller::Operator, Host { settings: saved, ..host.clone() }, settings)
        });
        decided.await.map(drop)
    }

    pub(crate) async fn report(&self, caller: Caller<'_>, report: &Report<'_>) -> Result<(), HostError> {
        let decided = self.view.decide(|reader, txn| {
            let mut host = read_permitted(reader, caller, report.name)?;
            if host.state == HostState::Removed {
                return Err(HostError::Removed(host.name));
            }
            host.address = Some(report.address);
            if report.settings.is_some() {
                host.state = HostState::Joined;
            }
            self.write(reader, txn, caller, host, report.settings)
        });
        decided.await.map(drop)
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), HostError> {
        let decided = self.view.decide(|reader, txn| {
            if let Some((host, revision)) = reader.get::<Host>(name)? {
                txn.remove(host.key(), revision);
            }
            Ok::<_, HostError>(())
        });
        decided.await.map(drop)
    }

    fn write(
        &self,
        reader: &Reader<'_>,
        txn: &mut Txn,
        caller: Caller<'_>,
        mut host: Host,
        settings: Option<&[u8]>,
    ) -> Result<(), HostError> {
        // Each encryption has a new nonce, so only the plaintext shows that nothing has changed.
        let is_saved = |archive: &[u8]| self.decrypt_settings(&host).is_ok_and(|saved| saved == archive);
        if let Some(archive) = settings.filter(|archive| !is_saved(archive)) {
            if archive.len() > SETTINGS_BYTES_MAX {
                return Err(HostError::TooLarge(host.name));
            }
            let subject = Subject::HostSettings(&host.name);
            let encrypted = self.vault.encrypt(&self.world, (reader, txn), subject, &STANDARD.encode(archive))?;
            host.settings = Some(SavedSettings { encrypted, is_from_node: caller != Caller::Operator });
        }
        match reader.get::<Host>(&host.name)? {
            Some((known, _)) if known == host => return Ok(()),
            Some((_, revision)) => txn.replace(host.key(), revision, host.encode()),
            None => txn.create(host.key(), host.encode()),
        };
        Ok(())
    }
}

fn read_all(reader: &Reader<'_>) -> Result<Vec<Host>, HostError> {
    reader.all::<Host>().map(|found| Ok(found?.0)).collect()
}

fn read_permitted(reader: &Reader<'_>, caller: Caller<'_>, name: &str) -> Result<Host, HostError> {
    let host = reader.get::<Host>(name)?.ok_or_else(|| HostError::NotFound(name.to_owned()))?.0;
    let Caller::Node(node) = caller else { return Ok(host) };
    // The settings of a control host contain the passwords of fence devices and the API's key. They are not for its agent.
    let is_own = host.control.is_none() && host.state != HostState::Removed && host.node.as_deref() == Some(node);
    if is_own { Ok(host) } else { Err(HostError::NotOwn(host.name)) }
}

/// Whether removing one of two hosts would remove a process of the other.
fn shares_process(host: &Host, other: &Host) -> bool {
    let is_shared =
        (host.control.is_some() && host.control == other.control) || (host.node.is_some() && host.node == other.node);
    is_shared && host.name != other.name && ![host.state, other.state].contains(&HostState::Removed)
}
