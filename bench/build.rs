//! Compiles etcd's protocol for the baseline client: the subset that the store uses, with tonic's own channel.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/foundation/store-etcd/proto");
    println!("cargo::rerun-if-changed={}", dir.display());
    let descriptors = protox::compile([dir.join("kv.proto"), dir.join("etcd.proto")], [&dir])?;
    tonic_prost_build::configure()
        .btree_map(".")
        .bytes(".")
        .build_server(false)
        .include_file("etcd.rs")
        .compile_fds(descriptors)?;
    Ok(())
}
