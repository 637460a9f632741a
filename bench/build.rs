//! Compiles etcd's protocol for the baseline client: the subset that the store uses, with tonic's own channel.
//! Also passes the profile to the compiler, for the performance page.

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
    // `PROFILE` is "release" for every profile that inherits from it. The directory is PROFILE/build/PACKAGE/out.
    let out = std::path::PathBuf::from(std::env::var("OUT_DIR")?);
    let profile = out.ancestors().nth(3).and_then(std::path::Path::file_name).unwrap_or_default();
    println!("cargo::rustc-env=BENCH_PROFILE={}", profile.display());
    println!("cargo::rustc-env=BENCH_OPT_LEVEL={}", std::env::var("OPT_LEVEL")?);
    Ok(())
}
