//! Exposes compute quotas to identity: [`Ledger`] maps them to the names of unified limits.

use auth::ledger::{Amounts, Changes};
use auth::{Ledger, ProjectId};
use placement::quota::{self, Limits};
use store::{DecodeError, Key, Reader, Record, Txn};

/// Pairs of a unified limit's name and the quota's name.
const NAMES: [(&str, &str); 10] = [
    ("servers", "instances"),
    ("class:VCPU", "cores"),
    ("class:MEMORY_MB", "ram"),
    ("server_metadata_items", "metadata_items"),
    ("server_injected_files", "injected_files"),
    ("server_injected_file_content_bytes", "injected_file_content_bytes"),
    ("server_injected_file_path_bytes", "injected_file_path_bytes"),
    ("server_key_pairs", "key_pairs"),
    ("server_groups", "server_groups"),
    ("server_group_members", "server_group_members"),
];

/// The unified limit names from `NAMES`.
const RESOURCES: [&str; NAMES.len()] = {
    let mut names = [""; NAMES.len()];
    let mut at = 0;
    while at < NAMES.len() {
        names[at] = NAMES[at].0;
        at += 1;
    }
    names
};

fn quota_of(resource: &str) -> &'static str {
    NAMES.iter().find(|(name, _)| *name == resource).map_or("", |(_, quota)| quota)
}

/// The compute quotas.
#[derive(Clone, Copy, Debug)]
pub struct ComputeQuotas;

impl Ledger for ComputeQuotas {
    fn service(&self) -> &'static str {
        "compute"
    }

    fn resources(&self) -> &'static [&'static str] {
        &RESOURCES
    }

    fn first_default(&self, resource: &'static str) -> i64 {
        quota::Defaults::default().limit(quota_of(resource))
    }

    fn default(&self, reader: &Reader<'_>, resource: &'static str) -> Result<i64, DecodeError> {
        Ok(quota::defaults(reader)?.0.limit(quota_of(resource)))
    }

    fn limits(&self, reader: &Reader<'_>, project: &ProjectId) -> Result<Amounts, DecodeError> {
        let found = quota::effective_limits(reader, project.as_str())?;
        let own = |(name, quota): &(&'static str, &str)| Some((*name, *found.own().limits.get(*quota)?));
        Ok(NAMES.iter().filter_map(own).collect())
    }

    fn change(
        &self,
        reader: &Reader<'_>,
        project: Option<&ProjectId>,
        changes: &Changes,
        txn: &mut Txn,
    ) -> Result<(), DecodeError> {
        let changes = changes.iter().map(|(resource, limit)| (quota_of(resource).to_owned(), *limit)).collect();
        match project {
            Some(project) => quota::change_project_limits(reader, project.as_str(), &changes, txn),
            None => quota::change_defaults(reader, &changes, txn).map(drop),
        }
    }

    fn projects(&self, reader: &Reader<'_>) -> Result<Vec<ProjectId>, DecodeError> {
        // This table also has users' key pair limits, and user ids look like project ids.
        let all = reader.all::<Limits>().map(|found| Ok(found?.0.project.parse().ok()));
        all.filter_map(Result::transpose).collect()
    }

    fn key(&self, project: &ProjectId) -> Key {
        Limits::key_of(project.as_str())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use store::View;

    use super::*;

    #[test]
    fn limits_of_compute_are_quotas() {
        world_sim::run(async {
            let world = world_sim::world();
            let view = View::open(&world, Arc::new(store::memory::open(&world)), Vec::new()).await.unwrap();
            let project = ProjectId::random(&world);
            let change = async |project: Option<&ProjectId>, changes: &[(&'static str, Option<i64>)]| {
                let changes = changes.iter().copied().collect();
                let txn = view.read(|reader| {
                    let mut txn = Txn::new();
                    ComputeQuotas.change(reader, project, &changes, &mut txn).map(|()| txn)
                });
                view.store().commit(txn.await.unwrap().unwrap()).await.unwrap();
            };
            let quota = async |name: &str| {
                view.read(|reader| quota::effective_limits(reader, project.as_str()).unwrap().limit(name))
                    .await
                    .unwrap()
            };
            let own = async || view.read(|reader| ComputeQuotas.limits(reader, &project).unwrap()).await.unwrap();

            change(Some(&project), &[("class:VCPU", Some(4)), ("servers", Some(-1))]).await;
            assert_eq!(
                (quota("cores").await, quota("instances").await, quota("ram").await),
                (Some(4), None, Some(51_200))
            );
            assert_eq!(own().await, Amounts::from([("class:VCPU", 4), ("servers", -1)]));
            change(None, &[("class:VCPU", Some(1)), ("class:MEMORY_MB", Some(2))]).await;
            assert_eq!(
                (quota("cores").await, quota("ram").await),
                (Some(4), Some(2)),
                "the project's own limit takes precedence"
            );
            let default = view.read(|reader| ComputeQuotas.default(reader, "class:VCPU").unwrap());
            assert_eq!(default.await.unwrap(), 1);
            change(Some(&project), &[("class:VCPU", None), ("servers", None)]).await;
            assert_eq!((quota("cores").await, own().await), (Some(1), Amounts::new()));
            let is_gone = view.read(|reader| reader.entry(&ComputeQuotas.key(&project)).is_none());
            assert!(is_gone.await.unwrap(), "the record is deleted with its last limit");
        });
    }
}
