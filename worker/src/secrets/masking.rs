//! Remembers the values that an attempt has got, until its logs are stored. The next agent needs them too, and
//! a member may have newer ones by then. Out of scope: how a text is masked ([`Mask`]).
//!
//! The directory of the attempt has the values, encrypted with a one-time pad that is in memory. Either file
//! alone is random, so a disk reveals nothing, and neither does a pad that a crash has left.

use super::{Values, files};
use muster_model::access::secret::SecretValue;
use muster_model::jobs::cause_kind::{CauseKind, Unstarted};
use muster_portable::mask::Mask;
use parking_lot::Mutex;
use std::fs::{self, DirBuilder};
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use std::{fmt, iter};

/// In the directory of the attempt. It has `VALUES`, and the link to the directory with `PAD`.
pub const DIR: &str = "masking";
const VALUES: &str = "values";
const PAD: &str = "pad";
const LOST: &str = "the worker has lost the secrets that it has to mask, as after a reboot";

/// Records the values of the attempt with the directory `root`, before it starts.
///
/// # Errors
/// There is no space on the disk or in memory.
pub fn remember(root: &Path, values: &Values) -> Result<(), Unstarted> {
    if values.is_empty() {
        return Ok(());
    }
    let failed = |error: io::Error| {
        CauseKind::Launch.because(format!("cannot prepare the masking of its secrets: {error}")).by(&error)
    };
    let dir = root.join(DIR);
    let values: Vec<&[u8]> = values.iter().map(|(_, value)| value.bytes()).collect();
    let plain = SecretValue::new(postcard::to_vec(&values).map_err(io::Error::other).map_err(failed)?);
    let pad: Vec<u8> = iter::repeat_with(rand::random).take(plain.bytes().len()).collect();
    let encrypted = xor(plain.bytes(), &pad);
    DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(failed)?;
    files::place(&dir, &[(PAD.to_owned(), SecretValue::new(pad))], None)?;
    // Readers take the file as the sign that both are complete.
    let new = dir.join("values.new");
    fs::write(&new, encrypted).and_then(|()| fs::rename(&new, dir.join(VALUES))).map_err(failed)
}

/// Frees the memory that [`remember`] has taken.
///
/// # Errors
/// Errors of the file system.
pub fn forget(root: &Path) -> io::Result<()> {
    files::remove(&root.join(DIR))
}

fn xor(bytes: &[u8], pad: &[u8]) -> Vec<u8> {
    iter::zip(bytes, pad).map(|(byte, pad)| byte ^ pad).collect()
}

/// The mask of one attempt, which is read when it is first needed.
#[derive(Default)]
pub struct Masking {
    dir: PathBuf,
    /// With the time of its file, because a repeated preparation can get newer values.
    known: Mutex<Option<(SystemTime, Arc<Mask>)>>,
}

impl fmt::Debug for Masking {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Masking").finish_non_exhaustive()
    }
}

impl Masking {
    /// For the attempt with the directory `root`.
    #[must_use]
    pub fn of(root: &Path) -> Self {
        Self { dir: root.join(DIR), known: Mutex::default() }
    }

    /// `None` if the attempt has got no secrets so far, so ask after reading the output.
    ///
    /// # Errors
    /// It has got some, but they are lost. No reader may then get its output.
    pub fn mask(&self) -> io::Result<Option<Arc<Mask>>> {
        let mut known = self.known.lock();
        match fs::metadata(self.dir.join(VALUES)).and_then(|file| file.modified()) {
            Ok(written) if known.as_ref().is_none_or(|(read, _)| *read != written) => {
                *known = Some((written, Arc::new(self.read()?)));
            }
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        Ok(known.as_ref().map(|(_, mask)| mask.clone()))
    }

    /// Whether [`Self::mask`] fails for good.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.mask().is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }

    /// A message that may quote the output of the attempt, without its secrets.
    #[must_use]
    pub fn quote(&self, message: String) -> String {
        match self.mask() {
            Ok(Some(mask)) => mask.quote(&message),
            Ok(None) => message,
            Err(error) => format!("(not shown: {error})"),
        }
    }

    fn read(&self) -> io::Result<Mask> {
        let pad = fs::read(self.dir.join(files::LINK).join(PAD)).map_err(|error| match error.kind() {
            ErrorKind::NotFound => io::Error::new(ErrorKind::NotFound, LOST),
            _ => error,
        })?;
        let plain = SecretValue::new(xor(&fs::read(self.dir.join(VALUES))?, &pad));
        let values: Vec<&[u8]> = postcard::from_bytes(plain.bytes()).map_err(io::Error::other)?;
        Mask::of(values)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masking_outlives_its_agent_and_shows_nothing_after_a_reboot() {
        let top = tempfile::tempdir().unwrap();
        let quoted = || Masking::of(top.path()).quote("got made-up-token".to_owned());
        assert_eq!(quoted(), "got made-up-token");

        let values = vec![("KEY".to_owned(), SecretValue::new(b"made-up-token".to_vec()))];
        remember(top.path(), &values).unwrap();
        assert_eq!(quoted(), "got *************");
        let on_disk = fs::read(top.path().join(DIR).join(VALUES)).unwrap();
        assert!(!String::from_utf8_lossy(&on_disk).contains("made-up"));

        forget(top.path()).unwrap();
        assert_eq!(quoted(), format!("(not shown: {LOST})"));
        assert!(Masking::of(top.path()).is_lost());
    }
}
