//! Reads tar archives: ustar, and the extensions of GNU and POSIX (pax) for long names, large files
//! and times. Nothing is written to a disk.
//!
//! The crate `tar` (0.4.47) is not used. It reads extensions into memory without a limit, and the
//! archives come from clients. Its raw entries have no such problem, but ignore the size in a pax
//! extension: the content of a file of 8 GiB or more would be read as headers. Its parser of pax
//! records splits them at line breaks, which paths and attributes can contain.

use std::io::{self, Read};

/// Size of a header, and of the blocks to which contents are padded, in bytes.
const BLOCK: usize = 512;
/// Maximum size of an extension in bytes. Archives of macOS contain attributes of files in them.
const EXTENSION_MAX: u64 = 1 << 20;
/// Maximum number of bytes after the end of an archive that are read. Programs add blocks of zeros, usually
/// less than 10 KiB.
const END_MAX: u64 = 16 << 20;

/// Why an archive cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum TarError {
    #[error("cannot read the archive: {0}")]
    Io(#[source] io::Error),
    #[error("the archive ends early")]
    Early,
    #[error("this is no tar archive: a header has the wrong checksum")]
    Checksum,
    #[error("the archive has an invalid {0}")]
    Field(&'static str),
    #[error("an extension of the archive has {0} bytes; the maximum is {EXTENSION_MAX}")]
    Extension(u64),
    #[error("the name {0:?} is not UTF-8")]
    Name(String),
}

impl From<io::Error> for TarError {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof { Self::Early } else { Self::Io(error) }
    }
}

/// Type of a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Kind {
    Dir,
    /// A file, whose content [`Tar::content`] returns.
    File,
    Symlink {
        to: String,
    },
    /// Another name of the member at the path `to`.
    Hardlink {
        to: String,
    },
    /// A device, a named pipe, or a sparse file.
    Other,
}

/// A file, directory or link of an archive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// The path as in the archive.
    pub path: String,
    /// Permission bits, at most 0o777.
    pub mode: u32,
    /// Seconds and nanoseconds since 1970.
    pub modified: (i64, u32),
    pub kind: Kind,
}

/// An archive that is read from the beginning to the end.
#[derive(Debug)]
pub struct Tar<R> {
    input: R,
    /// Unread bytes of the current member.
    content: u64,
    /// Bytes after the content up to the next block.
    padding: u64,
}

/// Values of extensions, which replace those of the header.
#[derive(Debug, Default)]
struct Extended {
    path: Option<Vec<u8>>,
    link: Option<Vec<u8>>,
    size: Option<u64>,
    modified: Option<(i64, u32)>,
    is_sparse: bool,
}

impl<R: Read> Tar<R> {
    pub fn new(input: R) -> Self {
        Self { input, content: 0, padding: 0 }
    }

    /// The next member. `None` at the end of the archive. Skips the rest of the current one.
    ///
    /// # Errors
    /// The archive is invalid, ends early or cannot be read.
    pub fn next_member(&mut self) -> Result<Option<Member>, TarError> {
        let mut extended = Extended::default();
        loop {
            self.skip()?;
            let mut header = [0; BLOCK];
            self.input.read_exact(&mut header)?;
            // A block of zeros ends the archive. Without one, it may be incomplete.
            if header.iter().all(|byte| *byte == 0) {
                return Ok(None);
            }
            check(&header)?;
            let size = number(&header[124..136]).ok_or(TarError::Field("size"))?;
            match header[156] {
                b'x' => extended.read_pax(&self.extension(size)?)?,
                b'L' => extended.path = Some(text(&self.extension(size)?).to_vec()),
                b'K' => extended.link = Some(text(&self.extension(size)?).to_vec()),
                // Comments and settings for all members.
                b'g' => drop(self.extension(size)?),
                kind => return self.member(&header, kind, size, extended).map(Some),
            }
        }
    }

    /// Reads the content of the current member. Returns fewer bytes than the buffer has only at its
    /// end.
    ///
    /// # Errors
    /// The archive ends early or cannot be read.
    pub fn content(&mut self, buffer: &mut [u8]) -> Result<usize, TarError> {
        let length = usize::try_from(self.content).unwrap_or(usize::MAX).min(buffer.len());
        self.input.read_exact(&mut buffer[..length])?;
        self.content -= length as u64;
        Ok(length)
    }

