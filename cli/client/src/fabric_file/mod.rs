//! Reads the tree of the fabric from Slurm's `topology.conf` or from the output of `ibnetdiscover`. The content
//! tells the format. Out of scope: matching hosts to workers, which the members do.

#[cfg(test)]
mod fabric_file_test;
mod infiniband;
mod slurm;
mod statements;
mod switches;

use crate::failure::Failure;
use muster_model::fabric::FabricTree;
use std::io::{self, Read};
use std::path::Path;

/// `ibnetdiscover` writes about 400 bytes for an adapter, so this suffices for 100,000 hosts with 8 each.
const FILE_BYTES_MAX: u64 = 512 << 20;
/// So many bytes tell whether a file is text.
const HEAD_BYTES: u64 = 64 << 10;
const GZIP_MARK: [u8; 2] = [0x1f, 0x8b];
/// A fault in a generated file repeats on thousands of lines.
const WARNINGS_MAX: usize = 10;
/// Maximum number of characters of a value in a message.
const QUOTED_MAX: usize = 120;
const CODE: &str = "INVALID_TOPOLOGY";

/// What a file describes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FabricFile {
    pub tree: FabricTree,
    /// Where the tree is an interpretation of the file.
    pub warnings: Vec<String>,
}

/// Reads a file, which may be compressed with gzip. `-` is stdin.
///
/// # Errors
/// The file is unreadable, or describes no tree.
pub fn read(path: &Path) -> Result<FabricFile, Failure> {
    let bytes = content(path).map_err(|error| Failure::io("read", path, &error))?;
    parse(&bytes)
        .map_err(|failure| Failure { message: format!("{}: {}", path.display(), failure.message), ..failure })
}

fn content(path: &Path) -> io::Result<Vec<u8>> {
    let bytes = if path == Path::new("-") {
        bounded(io::stdin())?
    } else {
        let file = std::fs::File::open(path)?;
        check_size(file.metadata()?.len())?;
        bounded(file)?
    };
    if bytes.starts_with(&GZIP_MARK) {
        return bounded(flate2::read::MultiGzDecoder::new(bytes.as_slice()));
    }
    Ok(bytes)
}

/// All bytes, or only the first ones if [`parse`] will refuse these.
fn bounded(mut source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    source.by_ref().take(HEAD_BYTES).read_to_end(&mut bytes)?;
    if bytes.starts_with(&GZIP_MARK) || !bytes.contains(&0) {
        source.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    }
    check_size(bytes.len() as u64)?;
    Ok(bytes)
}

fn check_size(bytes: u64) -> io::Result<()> {
    if bytes > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {} MiB", FILE_BYTES_MAX >> 20)));
    }
    Ok(())
}

fn parse(bytes: &[u8]) -> Result<FabricFile, Failure> {
    if bytes.contains(&0) {
        return Err(Failure::new(CODE, "the file is UTF-16 or no text").hint("save the file as UTF-8"));
    }
    // Comments can have any encoding, and names are checked later. Joined files have several byte-order marks.
    let text = String::from_utf8_lossy(bytes).replace(['\u{feff}', '\u{1a}'], "");
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut warnings = Vec::new();
    let mut has_blocks = false;
    let hosts = if infiniband::is_output(&text) {
        infiniband::hosts(&text, &mut warnings)?
    } else {
        let file = statements::Statements::read(&text)?;
        has_blocks = !file.blocks.is_empty();
        slurm::hosts(file, &mut warnings)?
    };
    let tree = FabricTree::from_hosts(hosts).map_err(|fault| {
        Failure::new(CODE, fault.to_string()).hint("check that the file names the hosts of this cluster")
    })?;
    if warnings.len() > WARNINGS_MAX {
        let more = warnings.len() - WARNINGS_MAX;
        warnings.truncate(WARNINGS_MAX);
        warnings.push(format!("further warnings: {more}"));
    }
    Ok(FabricFile { tree: tree.with_blocks(has_blocks), warnings })
}

fn at_line(line: usize, message: impl std::fmt::Display) -> Failure {
    Failure::new(CODE, format!("line {line}: {message}"))
}

/// A value for a message, with invisible characters as escapes.
fn quoted(text: &str) -> String {
    let start: String = text.chars().take(QUOTED_MAX).collect();
    format!("{start:?}{}", if start.len() < text.len() { "..." } else { "" })
}
