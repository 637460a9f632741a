//! The operator RPCs that read and change the configuration.

use config::change::Error;
use config::document::understand;
use config::explain::Explanation;
use config::stored::{Change, Line};
use config::{
    ChangeOutcome, ChangeRequest, ConfigLocation, Document, Scope, Slot, Spec, ValueKind, keys, plan, source,
};
use proto::operator::v1 as wire;
use store::{DecideError, Reader};
use tonic::Status;
use world::origin::OperatorAccess;

use crate::context::{Context, unavailable};

fn refused(refusal: &plan::Refusal) -> Status {
    Status::invalid_argument(refusal.to_string())
}

fn failed(error: Error) -> Status {
    match error {
        Error::Refused(refusal) => refused(&refusal),
        Error::Damaged(error) => Status::failed_precondition(format!("the configuration cannot be changed: {error}")),
        Error::Undecided(DecideError::Unknown(reason)) => {
            rpc::Error::unknown(format!("whether the change was made is not known ({reason}); repeat the request"))
                .into()
        }
        Error::Undecided(error) => unavailable(error),
    }
}

fn slot(key: String, scope: &str) -> Slot {
    Slot { key, scope: Scope::from_text(scope) }
}

/// `text`, unless it is a secret: the URL of a webhook is also its credential.
fn hide_secret(key: &str, text: &str) -> String {
    // A key of another release may be of any kind.
    let may_be_secret = keys::find(key).is_none_or(|spec| matches!(spec.kind, ValueKind::Webhook));
    if may_be_secret && text.contains("://") { "(hidden)".to_owned() } else { text.to_owned() }
}

/// The value of `key` as the caller may see it.
fn show_value(key: &str, text: &str) -> String {
    let access = world::origin::current().and_then(|origin| *origin.operator_access.get()?);
    if access == Some(OperatorAccess::ReadOnly) { hide_secret(key, text) } else { text.to_owned() }
}

/// The values that are set, and with `all` also the defaults.
pub(crate) async fn get(
    context: &Context,
    request: &wire::GetConfigRequest,
) -> Result<wire::GetConfigResponse, Status> {
    let document = context.view.read(source::document).await.map_err(unavailable)?;
    let only = |key: &str| request.key.is_empty() || request.key == key;
    let mut values: Vec<_> =
        document.values.iter().filter(|(slot, _)| only(&slot.key)).map(|(slot, stored)| value(slot, stored)).collect();
    // A key set by another release can be shown; any other key must be known.
    if values.is_empty() && !request.key.is_empty() {
        plan::known(&request.key).map_err(|refusal| refused(&refusal))?;
    }
    let has_no_cell_value = |spec: &&&Spec| {
        let of_cell = Slot { key: spec.name.to_owned(), scope: Scope::Cell };
        only(spec.name) && document.values.get(&of_cell).is_none_or(|stored| understand(&of_cell, stored).is_err())
    };
    if request.all || !request.key.is_empty() {
        values.extend(keys::TABLE.iter().filter(has_no_cell_value).map(|spec| default(spec)));
    }
    values.sort_by(|one, two| (&one.key, Scope::from_text(&one.scope)).cmp(&(&two.key, Scope::from_text(&two.scope))));
    Ok(wire::GetConfigResponse { revision: document.revision, values })
}

fn value(slot: &Slot, stored: &config::StoredValue) -> wire::ConfigValue {
    wire::ConfigValue {
        key: slot.key.clone(),
        scope: slot.scope.to_string(),
        value: show_value(&slot.key, &stored.text),
        unit: keys::find(&slot.key).map(|spec| spec.kind.unit().to_owned()).unwrap_or_default(),
        schema: stored.schema,
        unapplied: understand(slot, stored).err().map(|why| why.to_string()).unwrap_or_default(),
    }
}