    /// Reads what follows the archive, such as the checksum of its compression.
    ///
    /// # Errors
    /// It cannot be read.
    pub fn finish(self) -> Result<(), TarError> {
        io::copy(&mut self.input.take(END_MAX), &mut io::sink())?;
        Ok(())
    }

    fn member(
        &mut self,
        header: &[u8; BLOCK],
        kind: u8,
        size: u64,
        extended: Extended,
    ) -> Result<Member, TarError> {
        let path = extended.path.unwrap_or_else(|| path(header));
        let link = || utf8(extended.link.unwrap_or_else(|| text(&header[157..257]).to_vec()));
        // Old archives mark a directory only by the end of its name.
        let is_dir = kind == b'5' || (matches!(kind, 0 | b'0') && path.ends_with(b"/"));
        let kind = match kind {
            _ if is_dir => Kind::Dir,
            _ if extended.is_sparse => Kind::Other,
            0 | b'0' | b'7' => Kind::File,
            b'1' => Kind::Hardlink { to: link()? },
            b'2' => Kind::Symlink { to: link()? },
            _ => Kind::Other,
        };
        // The size of a link is that of its target, which is not in the archive.
        let has_content = !matches!(kind, Kind::Hardlink { .. } | Kind::Symlink { .. } | Kind::Dir);
        self.open(if has_content { extended.size.unwrap_or(size) } else { 0 });
        let seconds = number(&header[136..148]).and_then(|seconds| i64::try_from(seconds).ok());
        Ok(Member {
            path: utf8(path)?,
            mode: number(&header[100..108]).ok_or(TarError::Field("mode"))? as u32 & 0o777,
            modified: extended.modified.unwrap_or((seconds.unwrap_or_default(), 0)),
            kind,
        })
    }

    fn open(&mut self, size: u64) {
        self.content = size;
        self.padding = (BLOCK as u64 - size % BLOCK as u64) % BLOCK as u64;
    }

    fn skip(&mut self) -> Result<(), TarError> {
        for rest in [self.content, self.padding] {
            if io::copy(&mut self.input.by_ref().take(rest), &mut io::sink())? < rest {
                return Err(TarError::Early);
            }
        }
        (self.content, self.padding) = (0, 0);
        Ok(())
    }

    fn extension(&mut self, size: u64) -> Result<Vec<u8>, TarError> {
        if size > EXTENSION_MAX {
            return Err(TarError::Extension(size));
        }
        self.open(size);
        let mut bytes = vec![0; size as usize];
        self.content(&mut bytes)?;
        Ok(bytes)
    }
}

impl Extended {
    /// Reads records of the form `LENGTH KEY=VALUE\n`. The length includes itself.
    fn read_pax(&mut self, mut bytes: &[u8]) -> Result<(), TarError> {
        let bad = || TarError::Field("extension");
        while !bytes.is_empty() {
            let space = bytes.iter().position(|byte| *byte == b' ').ok_or_else(bad)?;
            let length = std::str::from_utf8(&bytes[..space]).ok().and_then(|text| text.parse().ok());
            let length: usize = length.ok_or_else(bad)?;
            let record = bytes.get(space + 1..length).and_then(|record| record.strip_suffix(b"\n"));
            let record = record.ok_or_else(bad)?;
            let equals = record.iter().position(|byte| *byte == b'=').ok_or_else(bad)?;
            let (key, value) = (&record[..equals], &record[equals + 1..]);
            match key {
                b"path" => self.path = Some(value.to_vec()),
                b"linkpath" => self.link = Some(value.to_vec()),
                b"size" => {
                    let size = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
                    self.size = Some(size.ok_or_else(bad)?);
                }
                b"mtime" => self.modified = Some(time(value).ok_or_else(bad)?),
                _ => self.is_sparse |= key.starts_with(b"GNU.sparse."),
            }
            bytes = &bytes[length..];
        }
        Ok(())
    }
}

