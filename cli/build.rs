//! Options of the linker that make the binary smaller and its start shorter.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // With a fixed address the loader has no pointers to relocate, which was most of the start of a command. The
    // stack, the heap and the libraries still get random addresses.
    println!("cargo::rustc-link-arg-bins=-no-pie");
    // Rust links with its own lld only for this target. GNU ld cannot merge equal functions.
    if std::env::var("TARGET").is_ok_and(|target| target == "x86_64-unknown-linux-gnu") {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    }
}
