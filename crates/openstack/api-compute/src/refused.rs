//! The parts of requests that Nova accepts and this API refuses, for the API reference.
//!
//! The handlers do the refusing. The suite `schemas` fails if one refuses something that is missing here.

use api::describe::Refused;

const ACTION: &str = "POST /servers/{id}/action";
const NO_SIGNATURES: &str = "The signatures of images are not verified.";
const HOST_NAME: &str = "A name that is not valid in DNS, such as one with an underscore.";
const CONSOLES: &str = "Consoles other than noVNC and serial.";
const NO_USER_QUOTAS: &str = "Users have no limits of their own within a project.";

pub(crate) const ALL: &[Refused] = &[
    ("POST /servers", &["server.trusted_image_certificates"], NO_SIGNATURES),
    ("POST /servers", &["server.hostname"], HOST_NAME),
    (
        "POST /servers",
        &["server.block_device_mapping.no_device", "server.block_device_mapping_v2.no_device"],
        "A disk of the image or the flavor cannot be left out.",
    ),
    (
        "POST /servers",
        &["os:scheduler_hints.query", "OS-SCH-HNT:scheduler_hints.query"],
        "Attributes of hosts are not compared. Use traits in the flavor.",
    ),
    (
        "POST /servers",
        &[
            "os:scheduler_hints.target_cell",
            "os:scheduler_hints.different_cell",
            "OS-SCH-HNT:scheduler_hints.target_cell",
            "OS-SCH-HNT:scheduler_hints.different_cell",
        ],
        "Hosts are not divided into Nova's cells. Use availability zones.",
    ),
    ("PUT /servers/{id}", &["server.hostname"], HOST_NAME),
    (ACTION, &["rebuild.trusted_image_certificates"], NO_SIGNATURES),
    (ACTION, &["rebuild.hostname"], HOST_NAME),
    (ACTION, &["rebuild.preserve_ephemeral"], "A rebuild recreates ephemeral disks."),
    (ACTION, &["shelveOffload"], "A server leaves its host when it is shelved."),
    (ACTION, &["trigger_crash_dump"], "Not supported."),
    (ACTION, &["os-getSPICEConsole", "os-getVNCConsole.type"], CONSOLES),
    ("POST /servers/{id}/remote-consoles", &["remote_console.protocol", "remote_console.type"], CONSOLES),
    (
        "PUT /servers/{id}/os-volume_attachments/{volume}",
        &["volumeAttachment.volumeId"],
        "Another volume: volumes cannot be swapped.",
    ),
    ("PUT /os-services/{what}", &["forced_down"], "The value true. Fence the node instead."),
    ("PUT /os-hosts/{host}", &["maintenance_mode"], "Drain the node instead."),
    ("PUT /os-quota-sets/{project}", &["user_id"], NO_USER_QUOTAS),
    ("DELETE /os-quota-sets/{project}", &["user_id"], NO_USER_QUOTAS),
];
