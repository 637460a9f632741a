//! A migration as the store keeps it.

use node_spec::{Progress, VolumeId, Wish};
use placement::{ConsumerId, quota};
use proto::compute::state::v1 as stored;
use store::{About, Record, WrittenBy};
use world::Wall;

use super::{Migration, MigrationId, Remains, Stage, Way};
use crate::fields::{bytes, given, parsed, uuid};
use crate::flavor::Flavor;
use crate::server::ServerId;

/// Those of one server sort by their numbers.
pub(super) fn id(server: ServerId, number: u64) -> String {
    format!("{server}/{number:020}")
}

impl Record for Migration {
    const TABLE: &'static str = "srv/migration/";
    const ABOUT: About<Migration> = About::<Migration>::new("migration", WrittenBy::Both).counted(|it| {
        it.charges().map(|(resource, amount)| (quota::used_key(it.project.as_str(), resource), amount)).collect()
    });
    type Stored = stored::Migration;

    fn id(&self) -> String {
        id(self.server, self.number)
    }

    fn to_stored(&self) -> stored::Migration {
        let Progress { disk_total, disk_sent, memory_total, memory_sent, memory_left, hold_ms } = self.sent;
        stored::Migration {
            id: bytes(self.id.as_uuid()),
            server: bytes(self.server.as_uuid()),
            number: self.number,
            project: self.project.to_string(),
            user: self.user.clone(),
            kind: self.way.word().to_owned(),
            status: self.stage.word().to_owned(),
            source: self.source.clone().unwrap_or_default(),
            destination: self.destination.clone().unwrap_or_default(),
            wanted: self.wanted.clone().unwrap_or_default(),
            seat: self.seat,
            old_flavor: Some(self.old_flavor.to_stored()),
            new_flavor: Some(self.new_flavor.to_stored()),
            awaits_confirmation: self.awaits_confirmation,
            claims: self.claims.iter().map(|claim| bytes(claim.as_uuid())).collect(),
            remains: self.remains.as_ref().map(|remains| stored::Remains {
                node: remains.node.clone(),
                below: remains.below,
                volumes: remains.volumes.iter().map(|volume| bytes(volume.as_uuid())).collect(),
            }),
            extra_cores: self.extra.0,
            extra_ram: self.extra.1,
            sent: Some(stored::Sent { disk_total, disk_sent, memory_total, memory_sent, memory_left, hold_ms }),
            abort: self.wish.abort,
            force: self.wish.force,
            ended_run: self.ended_run,
            reason: self.reason.clone().unwrap_or_default(),
            created_us: self.created.as_micros(),
            updated_us: self.updated.as_micros(),
        }
    }

    fn from_stored(stored: stored::Migration) -> Result<Migration, String> {
        let stored::Sent { disk_total, disk_sent, memory_total, memory_sent, memory_left, hold_ms } =
            stored.sent.unwrap_or_default();
        let remains = |remains: stored::Remains| {
            let volumes = remains.volumes.iter().map(|volume| uuid(volume).map(VolumeId::from_uuid));
            Ok::<_, String>(Remains {
                volumes: volumes.collect::<Result<_, _>>()?,
                node: remains.node,
                below: remains.below,
            })
        };
        let way = Way::ALL.into_iter().find(|way| way.word() == stored.kind);
        let stage = Stage::ALL.into_iter().find(|stage| stage.word() == stored.status);
        Ok(Migration {
            id: MigrationId::from_uuid(uuid(&stored.id)?),
            server: ServerId::from_uuid(uuid(&stored.server)?),
            number: stored.number,
            project: parsed(&stored.project)?,
            user: stored.user,
            way: way.ok_or_else(|| format!("no such kind of migration: {}", stored.kind))?,
            stage: stage.ok_or_else(|| format!("no such status of a migration: {}", stored.status))?,
            source: given(stored.source),
            destination: given(stored.destination),
            wanted: given(stored.wanted),
            seat: stored.seat,
            old_flavor: Flavor::from_stored(stored.old_flavor.unwrap_or_default())?,
            new_flavor: Flavor::from_stored(stored.new_flavor.unwrap_or_default())?,
            awaits_confirmation: stored.awaits_confirmation,
            claims: stored.claims.iter().map(|it| uuid(it).map(ConsumerId::from_uuid)).collect::<Result<_, _>>()?,
            remains: stored.remains.map(remains).transpose()?,
            extra: (stored.extra_cores, stored.extra_ram),
            sent: Progress { disk_total, disk_sent, memory_total, memory_sent, memory_left, hold_ms },
            wish: Wish { abort: stored.abort, force: stored.force },
            ended_run: stored.ended_run,
            reason: given(stored.reason),
            created: Wall::from_micros(stored.created_us),
            updated: Wall::from_micros(stored.updated_us),
        })
    }
}
