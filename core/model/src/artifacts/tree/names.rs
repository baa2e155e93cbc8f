//! File names that are not UTF-8, in the text of a tree's paths and link targets.
//!
//! Such a byte is stored as a Unicode noncharacter and two hexadecimal digits. Only bytes above 127 are
//! escaped, and each path keeps its slashes and dots, so a tree that is safe as text is safe on the
//! disk.

use std::ffi::OsString;
use std::fmt::Write;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

const MARK: char = '\u{FDD0}';
/// The bytes of the mark itself, in a name with escapes.
const ESCAPED_MARK: &str = "\u{FDD0}EF\u{FDD0}B7\u{FDD0}90";

/// The text that a tree has for this path.
#[must_use]
pub fn stored(path: &Path) -> String {
    if let Some(text) = path.to_str().filter(|text| !text.contains(MARK)) {
        return text.to_owned();
    }
    let names = path.as_os_str().as_bytes().split(|byte| *byte == b'/');
    names.map(escaped).collect::<Vec<String>>().join("/")
}

/// The path for this text of a tree.
#[must_use]
pub fn on_disk(path: &str) -> PathBuf {
    if !path.contains(MARK) {
        return path.into();
    }
    let original = |name: &str| {
        let bytes = unescaped(name).filter(|bytes| escaped(bytes) == name);
        bytes.unwrap_or_else(|| name.as_bytes().to_vec())
    };
    OsString::from_vec(path.split('/').map(original).collect::<Vec<Vec<u8>>>().join(&b'/')).into()
}

fn escaped(name: &[u8]) -> String {
    if let Ok(text) = std::str::from_utf8(name)
        && unescaped(text).is_none()
    {
        return text.to_owned();
    }
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        text.push_str(&chunk.valid().replace(MARK, ESCAPED_MARK));
        for byte in chunk.invalid() {
            let _ = write!(text, "{MARK}{byte:02X}");
        }
    }
    text
}

/// `None` if the name has no mark, or one that is no escape.
fn unescaped(name: &str) -> Option<Vec<u8>> {
    let (first, rest) = name.split_once(MARK)?;
    let mut bytes = first.as_bytes().to_vec();
    for part in rest.split(MARK) {
        let (digits, text) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok().filter(|byte| !byte.is_ascii())?);
        bytes.extend_from_slice(text.as_bytes());
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_their_bytes_and_text_stays_as_it_is() {
        for bytes in [&b"/caf\xe9/../\xff\xfe.txt"[..], b"\xef\xb7\x90\xff", "a\u{FDD0}FF".as_bytes()] {
            let path = PathBuf::from(OsString::from_vec(bytes.to_vec()));
            assert_eq!(on_disk(&stored(&path)), path);
        }
        for text in ["a/ü%FF", "\u{FDD0}", "\u{FDD0}2E\u{FDD0}2E\u{FDD0}2Fx"] {
            assert_eq!((stored(Path::new(text)), on_disk(text)), (text.to_owned(), PathBuf::from(text)));
        }
    }
}
