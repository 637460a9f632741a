//! Lists the packages of this layer.

fn main() -> Result<(), proto_build::BuildError> {
    let layer = proto_build::Layer {
        lower: Some("proto_cloud"),
        packages: &[
            "identity.v1",
            "join.v1",
            "keys.v1",
            "maintenance.v1",
            "operator.v1",
            "reservation.v1",
            "takeover.v1",
        ],
        json_packages: &["operator.v1"],
        shared_modules: &["identity", "keys"],
    };
    layer.generate()
}