fn default(spec: &Spec) -> wire::ConfigValue {
    wire::ConfigValue {
        key: spec.name.to_owned(),
        scope: String::new(),
        value: spec.kind.write(&spec.default()),
        unit: spec.kind.unit().to_owned(),
        schema: spec.schema,
        unapplied: String::new(),
    }
}

pub(crate) async fn set(
    context: &Context,
    author: &str,
    request: wire::SetConfigRequest,
) -> Result<wire::SetConfigResponse, Status> {
    let slot = slot(request.key, &request.scope);
    check_region_name(context, &slot, &request.value).await?;
    let changed = change(context, author, &ChangeRequest::Set(slot.clone(), request.value)).await?;
    let (changes, revision) = describe_changes(context, author, changed, None);
    let note = context.view.peek(|reader| note(reader, &slot.scope)).unwrap_or_default();
    Ok(wire::SetConfigResponse { revision, changes, note })
}

/// Refuses a name for the cell's region that would rename another region too.
async fn check_region_name(context: &Context, slot: &Slot, text: &str) -> Result<(), Status> {
    if keys::find(&slot.key).is_none_or(|spec| spec.name != keys::REGION_NAME.spec().name) {
        return Ok(());
    }
    let new = plan::check(slot, text).map_err(|refusal| refused(&refusal))?;
    let current = identity::region::RegionName::read(&context.settings);
    match context.view.read(|reader| current.find_conflict(reader, &new.text)).await.map_err(unavailable)? {
        Some(other) => Err(Status::failed_precondition(format!(
            "the cell's region cannot be renamed while the catalog has the region {other}. Delete that region first"
        ))),
        None => Ok(()),
    }
}

/// Warns of a node or zone that does not exist: it may be a typo, or be configured in advance.
fn note(reader: &Reader<'_>, scope: &Scope) -> Option<String> {
    let mut nodes = reader.all::<placement::Node>().filter_map(Result::ok).map(|(node, _)| node);
    match scope {
        Scope::Node(name) => (!nodes.any(|node| node.name == *name)).then(|| format!("no node is named {name} yet")),
        Scope::Zone(name) => (!nodes.any(|node| node.zone == *name)).then(|| format!("no node is in zone {name} yet")),
        Scope::Cell | Scope::Role(_) | Scope::Other(_) => None,
    }
}

pub(crate) async fn unset(
    context: &Context,
    author: &str,
    request: wire::UnsetConfigRequest,
) -> Result<wire::UnsetConfigResponse, Status> {
    let changed = change(context, author, &ChangeRequest::Unset(slot(request.key, &request.scope))).await?;
    let (changes, revision) = describe_changes(context, author, changed, None);
    Ok(wire::UnsetConfigResponse { revision, changes })
}

pub(crate) async fn roll_back(
    context: &Context,
    author: &str,
    to: u64,
) -> Result<wire::RollbackConfigResponse, Status> {
    let changed = change(context, author, &ChangeRequest::RollBack(to)).await?;
    let (changes, revision) = describe_changes(context, author, changed, Some(to));
    Ok(wire::RollbackConfigResponse { revision, changes })
}

async fn change(context: &Context, author: &str, edit: &ChangeRequest) -> Result<ChangeOutcome, Status> {
    let changed = config::change(context.ring.world(), &context.view, author, edit).await.map_err(failed)?;
    for line in &changed.lines {
        let text = |stored: &Option<config::StoredValue>| {
            stored.as_ref().map_or("-".to_owned(), |stored| hide_secret(&line.slot.key, &stored.text))
        };
        let (slot, old, new) = (&line.slot, text(&line.old), text(&line.new));
        tracing::info!(%slot, old, new, %author, revision = changed.revision, "the configuration was changed");
    }
    Ok(changed)
}

