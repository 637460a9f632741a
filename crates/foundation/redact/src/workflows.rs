//! The message types of each workflow's input and state.

const BALANCER_OPERATION: &str = "mainstay.balancer.state.v1.BalancerOperation";
const BALANCER_STATE: &str = "mainstay.balancer.state.v1.BalancerOperationState";
const MIGRATE_OPERATION: &str = "mainstay.compute.state.v1.MigrateOperation";
const MIGRATE_STATE: &str = "mainstay.compute.state.v1.MigrateOperationState";
const NODE_OPERATION: &str = "mainstay.compute.state.v1.NodeOperation";
const NODE_STATE: &str = "mainstay.compute.state.v1.NodeOperationState";
const PORT_OPERATION: &str = "mainstay.compute.state.v1.PortOperation";
const SERVER_IMAGE_OPERATION: &str = "mainstay.compute.state.v1.ServerImageOperation";
const SERVER_IMAGE_STATE: &str = "mainstay.compute.state.v1.ServerImageState";
const SERVER_OPERATION: &str = "mainstay.compute.state.v1.ServerOperation";
const SERVER_STATE: &str = "mainstay.compute.state.v1.ServerOperationState";
const VOLUME_MIGRATION: &str = "mainstay.volume.state.v1.VolumeMigration";
const VOLUME_OPERATION: &str = "mainstay.volume.state.v1.VolumeOperation";

/// The kind, the input and the state, if it has one.
pub(crate) const WORKFLOWS: &[(&str, &str, Option<&str>)] = &[
    ("balancer.apply", BALANCER_OPERATION, Some(BALANCER_STATE)),
    ("balancer.cleanup", BALANCER_OPERATION, Some(BALANCER_STATE)),
    ("balancer.delete", BALANCER_OPERATION, Some(BALANCER_STATE)),
    ("balancer.failover", BALANCER_OPERATION, Some(BALANCER_STATE)),
    ("image.assemble", SERVER_IMAGE_OPERATION, Some(SERVER_IMAGE_STATE)),
    ("node.drain", NODE_OPERATION, Some(NODE_STATE)),
    ("node.fence", NODE_OPERATION, Some(NODE_STATE)),
    ("port.attach", PORT_OPERATION, None),
    ("port.detach", PORT_OPERATION, None),
    ("server.backup", SERVER_IMAGE_OPERATION, Some(SERVER_IMAGE_STATE)),
    ("server.boot", SERVER_OPERATION, Some(SERVER_STATE)),
    ("server.change", SERVER_OPERATION, Some(SERVER_STATE)),
    ("server.clear", MIGRATE_OPERATION, None),
    ("server.delete", SERVER_OPERATION, Some(SERVER_STATE)),
    ("server.move", MIGRATE_OPERATION, Some(MIGRATE_STATE)),
    ("server.power", SERVER_OPERATION, Some(SERVER_STATE)),
    ("server.shelve", SERVER_OPERATION, Some(SERVER_STATE)),
    ("server.snapshot", SERVER_OPERATION, Some(SERVER_STATE)),
    ("server.snapshot_volumes", SERVER_IMAGE_OPERATION, Some(SERVER_IMAGE_STATE)),
    ("volume.attach", VOLUME_OPERATION, None),
    ("volume.backup", VOLUME_OPERATION, None),
    ("volume.copy", VOLUME_OPERATION, None),
    ("volume.delete", VOLUME_OPERATION, None),
    ("volume.detach", VOLUME_OPERATION, None),
    ("volume.extend", VOLUME_OPERATION, None),
    ("volume.forget", VOLUME_OPERATION, None),
    ("volume.migrate", VOLUME_MIGRATION, Some(VOLUME_MIGRATION)),
    ("volume.move", VOLUME_OPERATION, None),
    ("volume.reimage", VOLUME_OPERATION, None),
    ("volume.restore", VOLUME_OPERATION, Some(VOLUME_OPERATION)),
    ("volume.revert", VOLUME_OPERATION, None),
    ("volume.upload", VOLUME_OPERATION, Some(VOLUME_OPERATION)),
];

/// Whether the types of the workflow `kind` are declared. The input and the state of any other are removed.
pub fn is_known_workflow(kind: &str) -> bool {
    input_type(kind).is_some()
}

/// The full name of the message that is the input of the workflow `kind`.
pub fn input_type(kind: &str) -> Option<&'static str> {
    WORKFLOWS.iter().find(|(known, ..)| *known == kind).map(|(_, input, _)| *input)
}

/// The full name of the message that is its state; `None` if it has no state, or is unknown.
pub fn state_type(kind: &str) -> Option<&'static str> {
    WORKFLOWS.iter().find(|(known, ..)| *known == kind).and_then(|(.., state)| *state)
}
