//! Sorting of server lists, and the fields used to sort and filter.

use std::cmp::Ordering;

use api::{Fault, Microversion};
use servers::{Server, Task};
use world::Wall;

use crate::common::all_values;

/// A field that can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Id,
    Name,
    Description,
    Flavor,
    Image,
    Host,
    HostName,
    Zone,
    KeyName,
    User,
    Project,
    Reservation,
    LaunchIndex,
    VmState,
    TaskState,
    PowerState,
    Created,
    Updated,
    Launched,
    AccessV4,
    AccessV6,
    DiskConfig,
    ConfigDrive,
    Locked,
    LockedBy,
    Progress,
    Terminated,
    RootDevice,
    /// A separate kernel or ramdisk, which no server has.
    Kernel,
}

/// A timestamp by which servers can be filtered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeField {
    Created,
    Launched,
    Terminated,
}

impl TimeField {
    /// The server's timestamp, if set.
    pub(super) fn of(self, server: &Server) -> Option<Wall> {
        match self {
            TimeField::Created => Some(server.created),
            TimeField::Launched => server.launched,
            TimeField::Terminated => server.terminated,
        }
    }
}

/// Legacy sort keys that Nova accepts and ignores; rejected since 2.75.
const IGNORED: [&str; 21] = [
    "architecture",
    "cell_name",
    "cleaned",
    "default_ephemeral_device",
    "default_swap_device",
    "deleted",
    "deleted_at",
    "disable_terminate",
    "ephemeral_gb",
    "ephemeral_key_uuid",
    "key_data",
    "launched_on",
    "locked",
    "memory_mb",
    "os_type",
    "reservation_id",
    "root_gb",
    "shutdown_terminate",
    "user_data",
    "vcpus",
    "vm_mode",
];

impl Field {
    /// The field that a sort key names.
    fn named(name: &str, version: Microversion) -> Option<Field> {
        Some(match name {
            "uuid" | "id" => Field::Id,
            "display_name" | "name" => Field::Name,
            "display_description" => Field::Description,
            "instance_type_id" => Field::Flavor,
            "image_ref" => Field::Image,
            "host" | "node" => Field::Host,
            "hostname" => Field::HostName,
            "availability_zone" => Field::Zone,
            "key_name" => Field::KeyName,
            "user_id" => Field::User,
            "project_id" => Field::Project,
            "launch_index" => Field::LaunchIndex,
            "vm_state" => Field::VmState,
            "task_state" => Field::TaskState,
            "power_state" => Field::PowerState,
            "created_at" => Field::Created,
            "updated_at" => Field::Updated,
            "launched_at" => Field::Launched,
            "access_ip_v4" => Field::AccessV4,
            "access_ip_v6" => Field::AccessV6,
            "auto_disk_config" => Field::DiskConfig,
            "config_drive" => Field::ConfigDrive,
            "locked" if version.at_least(2, 73) => Field::Locked,
            "locked_by" => Field::LockedBy,
            "progress" => Field::Progress,
            "terminated_at" => Field::Terminated,
            "root_device_name" => Field::RootDevice,
            "kernel_id" | "ramdisk_id" => Field::Kernel,
            _ => return None,
        })
    }

