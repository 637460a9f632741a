//! Lists the packages of this layer.

fn main() -> Result<(), proto_build::BuildError> {
    let layer = proto_build::Layer {
        lower: None,
        packages: &[
            "backup.state.v1",
            "config.state.v1",
            "config.v1",
            "diagnostics.v1",
            "health.v1",
            "liveness.v1",
            "members.state.v1",
            "once.state.v1",
            "signing.v1",
            "store.state.v1",
            "store.v1",
            "telemetry.v1",
        ],
        json_packages: &["telemetry.v1"],
        shared_modules: &[],
    };
    layer.generate()
}
