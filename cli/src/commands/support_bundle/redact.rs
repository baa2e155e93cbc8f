//! Removes known forms of secrets from text: tokens, passwords, keys and signed URLs. A secret in another
//! form stays. Names of users, jobs and machines also stay, because a support request needs them.

use regex::{Captures, Regex};
use std::borrow::Cow;
use std::ops::Range;
use std::sync::LazyLock;

const REMOVED: &str = "<removed>";

/// What is recognised by its form, and what remains of it.
const FORMS: [(&str, &str); 6] = [
    (r"(?s)-----BEGIN [A-Z0-9 ]*PRIVATE KEY-----.*?-----END [A-Z0-9 ]*PRIVATE KEY-----", ""),
    // Tokens of Muster: kind, subject and 64 hexadecimal digits.
    (r#"\b[a-z]{1,8}\.[^\s"']*\.[0-9a-f]{64}\b"#, ""),
    (r"(?i)\b(bearer|basic)\s+[a-z0-9._~+/=-]{8,}", "$1 "),
    // User and password in a URL.
    (r#"\b([a-z][a-z0-9+.-]*://)[^/\s@"']+@"#, "$1"),
    (r"\b(?:AKIA|ASIA)[0-9A-Z]{16}\b", ""),
    // JSON web tokens.
    (r"\beyJ[A-Za-z0-9_-]{8,}\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]*", ""),
];

/// The end of a name that announces a secret.
const NAME: &str =
    r"(?:secret|passw|passphrase|token|credential|signature|(?:api|access|account)[_-]?key|\bsig)[a-z0-9_-]*";

/// Hexadecimal digits, and the word before them if it announces a digest.
const HEX: &str =
    r#"(?i)((?:sha-?256|blake3|digest|hash|checksum|fingerprint|blob)s?[\\":=/ ]{1,8})?[0-9a-f]{64,}"#;

/// The length of a recovery key and of the secret of a cluster.
const KEY_DIGITS: usize = 64;

/// How a value follows its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Syntax {
    /// `password = "x"`, `"api_key": "x"`, `?sig=x`.
    Assignment,
    /// `--password x`, `["--token", "x"]`.
    Argument,
}

struct Rules {
    /// The patterns of `FORMS` with their replacements.
    forms: Vec<(Regex, String)>,
    /// Each pattern captures a name and ends where the value begins.
    names: [(Regex, Syntax); 2],
    hex: Regex,
}

static RULES: LazyLock<Option<Rules>> = LazyLock::new(|| {
    let forms = FORMS.iter().map(|(form, kept)| {
        let end = if form.contains("://") { "@" } else { "" };
        Some((Regex::new(form).ok()?, format!("{kept}{REMOVED}{end}")))
    });
    let assignment = Regex::new(&format!(r#"(?i)({NAME})(?:\\*["'])?\s*[=:]\s*"#)).ok()?;
    let between = r#"(?:\\*["']\s*,(?:\s|\\+[nrt])*|[ \t]+)"#;
    let argument = Regex::new(&format!(r"(?i)(?:--|\B-)[a-z0-9_.-]*({NAME}){between}")).ok()?;
    Some(Rules {
        forms: forms.collect::<Option<Vec<_>>>()?,
        names: [(assignment, Syntax::Assignment), (argument, Syntax::Argument)],
        hex: Regex::new(HEX).ok()?,
    })
});

/// The text without the known forms of secrets.
#[must_use]
pub fn redact(text: &str) -> String {
    // A test proves that the patterns are valid. Without them, nothing may leave this machine.
    let Some(rules) = &*RULES else { return REMOVED.to_owned() };
    let mut clean = Cow::Borrowed(text);
    for (form, instead) in &rules.forms {
        clean = Cow::Owned(form.replace_all(&clean, instead).into_owned());
    }
    for (names, syntax) in &rules.names {
        clean = Cow::Owned(without_values(&clean, names, *syntax));
    }
    rules.hex.replace_all(&clean, without_key).into_owned()
}

fn without_key(found: &Captures<'_>) -> String {
    let is_key = found.get(1).is_none() && found[0].len() == KEY_DIGITS;
    if is_key { REMOVED.to_owned() } else { found[0].to_owned() }
}

/// The text without the secret values that follow these names.
fn without_values(text: &str, names: &Regex, syntax: Syntax) -> String {
    let mut clean = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(found) = names.captures(rest) {
        let (before, after) = rest.split_at(found.get(0).map_or(rest.len(), |all| all.end()));
        clean.push_str(before);
        rest = after;
        let value = quoted(after).unwrap_or_else(|| 0..bare_length(after, syntax));
        if is_secret(&found[1].to_lowercase(), &after[value.start..value.end], syntax) {
            clean.push_str(&after[..value.start]);
            clean.push_str(REMOVED);
            rest = &after[value.end..];
        }
    }
    clean.push_str(rest);
    clean
}

fn is_secret(name: &str, value: &str, syntax: Syntax) -> bool {
    // The path of a file with a secret is none.
    if value.is_empty() || name.ends_with("file") || name.ends_with("path") {
        return false;
    }
    match syntax {
        // Fencing tokens are numbers.
        Syntax::Assignment => !(name.ends_with("token") && value.bytes().all(|byte| byte.is_ascii_digit())),
        // A switch has no value: the next option follows.
        Syntax::Argument => !value.starts_with("--"),
    }
}

/// The content of the string at the start of the text, if there is one. Its quotes are escaped if it is
/// inside other strings, as in a JSON log. A string without an end takes the rest of the line.
fn quoted(text: &str) -> Option<Range<usize>> {
    let unescaped = text.trim_start_matches('\\');
    let escapes = text.len() - unescaped.len();
    let quote = ["\"\"\"", "'''", "\"", "'"].into_iter().find(|quote| unescaped.starts_with(*quote))?;
    let start = escapes + quote.len();
    let content = &text[start..];
    let end = content.match_indices(quote).find_map(|(at, _)| {
        let backslashes = at - content[..at].trim_end_matches('\\').len();
        if quote.starts_with('\'') {
            return Some(at - backslashes.min(escapes));
        }
        // Each enclosing string doubles the backslashes of the content.
        (backslashes % (2 * (escapes + 1)) == escapes).then(|| at - escapes)
    });
    Some(start..start + end.or_else(|| content.find('\n')).unwrap_or(content.len()))
}

/// The length of the value without quotes at the start of the text.
fn bare_length(text: &str, syntax: Syntax) -> usize {
    let ends = if syntax == Syntax::Assignment { "\"',;&}])" } else { "\"'" };
    let end = text.find(|next: char| next.is_whitespace() || ends.contains(next)).unwrap_or(text.len());
    // Backslashes before a quote belong to the quote.
    if text[end..].starts_with('"') { text[..end].trim_end_matches('\\').len() } else { end }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn support_bundle_has_no_secrets() {
        let mac = "0123456789abcdef".repeat(4);
        let key = "-----BEGIN EC PRIVATE KEY-----\nMHcCAQ\n-----END EC PRIVATE KEY-----";
        for (text, expected) in [
            (format!("joined with mu.admin.{mac}."), "joined with <removed>."),
            (format!("--join-token mj.c0ffee.c{mac}.w.1800000000.{mac}"), "--join-token <removed>"),
            (format!("token mt.ann@example.com.4f9a2c1e07.{mac}"), "token <removed>"),
            (format!("a\n{key}\nb"), "a\n<removed>\nb"),
            ("authorization: Bearer abcdefgh1234".to_owned(), "authorization: Bearer <removed>"),
            ("endpoint = \"https://ann:pw@host/x\"".to_owned(), "endpoint = \"https://<removed>@host/x\""),
            ("id AKIAIOSFODNN7EXAMPLE".to_owned(), "id <removed>"),
            ("password = \"a \\\" b\"\nx = 1".to_owned(), "password = \"<removed>\"\nx = 1"),
            (
                "//nas /mnt cifs rw,username=a,password=b,uid=0".to_owned(),
                "//nas /mnt cifs rw,username=a,password=<removed>,uid=0",
            ),
            ("{\"api_key\": \"x\", \"n\": 1}".to_owned(), "{\"api_key\": \"<removed>\", \"n\": 1}"),
            ("GET /a?sig=abc&b=1".to_owned(), "GET /a?sig=<removed>&b=1"),
            ("AWS_SECRET_ACCESS_KEY=wJalr/x".to_owned(), "AWS_SECRET_ACCESS_KEY=<removed>"),
        ] {
            assert_eq!(redact(&text), expected, "{text}");
        }
    }

    /// Checks that only the value at the place of `VALUE` is removed, also inside JSON strings.
    fn assert_removed(form: &str, value: &str) {
        let (mut text, mut expected) = (form.replace("VALUE", value), form.replace("VALUE", REMOVED));
        for _ in 0..3 {
            assert_eq!(redact(&text), expected, "{text}");
            text = serde_json::to_string(&text).unwrap();
            expected = serde_json::to_string(&expected).unwrap();
        }
    }

    #[test]
    fn support_bundle_has_no_secret_arguments() {
        for form in [
            r#"secrets.command = ["/bin/echo", "--token", "VALUE"]"#,
            "['login', '--api-key', 'VALUE', 'x']",
            "[\n  \"--client-secret\",\n  \"VALUE\"\n]",
            "run --password VALUE --user ann",
            "run -token VALUE",
            "run --password \"VALUE\" x",
            "run --no-token --password VALUE",
        ] {
            assert_removed(form, "a,b;\u{e9}");
            assert_removed(form, "123456");
        }
    }

    #[test]
    fn support_bundle_has_no_secrets_in_escaped_json() {
        for value in ["x", "a b", r#"a\"b"#, r"a\\"] {
            assert_removed(r#"{"password":"VALUE","user":"ann"}"#, value);
        }
        assert_removed("{'password': 'VALUE'}", "a b");
        assert_eq!(redact("password = \"cut off\nx = 1"), "password = \"<removed>\nx = 1");
        assert_eq!(redact("password = \"\"\"a\nb\"\"\""), "password = \"\"\"<removed>\"\"\"");
    }

    #[test]
    fn support_bundle_has_no_azure_keys() {
        assert_removed("AccountName=a;AccountKey=VALUE;EndpointSuffix=b", "ab+/c==");
        assert_removed("SharedAccessKey=VALUE", "ab+/c=");
    }

    #[test]
    fn support_bundle_has_no_recovery_key_but_digests() {
        let hex = "0123456789abcdef".repeat(4);
        for form in ["VALUE", "read VALUE.", "a\nVALUE\n", "recovery_key = \"VALUE\""] {
            assert_removed(form, &hex);
        }
        for form in ["image@sha256:HEX", r#"{"digest": "HEX"}"#, "blobs/HEX", "HEX00"] {
            let text = form.replace("HEX", &hex);
            assert_eq!(redact(&text), text);
        }
    }

    #[test]
    fn support_bundle_keeps_paths_and_fencing_tokens() {
        for text in [
            "join_token_file = \"/etc/muster/join-token\"",
            "credentials_file = \"/root/.aws/credentials\"",
            "--join-token-file /etc/muster/join-token --name w1",
            "the join-token has expired",
            r#"{\"token\":4294967301}"#,
            "attempt started token=4294967301 job=7",
            "key = \"/etc/muster/tls/key.pem\"",
            "blob 0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef is missing",
            "store.url = \"s3://bucket/prefix\"",
        ] {
            assert_eq!(redact(text), text);
        }
    }
}
