//! Compiles all files in `proto/` without protoc.

use std::collections::BTreeSet;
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
    let served = descriptors.file.iter().filter(|file| !file.service.is_empty());
    let packages: BTreeSet<String> = served.map(|file| file.package().to_owned()).collect();
    tonic_prost_build::configure()
        .codec_path("crate::codec::SmallBuffers")
        .bytes(".")
        .skip_debug(REDACTED)
        .compile_fds(descriptors)?;
    for package in packages {
        let file = out.join(format!("{package}.rs"));
        std::fs::write(&file, without_async_trait(&std::fs::read_to_string(&file)?))?;
    }
    let mut public = protox::Compiler::new([&dir])?;
    // With the comments, which clients show as documentation.
    public
        .include_source_info(true)
        .include_imports(true)
        .open_files(PUBLIC.iter().map(|file| dir.join(file)))?;
    std::fs::write(out.join("public.bin"), public.encode_file_descriptor_set())?;
    Ok(())
}

/// Lets servers implement their traits with a plain `async fn`. The lifetime bounds of `async_trait` turn off the
/// compiler's cache of proofs, so it would prove the same types `Send` again for each of the many methods.
fn without_async_trait(code: &str) -> String {
    let code = code.replace("#[async_trait]", "");
    // The methods of clients begin with `pub`.
    let mut parts = code.split("  async fn ");
    let mut plain = parts.next().unwrap_or_default().to_owned();
    for method in parts {
        plain += "  fn ";
        plain += &method.replacen(" -> ", " -> impl Future<Output = ", 1).replacen(';', "> + Send;", 1);
    }
    plain
}
