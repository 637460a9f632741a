//! Selections from histories that tools and people leave.

use std::sync::Arc;

use importer::ItemKind::{KeyPair, Port, SecurityGroup, SecurityGroupRule, Server, Volume, VolumeAttachment};
use importer::Relations;
use recycle_bin::{EntryKind, EntryState};

use super::*;

fn at_minute(minute: u64) -> Wall {
    Wall::from_micros(minute * 60_000_000)
}

#[derive(Default)]
struct History(Vec<Candidate>);

impl History {
    fn delete(&mut self, kind: ItemKind, id: &str, minutes: std::ops::Range<u64>) -> &mut Relations {
        let entry_kind = *EntryKind::ALL.iter().find(|it| it.noun() == kind.noun()).unwrap();
        let entry = BinEntry {
            id: EntryId { kind: entry_kind, resource: id.to_owned(), sequence: minutes.end },
            project: "blue".parse().unwrap(),
            name: format!("my {kind}"),
            created: at_minute(minutes.start),
            deleted: at_minute(minutes.end),
            expires: at_minute(10_000),
            retention: Duration::ZERO,
            deleter: String::new(),
            request_id: String::new(),
            records: Vec::new(),
            notes: BTreeMap::new(),
            holdings: Vec::new(),
            references: Vec::new(),
            owned_keys: Vec::new(),
            is_pinned: false,
            state: EntryState::Retained,
        };
        self.0.push(Candidate { entry: Arc::new(entry), key: Key::new(kind, id), relations: Relations::default() });
        &mut self.0.last_mut().unwrap().relations
    }

    fn detach(&mut self, volume: &str, minute: u64) {
        let relations = self.delete(VolumeAttachment, &format!("web/{volume}"), 0..minute);
        relations.needs = vec![Key::new(Server, "web"), Key::new(Volume, volume)];
        relations.part_of = relations.needs.clone();
    }

    fn restore(&self, since: Option<u64>, resources: &[&str]) -> Result<String, UndoError> {
        let resources = resources.iter().map(|text| (*text).to_owned()).collect();
        let selected = select(&self.0, &Selection { since: since.map(at_minute), resources })?;
        let restored = selected.verdicts.iter().filter(|(_, verdict)| **verdict == Verdict::Restore);
        Ok(restored.map(|(at, _)| self.0[*at].key.id.as_str()).collect::<Vec<_>>().join(" "))
    }
}

#[test]
fn server_brings_its_volumes_but_not_the_reverse() {
    let mut history = History::default();
    history.detach("old", 10);
    history.delete(Volume, "old", 0..11);
    history.detach("data", 100);
    history.delete(Server, "web", 0..101).needs = vec![Key::new(Port, "nic")];
    history.delete(Volume, "data", 0..102);
    history.delete(Port, "nic", 0..103);
    history.delete(Port, "other", 0..104);
    assert_eq!(history.restore(None, &["web"]).unwrap(), "web/data web data nic");
    assert_eq!(history.restore(None, &["data"]).unwrap(), "data");
    assert_eq!(history.restore(Some(5), &["web"]).unwrap(), "web/old old web/data web data nic");
    assert_eq!(history.restore(Some(102), &[]).unwrap(), "data nic other");
}

#[test]
fn key_pair_returns_only_from_the_teardown_of_its_server() {
    for (minute, expected) in [(84, "web"), (85, "key web"), (115, "web key"), (116, "web")] {
        let mut history = History::default();
        history.delete(KeyPair, "key", 0..minute);
        history.delete(Server, "web", 0..100).includes = vec![Key::new(KeyPair, "key")];
        history.delete(KeyPair, "unused", 0..101);
        history.0.sort_by_key(|candidate| candidate.entry.id.sequence);
        assert_eq!(history.restore(Some(1), &[]).unwrap(), expected);
        assert_eq!(history.restore(None, &["web"]).unwrap(), expected);
        assert_eq!(history.restore(None, &["key"]).unwrap(), "");
        assert_eq!(history.restore(Some(90), &[]).unwrap(), expected.trim_start_matches("key "));
    }
}

#[test]
fn address_returns_to_its_holder_at_that_time() {
    let mut history = History::default();
    for (id, minutes) in [("first", 10..20), ("second", 21..30), ("third", 31..40)] {
        history.delete(Port, id, minutes).claims = vec!["address 10.0.0.5".to_owned()];
    }
    let winners = [5, 15, 25].map(|since| history.restore(Some(since), &[]).unwrap());
    assert_eq!(winners, ["third", "first", "second"]);
    assert_eq!(history.restore(Some(15), &["second"]).unwrap(), "second");
}

#[test]
fn volume_returns_to_the_server_that_returns() {
    let mut history = History::default();
    for (server, start) in [("old", 0), ("new", 30)] {
        let attachment = history.delete(VolumeAttachment, &format!("{server}/data"), start + 10..start + 20);
        attachment.needs = vec![Key::new(Server, server)];
        attachment.claims = vec!["volume data".to_owned()];
        history.delete(Server, server, start..start + 21).claims = vec!["port nic".to_owned()];
    }
    assert_eq!(history.restore(Some(5), &[]).unwrap(), "old/data old");
}

#[test]
fn default_rules_of_a_new_group_stay_deleted() {
    let mut history = History::default();
    let rule = history.delete(SecurityGroupRule, "egress", 100..102);
    rule.is_transient = true;
    rule.part_of = vec![Key::new(SecurityGroup, "group")];
    history.delete(SecurityGroup, "group", 100..105);
    assert_eq!(history.restore(Some(90), &[]).unwrap(), "group");
    assert_eq!(history.restore(None, &["group"]).unwrap(), "group");
    assert_eq!(history.restore(Some(101), &[]).unwrap(), "egress group");
    assert_eq!(history.restore(None, &["egress"]).unwrap(), "egress");
}

#[test]
fn references_are_ids_in_any_form_or_unique_names() {
    let id = "0a1b2c3d-0000-4000-8000-00000000000f";
    let mut history = History::default();
    history.delete(Server, id, 0..1);
    history.delete(Volume, "one", 0..2);
    history.delete(Volume, "two", 0..3);
    for text in [id.to_uppercase(), id.replace('-', "") + "\r", "my server".into(), history.0[0].entry.id.to_string()] {
        assert_eq!(history.restore(None, &[&text]).unwrap(), id);
    }
    assert!(history.restore(None, &["my volume"]).unwrap_err().to_string().contains("volume one, volume two"));
    assert!(matches!(history.restore(Some(0), &[""]), Err(UndoError::NotFound(_))));
}

#[test]
fn id_inside_an_entry_selects_only_its_item() {
    let mut history = History::default();
    for rule in ["http", "ssh", "smtp"] {
        history.delete(SecurityGroupRule, rule, 0..1);
    }
    let shared = Arc::clone(&history.0[0].entry);
    history.0.iter_mut().for_each(|candidate| candidate.entry = Arc::clone(&shared));
    history.delete(ItemKind::Pool, "pool", 0..2).aliases = vec![Key::new(ItemKind::Member, "member")];
    assert_eq!(history.restore(None, &["ssh"]).unwrap(), "ssh");
    assert_eq!(history.restore(None, &[&shared.id.to_string()]).unwrap(), "http ssh smtp");
    assert_eq!(history.restore(None, &["member"]).unwrap(), "pool");
}
