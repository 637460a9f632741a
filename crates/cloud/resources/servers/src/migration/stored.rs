//! The stored form of a migration.

use node_spec::{MigrationControl, Progress, VolumeId};
use placement::{ConsumerId, quota};
use proto::compute::state::v1 as stored;
use store::{About, AuditRank, AuditSummary, Record, RecordLimit, Redaction, WrittenBy, audit};
use world::Wall;

use super::{Migration, MigrationId, MigrationStage, MigrationType, StaleCopy};
use crate::flavor::Flavor;
use crate::server::ServerId;
use store::fields::{bytes, non_empty, parsed, uuid};

/// The ids of one server's migrations sort by number.
pub(super) fn id(server: ServerId, number: u64) -> String {
    format!("{server}/{number:020}")
}

impl Record for Migration {
    const TABLE: &'static str = "srv/migration/";
    const ABOUT: About<Migration> =
        About::<Migration>::new("migration", WrittenBy::Both, RecordLimit::Parent("the last 20 of each server"))
            .counted(|it| {
                it.charges()
                    .map(|(resource, amount)| (quota::used_key(it.project.as_str(), resource), amount))
                    .collect()
            })
            .with_redaction(Redaction::Included)
            .audited(AuditRank(470), |stored| {
                AuditSummary::of(stored.kind, stored.project)
                    .with_id(audit::uuid(&stored.id))
                    .and(audit::SERVERS, audit::uuid(&stored.server))
            });
    type Stored = stored::Migration;
    type Id = str;

    fn id(&self) -> String {
        id(self.server, self.number)
    }

    fn to_stored(&self) -> stored::Migration {
        let Progress {
            disk_total,
            disk_sent,
            memory_total,
            memory_sent,
            memory_remaining: memory_left,
            downtime_ms: hold_ms,
        } = self.progress;
        stored::Migration {
            id: bytes(self.id.as_uuid()),
            server: bytes(self.server.as_uuid()),
            number: self.number,
            project: self.project.to_string(),
            user: self.user.clone(),
            kind: self.migration_type.as_str().to_owned(),
            status: self.stage.as_str().to_owned(),
            source: self.source.clone().unwrap_or_default(),
            destination: self.destination.clone().unwrap_or_default(),
            requested_host: self.requested_host.clone().unwrap_or_default(),
            placement_epoch: self.placement_epoch,
            old_flavor: Some(self.old_flavor.to_stored()),
            new_flavor: Some(self.new_flavor.to_stored()),
            awaits_confirmation: self.awaits_confirmation,
            claims: self.claims.iter().map(|claim| bytes(claim.as_uuid())).collect(),
            stale_copy: self.stale_copy.as_ref().map(|stale_copy| stored::StaleCopy {
                node: stale_copy.node.clone(),
                below: stale_copy.below,
                volumes: stale_copy.volumes.iter().map(|volume| bytes(volume.as_uuid())).collect(),
            }),
            extra_cores: self.extra.0,
            extra_ram: self.extra.1,
            progress: Some(stored::MigrationProgress {
                disk_total,
                disk_sent,
                memory_total,
                memory_sent,
                memory_left,
                downtime_ms: hold_ms,
            }),
            abort: self.options.abort,
            force: self.options.force,
            ended_run: self.ended_run,
            reason: self.reason.clone().unwrap_or_default(),
            created_us: self.created.as_micros(),
            updated_us: self.updated.as_micros(),
        }
    }

    fn from_stored(stored: stored::Migration) -> Result<Migration, String> {
        let stored::MigrationProgress {
            disk_total,
            disk_sent,
            memory_total,
            memory_sent,
            memory_left,
            downtime_ms: hold_ms,
        } = stored.progress.unwrap_or_default();
        let stale_copy = |stale_copy: stored::StaleCopy| {
            let volumes = stale_copy.volumes.iter().map(|volume| uuid(volume).map(VolumeId::from_uuid));
            Ok::<_, String>(StaleCopy {
                volumes: volumes.collect::<Result<_, _>>()?,
                node: stale_copy.node,
                below: stale_copy.below,
            })
        };
        let migration_type =
            MigrationType::ALL.into_iter().find(|migration_type| migration_type.as_str() == stored.kind);
        let stage = MigrationStage::ALL.into_iter().find(|stage| stage.as_str() == stored.status);
        Ok(Migration {
            id: MigrationId::from_uuid(uuid(&stored.id)?),
            server: ServerId::from_uuid(uuid(&stored.server)?),
            number: stored.number,
            project: parsed(&stored.project)?,
            user: stored.user,
            migration_type: migration_type.ok_or_else(|| format!("no such kind of migration: {}", stored.kind))?,
            stage: stage.ok_or_else(|| format!("no such status of a migration: {}", stored.status))?,
            source: non_empty(stored.source),
            destination: non_empty(stored.destination),
            requested_host: non_empty(stored.requested_host),
            placement_epoch: stored.placement_epoch,
            old_flavor: Flavor::from_stored(stored.old_flavor.unwrap_or_default())?,
            new_flavor: Flavor::from_stored(stored.new_flavor.unwrap_or_default())?,
            awaits_confirmation: stored.awaits_confirmation,
            claims: stored.claims.iter().map(|it| uuid(it).map(ConsumerId::from_uuid)).collect::<Result<_, _>>()?,
            stale_copy: stored.stale_copy.map(stale_copy).transpose()?,
            extra: (stored.extra_cores, stored.extra_ram),
            progress: Progress {
                disk_total,
                disk_sent,
                memory_total,
                memory_sent,
                memory_remaining: memory_left,
                downtime_ms: hold_ms,
            },
            options: MigrationControl { abort: stored.abort, force: stored.force },
            ended_run: stored.ended_run,
            reason: non_empty(stored.reason),
            created: Wall::from_micros(stored.created_us),
            updated: Wall::from_micros(stored.updated_us),
        })
    }
}
