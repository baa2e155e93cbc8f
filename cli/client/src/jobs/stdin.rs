//! Passes stdin to a task: it is read to its end and shipped as a file of the working directory, so
//! that every attempt gets all of it.

use super::ship;
use crate::Client;
use crate::failure::Failure;
use muster_model::artifacts::blob::BlobId;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rand::RngExt;
use std::fs::{File, OpenOptions};
use std::io::{Read, Seek};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// Maximum size in bytes: 5 GiB.
const BYTES_MAX: u64 = 5 << 30;
/// Name of the file in the working directory of the task.
const NAME: &str = ".muster-stdin";

/// The command that runs `command` with the shipped file as its stdin. The words are arguments of the
/// shell and not part of its script, so they stay as they are. `start`: the folder of the workdir in which it runs.
#[must_use]
pub fn command(command: Vec<String>, start: &Path) -> Vec<String> {
    let script = format!("exec \"$@\" <{}{NAME}", "../".repeat(start.iter().count()));
    ["/bin/sh".to_owned(), "-c".to_owned(), script, "sh".to_owned()].into_iter().chain(command).collect()
}

/// Reads stdin to its end and ships it, together with the working directory if there is one.
///
/// # Errors
/// stdin is too large or cannot be read or stored, or the shipping fails.
pub async fn ship(client: &mut Client, workdir: Option<&ship::Workdir<'_>>) -> Result<BlobId, Failure> {
    let spool = Spool::create()?;
    let path = spool.file();
    // On its own thread, so that a signal ends the command meanwhile.
    tokio::task::spawn_blocking(move || fill(&path, std::io::stdin().lock()))
        .await
        .map_err(|error| Failure::new("IO", format!("cannot read stdin: {error}")))??;
    match workdir {
        Some(workdir) => ship::workdir_with(client, workdir, None, Some(&spool.dir)).await,
        None => {
            let alone = ship::Workdir { dir: &spool.dir, ignore: &[], gitignore: false, times: false };
            ship::workdir(client, &alone).await
        }
    }
}

/// Ships a working directory with one file.
///
/// # Errors
/// The file cannot be written, or the shipping fails.
pub async fn ship_file(client: &mut Client, name: &str, bytes: &[u8]) -> Result<BlobId, Failure> {
    let spool = Spool::create()?;
    fill(&spool.dir.join(name), bytes)?;
    ship::workdir(client, &ship::Workdir { dir: &spool.dir, ignore: &[], gitignore: false, times: false })
        .await
}

/// A temporary directory that contains only the file. It is removed at the end.
struct Spool {
    dir: PathBuf,
}

impl Spool {
    fn create() -> Result<Self, Failure> {
        let dir = std::env::temp_dir().join(format!("muster-stdin-{:032x}", rand::rng().random::<u128>()));
        std::fs::create_dir(&dir).map_err(|error| Failure::io("create", &dir, &error))?;
        Ok(Self { dir })
    }

    fn file(&self) -> PathBuf {
        self.dir.join(NAME)
    }
}

fn fill(path: &Path, input: impl Read) -> Result<(), Failure> {
    let copied = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)
        .and_then(|mut file| std::io::copy(&mut input.take(BYTES_MAX + 1), &mut file))
        .map_err(|error| Failure::new("IO", format!("cannot copy stdin to {}: {error}", path.display())))?;
    if copied > BYTES_MAX {
        return Err(Failure::new("TOO_LARGE", "stdin is larger than 5 GiB, the maximum for --stdin")
            .hint("write it to storage that the workers reach, and let the command read it there"));
    }
    Ok(())
}

impl Drop for Spool {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

/// Whether stdin has data that a command without `--stdin` does not get: a file at its beginning, or a
/// pipe with data. Reads nothing, because in a `while read` loop the data belongs to the loop.
#[must_use]
pub fn is_left_unread() -> bool {
    let stdin = std::io::stdin();
    let Ok(file) = stdin.as_fd().try_clone_to_owned().map(File::from) else { return false };
    has_data(&file)
}

fn has_data(mut file: &File) -> bool {
    let Ok(meta) = file.metadata() else { return false };
    if meta.is_file() {
        return meta.len() > 0 && file.stream_position().is_ok_and(|position| position == 0);
    }
    if !meta.file_type().is_fifo() {
        return false;
    }
    let mut polled = [PollFd::new(file.as_fd(), PollFlags::POLLIN)];
    poll(&mut polled, PollTimeout::ZERO).is_ok()
        && polled[0].revents().is_some_and(|events| events.contains(PollFlags::POLLIN))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn stdin_of_a_command_keeps_its_words() {
        let words = ["grep", "a b", "$HOME"].map(str::to_owned).to_vec();
        assert_eq!(
            command(words, Path::new("")),
            ["/bin/sh", "-c", "exec \"$@\" <.muster-stdin", "sh", "grep", "a b", "$HOME"]
        );
    }

    #[test]
    fn stdin_is_spooled_to_its_end_and_removed() {
        let spool = Spool::create().unwrap();
        fill(&spool.file(), &b"b\na\n"[..]).unwrap();
        let dir = spool.dir.clone();
        assert_eq!(std::fs::read(dir.join(NAME)).unwrap(), b"b\na\n");
        drop(spool);
        assert!(!dir.exists());
    }

    #[test]
    fn stdin_hint_depends_on_unread_data() {
        let spool = Spool::create().unwrap();
        fill(&spool.file(), &b"one\ntwo\n"[..]).unwrap();
        let mut file = File::open(spool.file()).unwrap();
        assert!(has_data(&file));
        file.read_exact(&mut [0; 4]).unwrap();
        assert!(!has_data(&file), "a loop has read a line");
        let (reader, mut writer) = std::io::pipe().unwrap();
        let reader = File::from(std::os::fd::OwnedFd::from(reader));
        assert!(!has_data(&reader));
        writer.write_all(b"x").unwrap();
        assert!(has_data(&reader));
        assert!(!has_data(&File::open("/dev/null").unwrap()));
    }
}
