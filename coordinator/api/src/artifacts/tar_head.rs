//! Writes the headers of a tar archive: ustar, with pax extensions for long names, large files and
//! exact times. [`super::tar`] reads archives. The caller sends the contents.

use muster_model::artifacts::tree::names::on_disk;
use tar::{Builder, EntryType, Header};

/// Size of a header, and of the blocks to which contents are padded, in bytes.
const BLOCK: usize = 512;
/// Length of the names that fit into a header, in bytes.
const NAME_MAX: usize = 100;
/// Largest number in the eleven octal digits of a header: 8 GiB - 1.
const OCTAL_MAX: u64 = (1 << 33) - 1;
/// The end of an archive.
pub const END: [u8; 2 * BLOCK] = [0; 2 * BLOCK];

/// A file, directory or link of an archive.
#[derive(Debug, Clone, Copy)]
pub struct Head<'a> {
    /// Path relative to the top of the archive.
    pub path: &'a str,
    /// Permission bits.
    pub mode: u32,
    /// Size of a file in bytes. 0 for directories and links.
    pub size: u64,
    /// Seconds and nanoseconds since 1970.
    pub modified: (i64, u32),
    pub kind: HeadKind<'a>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeadKind<'a> {
    File,
    Dir,
    Symlink { to: &'a str },
}

impl Head<'_> {
    /// The bytes before the content.
    #[must_use]
    pub fn bytes(&self) -> Vec<u8> {
        let (kind, link) = match self.kind {
            HeadKind::File => (EntryType::Regular, ""),
            HeadKind::Dir => (EntryType::Directory, ""),
            HeadKind::Symlink { to } => (EntryType::Symlink, to),
        };
        let slash = if self.kind == HeadKind::Dir { "/" } else { "" };
        let (path, link) = (on_disk(&format!("{}{slash}", self.path)), on_disk(link));
        let (path, link) = (path.as_os_str().as_encoded_bytes(), link.as_os_str().as_encoded_bytes());
        // 1. Values that do not fit are in an extension before the header.
        let (seconds, nanoseconds) = self.modified;
        let whole_seconds = seconds.clamp(0, OCTAL_MAX.cast_signed());
        let size = (self.size > OCTAL_MAX).then(|| self.size.to_string());
        let exact_time = (nanoseconds > 0 || whole_seconds != seconds).then(|| time(seconds, nanoseconds));
        let is_extended = |name: &&[u8]| name.len() > NAME_MAX || !name.is_ascii();
        let extensions = [
            ("path", Some(path).filter(is_extended)),
            ("linkpath", Some(link).filter(is_extended)),
            ("size", size.as_deref().map(str::as_bytes)),
            ("mtime", exact_time.as_deref().map(str::as_bytes)),
        ];
        let mut bytes = extension(extensions.into_iter().filter_map(|(key, value)| Some((key, value?))));
        // 2. The header itself.
        let mut header = Header::new_ustar();
        header.as_old_mut().linkname = name_field(link);
        header.set_entry_type(kind);
        header.set_size(self.size.min(OCTAL_MAX));
        header.set_mtime(whole_seconds.cast_unsigned());
        bytes.extend(completed(header, path, self.mode).as_bytes());
        bytes
    }

    /// Number of zeros after the content.
    #[must_use]
    pub fn padding(&self) -> usize {
        let rest = (self.size % BLOCK as u64) as usize;
        if rest == 0 { 0 } else { BLOCK - rest }
    }
}

/// The blocks of a pax extension. Empty without records.
fn extension<'a>(records: impl Iterator<Item = (&'a str, &'a [u8])>) -> Vec<u8> {
    let mut archive = Builder::new(Vec::new());
    archive.append_pax_extensions(records).expect("writing to memory succeeds");
    let mut blocks = std::mem::take(archive.get_mut());
    // The library gives it no name, and `busybox tar` cannot read such an archive.
    if let Some(first) = blocks.first_chunk_mut::<BLOCK>() {
        *first = *completed(Header::from_byte_slice(first).clone(), b"pax", 0o644).as_bytes();
    }
    blocks
}

fn completed(mut header: Header, path: &[u8], mode: u32) -> Header {
    // `set_path` would refuse a long name.
    header.as_old_mut().name = name_field(path);
    header.set_mode(mode);
    // A user who extracts the files owns them.
    header.set_uid(0);
    header.set_gid(0);
    header.set_cksum();
    header
}

/// As much of a name as a header holds.
fn name_field(name: &[u8]) -> [u8; NAME_MAX] {
    std::array::from_fn(|at| name.get(at).copied().unwrap_or(0))
}

/// Seconds with decimals. Those of a time before 1970 count backwards.
fn time(seconds: i64, nanoseconds: u32) -> String {
    if seconds < 0 && nanoseconds > 0 {
        let (seconds, rest) = (-(seconds + 1), 1_000_000_000 - nanoseconds);
        return format!("-{seconds}.{rest:09}");
    }
    format!("{seconds}.{nanoseconds:09}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::artifacts::tar::{Kind, Member, Tar};

    #[test]
    fn tar_heads_are_read_as_they_were_written() {
        let long = format!("{}ü", "d/".repeat(80));
        let head = |path, mode, size, modified, kind| Head { path, mode, size, modified, kind };
        let heads = [
            head("d", 0o755, 0, (1_700_000_000, 0), HeadKind::Dir),
            head("d/a", 0o640, 5, (1_700_000_000, 500), HeadKind::File),
            head(&long, 0o644, 512, (-2, 750_000_000), HeadKind::File),
            head("l", 0o777, 0, (0, 0), HeadKind::Symlink { to: &long }),
        ];
        let mut bytes = Vec::new();
        for head in &heads {
            bytes.extend(head.bytes());
            bytes.extend(vec![b'x'; head.size as usize + head.padding()]);
        }
        bytes.extend(END);
        let mut tar = Tar::new(&bytes[..]);
        let mut members = Vec::new();
        while let Some(member) = tar.next_member().expect("a header") {
            members.push(member);
        }
        let expected = heads.map(|head| Member {
            path: format!("{}{}", head.path, if head.kind == HeadKind::Dir { "/" } else { "" }),
            mode: head.mode,
            modified: head.modified,
            kind: match head.kind {
                HeadKind::File => Kind::File,
                HeadKind::Dir => Kind::Dir,
                HeadKind::Symlink { to } => Kind::Symlink { to: to.to_owned() },
            },
        });
        assert_eq!(members, expected);
    }

    #[test]
    fn tar_head_has_the_size_of_a_large_file() {
        let head = Head { path: "a", mode: 0o644, size: 9 << 30, modified: (0, 0), kind: HeadKind::File };
        let bytes = head.bytes();
        assert_eq!((bytes.len(), head.padding()), (3 * BLOCK, 0));
        assert!(bytes.starts_with(b"pax\0"), "an extension has a name");
        assert!(bytes[BLOCK..].starts_with(b"19 size=9663676416\n"));
    }

    #[test]
    fn tar_head_has_the_bytes_of_a_name() {
        let head = Head { path: "a\u{FDD0}FF", mode: 0o644, size: 0, modified: (0, 0), kind: HeadKind::File };
        assert!(head.bytes()[BLOCK..].starts_with(b"11 path=a\xff\n"));
    }
}
