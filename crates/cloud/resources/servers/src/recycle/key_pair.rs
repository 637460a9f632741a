//! Key pairs in the recycle bin.
//!
//! A key pair is a user's credential. It enters the bin of a project only if a server there has its public key, and returns only
//! with such a server. So its restore grants no access that the server's own restore does not.

use auth::{Caller, ProjectId, UserId};
use keypairs::KeyPair;
use recycle_bin::{BinEntry, Deletion, EntryKind};
use store::{DecodeError, Reader, Txn};
use world::World;

use crate::list;
use crate::server::Server;

/// Adds the entry of `pair` to `txn`, in which `caller` deletes it.
pub fn retain_key_pair(world: &World, reader: &Reader<'_>, caller: &Caller, pair: &KeyPair, txn: &mut Txn) {
    // An administrator who deletes another user's key pair revokes it.
    let Some(scope) = caller.project.as_ref().filter(|_| caller.user_id == pair.user) else { return };
    let deletion = Deletion {
        project: &scope.id,
        kind: EntryKind::KeyPair,
        resource: &format!("{}/{}", pair.user, pair.name),
        name: &pair.name,
        created: pair.created,
    };
    let Some(mut entry) = recycle_bin::new_entry(world, reader, deletion) else { return };
    // An unreadable server would fail the deletion. An entry without a server is harmless: no undo restores it.
    if reader.has_unreadable() || may_return(reader, &scope.id, pair).unwrap_or(true) {
        recycle_bin::retain(reader, txn, entry.save(pair));
    }
}

/// Whether an existing server of `project` was created with `pair`.
pub fn is_key_pair_in_use(reader: &Reader<'_>, project: &ProjectId, pair: &KeyPair) -> Result<bool, DecodeError> {
    for server in list::newest_first(reader, Some(project.as_str()), None, |_| true) {
        if has_key_pair(&server?, pair) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Indexes the entry of `server` under its key pair.
pub(super) fn add_reference(entry: &mut BinEntry, server: &Server) {
    if let Some((name, _)) = &server.key {
        entry.references.push(to_reference(&server.project, &server.user, name));
    }
}

fn may_return(reader: &Reader<'_>, project: &ProjectId, pair: &KeyPair) -> Result<bool, DecodeError> {
    for found in reader.by::<BinEntry>(recycle_bin::BY_REFERENCE, &to_reference(project, &pair.user, &pair.name)) {
        let (entry, _) = found?;
        if has_key_pair(&entry.saved()?, pair) {
            return Ok(true);
        }
    }
    // Terraform deletes a key pair before its servers if they name it by a literal.
    is_key_pair_in_use(reader, project, pair)
}

fn has_key_pair(server: &Server, pair: &KeyPair) -> bool {
    server.user == pair.user
        && server.key.as_ref().is_some_and(|(name, public_key)| *name == pair.name && *public_key == pair.public_key)
}

fn to_reference(project: &ProjectId, user: &UserId, name: &str) -> String {
    format!("key-pair/{project}/{user}/{name}")
}
