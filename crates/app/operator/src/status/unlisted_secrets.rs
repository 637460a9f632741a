//! The secrets of the built-in key manager that clients no longer find, because the catalog names another one.

use identity::ops::key_manager::list_external;
use store::Reader;
use telemetry::problems::{Problem, ProblemKind};

pub(super) fn find(reader: &Reader<'_>) -> Option<Problem> {
    let external = list_external(reader).ok()?.pop()?;
    let count = key_manager::count_secrets(reader);
    let message = format!(
        "the built-in key manager has secrets ({count}), but the catalog directs clients to the service {id}. Have tenants \
         copy and delete them, or run `openstack service set --disable {id}`",
        id = external.id
    );
    (count > 0).then(|| Problem::new(ProblemKind::SecretsUnlisted, format!("service/{}", external.id), message))
}
