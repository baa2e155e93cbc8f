//! Turns the bytes of a file into text. A file is UTF-8, or UTF-16 with a byte-order mark, as PowerShell writes it.

use encoding_rs::{Encoding, UTF_8, WINDOWS_1252};
use std::borrow::Cow;

/// A file with bytes that are invalid in its encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} is not {encoding}")]
pub struct InvalidText {
    /// The first line with such bytes, or with a replacement character of an earlier conversion.
    pub line: usize,
    /// The name of the encoding, such as `UTF-8`.
    pub encoding: &'static str,
}

/// The text of a file, without its byte-order mark.
///
/// # Errors
/// The file has another encoding, or is damaged.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, InvalidText> {
    let (text, encoding, has_errors) = UTF_8.decode(bytes);
    if has_errors {
        let valid = text.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default();
        return Err(InvalidText { line: 1 + valid.matches('\n').count(), encoding: encoding.name() });
    }
    Ok(text)
}

/// As [`decode`], with replacement characters for invalid bytes. Use it only to search a file that
/// another reader checks, and never pass its text on.
#[must_use]
pub fn searchable(bytes: &[u8]) -> Cow<'_, str> {
    UTF_8.decode(bytes).0
}

/// The text of a field of a CSV file, whose format allows Windows-1252 beside UTF-8, as spreadsheets
/// write it. A detector would misread short files.
#[must_use]
pub fn csv_field(bytes: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(bytes)
        .map_or_else(|_| WINDOWS_1252.decode_without_bom_handling(bytes).0, Cow::Borrowed)
}

/// The length of the byte-order mark of a stream that begins with `head`, for a parser that reads the
/// bytes itself. `None` if the mark is that of UTF-16.
#[must_use]
pub fn utf8_mark_len(head: &[u8]) -> Option<usize> {
    let (encoding, len) = Encoding::for_bom(head).unwrap_or((UTF_8, 0));
    (encoding == UTF_8).then_some(len)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_file_is_utf_8_or_has_a_mark() {
        for (bytes, expected) in [
            (&b""[..], ""),
            (b"a\xc3\xa4\r\n", "aä\r\n"),
            (b"\xef\xbb\xbfa\xc3\xa4", "aä"),
            (b"\xef\xbb\xbf", ""),
            (b"a\xef\xbb\xbf\xef\xbf\xbd", "a\u{feff}\u{fffd}"),
            (b"\xff\xfea\0\xe4\0\x3d\xd8\x00\xde", "aä\u{1f600}"),
            (b"\xfe\xff\0a\0\xe4", "aä"),
        ] {
            assert_eq!(decode(bytes).as_deref(), Ok(expected));
            assert_eq!(searchable(bytes), expected);
        }
    }

    #[test]
    fn text_file_with_invalid_bytes_names_its_line_and_encoding() {
        for (bytes, expected) in [
            (&b"a\n\xe4\nb"[..], "line 2 is not UTF-8"),
            (b"\xef\xbb\xbf\xe4", "line 1 is not UTF-8"),
            (b"a\n\n\xc3", "line 3 is not UTF-8"),
            (b"\xff\xfea\0\n\0b", "line 2 is not UTF-16LE"),
            (b"\xfe\xff\xd8\x3d\0a", "line 1 is not UTF-16BE"),
        ] {
            assert_eq!(decode(bytes).expect_err(expected).to_string(), expected);
        }
        assert_eq!(searchable(b"# \xe4\nnumpy"), "# \u{fffd}\nnumpy");
    }

    #[test]
    fn csv_field_is_utf_8_or_windows_1252() {
        for (bytes, expected) in [
            (&b"M\xc3\xbcller"[..], "Müller"),
            (b"M\xfcller", "Müller"),
            (b"\xa35 \xb5m", "£5 µm"),
            (b"\xff\xfe", "ÿþ"),
        ] {
            assert_eq!(csv_field(bytes), expected);
        }
        let beyond_latin_1: Vec<u8> = (0x80..=0x9f).collect();
        assert_eq!(csv_field(&beyond_latin_1), "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ");
    }

    #[test]
    fn mark_of_a_stream_is_skipped_only_for_utf_8() {
        let heads = [&b""[..], b"a,b", b"\xef\xbb\xbfa", b"\xff\xfea\0", b"\xfe\xff\0a"];
        assert_eq!(heads.map(utf8_mark_len), [Some(0), Some(0), Some(3), None, None]);
    }
}
