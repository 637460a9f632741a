//! User messages: each tells a project why an operation on one of its volumes, snapshots or backups failed.
//!
//! A message is written by the commit that ends the failed operation. That commit also deletes the project's oldest
//! messages above its limit, and some expired ones of any project. Readers skip expired messages, so expiry needs no
//! write. The deletion of a project deletes its messages.

use std::time::Duration;

use ::bytes::Bytes;
use auth::{Caller, ProjectId};
use config::keys::LIMIT_VOLUME_MESSAGES;
use identity::record::Project;
use node_spec::{Failure, VolumeId};
use proto::volume::state::v1 as stored;
use store::{
    About, AuditRank, AuditSummary, DecodeError, Key, KeyRange, OwnerField, Reader, Record, RecordLimit, Redaction,
    Txn, WrittenBy, audit,
};
use user_error::FailureKind;
use world::{TimeBounds, Wall};

use crate::error::VolumeError;
use crate::resource::ResourceKind;
use crate::volume::VolumeRecord;
use store::fields::{bytes, uuid};

world::uuid_id! {
    /// The id of a user message.
    pub struct MessageId;
}

/// How long a message is shown.
const LIFETIME: Duration = Duration::from_secs(30 * 24 * 60 * 60);
/// The maximum number of surplus messages, and of expired ones, that one commit deletes.
const TRIMMED_MAX: usize = 8;
/// Indexes each message by id, and by [position](UserMessage::position) overall and in its project.
pub(crate) const INDEX: &str = "user message";
const ALL: &str = "all ";

/// The action that failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailedAction {
    /// Creating a volume or a snapshot as a copy.
    Copy,
    /// Attaching a volume.
    Attach,
    /// Detaching it.
    Detach,
    /// Extending it.
    Extend,
    /// Uploading it as an image.
    Upload,
    /// Creating a backup.
    BackUp,
    /// Restoring a backup.
    Restore,
    /// Reverting to a snapshot.
    Revert,
    /// Overwriting it with an image.
    Reimage,
    /// Changing the type.
    Retype,
    /// An operation that was refused before it began.
    Unknown,
}

impl FailedAction {
    /// Its code and its name. Codes below 100 are Cinder's.
    fn code_and_name(self, resource_kind: ResourceKind) -> (u16, &'static str) {
        match self {
            FailedAction::Copy if resource_kind == ResourceKind::Snapshots => (9, "create snapshot"),
            FailedAction::Copy => (8, "create volume"),
            FailedAction::Attach => (2, "attach volume"),
            FailedAction::Upload => (3, "copy volume to image"),
            FailedAction::Extend => (7, "extend volume"),
            FailedAction::BackUp => (13, "create backup"),
            FailedAction::Restore => (15, "restore backup"),
            FailedAction::Detach => (101, "detach volume"),
            FailedAction::Revert => (102, "revert to snapshot"),
            FailedAction::Retype => (103, "retype volume"),
            FailedAction::Reimage => (18, "reimage volume"),
            FailedAction::Unknown => (100, "start operation"),
        }
    }
}

/// A failed operation, as its project sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserMessage {
    /// Its id.
    pub id: MessageId,
    /// The project that owns the resource.
    pub project: ProjectId,
    /// The volume, snapshot or backup, which may have been deleted since.
    pub resource: VolumeId,
    /// Its type, under Cinder's name.
    pub resource_type: String,
    /// Cinder's code for the action and the cause.
    pub event_id: String,
    /// The action, the cause and the next step.
    pub text: String,
    /// The request that started the operation; empty: none.
    pub request_id: String,
    /// When the operation failed.
    pub created: Wall,
}

