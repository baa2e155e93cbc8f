//! Links the RocksDB of `scripts/rocksdb.py`, which all profiles and checkouts share, or the one in
//! `ROCKSDB_LIB_DIR`. It, `ROCKSDB_STATIC` and `CXXSTDLIB` mean the same as for the published crate.

use std::env;
use std::error::Error;
use std::path::Path;
use std::process::{Command, Stdio};

const SCRIPT: &str = "../../../scripts/rocksdb.py";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={SCRIPT}");
    println!("cargo::rerun-if-env-changed=MUSTER_ROCKSDB");
    let bindings = bindgen::builder().header(script(&["--header"])?).allowlist_item("rocksdb_.*");
    let file = Path::new(&env::var("OUT_DIR")?).join("bindings.rs");
    bindings.derive_debug(false).generate_comments(false).generate()?.write_to_file(file)?;

    let (dir, is_static) = match setting("ROCKSDB_LIB_DIR") {
        Some(dir) => (dir, setting("ROCKSDB_STATIC").is_some()),
        None => {
            let target = env::var("TARGET")?;
            let dir = if target == env::var("HOST")? { script(&[]) } else { script(&["--target", &target]) }?;
            println!("cargo::rerun-if-changed={dir}/librocksdb.a");
            // Its `librocksdb.so` is a script for the linker, which names the static libraries.
            (dir, false)
        }
    };
    println!("cargo::rustc-link-search=native={dir}");
    println!("cargo::rustc-link-lib={}=rocksdb", if is_static { "static" } else { "dylib" });
    println!("cargo::rustc-link-lib=dylib={}", setting("CXXSTDLIB").as_deref().unwrap_or("stdc++"));
    Ok(())
}

/// The path that the script prints.
fn script(arguments: &[&str]) -> Result<String, String> {
    let failed = |why| format!("cannot provide RocksDB: {why}; it needs python3 and a C++ compiler");
    let output = Command::new("python3").arg(SCRIPT).args(arguments).stderr(Stdio::inherit()).output();
    let output = output.map_err(|error| failed(format!("cannot run python3: {error}")))?;
    if !output.status.success() {
        return Err(failed(format!("scripts/rocksdb.py ended with {}", output.status)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn setting(name: &str) -> Option<String> {
    println!("cargo::rerun-if-env-changed={name}");
    env::var(name).ok()
}
