//! Text of users and programs on a terminal. Control characters could move the cursor, hide text or
//! change the window title.

/// The text on one line, with control characters as escapes such as `\n` and `\u{1b}`.
#[must_use]
pub fn visible(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        // Bidirectional overrides reorder the text that follows them.
        if c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
            out.extend(c.escape_default());
        } else {
            out.push(c);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visible_text_has_no_control_characters() {
        for (text, expected) in [
            ("größe 1 ✓", "größe 1 ✓"),
            ("a\nb\tc\r", "a\\nb\\tc\\r"),
            ("\x1b[2Jx\u{9b}", "\\u{1b}[2Jx\\u{9b}"),
            ("a\u{202e}b", "a\\u{202e}b"),
        ] {
            assert_eq!(visible(text), expected);
        }
    }
}
