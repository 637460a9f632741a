//! Compiles the part of etcd's protocol that this crate speaks, as crate `proto` compiles ours.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=proto");
    let descriptors = protox::compile(["proto/auth.proto", "proto/kv.proto", "proto/etcd.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .btree_map(".")
        .bytes(".")
        .build_transport(false)
        .build_server(false)
        .include_file("all.rs")
        .compile_fds(descriptors)?;
    Ok(())
}
