//! The request bodies that set a project's limits or the default limits.

use std::collections::BTreeMap;

use api::body::{LenientBool, OrNull, Text};

use crate::body_types::Amount;

/// Declares a body that sets limits. There are two, and one has the networking resources up to a later microversion.
macro_rules! limits {
    ($(#[doc = $about:literal])* $name:ident in $one:literal, networks until $minor:literal, $($more:tt)*) => {
        api::body! {
            $(#[doc = $about])*
            pub(super) struct $name in $one {
                "instances" => instances: Option<Amount<-1>>,
                "cores" => cores: Option<Amount<-1>>,
                /// MiB.
                "ram" => ram: Option<Amount<-1>>,
                "metadata_items" => metadata_items: Option<Amount<-1>>,
                "key_pairs" => key_pairs: Option<Amount<-1>>,
                "server_groups" => server_groups: Option<Amount<-1>>,
                "server_group_members" => server_group_members: Option<Amount<-1>>,
                "injected_files" => injected_files: Option<Amount<-1>> = until(2, 57),
                "injected_file_content_bytes" => injected_file_content_bytes: Option<Amount<-1>> = until(2, 57),
                "injected_file_path_bytes" => injected_file_path_bytes: Option<Amount<-1>> = until(2, 57),
                /// Only stored and shown; addresses are not limited.
                "fixed_ips" => fixed_ips: Option<Amount<-1>> = until(2, $minor),
                /// Only stored and shown; the quota of the networking API applies.
                "floating_ips" => floating_ips: Option<Amount<-1>> = until(2, $minor),
                /// Only stored and shown; the quota of the networking API applies.
                "security_groups" => security_groups: Option<Amount<-1>> = until(2, $minor),
                /// Only stored and shown; the quota of the networking API applies.
                "security_group_rules" => security_group_rules: Option<Amount<-1>> = until(2, $minor),
                $($more)*
            }
        }

        impl $name {
            /// The limits that are to be set, by resource.
            pub(super) fn wanted(&self) -> BTreeMap<String, i64> {
                let all = [
                    ("instances", self.instances),
                    ("cores", self.cores),
                    ("ram", self.ram),
                    ("metadata_items", self.metadata_items),
                    ("key_pairs", self.key_pairs),
                    ("server_groups", self.server_groups),
                    ("server_group_members", self.server_group_members),
                    ("injected_files", self.injected_files),
                    ("injected_file_content_bytes", self.injected_file_content_bytes),
                    ("injected_file_path_bytes", self.injected_file_path_bytes),
                    ("fixed_ips", self.fixed_ips),
                    ("floating_ips", self.floating_ips),
                    ("security_groups", self.security_groups),
                    ("security_group_rules", self.security_group_rules),
                ];
                all.into_iter().filter_map(|(name, limit)| Some((name.to_owned(), limit?))).collect()
            }
        }
    };
}

limits! {
    /// Limits of a project; -1 means unlimited.
    OfProject in "quota_set", networks until 36,
    /// Allows limits below the current usage.
    "force" => force: Option<LenientBool>,
    /// Ignored: the path names the project.
    "tenant_id" => _project: OrNull<Text<0, 255>>,
}

limits! {
    /// Limits of all projects that have none of their own; -1 means unlimited.
    OfAll in "quota_class_set", networks until 50,
}
