//! The build script of the `proto` crates: compiles one layer of the files under `proto/`, without `protoc`.
//!
//! It writes `layer.rs`, which has the layer's modules and its `SCHEMA`. Cargo runs it again only if one of the layer's files
//! or their imports changes.

mod declared;
mod modules;

use std::fs;
use std::path::{Path, PathBuf};

use protox::Compiler;
use protox::prost_reflect::DescriptorPool;
use protox::prost_reflect::prost_types::FileDescriptorSet;

use crate::declared::Additions;

/// The releases in `proto/released` with their format levels, newest first.
const RELEASES: &[(&str, u32)] = &[("0.3.0", 4), ("0.2.0", 3), ("0.1.0", 2)];

/// Files that only define options. No message contains their types, so they need neither code nor a format level.
const OPTION_FILES: [&str; 2] = ["google/protobuf/descriptor.proto", "mainstay/redaction.proto"];

/// Why the build fails.
pub type BuildError = Box<dyn std::error::Error>;

/// The contents of one `proto` crate. Packages are named without `mainstay.`.
pub struct Layer {
    /// The crate of the next lower layer.
    pub lower: Option<&'static str>,
    /// Its packages.
    pub packages: &'static [&'static str],
    /// Those whose messages the console forwards as JSON.
    pub json_packages: &'static [&'static str],
    /// Its top-level modules in which a lower layer has packages too.
    pub shared_modules: &'static [&'static str],
}

impl Layer {
    /// Generates the crate's code.
    ///
    /// # Errors
    /// If a protocol is invalid, or an addition does not declare its format level.
    pub fn generate(&self) -> Result<(), BuildError> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../proto");
        let out = PathBuf::from(std::env::var("OUT_DIR")?);
        let files = self.list_files(&root)?;

        // The lowest layer carries the option files. All other imports are in a lower layer's descriptors.
        let mut compiler = Compiler::new([&root])?;
        compiler.include_source_info(false).include_imports(self.lower.is_none()).open_files(&files)?;
        compiler.files().filter_map(|file| file.path()).for_each(watch);
        fs::write(out.join("files.binpb"), compiler.encode_file_descriptor_set())?;

        let commented = without_option_files(protox::compile(&files, [&root])?);
        let additions = compare_with_releases(&root, &commented)?;
        fs::write(out.join("layer.rs"), modules::render(self, &additions))?;
        Ok(self.generate_packages(commented)?)
    }

    fn list_files(&self, root: &Path) -> std::io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for package in self.packages {
            let dir = root.join("mainstay").join(package.replace('.', "/"));
            watch(&dir);
            for entry in fs::read_dir(dir)? {
                files.push(entry?.path());
            }
        }
        files.retain(|path| path.extension().is_some_and(|extension| extension == "proto"));
        files.sort();
        Ok(files)
    }

    /// Writes a file for each package. Those of imported packages stay unused, but prost needs their types to choose derives.
    fn generate_packages(&self, descriptors: FileDescriptorSet) -> std::io::Result<()> {
        let mut config = tonic_prost_build::Config::new();
        config.enable_type_names();
        let mut builder = tonic_prost_build::configure().btree_map(".").bytes(".").build_transport(false);
        for package in self.json_packages {
            let derive = "#[derive(serde::Serialize, serde::Deserialize)] #[serde(default)]";
            builder = builder.message_attribute(format!(".mainstay.{package}"), derive);
        }
        builder.codec_path("crate::codec::SizedCodec").compile_fds_with_config(descriptors, config)
    }
}

fn watch(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}

fn without_option_files(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    descriptors.file.retain(|file| !OPTION_FILES.contains(&file.name()));
    for file in &mut descriptors.file {
        file.dependency.retain(|name| !OPTION_FILES.contains(&name.as_str()));
    }
    descriptors
}

/// The elements of `Schema::additions` as Rust source.
fn compare_with_releases(root: &Path, descriptors: &FileDescriptorSet) -> Result<String, BuildError> {
    let dir = root.join("released");
    watch(&dir);
    let current = DescriptorPool::from_file_descriptor_set(descriptors.clone())?;
    let mut source = String::new();
    for (release, format) in RELEASES {
        let released = DescriptorPool::decode(&*fs::read(dir.join(format!("{release}.binpb")))?)?;
        let renamed = fs::read_to_string(dir.join(format!("{release}.renamed")))?;
        let additions = Additions::between(&released, *format, &current, &renamed);
        if !additions.undeclared.is_empty() {
            let names = Vec::from_iter(additions.undeclared).join(", ");
            let next = format + 1;
            return Err(format!(
                "release {release} lacks {names}. Add `Format {next}.` to the comment of each, or `Format {format}: REASON` \
                 if that release may ignore or drop it without harm"
            )
            .into());
        }
        source += &additions.to_rust();
    }
    Ok(source)
}
