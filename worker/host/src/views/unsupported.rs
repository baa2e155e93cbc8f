//! Other systems than Linux have only clients, and so no views.

use super::{Durability, Owner};
use std::io;
use std::path::Path;

fn unsupported<T>() -> io::Result<T> {
    Err(io::ErrorKind::Unsupported.into())
}

pub fn with_own_mounts<T: Send>(_: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    unsupported()
}

pub fn detach(_: &Path) -> io::Result<()> {
    unsupported()
}

#[expect(dead_code, reason = "only Linux reads the fields")]
pub struct Overlay<'a> {
    pub root: &'a Path,
    pub work: &'a Path,
    pub skeleton: &'a Path,
    pub layers: &'a str,
    pub cache: &'a Path,
    pub owner: Option<Owner>,
    pub durability: Durability,
}

impl Overlay<'_> {
    pub fn mount(&self) -> io::Result<()> {
        unsupported()
    }
}

pub fn create_whiteout(_: &Path) -> io::Result<()> {
    unsupported()
}

pub fn set_redirect(_: &Path, _: &str) -> io::Result<()> {
    unsupported()
}

pub fn has_redirect(_: &Path, _: &str) -> bool {
    false
}

pub fn forget_origin(_: &Path) {}
