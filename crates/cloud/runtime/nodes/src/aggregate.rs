//! Host aggregates: groups of hosts defined by an administrator, optionally forming an availability zone.
//!
//! The commit that changes an aggregate also writes the zone into its hosts' records, because the scheduler reads only
//! those. A host is in at most one zone, and cannot change zones while it has servers.
//!
//! Numeric ids come from the counter `srv/aggregates-made`. Names are unique, claimed below `srv/aggregate-name/`
//! ([`key_of_name`]).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use placement::Node;
use proto::compute::state::v1 as stored;
use store::port::LIMITS;
use store::{About, AuditRank, AuditSummary, Key, Reader, Record, RecordLimit, Redaction, Revision, Txn, WrittenBy};
use telemetry::Cx;
use world::Wall;
use world::ids::uuid::Uuid;

use crate::enrol::DEFAULT_ZONE;
use crate::host::{self, HasServers, HostError, Hosts};

/// An aggregate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Aggregate {
    /// Its numeric id.
    pub id: u64,
    /// Its UUID.
    pub uuid: Uuid,
    /// Its name.
    pub name: String,
    /// The availability zone that it defines.
    pub zone: Option<String>,
    /// Its hosts.
    pub hosts: Vec<String>,
    /// Its metadata, without the zone.
    pub metadata: BTreeMap<String, String>,
    /// Creation time.
    pub created: Wall,
    /// Time of the last change.
    pub updated: Option<Wall>,
}

impl Aggregate {
    /// The record id, zero-padded to sort numerically.
    pub fn record_id(id: u64) -> String {
        format!("{id:010}")
    }
}

impl Record for Aggregate {
    const TABLE: &'static str = "srv/aggregate/";
    const ABOUT: About<Aggregate> = About::<Self>::new("host aggregate", WrittenBy::Both, RecordLimit::Operators)
        .with_redaction(Redaction::Included)
        .audited(AuditRank(450), |stored| AuditSummary::named(stored.name).with_id(stored.id.to_string()));
    type Stored = stored::Aggregate;
    type Id = str;

    fn id(&self) -> String {
        Aggregate::record_id(self.id)
    }

    fn to_stored(&self) -> stored::Aggregate {
        stored::Aggregate {
            id: self.id,
            uuid: Bytes::copy_from_slice(self.uuid.as_bytes()),
            name: self.name.clone(),
            zone: self.zone.clone().unwrap_or_default(),
            hosts: self.hosts.clone(),
            metadata: self.metadata.clone(),
            created_us: self.created.as_micros(),
            updated_us: self.updated.map_or(0, Wall::as_micros),
        }
    }

    fn from_stored(stored: stored::Aggregate) -> Result<Aggregate, String> {
        Ok(Aggregate {
            id: stored.id,
            uuid: Uuid::from_slice(&stored.uuid).map_err(|error| error.to_string())?,
            name: stored.name,
            zone: Some(stored.zone).filter(|zone| !zone.is_empty()),
            hosts: stored.hosts,
            metadata: stored.metadata,
            created: Wall::from_micros(stored.created_us),
            updated: (stored.updated_us > 0).then(|| Wall::from_micros(stored.updated_us)),
        })
    }
}

/// A change of an aggregate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AggregateChange {
    /// Renames it.
    Name(String),
    /// Sets or clears the availability zone.
    Zone(Option<String>),
    /// Adds a host.
    AddHost(String),
    /// Removes a host.
    RemoveHost(String),
    /// Sets metadata, or removes keys without a value.
    Metadata(BTreeMap<String, Option<String>>),
}

/// The counter that numbers aggregates. It is never decremented.
pub fn sequence_key() -> Key {
    Key::from("srv/aggregates-made".to_owned())
}

fn name_key(name: &str) -> Key {
    key_of_name("srv/aggregate-name/", name)
}

/// The key below `prefix` that claims a unique name of any length and script: the name in hex, or its digest if that is
/// too long for a key.
pub fn key_of_name(prefix: &str, name: &str) -> Key {
    let key = format!("{prefix}{}", hex::encode(name));
    if key.len() <= LIMITS.key_bytes {
        return Key::from(key);
    }
    let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
    Key::from(format!("{prefix}sha256-{}", hex::encode(digest)))
}

/// The aggregate with this numeric id.
pub fn required(reader: &Reader<'_>, id: &str) -> Result<(Aggregate, Revision), HostError> {
    let missing = || HostError::NotFound { kind: "Aggregate", id: id.to_owned() };
    let number: u64 = id.parse().map_err(|_| missing())?;
    reader.get::<Aggregate>(&Aggregate::record_id(number))?.ok_or_else(missing)
}

impl Hosts {
    /// Creates an aggregate without hosts.
    pub async fn create_aggregate(&self, cx: &Cx, name: &str, zone: Option<&str>) -> Result<Aggregate, HostError> {
        let uuid = world::ids::random_uuid(cx.world());
        let created = cx.world().wall();
        self.decide(cx, |reader, txn| {
            let last_id = reader.counter(&sequence_key());
            claim_name(reader, name, txn)?;
            let aggregate = Aggregate {
                id: last_id + 1,
                uuid,
                name: name.to_owned(),
                zone: zone.map(str::to_owned),
                hosts: Vec::new(),
                metadata: BTreeMap::new(),
                created,
                updated: None,
            };
            txn.add(sequence_key(), 1, None);
            txn.create(aggregate.key(), aggregate.encode());
            Ok(aggregate)
        })
        .await
    }

