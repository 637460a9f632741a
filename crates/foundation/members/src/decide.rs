//! The rules for joining and removing members. Pure; each reads one state and returns the
//! transaction to commit.

use pki::{KeyHash, Role};
use store::{Reader, Record, Revision, Txn};
use world::{TimeBounds, Wall};

use crate::record::{
    GrantedCertificate, JoinToken, Member, RemovedHead, RemovedMember, TOKEN_RETENTION, TokenHash, Use, is_postdated,
};
use crate::refusal::{Decision, DecisionResult, Refusal};
use crate::{renewal, rotation};

/// Expired records that a commit removes along the way.
const SWEPT_PER_COMMIT: usize = 16;
/// The most resources that a refusal names.
const COPIES_NAMED_MAX: usize = 20;
/// The longest DNS label.
const LABEL_BYTES_MAX: usize = 63;

/// The resources that removing a member would lose.
#[derive(Clone, Debug, Default)]
pub struct Holdings {
    /// The ids of its servers.
    pub servers: Vec<String>,
    /// Descriptions of the volumes, snapshots, images and backups of which it has the only copy.
    pub only_copies: Vec<String>,
    /// The resources in the recycle bin whose disks it has.
    pub deleted: Vec<String>,
}

fn only_copies(removal: &Removal, holdings: &Holdings) -> Refusal {
    let copies = [holdings.only_copies.as_slice(), holdings.deleted.as_slice()].concat();
    let mut lines: Vec<String> = copies.iter().take(COPIES_NAMED_MAX).map(|copy| format!("  {copy}\n")).collect();
    lines
        .extend((copies.len() > COPIES_NAMED_MAX).then(|| format!("  and {} more\n", copies.len() - COPIES_NAMED_MAX)));
    let fix = match removal.role == Role::Agent {
        true if holdings.only_copies.is_empty() => {
            format!("wait until they expire, or run `mainstay bin purge --node {}`", removal.name)
        }
        true => format!("run `mainstay node drain {}` first", removal.name),
        false => "start another control host, set image.replicas to 2 or more, and wait for the replicas".to_owned(),
    };
    let (name, lines) = (&removal.name, lines.concat());
    Refusal::HasOnlyCopies(format!(
        "{name} has the only copy of:\n{lines}{fix}; --force removes it and loses this data"
    ))
}

fn nothing<T>(outcome: T) -> DecisionResult<T> {
    Ok(Ok(Decision { txn: Txn::new(), outcome }))
}

/// Whether a process can join as `role` under `name`.
pub fn check(role: Role, name: &str) -> Result<(), Refusal> {
    // Operators have no process, and the store belongs to the home that created the cell.
    if matches!(role, Role::Operator | Role::Store) {
        return Err(Refusal::BadRole(role));
    }
    let good = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let ends_well = !name.starts_with('-') && !name.ends_with('-');
    let label = !name.is_empty() && name.len() <= LABEL_BYTES_MAX && name.bytes().all(good) && ends_well;
    if label { Ok(()) } else { Err(Refusal::BadName(name.to_owned())) }
}

/// A request to join.
#[derive(Clone, Debug)]
pub struct Join {
    /// The hash of the token's secret.
    pub token: TokenHash,
    /// The role to join as.
    pub role: Role,
    /// The name to join under.
    pub name: String,
    /// The key that it has proven to own.
    pub key: KeyHash,
    /// The certificate that it receives if it is admitted.
    pub certificate: GrantedCertificate,
}

/// Decides on `join`; `present`: whether a process with that role and name is running now.
pub(crate) fn join(reader: &Reader<'_>, join: &Join, present: bool, time: TimeBounds) -> DecisionResult<Member> {
    let Some((token, revision)) = reader.get::<JoinToken>(&join.token)? else {
        return Ok(Err(Refusal::UnknownToken));
    };
    let mut txn = Txn::new();
    if let Err(refusal) = rotation::require_none(reader, &mut txn)? {
        return Ok(Err(refusal));
    }
    let existing = reader.get::<Member>(&Member::id_of(join.role, &join.name))?;
    if let Err(refusal) = admissible(&token, join, time) {
        return Ok(Err(refusal));
    }
    if reader.entry(&RemovedMember::key_of(&join.key)).is_some() {
        return Ok(Err(Refusal::KeyRemoved));
    }
    let taken = || Refusal::NameTaken(Member::id_of(join.role, &join.name));
    match &existing {
        Some((member, _)) if member.key != join.key => return Ok(Err(taken())),
        // A repeated request gets the same answer.
        Some((member, _)) if token.used.is_some() => return nothing(member.clone()),
        // The member that used it was removed. An earlier release may have deleted the record of that.
        None if token.used.is_some() => return Ok(Err(Refusal::KeyRemoved)),
        None if present => return Ok(Err(taken())),
        Some(_) | None => {}
    }
    let Join { role, name, key, .. } = join.clone();
    let certificate = renewal::is_recorded(role).then_some(join.certificate);
    let member =
        Member { role, name: name.clone(), key, joined: time.wall(), token: token.hash, certificate, request: None };
    txn.replace(token.key(), revision, JoinToken { used: Some(Use { name, key }), ..token }.encode());
    txn.absent(RemovedMember::key_of(&key));
    txn.upsert(member.key(), existing.map(|(_, revision)| revision), member.encode());
    Ok(Ok(Decision { txn, outcome: member }))
}

