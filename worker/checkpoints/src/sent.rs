//! `attempts/TOKEN/sent`: the files of the current step that are already in the store, and the
//! newest committed step. A restarted agent continues from there.
//!
//! The file is never synced, because no attempt survives a reboot. It ends at the first line that
//! cannot be read, and the files of the missing lines are uploaded again.

use crate::known::KnownFile;
use crate::lookups::Lookups;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::path::{Path, PathBuf};

const FILE: &str = "sent";

/// The first line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    /// The step that is being stored.
    step: Option<u64>,
    /// The newest step that this attempt committed.
    committed: Option<u64>,
}

/// The file and its content in memory.
#[derive(Debug)]
pub struct Sent {
    path: PathBuf,
    file: Option<File>,
    head: Head,
    /// The uploaded files of `head.step`, by path.
    files: HashMap<String, KnownFile>,
    /// Only in memory, and for all steps.
    pub(crate) lookups: Lookups,
}

impl Sent {
    /// Whether the attempt in `root` has begun an upload.
    pub fn exists(root: &Path) -> bool {
        root.join(FILE).exists()
    }

    /// Reads the file that an earlier agent left for the attempt in `root`.
    pub fn load(root: &Path) -> Self {
        let path = root.join(FILE);
        let mut sent = Self {
            file: None,
            head: Head::default(),
            files: HashMap::new(),
            lookups: Lookups::default(),
            path,
        };
        let Ok(file) = File::open(&sent.path) else { return sent };
        let mut lines = BufReader::new(file).lines().map_while(Result::ok);
        if let Some(head) = lines.next().and_then(|line| serde_json::from_str(&line).ok()) {
            sent.head = head;
            let files = lines.map_while(|line| serde_json::from_str::<KnownFile>(&line).ok());
            sent.files = files.map(|known| (known.path.clone(), known)).collect();
        }
        sent
    }

    /// The newest step that this attempt committed.
    pub fn committed(&self) -> Option<u64> {
        self.head.committed
    }

    /// Records that the step is committed. Its manifest now lists the uploaded files.
    pub fn commit(&mut self, step: u64) {
        self.restart(Head { step: None, committed: Some(step) });
    }

    /// Records that `step` is being stored. The list of another step is dropped.
    pub fn begin(&mut self, step: u64) {
        if self.head.step != Some(step) {
            self.restart(Head { step: Some(step), ..self.head });
        }
    }

    /// The uploaded file from an earlier try at `path`.
    pub fn get(&self, path: &str) -> Option<&KnownFile> {
        self.files.get(path)
    }

    /// Records that files are in the store.
    pub fn add(&mut self, files: &[KnownFile]) {
        let written = self.append(files);
        self.files.extend(files.iter().map(|known| (known.path.clone(), known.clone())));
        self.log_failure(written);
    }

    fn restart(&mut self, head: Head) {
        self.head = head;
        self.files.clear();
        self.file = None;
        let fresh = self.path.with_extension("new");
        let written = File::create(&fresh)
            .and_then(|mut file| write_line(&mut file, &head))
            .and_then(|()| std::fs::rename(&fresh, &self.path));
        if written.is_err() {
            // The existing file belongs to another step.
            let _ = std::fs::remove_file(&self.path);
        }
        self.log_failure(written);
    }

    fn append(&mut self, files: &[KnownFile]) -> io::Result<()> {
        if self.file.is_none() {
            self.file = Some(OpenOptions::new().append(true).open(&self.path)?);
        }
        let mut lines = Vec::new();
        files.iter().try_for_each(|known| write_line(&mut lines, known))?;
        self.file.as_mut().map_or(Ok(()), |file| file.write_all(&lines))
    }

    /// Logs a failed write. It is not an error: a full disk only costs time after a restart.
    fn log_failure(&self, written: io::Result<()>) {
        if let Err(error) = written {
            tracing::warn!(path = %self.path.display(), %error,
                "cannot record the uploaded parts of a checkpoint; they may be uploaded again");
        }
    }
}

fn write_line(file: &mut impl Write, value: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    file.write_all(&line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use muster_model::jobs::checkpoint::Sha256;

    fn known(path: &str) -> KnownFile {
        KnownFile {
            path: path.into(),
            size: 3,
            stamp: None,
            sample: Sha256([1; 32]),
            sha256: Some(Sha256([2; 32])),
            blake3: None,
            key: format!("k/{path}"),
        }
    }

    #[test]
    fn sent_file_survives_a_restart_and_ends_at_a_torn_line() {
        let top = tempfile::tempdir().unwrap();
        let mut sent = Sent::load(top.path());
        sent.begin(5);
        sent.commit(5);
        sent.begin(6);
        sent.add(&[known("a")]);
        sent.begin(6);
        sent.add(&[known("b")]);
        let again = Sent::load(top.path());
        assert_eq!(
            (again.committed(), again.get("a"), again.get("b")),
            (Some(5), Some(&known("a")), Some(&known("b")))
        );
        let file = top.path().join("sent");
        let bytes = std::fs::read(&file).unwrap();
        for cut in 0..bytes.len() {
            std::fs::write(&file, &bytes[..cut]).unwrap();
            let torn = Sent::load(top.path());
            assert!(torn.get("b").is_none() || cut == bytes.len() - 1, "{cut}");
            assert!(torn.committed().is_none_or(|step| step == 5), "{cut}");
        }
        std::fs::write(&file, &bytes).unwrap();
        let mut next = Sent::load(top.path());
        next.begin(7);
        assert_eq!((next.get("a"), Sent::load(top.path()).get("a")), (None, None));
    }
}