    /// Changes an aggregate.
    pub async fn change_aggregate(
        &self,
        cx: &Cx,
        id: &str,
        changes: &[AggregateChange],
    ) -> Result<Aggregate, HostError> {
        self.decide(cx, |reader, txn| {
            let (old, revision) = required(reader, id)?;
            let mut new = old.clone();
            for change in changes {
                apply(reader, &mut new, change, txn)?;
            }
            new.updated = Some(cx.world().wall());
            if new.name != old.name {
                claim_name(reader, &new.name, txn)?;
                txn.delete(name_key(&old.name));
            }
            update_host_zones(reader, &old, &new, self.has_servers, txn)?;
            txn.replace(new.key(), revision, new.encode());
            Ok(new)
        })
        .await
    }

    /// Removes an aggregate that has no hosts.
    pub async fn delete_aggregate(&self, cx: &Cx, id: &str) -> Result<(), HostError> {
        self.decide(cx, |reader, txn| {
            let (aggregate, revision) = required(reader, id)?;
            if !aggregate.hosts.is_empty() {
                let text = format!("Cannot remove host aggregate {id}: Host aggregate is not empty");
                return Err(HostError::Invalid(text));
            }
            txn.remove(aggregate.key(), revision);
            txn.delete(name_key(&aggregate.name));
            Ok(())
        })
        .await
    }
}

fn claim_name(reader: &Reader<'_>, name: &str, txn: &mut Txn) -> Result<(), HostError> {
    let key = name_key(name);
    if reader.entry(&key).is_some() {
        return Err(HostError::Conflict(format!("Aggregate {name} already exists.")));
    }
    txn.create(key, Bytes::from_static(b"1"));
    Ok(())
}

fn apply(
    reader: &Reader<'_>,
    aggregate: &mut Aggregate,
    change: &AggregateChange,
    txn: &mut Txn,
) -> Result<(), HostError> {
    match change {
        AggregateChange::Name(name) => aggregate.name.clone_from(name),
        AggregateChange::Zone(zone) => aggregate.zone.clone_from(zone),
        AggregateChange::AddHost(name) => {
            let (node, revision) = host::required(reader, name)?;
            if aggregate.hosts.contains(name) {
                let text = format!("Aggregate {} already has host {name}.", aggregate.id);
                return Err(HostError::Conflict(text));
            }
            // Two aggregates that add the same host concurrently must not both succeed.
            txn.unchanged(node.key(), revision);
            aggregate.hosts.push(name.clone());
        }
        AggregateChange::RemoveHost(name) => {
            let before = aggregate.hosts.len();
            aggregate.hosts.retain(|host| host != name);
            if aggregate.hosts.len() == before {
                let id = format!("{} with host {name}", aggregate.id);
                return Err(HostError::NotFound { kind: "Aggregate", id });
            }
        }
        AggregateChange::Metadata(changes) => {
            for (key, value) in changes {
                match value {
                    _ if key == "availability_zone" => aggregate.zone.clone_from(value),
                    Some(value) => drop(aggregate.metadata.insert(key.clone(), value.clone())),
                    None => drop(aggregate.metadata.remove(key)),
                }
            }
        }
    }
    Ok(())
}

/// Updates the zone in the record of every host in the old or new aggregate.
fn update_host_zones(
    reader: &Reader<'_>,
    old: &Aggregate,
    new: &Aggregate,
    has_servers: HasServers,
    txn: &mut Txn,
) -> Result<(), HostError> {
    let mut others = Vec::new();
    for found in reader.all::<Aggregate>() {
        let (aggregate, _) = found?;
        if aggregate.id != new.id && aggregate.zone.is_some() {
            others.push(aggregate);
        }
    }
    let hosts: BTreeSet<&String> = old.hosts.iter().chain(&new.hosts).collect();
    for name in hosts {
        // A removed node has no record to update.
        let Some((mut node, revision)) = reader.get::<Node>(name)? else { continue };
        let own = new.zone.as_ref().filter(|_| new.hosts.contains(name));
        let other =
            others.iter().find(|aggregate| aggregate.hosts.contains(name)).and_then(|found| found.zone.as_ref());
        if let (Some(own), Some(other)) = (own, other)
            && own != other
        {
            let text = format!(
                "Cannot perform action on aggregate {}: Host {name} already in availability zone {other}",
                new.id
            );
            return Err(HostError::Conflict(text));
        }
        let zone = own.or(other).map_or(DEFAULT_ZONE, String::as_str);
        if node.zone == zone {
            continue;
        }
        if has_servers(reader, name) {
            let text = format!(
                "Cannot perform action on aggregate {}: host {name} has instances and would leave availability zone {}",
                new.id, node.zone
            );
            return Err(HostError::Conflict(text));
        }
        node.zone = zone.to_owned();
        txn.replace(node.key(), revision, node.encode());
    }
    Ok(())
}
