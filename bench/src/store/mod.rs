//! `muster bench store`: transfer of files to the store and back, compared with the simplest alternative:
//! `cp` and `tar` for a directory, a multipart client without digests of files for a cloud. Both transfer
//! the same bytes in the same run, in alternating order.

mod large;
mod s3s;
mod small;

use crate::env::Env;
use crate::report::Recorder;
use anyhow::{Context, Result};
use muster_model::values::size::Size;
use muster_store::Store;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster bench store --size 2GiB\n  muster bench store --url 's3://bucket/prefix?endpoint=http://127.0.0.1:9000' --files 4"
)]
pub struct StoreArgs {
    /// URL of the store, with its settings in the query. Default: a directory in --dir, and S3 if s3s-fs is
    /// installed.
    #[arg(long, value_name = "URL")]
    url: Option<String>,
    /// Total size of all large files.
    #[arg(long, value_name = "SIZE", default_value = "2GiB")]
    size: Size,
    /// Number of large files; Muster transfers them concurrently.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    files: u32,
    /// Number of files of 4 KiB in an output; not measured with --url.
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    small_files: u32,
    /// Repetitions; the results are medians.
    // Even, so that each side is the first equally often.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..=100))]
    runs: u32,
}

pub async fn run(args: StoreArgs, env: &Env<'_>, record: &mut Recorder) -> Result<()> {
    let top = tempfile::tempdir_in(&env.dir).with_context(|| format!("cannot use {}", env.dir.display()))?;
    let dir = top.path();
    let own = format!("file://{}", dir.join("store").display());
    let store = Store::open(args.url.as_deref().unwrap_or(&own))?;
    store.check().await?;
    if args.url.is_none() {
        small::measure(&dir.join("small"), args.small_files, args.runs, record).await?;
    }
    let mut bench = large::Bench::new(store, dir, args.size.bytes() / u64::from(args.files), args.files)?;
    bench.measure("", args.runs, record).await?;
    if args.url.is_none() {
        match s3s::start(&dir.join("s3")).await? {
            Some((_server, store)) => {
                bench.store = store;
                bench.measure("s3_", args.runs, record).await?;
            }
            None => record
                .note("S3 is not measured: s3s-fs is not in PATH (cargo install s3s-fs --features binary)"),
        }
    }
    let StoreArgs { files, size, runs, .. } = args;
    record.note(format!("{files} large files of {size} in total, medians of {runs} runs"));
    Ok(())
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    f64::midpoint(values[(values.len() - 1) / 2], values[values.len() / 2])
}

/// Flushes pending writes to disk, so that they do not slow down the next measurement.
fn settle() {
    nix::unistd::sync();
}