/// Compares the checksum of a header, which counts its own field as spaces.
fn check(header: &[u8; BLOCK]) -> Result<(), TarError> {
    let sum = |range: &[u8]| range.iter().map(|byte| u64::from(*byte)).sum::<u64>();
    let expected = sum(&header[..148]) + 8 * u64::from(b' ') + sum(&header[156..]);
    if number(&header[148..156]) == Some(expected) { Ok(()) } else { Err(TarError::Checksum) }
}

/// A number in octal digits, or in binary if it has more than fit.
fn number(field: &[u8]) -> Option<u64> {
    let (first, rest) = field.split_first()?;
    if *first == 0x80 {
        let (high, low) = rest.split_at(rest.len().checked_sub(8)?);
        return high
            .iter()
            .all(|byte| *byte == 0)
            .then(|| u64::from_be_bytes(low.try_into().unwrap_or_default()));
    }
    let digits = std::str::from_utf8(field).ok()?.trim_matches([' ', '\0']);
    if digits.is_empty() { Some(0) } else { u64::from_str_radix(digits, 8).ok() }
}

/// The bytes before the first zero.
fn text(field: &[u8]) -> &[u8] {
    field.split(|byte| *byte == 0).next().unwrap_or_default()
}

fn path(header: &[u8; BLOCK]) -> Vec<u8> {
    let (name, prefix) = (text(&header[..100]), text(&header[345..500]));
    // GNU archives have other fields at the place of the prefix.
    if &header[257..263] == b"ustar\0" && !prefix.is_empty() {
        return [prefix, b"/", name].concat();
    }
    name.to_vec()
}

fn utf8(bytes: Vec<u8>) -> Result<String, TarError> {
    String::from_utf8(bytes)
        .map_err(|error| TarError::Name(String::from_utf8_lossy(error.as_bytes()).into_owned()))
}

/// Seconds with up to nine decimals, as in `1700000000.25`.
fn time(text: &[u8]) -> Option<(i64, u32)> {
    let text = std::str::from_utf8(text).ok()?;
    let (seconds, decimals) = text.split_once('.').unwrap_or((text, ""));
    let decimals: String = decimals.chars().chain(std::iter::repeat('0')).take(9).collect();
    let (whole, nanoseconds): (i64, u32) = (seconds.parse().ok()?, decimals.parse().ok()?);
    // The decimals of a time before 1970 count backwards.
    match (seconds.starts_with('-'), nanoseconds) {
        (true, 1..) => Some((whole.checked_sub(1)?, 1_000_000_000 - nanoseconds)),
        _ => Some((whole, nanoseconds)),
    }
}

