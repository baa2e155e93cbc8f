//! Many small files, stored as a worker stores an output, compared with `tar` and one sync.

use super::{median, settle};
use crate::report::{Recorder, say};
use anyhow::{Context, Result, ensure};
use muster_blobs::{Packing, Store, pack, upload};
use std::path::Path;
use std::process::Command;
use std::time::Instant;

const FILE_BYTES: usize = 4 << 10;
const FILES_PER_FOLDER: u32 = 100;

/// Creates `count` files in the new directory `dir`, and stores them `runs` times.
pub async fn measure(dir: &Path, count: u32, runs: u32, record: &mut Recorder) -> Result<()> {
    let from = dir.join("from");
    let mut bytes = vec![0_u8; FILE_BYTES];
    for number in 0..count {
        let folder = from.join((number / FILES_PER_FOLDER).to_string());
        std::fs::create_dir_all(&folder)?;
        rand::fill(&mut bytes[..]);
        std::fs::write(folder.join(number.to_string()), &bytes)?;
    }
    let mut all = Vec::new();
    for round in 1..=runs {
        // A new store, because it skips files that it has.
        let to = dir.join(round.to_string());
        let store = Store::open(&format!("file://{}", to.display()))?.with_packing(Packing::Packs);
        let (mut own, mut plain) = (0.0, 0.0);
        for ours in [round % 2 == 1, round % 2 != 1] {
            settle();
            let start = Instant::now();
            if ours {
                upload(&pack(&from)?, &store).await?;
                own = start.elapsed().as_secs_f64();
            } else {
                tar(&from, &to.with_extension("tar"))?;
                plain = start.elapsed().as_secs_f64();
            }
        }
        say(&format!("small files, run {round}: {own:.2} s, tar {plain:.2} s"));
        all.push((own, plain));
    }
    record.figure("small_files_time", median(all.iter().map(|times| times.0)), "s");
    record.figure("tar_time", median(all.iter().map(|times| times.1)), "s");
    record.figure("small_files_time_ratio", median(all.iter().map(|times| times.0 / times.1)), "ratio");
    record
        .note(format!("small files: {count} of 4 KiB, read, hashed, packed and synced; tar: with one fsync"));
    Ok(())
}

fn tar(from: &Path, to: &Path) -> Result<()> {
    let status = Command::new("tar").arg("-cf").arg(to).arg("-C").arg(from).arg(".").status();
    let status = status.context("cannot run tar")?;
    ensure!(status.success(), "tar ended with {status}");
    Ok(std::fs::File::open(to)?.sync_all()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn small_file_benchmark_stores_every_file_in_packs_in_each_run() {
        let dir = tempfile::tempdir().expect("dir");
        measure(dir.path(), 150, 2, &mut Recorder::new()).await.expect("measured");
        let store = Store::open(&format!("file://{}/2", dir.path().display())).expect("store");
        let objects = store.list("blobs").await.expect("list");
        assert!(objects.len() < 15, "{objects:?}");
        assert!(objects.iter().map(|(_, size)| size).sum::<u64>() > 150 * FILE_BYTES as u64);
    }
}
