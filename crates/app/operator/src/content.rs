//! The stored content of images and backups, for `status` and `audit`: missing replicas, and verification.

use std::collections::BTreeSet;

use audit::content::{findings, users_of};
use audit::{Finding, FindingKind};
use futures_util::future::join_all;
use images::verify::{self, Health};
use images::{Sha256, UnderReplicatedBlob};
use pki::Role;
use proto::operator::v1 as wire;
use store::Reader;
use telemetry::Cx;
use tonic::Status;
use volumes::VolumeRecord;

use crate::context::{ANSWER_WAIT_MAX, Context, unavailable};

/// The most resources without content that `status` names.
const NAMED_MAX: usize = 10;

/// The blobs with too few replicas, as far as this process can see.
fn lacking(context: &Context, reader: &Reader<'_>) -> Vec<UnderReplicatedBlob> {
    let settings = config::Settings::defaults();
    settings.take(config::source::document(reader));
    let membership = images::Membership {
        reachable: images::exchange::reachable(&context.directory),
        copies: usize::try_from(settings.get(&config::keys::IMAGE_COPIES)).unwrap_or(usize::MAX),
        bucket: settings.get(&config::keys::IMAGE_BUCKET).map(|bucket| bucket.to_string()),
        ..images::Membership::default()
    };
    images::lacking(reader, &membership)
}

/// The blobs with too few replicas, and one problem for each resource whose data cannot be read.
pub(crate) fn status(context: &Context) -> (Vec<wire::LackingImage>, Vec<String>) {
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    context.view.peek(|reader| {
        let lacking = lacking(context, reader);
        let lost = findings(reader, &lacking).into_iter().map(|it| format!("{}: {}", it.about, it.text));
        let missing = volumes::content::missing_on_hosts(reader).into_iter().map(|volume: VolumeRecord| {
            let (named, host) = (audit::content::describe_volume(reader, &volume), volume.node.unwrap_or_default());
            format!("{named}: its data is missing on {host}")
        });
        let mut problems: Vec<String> = lost.chain(missing).collect();
        let more = problems.len().saturating_sub(NAMED_MAX);
        problems.truncate(NAMED_MAX);
        problems.iter_mut().for_each(|problem| *problem = format!("{problem}; {}", FindingKind::NoContent.next()));
        problems
            .extend((more > 0).then(|| format!("{more} more resources lack their data: `mainstay audit` names them")));
        let mut users = users_of(reader, &lacking.iter().map(|lack| lack.hash).collect());
        let shown = lacking.into_iter().map(|lack| wire::LackingImage {
            sha256: lack.hash.to_string(),
            used_by: users.remove(&lack.hash).unwrap_or_default().into_iter().take(NAMED_MAX).collect(),
            holders: lack.holders.into_iter().collect(),
            there: count(lack.reachable),
            wanted: count(lack.wanted),
        });
        (shown.collect(), problems)
    })
}

/// The resources whose data cannot be read, after every image service has compared its records with its files.
pub(crate) async fn audit(context: &Context) -> Result<Vec<Finding>, Status> {
    let cx = Cx::root(&context.ring, None, context.ring.world().now() + ANSWER_WAIT_MAX);
    let services = context.directory.of(Role::Api);
    let targets = services.iter().filter(|it| it.takes_calls()).filter_map(|it| it.target());
    // A service of release 0.1.0 lacks the method; its records count as they are.
    let checks = targets.map(|target| verify::rpc::check_files(context.peers.channel(&target, &cx)));
    for error in join_all(checks).await.into_iter().filter_map(Result::err) {
        tracing::info!(%error, "an image service has not checked its files for the audit");
    }
    let found = context.view.read_skipping_unreadable(|reader| findings(reader, &lacking(context, reader)));
    found.await.map_err(unavailable)
}

/// Verifies the first blob after the one in `request`.
pub(crate) async fn verify_next(
    context: &Context,
    cx: &Cx,
    request: &wire::VerifyDataRequest,
) -> Result<wire::VerifyDataResponse, Status> {
    let after = (!request.after.is_empty()).then(|| request.after.parse::<Sha256>()).transpose();
    let after = after.map_err(|error| Status::invalid_argument(error.to_string()))?;
    let next = context.view.read_skipping_unreadable(|reader| verify::next_blob(reader, after)).await;
    let Some(blob) = next.map_err(unavailable)? else { return Ok(wire::VerifyDataResponse::default()) };
    let replicas = verify::rpc::verify_blob(context.peers.as_ref(), cx, blob, request.bytes_per_second).await?;
    let (sha256, size_bytes) = (blob.hash.to_string(), blob.size_bytes);
    let mut response = wire::VerifyDataResponse { sha256, size_bytes, ..wire::VerifyDataResponse::default() };
    if replicas.values().all(|health| *health == Ok(Health::Intact)) {
        return Ok(response);
    }
    let users = context.view.peek(|reader| users_of(reader, &BTreeSet::from([blob.hash]))).into_values().flatten();
    let users = users.take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    // No users: the image was deleted during the verification.
    for (holder, health) in replicas.into_iter().filter(|_| !users.is_empty()) {
        let replica = format!("the replica of {users} on {holder}");
        match health {
            Ok(Health::Intact) => {}
            Ok(Health::Repaired) => response.repaired.push(format!("repaired: {replica}")),
            Ok(Health::Damaged) => response.failed.push(format!("damaged: {replica}; no good replica can be reached")),
            Err(reason) => response.failed.push(format!("not verified: {replica}: {reason}")),
        }
    }
    Ok(response)
}
