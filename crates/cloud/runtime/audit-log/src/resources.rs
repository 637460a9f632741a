//! Derives the resources of an entry from a transaction and the state before it.

use prost::Message;
use proto::audit::state::v1::Resource;
use proto::identity::state::v1 as identity;
use store::audit::{self, decode};
use store::{AuditClass, AuditRank, AuditSummary, Key, Op, Precondition, Reader, Table, Txn};

use crate::catalog::{self, Catalog};
use crate::children;
use crate::entry::{into_truncated, resource, truncated};

/// The details of a resource that the commit creates or deletes.
pub(crate) const CREATED: &str = "created";
pub(crate) const DELETED: &str = "deleted";
/// The rank of the members of a load balancer's pool: after the load balancer and its other children, before its ports.
const MEMBER_RANK: AuditRank = AuditRank(31);

/// One changed resource.
pub(crate) struct Change {
    pub(crate) resource: Resource,
    /// Unchanged resources that it refers to.
    pub(crate) related: Vec<Resource>,
    rank: AuditRank,
    /// For a new child, the id of the record that contains it.
    parent: Option<String>,
}

/// The effects of a transaction.
#[derive(Default)]
pub(crate) struct Effects {
    /// The changed resources, the main one first.
    pub(crate) changes: Vec<Change>,
    /// The id of the first operation that it starts.
    pub(crate) operation: Option<Vec<u8>>,
    /// Whether it changes anything besides counters and bookkeeping.
    pub(crate) is_change: bool,
}

/// The fields of the stored message `Operation` that an entry needs. Its input and signature are much larger.
#[derive(Clone, PartialEq, Message)]
struct OperationFields {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(string, tag = "4")]
    subject: String,
}

/// Reads resources from the state before a commit.
pub(crate) struct Describer<'a> {
    pub(crate) reader: &'a Reader<'a>,
    pub(crate) catalog: &'a Catalog,
}

/// Whether `txn` starts an operation.
pub(crate) fn starts_operation(txn: &Txn) -> bool {
    txn.ops.iter().any(|op| new_operation(txn, op).is_some())
}

fn new_operation<'t>(txn: &Txn, op: &'t Op) -> Option<&'t [u8]> {
    let Op::Put(key, value) = op else { return None };
    let is_created = |it: &Precondition| matches!(it, Precondition::Absent(absent) if absent == key);
    (key.as_bytes().starts_with(catalog::OPERATIONS.as_bytes()) && txn.preconditions.iter().any(is_created))
        .then_some(&value[..])
}

