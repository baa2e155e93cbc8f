//! Reads the files that control what happens to a project, such as `.gitignore` and `pyproject.toml`. Any clone can
//! bring them, so they are regular files of a limited size: a link to `/dev/zero` has no end, and a pipe no beginning.

use crate::BlobError;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::Path;

/// Maximum size of a file with patterns, bytes. That is some 30,000 lines.
pub const PATTERN_FILE_MAX: u64 = 1 << 20;
/// Maximum size of a file that describes a build or lists packages, bytes. Large lock files have 10 MiB.
pub const PROJECT_FILE_MAX: u64 = 64 << 20;

/// The content of a file, or of the target of a link. `None` if there is none.
///
/// # Errors
/// It is no regular file, has more than `max` bytes, or cannot be read.
pub fn read(path: &Path, max: u64) -> Result<Option<Vec<u8>>, BlobError> {
    let unreadable = |error| BlobError::file("read", path)(error);
    let refused = || BlobError::ControlFile { path: path.to_owned(), max };
    match std::fs::metadata(path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            return Ok(None);
        }
        Err(error) => return Err(unreadable(error)),
        Ok(found) if found.is_file() && found.len() <= max => {}
        // The usual way to switch such a file off.
        Ok(_) if path.canonicalize().is_ok_and(|real| real == Path::new("/dev/null")) => return Ok(None),
        Ok(_) => return Err(refused()),
    }
    // Files in `/proc` state a size of zero.
    let mut bytes = Vec::new();
    File::open(path).and_then(|file| file.take(max + 1).read_to_end(&mut bytes)).map_err(unreadable)?;
    if bytes.len() as u64 > max { Err(refused()) } else { Ok(Some(bytes)) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_dir::directory;
    use std::os::unix::fs::symlink;

    #[test]
    fn control_file_is_regular_and_limited() {
        let top = directory(&["four", "large", "dir/a"]);
        let path = |name: &str| top.path().join(name);
        nix::unistd::mkfifo(&path("pipe"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        for (to, name) in [("/dev/zero", "zero"), ("/dev/null", "null"), ("four", "link")] {
            symlink(to, path(name)).unwrap();
        }
        assert_eq!(read(&path("link"), 4).unwrap().unwrap(), b"four");
        for name in ["gone", "null", "four/below"] {
            assert_eq!(read(&path(name), 4).unwrap(), None, "{name}");
        }
        for name in ["large", "dir", "pipe", "zero"] {
            assert!(matches!(read(&path(name), 4), Err(BlobError::ControlFile { .. })), "{name}");
        }
    }
}
