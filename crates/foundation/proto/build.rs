//! Compiles every file under `proto/` without needing `protoc`.

#[path = "src/format/declared.rs"]
mod declared;

use std::path::{Path, PathBuf};

use protox::prost_reflect::DescriptorPool;

/// Packages whose messages the console forwards as JSON.
const AS_JSON: [&str; 4] =
    [".mainstay.operator.v1", ".mainstay.scheduler.v1", ".mainstay.telemetry.v1", ".mainstay.upgrade.v1"];

/// The releases in `proto/released` with their format levels, newest first.
const RELEASES: [(&str, u32); 2] = [("0.2.0", 3), ("0.1.0", 2)];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proto");
    println!("cargo::rerun-if-changed={}", root.display());
    let mut files = Vec::new();
    collect(&root, &mut files)?;
    files.sort();
    let descriptors = protox::compile(&files, [&root])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    let current = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    let mut additions = Vec::new();
    for (release, format) in RELEASES {
        let released = DescriptorPool::decode(&*std::fs::read(root.join(format!("released/{release}.binpb")))?)?;
        let renamed = std::fs::read_to_string(root.join(format!("released/{release}.renamed")))?;
        additions.push(declared::Additions::between(&released, format, &current, &renamed));
    }
    std::fs::write(out.join("additions.rs"), declared::to_rust(&additions))?;
    let mut config = tonic_prost_build::Config::new();
    config.enable_type_names();
    let as_json = |builder: tonic_prost_build::Builder, package| {
        builder.message_attribute(package, "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]")
    };
    AS_JSON
        .into_iter()
        .fold(tonic_prost_build::configure(), as_json)
        .btree_map(".")
        .bytes(".")
        .build_transport(false)
        .codec_path("crate::codec::SizedCodec")
        .include_file("all.rs")
        .out_dir(&out)
        .compile_fds_with_config(descriptors, config)?;
    Ok(())
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> std::io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            println!("cargo::rerun-if-changed={}", path.display());
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