impl Describer<'_> {
    /// The effects of `txn`. Resources with an id in `path_ids` are listed first.
    pub(crate) fn effects(&self, txn: &Txn, path_ids: &[String]) -> Effects {
        let mut effects = Effects::default();
        // The tables and ids of resources that are changed through other records.
        let mut indirect: Vec<(&str, String)> = Vec::new();
        for op in &txn.ops {
            let after = match op {
                Op::Put(_, value) => Some(&value[..]),
                Op::Delete(_) => None,
                Op::Add { .. } => continue,
            };
            let table = self.catalog.table_of(op.key().as_bytes());
            let class = table.map_or(AuditClass::Internal, |table| table.audit.class);
            match (class, table) {
                (AuditClass::Bookkeeping, _) => continue,
                (AuditClass::Expiring | AuditClass::PartOf(_), _) if after.is_none() => continue,
                (AuditClass::Resource | AuditClass::Expiring, Some(table)) => {
                    self.add_change(&mut effects.changes, table, op.key(), after);
                }
                (AuditClass::PartOf(owner), Some(table)) => {
                    let rest = id_in(table, op.key());
                    indirect.push((owner, rest.split('/').next().unwrap_or_default().to_owned()));
                }
                (AuditClass::Internal, Some(table)) if table.prefix == catalog::POOL_MEMBERS => {
                    let members = children::find_changed(self, table.prefix, self.value(op.key()), after);
                    effects.changes.extend(members.into_iter().map(|resource| Change {
                        resource,
                        related: Vec::new(),
                        rank: MEMBER_RANK,
                        parent: None,
                    }));
                }
                (AuditClass::Internal, _) | (_, None) => {}
            }
            effects.is_change = true;
            if let Some(operation) = new_operation(txn, op).and_then(decode::<OperationFields>) {
                indirect.extend(subjects(&operation.subject));
                effects.operation.get_or_insert(operation.id);
            }
        }
        for (table, id) in indirect {
            if !effects.changes.iter().any(|change| change.resource.id == id)
                && let Some(resource) = self.find(table, &id)
            {
                effects.changes.push(Change { resource, related: Vec::new(), rank: AuditRank(0), parent: None });
            }
        }
        effects.changes.sort_by_key(|Change { resource, rank, parent, .. }| {
            let is_updated = resource.detail != CREATED && resource.detail != DELETED;
            // A child that is created under its parent's path precedes that parent.
            let is_addressed = path_ids.iter().any(|id| *id == resource.id || Some(id) == parent.as_ref());
            (!is_addressed, is_updated, *rank)
        });
        effects
    }

    /// The resources of the recycle bin entries that `txn` changes.
    pub(crate) fn list_released(&self, txn: &Txn) -> Vec<Change> {
        let describe = |key: &Key| {
            let table = self.catalog.table_of(key.as_bytes()).filter(|table| table.prefix == catalog::BIN_ENTRIES)?;
            let mut resource = to_resource(table, key, summarize(table, self.value(key)?));
            resource.detail = "released".to_owned();
            Some(Change { resource, related: Vec::new(), rank: table.audit.rank, parent: None })
        };
        txn.ops.iter().map(Op::key).filter_map(describe).collect()
    }

    fn add_change(&self, changes: &mut Vec<Change>, table: &Table, key: &Key, after: Option<&[u8]>) {
        let before = self.value(key);
        let Some(value) = after.or(before) else { return };
        let mut summary = summarize(table, value);
        // A project's first security group is created together with its default one, which was not requested.
        let is_implied = table.prefix == catalog::SECURITY_GROUPS && before.is_none() && summary.name == "default";
        let rank = if is_implied { AuditRank(u16::MAX) } else { table.audit.rank };
        let related = std::mem::take(&mut summary.related).into_iter();
        let related: Vec<Resource> = related.map(|(table, id)| self.find_or_id(table, &id)).collect();
        let mut resource = to_resource(table, key, summary);
        resource.detail = match (before, after) {
            (None, _) => CREATED.to_owned(),
            (_, None) => DELETED.to_owned(),
            (Some(before), Some(after)) if table.prefix == audit::USERS => user_detail(before, after),
            (Some(_), Some(_)) => String::new(),
        };
        if table.prefix == catalog::GRANTS {
            resource.name = assignment_name(value, &related);
        } else if table.prefix == catalog::OPERATOR_ROLES
            && let [holder] = &related[..]
        {
            resource.name = truncated(&format!("{} for {} {}", resource.name, holder.r#type, holder.name));
        }
        // The creation or deletion of a record implies that of its children.
        if before.is_some() && after.is_some() {
            for child in children::find_changed(self, table.prefix, before, after) {
                // Not for deleted children: the deletion of a load balancer begins by removing them.
                let parent = (child.detail == CREATED).then(|| resource.id.clone());
                changes.push(Change { resource: child, related: Vec::new(), rank, parent });
            }
        }
        changes.push(Change { resource, related, rank, parent: None });
    }

    /// The record with this key, before the commit.
    pub(crate) fn value(&self, key: &Key) -> Option<&[u8]> {
        self.reader.entry(key).and_then(store::Entry::record).map(|value| &value[..])
    }

    /// The existing resource with this id in the table with this prefix.
    pub(crate) fn find(&self, prefix: &str, id: &str) -> Option<Resource> {
        let key = build_key(prefix, id);
        let (table, value) = (self.catalog.table_of(key.as_bytes())?, self.value(&key)?);
        (table.audit.class == AuditClass::Resource).then(|| to_resource(table, &key, summarize(table, value)))
    }

    /// As [`Describer::find`], but with only type and id if it does not exist.
    pub(crate) fn find_or_id(&self, prefix: &str, id: &str) -> Resource {
        let kind = self.catalog.table_of(prefix.as_bytes()).map_or("", |table| table.name);
        self.find(prefix, id).unwrap_or_else(|| resource(kind, id, ""))
    }

    /// The resource with this id, in any table. A view that is still loading would fetch a key of each, and is not searched.
    pub(crate) fn find_anywhere(&self, id: &str) -> Option<Resource> {
        self.catalog.named.iter().filter(|_| self.reader.is_complete()).find_map(|table| self.find(table.prefix, id))
    }
}

/// The key of the record `id` in the table with this prefix.
pub(crate) fn build_key(prefix: &str, id: &str) -> Key {
    Key::from([prefix, id].concat())
}

fn summarize(table: &Table, value: &[u8]) -> AuditSummary {
    table.audit.summarize.and_then(|summarize| summarize(value)).unwrap_or_default()
}

fn id_in(table: &Table, key: &Key) -> String {
    key.to_text()[table.prefix.len()..].to_owned()
}

fn to_resource(table: &Table, key: &Key, summary: AuditSummary) -> Resource {
    let id = summary.id.unwrap_or_else(|| id_in(table, key));
    let [id, name, project_id] = [id, summary.name, summary.project].map(into_truncated);
    Resource { r#type: summary.kind.unwrap_or(table.name).to_owned(), id, name, project_id, ..Resource::default() }
}

/// The records that the subject of an operation may be. An operation on a node has the subject `KIND:NODE`.
fn subjects(subject: &str) -> Vec<(&'static str, String)> {
    match subject.split_once(':') {
        Some((_, node)) => vec![(catalog::NODES, node.to_owned())],
        None => [audit::SERVERS, catalog::VOLUMES, catalog::PORTS].map(|table| (table, subject.to_owned())).into(),
    }
}

fn user_detail(before: &[u8], after: &[u8]) -> String {
    let Some((before, after)) = decode::<identity::User>(before).zip(decode::<identity::User>(after)) else {
        return String::new();
    };
    let details = [
        (before.password_hash != after.password_hash, "password changed"),
        (!before.enabled && after.enabled, "enabled"),
        (before.enabled && !after.enabled && !after.deleting, "disabled"),
    ];
    details.iter().filter(|(applies, _)| *applies).map(|(_, detail)| *detail).collect::<Vec<_>>().join(", ")
}

/// `role admin for user alice on project demo`
fn assignment_name(grant: &[u8], related: &[Resource]) -> String {
    let label = |it: &Resource| format!("{} {:.64}", it.r#type, if it.name.is_empty() { &it.id } else { &it.name });
    let is_inherited = decode::<identity::Grant>(grant).is_some_and(|grant| grant.inherited);
    let scope = if is_inherited { "the projects in " } else { "" };
    truncated(&match related {
        [grantee, target, role] => format!("{} for {} on {scope}{}", label(role), label(grantee), label(target)),
        [grantee, role] => format!("{} for {} on the system", label(role), label(grantee)),
        _ => String::new(),
    })
}
