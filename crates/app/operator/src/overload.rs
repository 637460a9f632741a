//! The part of the status that shows limited clients and the size of the store.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use identity::record::{Domain, Project, User};
use proto::health::v1 as health;
use proto::operator::v1 as wire;
use store::Reader;
use store::tally::OwnerKind;
use store_admin::space::Assessment;
use telemetry::problems::Problem;
use world::Wall;

/// The most pairs of a client and a limit in the status.
const LIMITED_MAX: usize = 20;
/// The most projects and users in the status, and in the text of a problem.
const OWNERS_MAX: usize = 10;
const OWNERS_NAMED_MAX: usize = 3;
/// The most domains in the status.
const DOMAINS_MAX: usize = 3;

/// Sums the reports of all processes, which were received at `now`. The clients with the most refusals come first.
pub(crate) fn merge(reports: Vec<(String, Vec<health::LimitedClient>)>, now: Wall) -> Vec<wire::LimitedClient> {
    let mut merged = BTreeMap::new();
    for (process, clients) in reports {
        for client in clients {
            let [first, last] =
                [client.first_ago_us, client.last_ago_us].map(|ago| now.as_micros().saturating_sub(ago));
            let sum = merged
                .entry((client.limit, client.kind, client.id))
                .or_insert_with(|| wire::LimitedClient { since_us: first, ..wire::LimitedClient::default() });
            sum.refused = sum.refused.saturating_add(client.refused);
            sum.delayed = sum.delayed.saturating_add(client.delayed);
            sum.longest_wait_us = sum.longest_wait_us.max(client.longest_wait_us);
            (sum.since_us, sum.last_us) = (sum.since_us.min(first), sum.last_us.max(last));
            sum.processes.push(process.clone());
        }
    }
    let merged = merged.into_iter().map(|((limit, kind, id), sum)| wire::LimitedClient { limit, kind, id, ..sum });
    let mut merged: Vec<_> = merged.collect();
    merged.sort_by_key(|client| Reverse((client.refused, client.delayed)));
    merged.truncate(LIMITED_MAX);
    merged.iter_mut().for_each(|client| client.processes.sort());
    merged
}

/// Adds the names of projects and users.
pub(crate) fn add_names(reader: &Reader<'_>, clients: &mut [wire::LimitedClient]) {
    for client in clients {
        (client.name, client.domain) = names(reader, &client.kind, &client.id).unwrap_or_default();
    }
}

/// The name of a project, user or domain, and the name of its domain.
pub(crate) fn names(reader: &Reader<'_>, kind: &str, id: &str) -> Option<(String, String)> {
    let (name, domain) = match kind {
        "project" if id == networks::NO_PROJECT => return Some(("(none)".to_owned(), String::new())),
        "project" => reader.get_by_text::<Project>(&id).ok()?.map(|(project, _)| (project.name, project.domain))?,
        "user" => reader.get_by_text::<User>(&id).ok()?.map(|(user, _)| (user.name, user.domain))?,
        "domain" => return reader.get_by_text::<Domain>(&id).ok()?.map(|(domain, _)| (domain.name, String::new())),
        _ => return None,
    };
    let domain = reader.get::<Domain>(&domain).ok().flatten().map(|(domain, _)| domain.name);
    Some((name, domain.unwrap_or_default()))
}

/// The size of the store, with the owners of the largest records.
pub(crate) fn store_size(reader: &Reader<'_>, store: &Assessment) -> wire::StoreSize {
    let of_kind = |kind, label: &str, count| {
        let owners = reader.tally().into_iter().flat_map(|tally| tally.largest(kind, count));
        let sizes = owners.map(|(owner, usage)| {
            let (name, domain) = names(reader, label, &owner.id).unwrap_or_default();
            let (records, bytes) = (usage.records, store_admin::space::size_of(usage));
            wire::OwnerSize { kind: label.to_owned(), id: owner.id, name, domain, records, bytes }
        });
        sizes.collect::<Vec<_>>()
    };
    let mut largest = of_kind(OwnerKind::Project, "project", OWNERS_MAX);
    largest.extend(of_kind(OwnerKind::User, "user", OWNERS_MAX));
    largest.sort_by_key(|owner| Reverse(owner.bytes));
    largest.truncate(OWNERS_MAX);
    // A domain's size includes its projects and users, of which it may have many small ones.
    largest.extend(of_kind(OwnerKind::Domain, "domain", DOMAINS_MAX));
    wire::StoreSize {
        bytes: store.size,
        limit_bytes: store.limit(),
        full: store.is_full(),
        low: store.is_low(),
        largest,
    }
}

/// The problems of a store that is short of space. The recycle bin has `bin_bytes`, which count against no owner.
pub(crate) fn problems(store: &Assessment, size: &wire::StoreSize, bin_bytes: u64) -> Vec<Problem> {
    // Owners with less than a tenth of the largest are noise.
    let least = size.largest.first().map_or(0, |owner| owner.bytes).max(bin_bytes) / 10;
    let largest =
        size.largest.iter().filter(|owner| owner.kind != "domain" && owner.bytes >= least).take(OWNERS_NAMED_MAX).map(
            |owner| {
                let name = if owner.name.is_empty() { &owner.id } else { &owner.name };
                format!("{} {name:?} ({:.1} MiB)", owner.kind, owner.bytes as f64 / f64::from(1 << 20))
            },
        );
    let bin =
        (bin_bytes > least).then(|| format!("the recycle bin ({:.1} MiB)", bin_bytes as f64 / f64::from(1 << 20)));
    let found = store.problems(&largest.chain(bin).collect::<Vec<_>>().join(", "));
    found.into_iter().map(|(kind, text)| Problem::new(kind, "cell", text)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(id: &str, refused: u64, first_ago_us: u64) -> health::LimitedClient {
        let (limit, kind) = ("queue".to_owned(), "project".to_owned());
        health::LimitedClient { limit, kind, id: id.into(), refused, first_ago_us, last_ago_us: 5, ..<_>::default() }
    }

    #[test]
    fn reports_of_all_processes_are_summed() {
        let reports = vec![
            ("api/b".to_owned(), vec![client("one", 3, 10), client("two", 5, 10)]),
            ("api/previous-release".to_owned(), Vec::new()),
            ("api/a".to_owned(), vec![client("one", 4, 70)]),
        ];
        let merged = merge(reports, Wall::from_micros(100));
        let rows: Vec<_> = merged.iter().map(|it| (&*it.id, it.refused, it.since_us, it.last_us)).collect();
        assert_eq!(rows, [("one", 7, 30, 95), ("two", 5, 90, 95)]);
        assert_eq!(merged[0].processes, ["api/a", "api/b"]);
    }

    #[test]
    fn only_the_heaviest_clients_are_listed() {
        let clients = (0..500).map(|number| client(&number.to_string(), number, 0)).collect();
        let merged = merge(vec![("api/a".to_owned(), clients)], Wall::from_micros(100));
        assert_eq!((merged.len(), merged[0].refused), (LIMITED_MAX, 499));
    }
}