fn describe_changes(
    context: &Context,
    author: &str,
    changed: ChangeOutcome,
    back_to: Option<u64>,
) -> (Vec<wire::ConfigChange>, u64) {
    let at = context.ring.world().wall().as_micros();
    let revision = changed.revision;
    let lines = changed.lines.into_iter().map(|line| describe_change(line, revision, at, author, back_to));
    (lines.collect(), revision)
}

fn describe_change(
    line: Line,
    revision: u64,
    at_us: u64,
    author: &str,
    rolled_back_to: Option<u64>,
) -> wire::ConfigChange {
    wire::ConfigChange {
        revision,
        at_us,
        who: author.to_owned(),
        key: line.slot.key.clone(),
        scope: line.slot.scope.to_string(),
        old: line.old.map(|stored| show_value(&line.slot.key, &stored.text)),
        new: line.new.map(|stored| show_value(&line.slot.key, &stored.text)),
        rolled_back_to,
    }
}

pub(crate) async fn history(context: &Context, key: &str) -> Result<wire::ConfigHistoryResponse, Status> {
    let read = |reader: &Reader<'_>| Ok::<_, store::DecodeError>((source::history(reader)?, source::reaches(reader)?));
    let read = context.view.read(read).await.map_err(unavailable)?;
    let (history, reaches) = read.map_err(|error| Status::failed_precondition(error.to_string()))?;
    let lines = history.into_iter().rev().flat_map(|(change, revision)| {
        let Change { at, author, lines, rolled_back_to, .. } = change;
        let revision = revision.as_u64();
        lines.into_iter().map(move |line| describe_change(line, revision, at.as_micros(), &author, rolled_back_to))
    });
    let changes: Vec<_> = lines.filter(|line| key.is_empty() || line.key == key).collect();
    // The history may contain keys of another release; any other key must be known.
    if changes.is_empty() && !key.is_empty() {
        plan::known(key).map_err(|refusal| refused(&refusal))?;
    }
    Ok(wire::ConfigHistoryResponse { changes, reaches: reaches.as_u64() })
}

pub(crate) async fn explain(
    context: &Context,
    request: &wire::ExplainConfigRequest,
) -> Result<wire::ExplainConfigResponse, Status> {
    let spec = plan::known(&request.key).map_err(|refusal| refused(&refusal))?;
    let non_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let role = non_empty(&request.role).map(|role| role.parse()).transpose().map_err(Status::invalid_argument)?;
    let read = |reader: &Reader<'_>| {
        let zone = || reader.get::<placement::Node>(&request.node).ok().flatten().map(|(node, _)| node.zone);
        (source::document(reader), non_empty(&request.zone).or_else(zone))
    };
    let (document, zone) = context.view.read(read).await.map_err(unavailable)?;
    let scopes = ConfigLocation { zone, roles: role.into_iter().collect(), node: non_empty(&request.node) };
    Ok(explained(&document, spec, scopes))
}

fn explained(document: &Document, spec: &Spec, scopes: ConfigLocation) -> wire::ExplainConfigResponse {
    let Explanation { value, winner, layers } = config::explain::explain(document, spec, &scopes);
    let layer = |layer: config::explain::Layer| wire::ConfigLayer {
        scope: layer.scope.to_string(),
        value: show_value(spec.name, &layer.configured.text),
        reaches: layer.reaches,
        unapplied: layer.unapplied.unwrap_or_default(),
    };
    wire::ExplainConfigResponse {
        key: spec.name.to_owned(),
        doc: spec.doc.trim().to_owned(),
        r#type: spec.kind.name().to_owned(),
        unit: spec.kind.unit().to_owned(),
        range: spec.kind.range(),
        default: spec.kind.write(&spec.default()),
        scopes: spec.levels.iter().map(|level| level.name().to_owned()).collect(),
        schema: spec.schema,
        layers: layers.into_iter().map(layer).collect(),
        value: show_value(spec.name, &value),
        winner: winner.map(|scope| scope.to_string()).unwrap_or_default(),
        zone: scopes.zone.unwrap_or_default(),
    }
}