impl UserMessage {
    /// The message that `action` on `volume` failed for the stored `reason`.
    pub fn new(id: MessageId, volume: &VolumeRecord, action: FailedAction, reason: &Failure, now: Wall) -> UserMessage {
        let resource_type = match volume.resource_kind() {
            ResourceKind::Volumes => "VOLUME",
            ResourceKind::Snapshots => "VOLUME_SNAPSHOT",
            ResourceKind::Backups => "VOLUME_BACKUP",
        };
        let (code, name) = action.code_and_name(volume.resource_kind());
        let explanation = user_error::explain(reason);
        // Cinder's details "no backend available" and "unknown error".
        let detail = if explanation.kind == FailureKind::Capacity { 3 } else { 1 };
        UserMessage {
            id,
            project: volume.project.clone(),
            resource: volume.id,
            resource_type: resource_type.to_owned(),
            event_id: format!("VOLUME_{resource_type}_{code:03}_{detail:03}"),
            text: format!("{name}: {explanation}"),
            request_id: String::new(),
            created: now,
        }
    }

    /// When it expires.
    pub fn expires(&self) -> Wall {
        Wall::from_micros(self.created.as_micros().saturating_add(lifetime_us()))
    }

    /// Its position in lists: unique, and sorted by age.
    pub fn position(&self) -> String {
        format!("{}{}", sort_key(self.created.as_micros()), self.id)
    }

    /// Adds its creation to `txn`, unless its project was deleted. No limit refuses
    /// it.
    pub fn add(&self, reader: &Reader<'_>, txn: &mut Txn) {
        let project = reader.get::<Project>(&self.project).ok().flatten().filter(|(project, _)| !project.deleting);
        let Some((project, revision)) = project else { return };
        txn.unchanged(project.key(), revision);
        txn.create(self.key(), self.encode());
        let max = config::source::cell_integer(reader, LIMIT_VOLUME_MESSAGES.spec());
        let surplus = surplus(reader, &self.key(), &[], usize::try_from(max).unwrap_or(usize::MAX));
        for key in store::limit::draw_surplus(surplus, &self.key(), TRIMMED_MAX) {
            txn.delete(key);
        }
    }
}

fn lifetime_us() -> u64 {
    u64::try_from(LIFETIME.as_micros()).unwrap_or(u64::MAX)
}

fn sort_key(micros: u64) -> String {
    format!("{micros:016x}")
}

/// Adds to `txn` the deletion of a few expired messages.
pub fn delete_expired(reader: &Reader<'_>, time: TimeBounds, txn: &mut Txn) {
    let oldest_shown = format!("{ALL}{}", expiry_bound(time.earliest()));
    for (_, key) in reader.terms_under(INDEX, ALL, (None, Some(&oldest_shown))).take(TRIMMED_MAX) {
        if txn.ops.iter().all(|op| op.key() != key) {
            txn.delete(key.clone());
        }
    }
}

/// A text that sorts after the positions of the messages that have expired at `now`, and before all others.
fn expiry_bound(now: Wall) -> String {
    sort_key(now.before(LIFETIME).sort_key())
}

/// The oldest messages of the project of the `new` one, beyond the `max` that are retained.
fn surplus(reader: &Reader<'_>, new: &Key, _value: &[u8], max: usize) -> Vec<Key> {
    let end = new.as_bytes().iter().rposition(|byte| *byte == b'/').map_or(0, |slash| slash + 1);
    let stored = || reader.range(KeyRange::prefix(&new.as_bytes()[..end]));
    let excess = (stored().count() + 1).saturating_sub(max);
    stored().take(excess).map(|(key, _)| key.clone()).collect()
}

fn term_prefix(project: Option<&ProjectId>) -> String {
    project.map_or_else(|| ALL.to_owned(), |project| format!("of {project} "))
}

pub(crate) fn terms(_: &Key, bytes: &Bytes) -> Vec<String> {
    let Ok(message) = UserMessage::decode(bytes) else { return Vec::new() };
    let [all, own] = [None, Some(&message.project)].map(|project| term_prefix(project) + &message.position());
    vec![all, own, format!("id {}", message.id)]
}

