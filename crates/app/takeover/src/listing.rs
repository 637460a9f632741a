//! The documents that tell the cell which shared resources the source still has. Pure.

use identity::import::prune::Listing;
use identity::record::{
    ApplicationCredential, Domain, Grant, Group, Implication, Membership, Project, Role, User, UserCredential,
};
use images::Image;
use serde_json::json;
use store::Record;

use crate::document::{Document, Inventory, ItemKind};
use crate::members::{Members, Refusal};

/// The ids in one document: at most 150 KiB.
const IDS_MAX: usize = 500;

/// The kinds whose deletions the cell follows, with their tables. Each follows those to which it refers.
pub(crate) const TABLES: [(ItemKind, &str); 11] = [
    (ItemKind::Domain, Domain::TABLE),
    (ItemKind::Project, Project::TABLE),
    (ItemKind::Role, Role::TABLE),
    (ItemKind::User, User::TABLE),
    (ItemKind::Group, Group::TABLE),
    (ItemKind::Membership, Membership::TABLE),
    (ItemKind::RoleImplication, Implication::TABLE),
    (ItemKind::Assignment, Grant::TABLE),
    (ItemKind::ApplicationCredential, ApplicationCredential::TABLE),
    (ItemKind::Credential, UserCredential::TABLE),
    (ItemKind::Image, Image::TABLE),
];

/// Divides the sorted `ids` into ranges that together cover the whole table.
pub(crate) fn encode(source: &str, table: &str, ids: &[&str]) -> Inventory {
    let encode_range = |first: usize| {
        let next = ids.len().min(first + IDS_MAX);
        let start = if first == 0 { "" } else { ids[first] };
        let body =
            json!({"source": source, "table": table, "start": start, "end": ids.get(next), "ids": ids[first..next]});
        Document { kind: ItemKind::Listing, id: format!("{table}{start}"), project: None, body }
    };
    (0..ids.len().max(1)).step_by(IDS_MAX).map(encode_range).collect()
}

pub(crate) fn decode(members: &Members<'_>) -> Result<Listing, Refusal> {
    let name = members.text("table")?;
    let table = TABLES.into_iter().map(|(_, table)| table).find(|table| *table == name);
    Ok(Listing {
        source: members.text("source")?.to_owned(),
        table: table.ok_or_else(|| Refusal::new(format_args!("the table {name} is not imported")))?,
        start: members.text("start")?.to_owned(),
        end: members.decode("end")?,
        ids: members.decode("ids")?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_id_is_listed_in_the_one_range_that_covers_it() {
        let ids: Vec<String> = (0..=2 * IDS_MAX).map(|number| format!("{number:04}")).collect();
        let documents = encode("old", User::TABLE, &Vec::from_iter(ids.iter().map(String::as_str)));
        let listings: Vec<Listing> = documents.iter().map(|it| decode(&Members::new(&it.body)).unwrap()).collect();
        assert_eq!(listings.len(), 3);
        for id in ids.iter().chain(&["-".to_owned(), "z".to_owned()]) {
            let covering = listings.iter().filter(|it| it.start <= *id && it.end.as_ref().is_none_or(|end| id < end));
            assert_eq!(Vec::from_iter(covering.map(|it| it.ids.contains(id))), [ids.contains(id)], "{id}");
        }
    }
}
