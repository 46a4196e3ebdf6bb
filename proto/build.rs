//! Compiles every .proto file under this directory with protox, so that no `protoc` is needed, and
//! keeps the descriptor set for reflection.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

use prost::Message as _;
use tonic_prost_build::FileDescriptorSet;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=ensemble");
    println!("cargo:rerun-if-changed=compat");
    let mut files = Vec::new();
    for root in ["ensemble", "compat"] {
        collect(Path::new(root), &mut files)?;
    }
    files.sort();
    let descriptors = protox::compile(&files, ["."])?;
    // The build script gets its output directory only through this variable.
    #[allow(clippy::disallowed_methods)]
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("descriptors.bin"), for_reflection(descriptors.clone()).encode_to_vec())?;
    fs::write(out.join("packages.rs"), format!("packages! {{ {} }}", packages(&files)))?;
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::SmallBufferCodec")
        .compile_fds(descriptors)?;
    Ok(())
}

/// Removes the source locations that have no comment for grpcurl to show. Every process decodes the
/// descriptors when it starts, and these locations would be most of that work.
fn for_reflection(mut descriptors: FileDescriptorSet) -> FileDescriptorSet {
    for source in descriptors.file.iter_mut().flat_map(|file| &mut file.source_code_info) {
        source.location.retain(|location| {
            location.leading_comments.is_some()
                || location.trailing_comments.is_some()
                || !location.leading_detached_comments.is_empty()
        });
    }
    descriptors
}

/// Returns the names of the directories in `ensemble/`, separated by spaces. `files` is sorted.
fn packages(files: &[PathBuf]) -> String {
    let ours = files.iter().filter_map(|file| file.strip_prefix("ensemble").ok());
    let mut names: Vec<_> = ours.filter_map(|file| file.iter().next()?.to_str()).collect();
    names.dedup();
    names.join(" ")
}

fn collect(directory: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            collect(&path, files)?;
        } else if path.extension().is_some_and(|extension| extension == "proto") {
            files.push(path);
        }
    }
    Ok(())
}
