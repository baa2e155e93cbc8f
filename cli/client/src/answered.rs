//! Remembers the member that answered after another one failed, so that the next command does not wait
//! for the failed one again. The record is only a preference: without it, every command still works.

use crate::context;
use muster_proto::caller::Caller;
use std::fs;
use std::path::{Path, PathBuf};

fn file() -> Option<PathBuf> {
    Some(context::directory().ok()?.join("answered"))
}

/// Lets the caller begin with the remembered member, if it is one of its addresses.
pub fn prefer(caller: &mut Caller) {
    if caller.addresses().len() > 1
        && let Some(address) = file().and_then(|file| read(&file))
    {
        caller.prefer(&address);
    }
}

/// Remembers the address of a member. Does nothing if there is no directory for contexts.
pub fn remember(address: &str) {
    if let Some(file) = file() {
        write(&file, address);
    }
}

fn read(file: &Path) -> Option<String> {
    Some(fs::read_to_string(file).ok()?.trim().to_owned())
}

/// Replaces the file as a whole, because other commands may read it now.
fn write(file: &Path, address: &str) {
    let fresh = file.with_extension(std::process::id().to_string());
    if fs::write(&fresh, format!("{address}\n")).and_then(|()| fs::rename(&fresh, file)).is_err() {
        let _ = fs::remove_file(&fresh);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answered_member_is_remembered() {
        let dir = std::env::temp_dir().join(format!("muster-answered-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let file = dir.join("answered");
        assert_eq!(read(&file), None);
        write(&file, "a:1");
        write(&file, "b:1");
        assert_eq!(read(&file).as_deref(), Some("b:1"));
        let mut caller = Caller::new(vec!["a:1".into(), "b:1".into()], String::new(), None);
        caller.prefer("b:1");
        caller.prefer("gone:1");
        assert_eq!(caller.current(), "b:1");
        assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
        fs::remove_dir_all(&dir).unwrap();
    }
}
