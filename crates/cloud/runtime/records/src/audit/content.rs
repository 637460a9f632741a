//! Names the images, backups and volumes that depend on a blob or on a host, each with its project.

use std::collections::{BTreeMap, BTreeSet};

use identity::record::Project;
use images::{Image, Sha256, UnderReplicatedBlob};
use placement::Node;
use recycle_bin::BinEntry;
use servers::Server;
use store::{Reader, Record};
use volumes::VolumeRecord;

use crate::audit::account::{Finding, FindingKind};

/// One finding for each resource with a blob that has no reachable replica, and for each volume on a removed node.
pub fn findings(reader: &Reader<'_>, missing: &[UnderReplicatedBlob]) -> Vec<Finding> {
    let finding = |(about, text)| Finding { kind: FindingKind::NoContent, about, text, behind: Vec::new() };
    let lost: BTreeMap<Sha256, &UnderReplicatedBlob> =
        missing.iter().filter(|it| it.reachable == 0).map(|it| (it.hash, it)).collect();
    let mut found = BTreeMap::new();
    for (hash, users) in users_of(reader, &lost.keys().copied().collect()) {
        let holders: Vec<&str> = lost[&hash].holders.iter().map(String::as_str).collect();
        let text = match holders.as_slice() {
            [] => "its content has no replica".to_owned(),
            holders => format!("its content is only on {}, which cannot be reached", holders.join(" and ")),
        };
        found.extend(users.into_iter().map(|user| (user, text.clone())));
    }
    let removed: BTreeSet<String> = all::<Node>(reader).filter(Node::is_retired).map(|node| node.name).collect();
    if !removed.is_empty() {
        for volume in all::<VolumeRecord>(reader) {
            if let Some(host) = volume.host().filter(|host| removed.contains(*host)) {
                found.insert(describe_volume(reader, &volume), format!("its data is on {host}, which was removed"));
            }
        }
    }
    found.into_iter().map(finding).collect()
}

/// The resources that need each of `blobs`.
pub fn users_of(reader: &Reader<'_>, blobs: &BTreeSet<Sha256>) -> BTreeMap<Sha256, BTreeSet<String>> {
    let mut users: BTreeMap<Sha256, BTreeSet<String>> = BTreeMap::new();
    if blobs.is_empty() {
        return users;
    }
    let mut by_image: BTreeMap<String, Vec<Sha256>> = BTreeMap::new();
    let mut add = |hashes: &[Sha256], user: String| {
        hashes.iter().for_each(|hash| _ = users.entry(*hash).or_default().insert(user.clone()));
    };
    for image in all::<Image>(reader) {
        let referenced = images::packs::blobs(reader, &image);
        let hashes: Vec<Sha256> = referenced.iter().map(|it| it.hash).filter(|it| blobs.contains(it)).collect();
        if hashes.is_empty() {
            continue;
        }
        if !images::needed::is_retained(&image) {
            let name = image.name.as_deref().unwrap_or_default();
            add(&hashes, describe(reader, ("image", name, &image.id), image.owner.as_str()));
        }
        by_image.insert(image.id.to_string(), hashes);
    }
    for volume in all::<VolumeRecord>(reader) {
        if let Some(hashes) = volume.backing_image().and_then(|image| by_image.get(image)) {
            add(hashes, describe_volume(reader, &volume));
        }
    }
    for server in all::<Server>(reader) {
        if let Some(hashes) = server.shelved_image.and_then(|image| by_image.get(&image.to_string())) {
            add(hashes, describe(reader, ("shelved server", &server.name, &server.id), server.project.as_str()));
        }
    }
    for entry in all::<BinEntry>(reader) {
        for image in entry.saved_all::<Image>().flatten() {
            let referenced = images::packs::blobs(reader, &image);
            let hashes: Vec<Sha256> = referenced.iter().map(|it| it.hash).filter(|it| blobs.contains(it)).collect();
            add(&hashes, describe_deleted(reader, &entry));
        }
    }
    users
}

/// A resource in the recycle bin, by name, id and project.
pub fn describe_deleted(reader: &Reader<'_>, entry: &BinEntry) -> String {
    describe(reader, (&format!("deleted {}", entry.id.kind), &entry.name, &entry.id.resource), entry.project.as_str())
}

/// A volume, a snapshot or a backup, by name, id and project.
pub fn describe_volume(reader: &Reader<'_>, volume: &VolumeRecord) -> String {
    describe(reader, (volume.resource_kind().noun(), &volume.name, &volume.id), volume.project.as_str())
}

/// Names are tenants' text, and are quoted and escaped.
fn describe(reader: &Reader<'_>, (noun, name, id): (&str, &str, &dyn std::fmt::Display), project: &str) -> String {
    let known = reader.get_by_text::<Project>(&project).ok().flatten();
    let project = known.map_or_else(|| project.to_owned(), |(project, _)| project.name);
    format!("{noun} {name:?} ({id}) of project {project:?}")
}

fn all<R: Record>(reader: &Reader<'_>) -> impl Iterator<Item = R> {
    reader.all::<R>().flatten().map(|(record, _)| record)
}
