//! The parts of requests that Cinder accepts and this API refuses, for the API reference.
//!
//! The handlers do the refusing. The suite `schemas` fails if one refuses something that is missing here.

use api::describe::Refused;

const ACTION: &str = "POST /volumes/{id}/action";
const UNMANAGE: &str = "Data cannot be handed over to a storage system.";
const STATUSES: &str = "Any change but between `available` and `error`: other statuses follow the running operation.";
const CIPHER_NAMES: &[&str] =
    &["encryption.provider", "encryption.cipher", "encryption.key_size", "encryption.control_location"];
const CIPHERS: &str = "Anything but LUKS with aes-xts-plain64 and 256 or 512 bits, at the front end.";

pub(crate) const ALL: &[Refused] = &[
    (
        ACTION,
        &[
            "os-attach",
            "os-detach",
            "os-reserve",
            "os-unreserve",
            "os-begin_detaching",
            "os-roll_detaching",
            "os-initialize_connection",
            "os-terminate_connection",
            "os-extend_volume_completion",
        ],
        "Volumes are attached through the compute API.",
    ),
    (ACTION, &["os-migrate_volume", "os-migrate_volume_completion"], "Use `os-retype` with a migration policy."),
    (ACTION, &["os-unmanage"], UNMANAGE),
    (ACTION, &["os-reset_status.status"], STATUSES),
    ("POST /snapshots/{id}/action", &["os-reset_status.status"], STATUSES),
    ("POST /backups/{id}/action", &["os-reset_status.status"], STATUSES),
    ("POST /volumes", &["volume.multiattach"], "The value true: a volume is attached to one server at a time."),
    ("POST /volumes", &["volume.volume_type"], "A type whose extra specs no backend satisfies, such as `multiattach`."),
    (
        ACTION,
        &["os-volume_upload_image.disk_format", "os-volume_upload_image.container_format"],
        "The disk format ploop, and container formats other than bare.",
    ),
    ("POST /snapshots/{id}/action", &["os-unmanage"], UNMANAGE),
    ("POST /snapshots/{id}/action", &["os-update_snapshot_status"], "The status follows the snapshot's operation."),
    ("POST /types/{id}/encryption", CIPHER_NAMES, CIPHERS),
    ("PUT /types/{id}/encryption/{key}", CIPHER_NAMES, CIPHERS),
];