    /// Its value as text.
    pub(super) fn text(self, server: &Server) -> String {
        match self {
            Field::Id => server.id.to_string(),
            Field::Name => server.name.clone(),
            Field::Description => server.description.clone().unwrap_or_default(),
            Field::Flavor => server.flavor.id.clone(),
            Field::Image => server.content.image.clone(),
            Field::Host => server.node.clone().unwrap_or_default(),
            Field::HostName => server.host_name.clone(),
            Field::Zone => server.zone.clone().unwrap_or_else(|| nodes::DEFAULT_ZONE.to_owned()),
            Field::KeyName => server.key.as_ref().map(|(name, _)| name.clone()).unwrap_or_default(),
            Field::User => server.user.to_string(),
            Field::Project => server.project.to_string(),
            Field::Reservation => server.reservation.clone(),
            Field::LaunchIndex => server.launch_index.to_string(),
            Field::VmState => server.vm_state().to_owned(),
            Field::TaskState => server.task.map(Task::as_str).unwrap_or_default().to_owned(),
            Field::PowerState => server.power_state().to_string(),
            Field::Created => format!("{:020}", server.created.as_micros()),
            Field::Updated => format!("{:020}", server.updated.as_micros()),
            Field::Launched => format!("{:020}", server.launched.map_or(0, Wall::as_micros)),
            Field::AccessV4 => server.access.v4.map(|address| address.to_string()).unwrap_or_default(),
            Field::AccessV6 => server.access.v6.map(|address| address.to_string()).unwrap_or_default(),
            Field::DiskConfig => server.auto_disk_config.to_string(),
            Field::ConfigDrive => server.config_drive.to_string(),
            Field::Locked => server.locked.is_some().to_string(),
            Field::LockedBy if server.locked.is_none() => String::new(),
            Field::LockedBy => if server.locked_by_admin { "admin" } else { "owner" }.to_owned(),
            Field::Progress => if server.status() == "ACTIVE" { "100" } else { "0" }.to_owned(),
            Field::Terminated => format!("{:020}", server.terminated.map_or(0, Wall::as_micros)),
            Field::RootDevice => servers::root_device(server).to_owned(),
            Field::Kernel => String::new(),
        }
    }
}

/// The newest first.
const DEFAULT_ORDER: [(Field, bool); 1] = [(Field::Created, true)];

/// A sort order: fields, each with a descending flag. Empty means the default order.
#[derive(Clone, Debug, Default)]
pub(super) struct SortOrder(Vec<(Field, bool)>);

impl SortOrder {
    /// Parses the sort order of a query.
    pub(super) fn from_query(
        pairs: &[(String, String)],
        version: Microversion,
        admin: bool,
    ) -> Result<SortOrder, Fault> {
        let mut directions = all_values(pairs, "sort_dir").map(|direction| match direction {
            "asc" => Ok(false),
            "desc" => Ok(true),
            other => Err(Fault::bad_request(format!("Invalid sort direction: {other}"))),
        });
        let mut order: Vec<(Field, bool)> = Vec::new();
        let mut last = true;
        for key in all_values(pairs, "sort_key") {
            last = directions.next().transpose()?.unwrap_or(last);
            match Field::named(key, version) {
                Some(Field::Host) if !admin => {
                    return Err(Fault::forbidden(format!("Only administrators can sort servers by {key}")));
                }
                // A repeated key cannot change the order, and would be rendered again for each server.
                Some(field) if order.iter().any(|(earlier, _)| *earlier == field) => {}
                Some(field) => order.push((field, last)),
                None if IGNORED.contains(&key) && !version.at_least(2, 75) => {}
                None => return Err(Fault::bad_request(format!("Invalid sort key: {key}"))),
            }
        }
        if order.is_empty()
            && let Some(direction) = directions.next().transpose()?
        {
            order.push((Field::Created, direction));
        }
        Ok(SortOrder(order))
    }

    /// Whether this is the default order.
    pub(super) fn is_default(&self) -> bool {
        self.0.is_empty() || self.0 == DEFAULT_ORDER
    }

    /// The fields, each with whether it descends.
    pub(super) fn fields(&self) -> &[(Field, bool)] {
        if self.0.is_empty() { &DEFAULT_ORDER } else { &self.0 }
    }

    /// Sorts servers, breaking ties by id.
    pub(super) fn sort(&self, servers: &mut [Server]) {
        let fields = self.fields();
        servers.sort_by_cached_key(|server| {
            let key = |(field, descending): &(Field, bool)| SortKey(field.text(server), *descending);
            (fields.iter().map(key).collect::<Vec<_>>(), server.id)
        });
    }
}

/// Text that sorts in either direction.
#[derive(PartialEq, Eq)]
struct SortKey(String, bool);

impl Ord for SortKey {
    fn cmp(&self, other: &SortKey) -> Ordering {
        let order = self.0.cmp(&other.0);
        if self.1 { order.reverse() } else { order }
    }
}

impl PartialOrd for SortKey {
    fn partial_cmp(&self, other: &SortKey) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_sort_key_counts_once() {
        let pairs = vec![("sort_key".to_owned(), "name".to_owned()); 1100];
        assert_eq!(SortOrder::from_query(&pairs, Microversion(2, 1), false).unwrap().0, [(Field::Name, true)]);
    }
}
