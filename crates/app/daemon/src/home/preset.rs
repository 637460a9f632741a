//! Presets: cells for trials and tests, which have the names of another cloud. The command `dev` creates their resources.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

/// A set of initial resources, in place of those of an ordinary cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Preset {
    /// DevStack's clouds, projects, networks, flavors and image.
    Devstack,
}

/// An entry of `clouds.yaml`, and the role that it needs. All users of a preset have the same password.
pub struct PresetCloud {
    pub name: &'static str,
    pub user: &'static str,
    pub project: &'static str,
    pub role: &'static str,
}

impl Preset {
    /// Its clouds. The first is the usual one.
    pub fn list_clouds(self) -> &'static [PresetCloud] {
        match self {
            Preset::Devstack => &[
                PresetCloud { name: "devstack", user: "demo", project: "demo", role: "member" },
                PresetCloud { name: "devstack-reader", user: "demo_reader", project: "demo", role: "reader" },
                PresetCloud { name: "devstack-alt", user: "alt_demo", project: "alt_demo", role: "member" },
                PresetCloud { name: "devstack-admin", user: "admin", project: "admin", role: "admin" },
                PresetCloud { name: "devstack-admin-demo", user: "admin", project: "demo", role: "admin" },
            ],
        }
    }
}
