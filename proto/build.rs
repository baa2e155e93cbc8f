//! Compiles all files in `proto/` without protoc.

use std::path::PathBuf;

/// The files of the interfaces that clients may call. They are also served by reflection.
const PUBLIC: &[&str] = &[
    "access.proto",
    "api.proto",
    "definition.proto",
    "artifact.proto",
    "enter.proto",
    "externalscaler.proto",
    "notify.proto",
    "queue.proto",
    "rerun.proto",
    "reservation.proto",
    "route.proto",
    "secret.proto",
    "service.proto",
    "slurm.proto",
    "usage.proto",
];
/// Messages with the value of a secret. `src/redacted.rs` prints them without it.
const REDACTED: [&str; 3] = [
    ".muster.api.v1.SetSecretRequest",
    ".muster.member.v1.PrepareSecretRequest",
    ".muster.worker.v1.SecretValue",
];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = PathBuf::from("proto");
    println!("cargo:rerun-if-changed=proto");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(&dir)?.map(|entry| entry.map(|e| e.path())).collect::<Result<_, _>>()?;
    files.retain(|path| path.extension().is_some_and(|e| e == "proto"));
    files.sort();
    let descriptors = protox::compile(&files, [&dir])?;
    let mut calls = String::new();
    for file in &descriptors.file {
        for service in &file.service {
            for method in &service.method {
                let call = format!("{}.{}/{}", file.package(), service.name(), method.name());
                calls += &format!("    {call:?},\n");
            }
        }
    }
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("calls.rs"), format!("&[\n{calls}]\n"))?;
    tonic_prost_build::configure()
        .codec_path("crate::codec::SmallBuffers")
        .bytes(".")
        .skip_debug(REDACTED)
        .compile_fds(descriptors)?;
    let mut public = protox::Compiler::new([&dir])?;
    // With the comments, which clients show as documentation.
    public
        .include_source_info(true)
        .include_imports(true)
        .open_files(PUBLIC.iter().map(|file| dir.join(file)))?;
    std::fs::write(out.join("public.bin"), public.encode_file_descriptor_set())?;
    Ok(())
}
