//! The stored content of images and backups, for `status` and `audit`: missing replicas, and verification.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;
use images::verify::{self, Health};
use images::{Sha256, UnderReplicatedBlob};
use pki::Role;
use placement::Node;
use proto::operator::v1 as wire;
use records::audit::content::{describe_volume, findings, users_of};
use records::audit::{Finding, FindingKind};
use store::Reader;
use telemetry::Cx;
use telemetry::problems::{Problem, ProblemKind};
use tonic::Status;
use volumes::volume::BY_HOST;

use crate::context::{ANSWER_WAIT_MAX, Context, Detail, unavailable};

/// The most resources that are named for one blob.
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

/// The blobs with too few replicas, and the problems of resources whose data lacks a replica or cannot be read.
pub(crate) fn status(context: &Context, detail: Detail) -> (Vec<wire::LackingImage>, Vec<Problem>) {
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    context.view.peek(|reader| {
        let lacking = lacking(context, reader);
        let (mut users, mut problems) = match detail {
            Detail::Full => {
                let users = users_of(reader, &lacking.iter().map(|lack| lack.hash).collect());
                let lost = findings(reader, &lacking).into_iter().map(|it| data_missing(&it.about, &it.text));
                let problems: Vec<Problem> = lost.chain(replicas_missing(&lacking, &users)).collect();
                (users, problems)
            }
            Detail::Bounded => (BTreeMap::new(), unnamed_problems(reader, &lacking)),
        };
        for volume in volumes::content::missing_on_hosts(reader) {
            let text = format!("its data is missing on {}", volume.host().unwrap_or_default());
            problems.push(data_missing(&describe_volume(reader, &volume), &text));
        }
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

fn data_missing(resource: &str, text: &str) -> Problem {
    Problem::new(ProblemKind::DataMissing, resource, format!("{resource}: {text}; {}", FindingKind::NoContent.next()))
}

/// One problem for each resource that can be read and lacks a replica. Its blob with the fewest replicas counts.
fn replicas_missing(lacking: &[UnderReplicatedBlob], users: &BTreeMap<Sha256, BTreeSet<String>>) -> Vec<Problem> {
    let mut worst: BTreeMap<&str, &UnderReplicatedBlob> = BTreeMap::new();
    for lack in lacking {
        for user in users.get(&lack.hash).into_iter().flatten() {
            let known = worst.entry(user).or_insert(lack);
            if lack.reachable < known.reachable {
                *known = lack;
            }
        }
    }
    let readable = worst.into_iter().filter(|(_, lack)| lack.reachable > 0);
    let problems = readable.map(|(user, UnderReplicatedBlob { holders, reachable, wanted, .. })| {
        let holders = holders.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let message = format!(
            "the content of {user} has {reachable} of {wanted} replicas, on {holders}: start the other control hosts, or \
             free space on them"
        );
        Problem::new(ProblemKind::ReplicasMissing, user, message)
    });
    problems.collect()
}

/// One problem for each kind, without the scans that find the users of a blob.
fn unnamed_problems(reader: &Reader<'_>, lacking: &[UnderReplicatedBlob]) -> Vec<Problem> {
    let unreadable = lacking.iter().filter(|lack| lack.reachable == 0).count();
    let removed = reader.all::<Node>().flatten().filter(|(node, _)| node.is_retired());
    let on_removed: usize = removed.map(|(node, _)| reader.keys_by(BY_HOST, &node.name).count()).sum();
    let kinds = [
        (ProblemKind::DataMissing, unreadable + on_removed, "cannot be read"),
        (ProblemKind::ReplicasMissing, lacking.len() - unreadable, "lack a replica"),
    ];
    let problem = |(kind, count, state): (ProblemKind, usize, &str)| {
        let message = format!("{count} files of images, backups or volumes {state}: `mainstay status` names them");
        (count > 0).then(|| Problem::new(kind, "cell", message))
    };
    kinds.into_iter().filter_map(problem).collect()
}

/// The resources whose data cannot be read, after every image service has compared its records with its files.
pub(crate) async fn audit(context: &Context) -> Result<Vec<Finding>, Status> {
    let cx = Cx::root(&context.ring, None, context.ring.world().now() + ANSWER_WAIT_MAX);
    let services = context.directory.of(Role::Api);
    let targets = services.iter().filter(|it| it.takes_calls()).filter_map(|it| it.target());
    // The records of a service that does not answer count as they are.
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