/// The unexpired messages of a project, or of all, oldest first, starting after the position `from`; with `reverse`,
/// newest first.
pub fn in_order<'r, 'a>(
    reader: &'r Reader<'a>,
    project: Option<&ProjectId>,
    (from, reverse): (Option<&str>, bool),
    now: Wall,
) -> impl Iterator<Item = Result<UserMessage, DecodeError>> + use<'r, 'a> {
    let prefix = term_prefix(project);
    let unexpired = format!("{prefix}{}", expiry_bound(now));
    let from = from.map(|position| format!("{prefix}{position}").max(unexpired.clone()));
    let after = from.as_deref().filter(|_| !reverse).unwrap_or(&unexpired);
    let mut terms = reader.terms_under(INDEX, &prefix, (Some(after), from.as_deref().filter(|_| reverse)));
    let keys = std::iter::from_fn(move || if reverse { terms.next_back() } else { terms.next() });
    keys.filter_map(|(_, key)| reader.entry(key)).map(|entry| Ok(UserMessage::decode_entry(entry)?.0))
}

/// The message with this id, if it has not expired and the caller may see it.
pub fn visible(reader: &Reader<'_>, caller: &Caller, id: &str, now: Wall) -> Result<UserMessage, VolumeError> {
    let found = id.parse::<MessageId>().ok().and_then(|id| reader.by::<UserMessage>(INDEX, &format!("id {id}")).next());
    let found = found.transpose()?.map(|(message, _)| message);
    let missing = || VolumeError::Missing { resource: "Message", id: id.chars().take(64).collect() };
    found.filter(|message| !message.expires().is_before(now) && caller.may_see(&message.project)).ok_or_else(missing)
}

/// Adds to `txn` the deletion of a message by its project.
pub(crate) fn delete(
    reader: &Reader<'_>,
    txn: &mut Txn,
    caller: &Caller,
    id: &str,
    now: Wall,
) -> Result<(), VolumeError> {
    let message = visible(reader, caller, id, now)?;
    crate::access::permit(caller, &message.project)?;
    txn.exists(message.key());
    txn.delete(message.key());
    Ok(())
}

impl Record for UserMessage {
    const TABLE: &'static str = "vol/message/";
    const ABOUT: About<UserMessage> = About::<Self>::new(
        "volume message",
        WrittenBy::Both,
        RecordLimit::History { setting: "limits.volume_messages", owner: OwnerField::project(&[2]), surplus },
    )
    .with_redaction(Redaction::Included)
    .audited(AuditRank(510), |stored| {
        AuditSummary::of(stored.event_id, stored.project)
            .with_id(audit::uuid(&stored.id))
            .and(crate::volume::VolumeRecord::TABLE, audit::uuid(&stored.resource))
    });
    type Stored = stored::UserMessage;
    type Id = str;

    fn id(&self) -> String {
        format!("{}/{}", self.project, self.position())
    }

    fn to_stored(&self) -> stored::UserMessage {
        stored::UserMessage {
            id: bytes(self.id.as_uuid()),
            project: self.project.to_string(),
            resource: bytes(self.resource.as_uuid()),
            resource_type: self.resource_type.clone(),
            event_id: self.event_id.clone(),
            text: self.text.clone(),
            request_id: self.request_id.clone(),
            created_us: self.created.as_micros(),
        }
    }

    fn from_stored(stored: stored::UserMessage) -> Result<UserMessage, String> {
        Ok(UserMessage {
            id: MessageId::from_uuid(uuid(&stored.id)?),
            project: stored.project.parse().map_err(|_| "a message whose project id is invalid".to_owned())?,
            resource: VolumeId::from_uuid(uuid(&stored.resource)?),
            resource_type: stored.resource_type,
            event_id: stored.event_id,
            text: stored.text,
            request_id: stored.request_id,
            created: Wall::from_micros(stored.created_us),
        })
    }
}
