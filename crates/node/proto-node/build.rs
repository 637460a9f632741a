//! Lists the packages of this layer.

fn main() -> Result<(), proto_build::BuildError> {
    let layer = proto_build::Layer {
        lower: Some("proto"),
        packages: &["agent.recording.v1", "agent.state.v1", "agent.v1", "coordinator.v1", "failure.v1", "image.v1"],
        json_packages: &[],
        shared_modules: &[],
    };
    layer.generate()
}
