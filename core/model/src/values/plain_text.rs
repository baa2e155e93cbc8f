//! Commands without templates. The leader renders every command as a template, so two braces are
//! escaped in a text that has none. Leaders of every version return the original text.

use std::borrow::Cow;

/// A template that produces two braces. It differs from what the documentation suggests to users, so
/// that only escaped texts are shown without it.
const BRACES: &str = "{{'{{'}}";

/// A template that produces exactly `text`.
#[must_use]
pub fn escape(text: &str) -> String {
    text.replace("{{", BRACES)
}

/// The text as the user typed it.
#[must_use]
pub fn typed(text: &str) -> Cow<'_, str> {
    if text.contains(BRACES) { Cow::Owned(text.replace(BRACES, "{{")) } else { Cow::Borrowed(text) }
}

/// Whether the text has a template other than an escaped brace.
#[must_use]
pub fn is_template(text: &str) -> bool {
    text.contains("{{") && (!text.contains(BRACES) || text.replace(BRACES, " ").contains("{{"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_text_is_restored_after_escaping() {
        for text in ["echo hi", "{{.Names}}", "{{{a}}}", "{{{{", "}}{{", "{{'{{'}}", "{ {{'", "f\"{{1+1}}\""]
        {
            let escaped = escape(text);
            assert_eq!(typed(&escaped), text);
            assert!(!is_template(&escaped), "{text}");
        }
        assert!(is_template("{{ params.x }}") && is_template(&format!("{} {{{{ index }}}}", escape("{{"))));
    }
}
