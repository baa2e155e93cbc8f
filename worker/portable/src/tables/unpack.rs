//! Opens a text file that may be compressed. The text is a stream, and never reaches the disk.

use bzip2::bufread::MultiBzDecoder;
use flate2::read::{DeflateDecoder, MultiGzDecoder};
use muster_model::values::text_file;
use rawzip::{CompressionMethod, ZipArchive};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

/// A text may have `TEXT_BYTES`, or `RATIO_MAX` times the size of its file. No file of gzip exceeds 1,032.
const TEXT_BYTES: u64 = 1 << 30;
const RATIO_MAX: u64 = 2_000;
/// Memory for xz, of which `xz -9` needs half. The decoder of zstd has the same limit by default.
const WINDOW_KIB: u32 = 128 << 10;

/// The path without `.bz2`, `.xz`, `.zip` or `.zst`, if it has such an end.
pub fn unpacked_name(path: &Path) -> Option<PathBuf> {
    let last = path.extension()?.to_str()?.to_ascii_lowercase();
    matches!(last.as_str(), "bz2" | "xz" | "zip" | "zst" | "zstd").then(|| path.with_extension(""))
}

/// The extension in lower case, without that of a compression.
pub fn extension(path: &Path) -> String {
    let path = unpacked_name(path).unwrap_or_else(|| path.to_owned());
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    name.trim_end_matches(".gz").rsplit_once('.').map_or("", |(_, extension)| extension).to_owned()
}

/// Opens a file behind its byte-order mark. Its first bytes show the compression.
pub fn open(path: &Path) -> io::Result<Box<dyn BufRead>> {
    let mut file = BufReader::new(File::open(path)?);
    let limit = file.get_ref().metadata()?.len().saturating_mul(RATIO_MAX).max(TEXT_BYTES);
    let magic: Vec<u8> = file.fill_buf()?.iter().copied().take(6).collect();
    let text: Box<dyn Read> = match magic[..] {
        [0x1f, 0x8b, ..] => Box::new(MultiGzDecoder::new(file)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => {
            Box::new(zstd::stream::read::Decoder::with_buffer(file)?)
        }
        [0xfd, b'7', b'z', b'X', b'Z', 0] => {
            Box::new(lzma_rust2::XzReader::new_mem_limit(file, true, WINDOW_KIB))
        }
        [b'B', b'Z', b'h', _, 0x31, 0x41] | [b'B', b'Z', b'h', _, 0x17, 0x72] => {
            Box::new(MultiBzDecoder::new(file))
        }
        [b'P', b'K', 3, 4, ..] => unzipped(path)?,
        _ => Box::new(file),
    };
    let mut text = BufReader::new(Checked(text.take(limit), |text: &io::Take<Box<dyn Read>>| {
        (text.limit() == 0).then(|| format!("it unpacks to over {RATIO_MAX} times its size; use gzip"))
    }));
    let Some(mark) = text_file::utf8_mark_len(text.fill_buf()?) else {
        return Err(io::Error::other("the text is UTF-16; save it as UTF-8"));
    };
    text.consume(mark);
    Ok(Box::new(text))
}

/// A reader whose end is an error if the function finds a fault.
struct Checked<R, F>(R, F);

impl<R: Read, F: Fn(&R) -> Option<String>> Read for Checked<R, F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer)? {
            0 if !buffer.is_empty() => (self.1)(&self.0).map_or(Ok(0), |why| Err(io::Error::other(why))),
            count => Ok(count),
        }
    }
}

/// The only file of a ZIP archive.
fn unzipped(path: &Path) -> io::Result<Box<dyn Read>> {
    let mut buffer = vec![0; rawzip::RECOMMENDED_BUFFER_SIZE];
    let archive = ZipArchive::from_file(File::open(path)?, &mut buffer).map_err(io::Error::other)?;
    let (mut entries, mut found) = (archive.entries(&mut buffer), Vec::new());
    while found.len() < 2
        && let Some(entry) = entries.next_entry().map_err(io::Error::other)?
    {
        if !entry.is_dir() && !entry.file_path().as_bytes().starts_with(b"__MACOSX/") {
            found.push((entry.wayfinder(), entry.compression_method(), entry.crc32()));
        }
    }
    let [(place, method, sum)] = found[..] else {
        return Err(io::Error::other(
            "a ZIP archive must have one file; unpack it, or save a workbook as CSV",
        ));
    };
    let (start, end) = archive.get_entry(place).map_err(io::Error::other)?.compressed_data_range();
    let mut file = File::open(path)?;
    file.seek(SeekFrom::Start(start))?;
    let mut text: Box<dyn Read> = Box::new(file.take(end.saturating_sub(start)));
    if method == CompressionMethod::DEFLATE {
        text = Box::new(DeflateDecoder::new(text));
    } else if method != CompressionMethod::STORE {
        return Err(io::Error::other("the ZIP archive does not use Deflate; unpack it"));
    }
    Ok(Box::new(Checked(flate2::CrcReader::new(text), move |text: &flate2::CrcReader<Box<dyn Read>>| {
        (text.crc().sum() != sum).then(|| "the ZIP archive is damaged or encrypted".to_owned())
    })))
}
