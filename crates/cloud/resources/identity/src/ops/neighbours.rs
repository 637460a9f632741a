//! The users and catalog entries of services that run beside the cell.
//!
//! They are the records that Keystone's API would write, and are found by name, so a registration by hand is adopted. A
//! registration is one commit.
//!
//! - `accounts`: users and their roles. `passwords`: their passwords. `entries`: the catalog. `draft`: the transaction.
//!
//! Out of scope: authorization, and the needs of particular programs.

mod accounts;
mod draft;
mod entries;
mod passwords;

use std::collections::BTreeMap;

use config::keys;
use store::Reader;

pub use self::accounts::{SERVICE_PROJECT, ServiceAccount, StackDomain};
use self::draft::Draft;
pub use self::draft::NeighbourError;
pub use self::entries::{CatalogEntry, EntryRequest};
pub use self::passwords::PasswordChoice;
use self::passwords::PasswordPlan;
use crate::commit::Decision;
use crate::error::Error;
use crate::service::Identity;

/// How often a registration is planned while concurrent requests change its passwords.
const ATTEMPTS_MAX: usize = 4;

/// The records that a service needs.
pub struct Registration<'a> {
    /// Its name in the catalog.
    pub name: &'a str,
    /// Its entries in the catalog, one for each type.
    pub entries: Vec<EntryRequest<'a>>,
    /// Its users.
    pub accounts: BTreeMap<ServiceAccount<'a>, PasswordChoice<'a>>,
}

/// The result of a registration.
pub struct RegistrationOutcome {
    /// The passwords by user name. One that was set by other means is absent.
    pub passwords: BTreeMap<String, String>,
    /// A line for each change.
    pub changes: Vec<String>,
    /// A line for each condition that needs the operator's attention.
    pub warnings: Vec<String>,
}

/// The operations on services beside the cell.
pub struct Neighbours<'a> {
    identity: &'a Identity,
}

impl<'a> Neighbours<'a> {
    /// The operations on the records of `identity`.
    pub fn new(identity: &'a Identity) -> Neighbours<'a> {
        Neighbours { identity }
    }

    /// The entries that are not built in, by name and type.
    pub async fn list(&self) -> Result<Vec<CatalogEntry>, Error> {
        self.identity.query(CatalogEntry::list).await
    }

    /// Creates the missing records, and updates the endpoints.
    pub async fn register(&self, registration: &Registration<'_>) -> Result<RegistrationOutcome, NeighbourError> {
        for _ in 0..ATTEMPTS_MAX {
            // Hashing is too slow for a decision, which holds the view.
            let mut passwords = BTreeMap::new();
            for (account, choice) in &registration.accounts {
                let user = self.identity.query(|reader| account.find_user(reader)).await?;
                passwords.insert(*account, PasswordPlan::new(self.identity, user.as_ref(), *choice).await?);
            }
            let decide = |reader: &Reader<'_>| {
                let mut draft = Draft::new(self.identity, reader);
                if let Err(error) = plan_registration(&mut draft, registration, &passwords) {
                    return Decision::nothing(Err(error));
                }
                let known = passwords
                    .iter()
                    .filter_map(|(account, plan)| Some((account.user_name().to_owned(), plan.password.clone()?)));
                let outcome = RegistrationOutcome {
                    passwords: known.collect(),
                    changes: draft.changes,
                    warnings: draft.warnings,
                };
                Decision::rights("a service was registered", draft.txn, Ok(outcome))
            };
            let outcome = self.identity.change(decide).await?;
            if !matches!(outcome, Err(NeighbourError::Conflict)) {
                return outcome;
            }
        }
        Err(NeighbourError::Conflict)
    }

    /// Removes a service's users and its endpoints in this region, and returns a line for each change.
    pub async fn remove(&self, name: &str, accounts: &[ServiceAccount<'_>]) -> Result<Vec<String>, Error> {
        let mut changes = Vec::new();
        for account in accounts {
            changes.extend(Box::pin(account.remove(self.identity)).await?);
        }
        // Last, so that the repetition of an interrupted removal finds the service.
        for entry in self.list().await? {
            if entry.service.name == name {
                changes.push(Box::pin(entry.remove(self.identity)).await?);
            }
        }
        Ok(changes)
    }

    /// The value of `identity.domain_grantable_roles` with `role` added. `None`: it has that role.
    pub fn extend_grantable_roles(&self, role: &str) -> Option<String> {
        let mut roles = self.identity.settings.get(&keys::DOMAIN_ROLES).into_names();
        roles.insert(role.to_owned()).then(|| Vec::from_iter(roles).join(", "))
    }
}

fn plan_registration(
    draft: &mut Draft<'_>,
    registration: &Registration<'_>,
    passwords: &BTreeMap<ServiceAccount<'_>, PasswordPlan>,
) -> Result<(), NeighbourError> {
    entries::plan(draft, registration.name, &registration.entries)?;
    passwords.iter().try_for_each(|(account, password)| account.plan(draft, password))
}
