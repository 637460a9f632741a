//! Lists the packages of this layer.

fn main() -> Result<(), proto_build::BuildError> {
    let layer = proto_build::Layer {
        lower: Some("proto_node"),
        packages: &[
            "audit.state.v1",
            "audit.v1",
            "balancer.state.v1",
            "bin.state.v1",
            "compute.state.v1",
            "identity.state.v1",
            "image.state.v1",
            "importer.state.v1",
            "keys.state.v1",
            "network.state.v1",
            "placement.state.v1",
            "recording.v1",
            "scheduler.policy.v1",
            "scheduler.v1",
            "secret.state.v1",
            "undo.state.v1",
            "undo.v1",
            "upgrade.state.v1",
            "upgrade.v1",
            "usage.state.v1",
            "usage.v1",
            "volume.state.v1",
            "work.state.v1",
        ],
        json_packages: &["scheduler.v1", "undo.state.v1", "undo.v1", "upgrade.v1"],
        shared_modules: &["image"],
    };
    layer.generate()
}