/// An archive for tests, with the given type, path, link and content of each member.
#[cfg(test)]
pub(crate) fn archive(members: &[(u8, &str, &str, &[u8])]) -> Vec<u8> {
    let mut archive = Vec::new();
    for (kind, path, link, content) in members {
        let mut header = [0; BLOCK];
        header[..path.len()].copy_from_slice(path.as_bytes());
        header[100..107].copy_from_slice(b"0000755");
        header[124..135].copy_from_slice(format!("{:011o}", content.len()).as_bytes());
        header[136..147].copy_from_slice(format!("{:011o}", 1_700_000_000).as_bytes());
        header[156] = *kind;
        header[157..157 + link.len()].copy_from_slice(link.as_bytes());
        header[257..263].copy_from_slice(b"ustar\0");
        header[148..156].fill(b' ');
        let sum: u64 = header.iter().map(|byte| u64::from(*byte)).sum();
        header[148..154].copy_from_slice(format!("{sum:06o}").as_bytes());
        archive.extend(header);
        archive.extend(*content);
        archive.resize(archive.len().next_multiple_of(BLOCK), 0);
    }
    archive.resize(archive.len() + 2 * BLOCK, 0);
    archive
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(bytes: &[u8]) -> Result<Vec<(Member, Vec<u8>)>, TarError> {
        let mut tar = Tar::new(bytes);
        let mut members = Vec::new();
        while let Some(member) = tar.next_member()? {
            let mut content = vec![0; 64];
            let length = tar.content(&mut content)?;
            content.truncate(length);
            members.push((member, content));
        }
        Ok(members)
    }

    #[test]
    fn tar_members_have_the_names_and_times_of_their_extensions() {
        let long = "d/".repeat(80) + "f";
        let pax = format!("{} path={long}\n", long.len() + 10);
        let records = [pax.as_bytes(), b"22 mtime=1700000000.5\n" as &[u8]].concat();
        // The length of a record includes its own digits.
        assert_eq!(pax.len(), long.len() + 10);
        let bytes = archive(&[
            (b'5', "d/", "", b""),
            (b'0', "d/a", "", b"hello"),
            (b'x', "ignored", "", &records),
            (b'0', "short", "", b"x"),
            (b'L', "././@LongLink", "", format!("{long}\0").as_bytes()),
            (b'2', "short", "a", b""),
            (b'1', "again", "d/a", b""),
            (b'6', "pipe", "", b""),
        ]);
        let member = |path: &str, nanoseconds, kind| Member {
            path: path.to_owned(),
            mode: 0o755,
            modified: (1_700_000_000, nanoseconds),
            kind,
        };
        let expected = [
            (member("d/", 0, Kind::Dir), ""),
            (member("d/a", 0, Kind::File), "hello"),
            (member(&long, 500_000_000, Kind::File), "x"),
            (member(&long, 0, Kind::Symlink { to: "a".into() }), ""),
            (member("again", 0, Kind::Hardlink { to: "d/a".into() }), ""),
            (member("pipe", 0, Kind::Other), ""),
        ]
        .map(|(member, content)| (member, content.as_bytes().to_vec()));
        assert_eq!(members(&bytes).expect("an archive"), expected);
    }

    #[test]
    fn tar_that_is_incomplete_or_no_archive_is_an_error() {
        let bytes = archive(&[(b'0', "a", "", b"hello")]);
        for length in [0, 100, BLOCK, BLOCK + 3, 2 * BLOCK] {
            assert!(matches!(members(&bytes[..length]), Err(TarError::Early)), "{length}");
        }
        assert!(matches!(members(&[b'x'; 2 * BLOCK]), Err(TarError::Checksum)));
        let name = vec![b'a'; EXTENSION_MAX as usize + 1];
        let large = archive(&[(b'L', "x", "", name.as_slice())]);
        assert!(matches!(members(&large), Err(TarError::Extension(_))));
    }

    #[test]
    fn tar_numbers_and_times_have_several_forms() {
        assert_eq!(number(b"0000644\0"), Some(0o644));
        assert_eq!(number(b"   755 \0"), Some(0o755));
        assert_eq!(number(b"\x80\0\0\0\0\0\0\x02\0\0\0\0"), Some(2 << 32));
        assert_eq!(number(b"9"), None);
        assert_eq!(time(b"12"), Some((12, 0)));
        assert_eq!(time(b"12.000000001"), Some((12, 1)));
        assert_eq!(time(b"-1.25"), Some((-2, 750_000_000)));
        assert_eq!(time(b"x"), None);
    }

    /// The same archive with correct checksums, so that damaged headers are read too.
    fn with_checksums(bytes: &[u8]) -> Vec<u8> {
        let mut bytes = bytes.to_vec();
        for header in bytes.as_chunks_mut::<BLOCK>().0.iter_mut().filter(|block| block[257..262] == *b"ustar")
        {
            header[148..156].fill(b' ');
            let sum: u64 = header.iter().map(|byte| u64::from(*byte)).sum();
            header[148..154].copy_from_slice(format!("{sum:06o}").as_bytes());
        }
        bytes
    }

    #[test]
    fn fuzz_tar() {
        let read = |bytes: &[u8]| muster_fuzz::result(members(bytes));
        let words =
            ["18 path=a/../../b\n", "20 size=99999999999\n", "././@LongLink", "\0", "7777777", "\u{80}"];
        let target = muster_fuzz::Fuzz::new("tar").words(&words);
        target.run(|bytes| format!("{} {}", read(bytes), read(&with_checksums(bytes))));
    }
}
