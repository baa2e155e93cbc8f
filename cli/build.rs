//! Options of the linker that make the binary smaller and its start shorter.

use std::path::{Path, PathBuf};
use std::process::Command;

fn main() -> std::io::Result<()> {
    println!("cargo::rerun-if-changed=build.rs");
    // With a fixed address the loader has no pointers to relocate, which was most of the start of a command. The
    // stack, the heap and the libraries still get random addresses.
    println!("cargo::rustc-link-arg-bins=-no-pie");
    // Rust links with its own lld only for this target. GNU ld cannot merge equal functions.
    if std::env::var("TARGET").is_ok_and(|target| target == "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    }
    link_cxx_library_statically()
}

/// Loading the C++ library of RocksDB would delay every command. The crate of RocksDB asks for it by name, so the
/// linker gets a directory that has only the archive.
fn link_cxx_library_statically() -> std::io::Result<()> {
    const ARCHIVE: &str = "libstdc++.a";
    let variable = |name| std::env::var(name).unwrap_or_default();
    // Another linker, such as Zig for the packages, brings its own library.
    if variable("TARGET") != variable("HOST") || !variable("RUSTC_LINKER").is_empty() {
        return Ok(());
    }
    let found = Command::new("cc").arg(format!("-print-file-name={ARCHIVE}")).output()?;
    let archive = PathBuf::from(String::from_utf8_lossy(&found.stdout).trim());
    // The compiler prints only the name if the system has no archive.
    if archive.is_absolute() {
        let dir = variable("OUT_DIR");
        let link = Path::new(&dir).join(ARCHIVE);
        let _ = std::fs::remove_file(&link);
        std::os::unix::fs::symlink(archive, link)?;
        println!("cargo::rustc-link-search=native={dir}");
    }
    Ok(())
}
