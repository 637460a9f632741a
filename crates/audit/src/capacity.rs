//! What is taken of nodes: a counter for each provider and class, and the claims on it.
//!
//! A claim is its boot's until the server is handed over; then the server's; then, if the server disappears for its tenant
//! before its node has confirmed, the work's that deletes it.
//!
//! The claim of a volume's data is the volume's own, from its first attachment on.
//!
//! A migration holds what its server has on the node where that is not.
//!
//! What clients of the placement API have taken is for consumers that only they know: it counts like all else, and whether
//! its consumer is there nobody here can say. No server may have such a claim, and nobody else a server's.

use coordinator::WorkId;
use placement::provider::{self, DISK_GB, used_key};
use placement::{Claim, Holder as HeldBy, Inventory, ProviderId};
use servers::operation::{BOOT, DELETE};
use servers::{Reservation, VmState, migration};
use store::{Key, Record};
use volumes::Volume;

use crate::account::{Account, Holder, Kind, Ledger};
use crate::books::Books;

pub(crate) fn enter(books: &Books, ledger: &mut Ledger) {
    for claim in books.claims.values() {
        let (holder, record) = (holder(claim), claim.key());
        for (provider, resources) in &claim.takes {
            for (class, amount) in resources {
                let account = ledger.enter(used_key(*provider, class), holder.clone(), *amount, record.clone());
                account.capacity = capacity(books, *provider, class);
            }
        }
        if let Some((kind, text)) = trouble(books, claim) {
            ledger.complain(kind, record, text, vec![holder.to_string()]);
        }
    }
    for (place, reservation) in &books.places {
        if !books.claims.contains_key(place) {
            let text = "nothing is taken for one of its places".to_owned();
            ledger.complain(Kind::NotHeld, Reservation::key_of(reservation), text, Vec::new());
        }
    }
    for lacking in books.moving.iter().filter(|claim| !books.claims.contains_key(claim)) {
        let text = "a migration says that it holds this, and nothing is taken".to_owned();
        ledger.complain(Kind::NotHeld, Claim::key_of(lacking), text, Vec::new());
    }
    for (id, volume) in &books.volumes {
        if let Some(node) = volume.host().filter(|_| !books.claims.contains_key(id)) {
            let text = format!("its data is on {node} and holds nothing there");
            ledger.complain(Kind::NotHeld, volume.key(), text, Vec::new());
        }
    }
    for (id, server) in &books.servers {
        match (&server.node, books.claims.contains_key(id)) {
            (Some(node), false) => {
                let text = format!("it is on {node} and holds nothing there");
                ledger.complain(Kind::NotHeld, server.key(), text, Vec::new());
            }
            (None, _)
                if books.boot(server).is_none() && ![VmState::Error, VmState::Shelved].contains(&server.state) =>
            {
                let text = "it is to be built, and no work builds it".to_owned();
                ledger.complain(Kind::NoHolder, server.key(), text, vec![format!("the server {}", server.id)]);
            }
            (Some(_), true) | (None, _) => {}
        }
    }
}

/// In whose hands a claim is.
pub(crate) fn holder(claim: &Claim) -> Holder {
    match &claim.holder {
        HeldBy::Work(work) => Holder::Work(WorkId::from_uuid(*work.as_uuid())),
        HeldBy::Consumer if claim.outside.is_some() => {
            Holder::Consumer(format!("client's consumer {}", claim.consumer))
        }
        HeldBy::Consumer if claim.kind == migration::CONSUMER => {
            Holder::Consumer(format!("migration {}", claim.consumer))
        }
        HeldBy::Consumer => Holder::Consumer(format!("server {}", claim.consumer)),
    }
}

fn capacity(books: &Books, provider: ProviderId, class: &str) -> Option<u64> {
    let provider = books.providers.get(&provider)?;
    Some(provider.inventories.get(class).map_or(0, Inventory::granted))
}