/// Whether `token` permits `join`.
fn admissible(token: &JoinToken, join: &Join, time: TimeBounds) -> Result<(), Refusal> {
    check(join.role, &join.name)?;
    if token.role != join.role {
        return Err(Refusal::WrongRole { good_for: token.role, wanted: join.role });
    }
    if let Some(used) = &token.used {
        if used.key != join.key {
            return Err(Refusal::Used { by: Member::id_of(token.role, &used.name) });
        }
        if used.name != join.name {
            return Err(Refusal::WrongName { good_for: used.name.clone(), wanted: join.name.clone() });
        }
        return Ok(());
    }
    if time.may_have_passed(token.expires) {
        return Err(Refusal::Expired { ago_secs: time.latest().apparent_since(token.expires).as_secs() });
    }
    if is_postdated(token.created, time) {
        return Err(Refusal::Postdated);
    }
    match &token.name {
        Some(name) if *name != join.name => {
            Err(Refusal::WrongName { good_for: name.clone(), wanted: join.name.clone() })
        }
        Some(_) | None => Ok(()),
    }
}

/// Stores `token`, and removes some tokens that expired long ago.
pub(crate) fn create(reader: &Reader<'_>, token: &JoinToken, time: TimeBounds) -> DecisionResult<()> {
    if let Err(refusal) = check(token.role, token.name.as_deref().unwrap_or("any")) {
        return Ok(Err(refusal));
    }
    if reader.entry(&token.key()).is_some() {
        return nothing(());
    }
    let mut txn = Txn::new();
    if let Err(refusal) = rotation::require_none(reader, &mut txn)? {
        return Ok(Err(refusal));
    }
    txn.create(token.key(), token.encode());
    for (old, revision) in reader.all::<JoinToken>().filter_map(Result::ok) {
        // A postdated token would become valid when its date arrives.
        let is_obsolete = time.has_surely_passed(old.expires + TOKEN_RETENTION)
            || (time.is_confirmed() && is_postdated(old.created, time));
        if is_obsolete && txn.ops.len() <= SWEPT_PER_COMMIT {
            txn.remove(old.key(), revision);
        }
    }
    Ok(Ok(Decision { txn, outcome: () }))
}

/// Removes the token whose hash begins with `id`.
pub(crate) fn revoke(reader: &Reader<'_>, id: &str) -> DecisionResult<TokenHash> {
    let begins = |token: &JoinToken| !id.is_empty() && token.hash.to_string().starts_with(id);
    let found: Vec<(JoinToken, Revision)> =
        reader.all::<JoinToken>().filter_map(Result::ok).filter(|(token, _)| begins(token)).collect();
    let [(token, revision)] = found.as_slice() else {
        return Ok(Err(Refusal::WhichToken { id: id.to_owned(), found: found.len() }));
    };
    let mut txn = Txn::new();
    txn.remove(token.key(), *revision);
    Ok(Ok(Decision { txn, outcome: token.hash }))
}

/// A request to remove a member.
#[derive(Clone, Debug)]
pub struct Removal {
    /// Its role.
    pub role: Role,
    /// Its name.
    pub name: String,
    /// The operator that asks for it: role/name.
    pub by: String,
    /// Remove it even if it has servers, or the only copy of data.
    pub force: bool,
}

/// Decides on `removal`.
pub(crate) fn remove(reader: &Reader<'_>, removal: &Removal, holdings: Holdings, now: Wall) -> DecisionResult<KeyHash> {
    let id = Member::id_of(removal.role, &removal.name);
    let Some((member, revision)) = reader.get::<Member>(&id)? else {
        // A repeated request gets the newest removal of that name as its answer.
        let of_it = |one: &RemovedMember| one.role == removal.role && one.name == removal.name;
        let before = reader.all::<RemovedMember>().filter_map(Result::ok).filter(|(one, _)| of_it(one));
        return match before.max_by_key(|(_, revision)| *revision) {
            Some((before, _)) => nothing(before.key),
            None => Ok(Err(Refusal::NoMember(id))),
        };
    };
    if !holdings.servers.is_empty() && !removal.force {
        return Ok(Err(Refusal::HasServers { node: removal.name.clone(), servers: holdings.servers }));
    }
    let has_data = !holdings.only_copies.is_empty() || !holdings.deleted.is_empty();
    if has_data && !removal.force {
        return Ok(Err(only_copies(removal, &holdings)));
    }
    let mut txn = Txn::new();
    txn.remove(member.key(), revision);
    let removed = RemovedMember {
        key: member.key,
        role: member.role,
        name: member.name,
        removed: now,
        removed_by: removal.by.clone(),
    };
    txn.create(removed.key(), removed.encode());
    let head = reader.get::<RemovedHead>(RemovedHead::ID)?;
    let next = RemovedHead { removals: head.as_ref().map_or(0, |(head, _)| head.removals) + 1 };
    match head {
        Some((head, revision)) => txn.replace(head.key(), revision, next.encode()),
        None => txn.create(next.key(), next.encode()),
    };
    Ok(Ok(Decision { txn, outcome: member.key }))
}
