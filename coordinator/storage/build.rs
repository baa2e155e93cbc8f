//! Gives the linker the RocksDB of `scripts/rocksdb.py`, which all profiles and checkouts share.
//!
//! `.cargo/config.toml` asks for it. Without that file, as in `cargo install --git`, and with the user's own
//! `ROCKSDB_LIB_DIR` or `ROCKSDB_COMPILE`, the crate `librocksdb-sys` provides the library.

use std::process::{Command, Stdio};

const SCRIPT: &str = "../../scripts/rocksdb.py";
/// The value of `ROCKSDB_LIB_DIR` in `.cargo/config.toml`.
const FROM_SCRIPT: &str = "provided-by-scripts-rocksdb";

fn main() {
    let compiles_itself = matches!(setting("ROCKSDB_COMPILE").to_lowercase().as_str(), "1" | "true");
    if setting("ROCKSDB_LIB_DIR") != FROM_SCRIPT || compiles_itself {
        return;
    }
    println!("cargo::rerun-if-env-changed=MUSTER_ROCKSDB");
    println!("cargo::rerun-if-changed={SCRIPT}");
    match library_dir() {
        Ok(dir) => {
            println!("cargo::rerun-if-changed={dir}/librocksdb.a");
            println!("cargo::rustc-link-search=native={dir}");
        }
        Err(why) => panic!(
            "cannot provide RocksDB: {why}\n\
             hint: `make setup` installs missing packages; with ROCKSDB_COMPILE=1, Cargo compiles RocksDB"
        ),
    }
}

fn library_dir() -> Result<String, String> {
    if variable("TARGET") != variable("HOST") {
        return Err(format!("the target {} is not this machine", variable("TARGET")));
    }
    let mut script = Command::new("python3");
    script.arg(SCRIPT).arg(variable("DEP_ROCKSDB_CARGO_MANIFEST_DIR")).stderr(Stdio::inherit());
    let output = script.output().map_err(|error| format!("cannot run python3: {error}"))?;
    if !output.status.success() {
        return Err(format!("scripts/rocksdb.py ended with {}", output.status));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

fn setting(name: &str) -> String {
    println!("cargo::rerun-if-env-changed={name}");
    variable(name)
}

fn variable(name: &str) -> String {
    std::env::var(name).unwrap_or_default()
}