/// What is wrong with a claim's holder.
fn trouble(books: &Books, claim: &Claim) -> Option<(Kind, String)> {
    let no_holder = |text: String| Some((Kind::NoHolder, text));
    if claim.outside.is_some() {
        let gone = claim.takes.keys().find(|provider| !books.providers.contains_key(provider));
        return match (gone, &claim.holder) {
            (Some(gone), _) => no_holder(format!("its provider {gone} does not exist")),
            (None, HeldBy::Work(_)) => no_holder("a client has taken it, and a work holds it".into()),
            (None, HeldBy::Consumer) if books.servers.contains_key(claim.consumer.as_uuid()) => {
                no_holder("a client has taken it for a server, which the cell itself sees to".into())
            }
            (None, HeldBy::Consumer) => None,
        };
    }
    if books.moving.contains(claim.consumer.as_uuid()) {
        return None;
    }
    let Some(node) = books.node_of(claim) else { return no_holder("its provider does not exist".into()) };
    if let Some(volume) = books.volumes.get(claim.consumer.as_uuid()) {
        return of_volume(books, claim, volume, node);
    }
    let server = books.servers.get(claim.consumer.as_uuid());
    match (&claim.holder, server) {
        (HeldBy::Consumer, None) if books.places.contains_key(claim.consumer.as_uuid()) => None,
        (HeldBy::Consumer, None) => no_holder(format!("it is allocated on {node} to a server that is gone")),
        (HeldBy::Consumer, Some(server)) if server.node.as_deref() != Some(node) => {
            let on = server.node.as_deref().unwrap_or("no node");
            no_holder(format!("it is allocated on {node}, and its server is on {on}"))
        }
        (HeldBy::Work(work), server) => {
            let Some(work) = books.works.get(&WorkId::from_uuid(*work.as_uuid())) else {
                return no_holder(format!("it is claimed on {node} by a work that is gone"));
            };
            let builds = work.kind == BOOT && server.is_none_or(|server| server.node.is_none());
            let removes = work.kind == DELETE && server.is_none();
            if work.subject == claim.consumer.to_string() && (builds || removes) {
                return size(claim, server);
            }
            no_holder(format!(
                "it is claimed on {node} by a work ({} of {}) that has no use for it",
                work.kind, work.subject
            ))
        }
        (HeldBy::Consumer, server) => size(claim, server),
    }
}

fn of_volume(books: &Books, claim: &Claim, volume: &Volume, node: &str) -> Option<(Kind, String)> {
    if volume.host() != Some(node) {
        let on = volume.host().unwrap_or("no node");
        return Some((Kind::NoHolder, format!("it is allocated on {node}, and the volume's data is on {on}")));
    }
    let taken = claim.total().get(DISK_GB).copied().unwrap_or_default();
    // It has its new size first and the room for it next.
    let differs = taken != volume.gib && !books.busy_volumes.contains(claim.consumer.as_uuid());
    differs.then(|| (Kind::NotHeld, format!("{taken} GiB are taken for a volume of {} GiB", volume.gib)))
}

fn size(claim: &Claim, server: Option<&servers::Server>) -> Option<(Kind, String)> {
    let taken = claim.total();
    let other = server.filter(|server| server.resources() != taken)?;
    Some((Kind::NotHeld, format!("{taken:?} are taken for a server that needs {:?}", other.resources())))
}

/// Whether a counter only tells that something has changed, and that something is there.
pub(crate) fn is_explained(books: &Books, key: &Key) -> bool {
    let text = key.to_text();
    let provider = text.strip_prefix(provider::GENERATION).and_then(|id| id.parse().ok());
    provider.is_some_and(|id| books.providers.contains_key(&id)) || placement::only_tells_changes(key)
}

/// Looks whether a name is held for a provider that has it.
pub(crate) fn check_name(books: &Books, key: &Key, owner: &[u8], ledger: &mut Ledger) {
    if !provider::is_name_key(key) {
        return;
    }
    let owner = String::from_utf8_lossy(owner);
    let found = owner.parse().ok().and_then(|id| books.providers.get(&id));
    if found.is_none_or(|provider| provider::name_key(&provider.name) != *key) {
        let text = "the name is held for a provider that does not have it".to_owned();
        ledger.complain(Kind::NoHolder, key, text, vec![format!("the provider {owner}")]);
    }
}

/// The account of capacity that nobody holds.
pub(crate) fn empty(books: &Books, key: &Key) -> Option<Account> {
    let text = key.to_text();
    let (id, class) = text.strip_prefix(provider::USED)?.split_once('/')?;
    let capacity = capacity(books, id.parse().ok()?, class)?;
    Some(Account { capacity: Some(capacity), ..Account::empty(key.clone()) })
}
