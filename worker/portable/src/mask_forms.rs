//! The texts that reveal a secret: its value, the credentials in it, and their usual encodings. Out of scope: the
//! search for them ([`crate::mask`]).

use crate::mask::PIECE_BYTES;
use muster_model::access::secret::MASKED_BYTES_MIN;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use reqwest::Url;
use serde_json::Value;

/// A name with one of these words, or with one of these endings, is that of a credential.
const WORDS: [&str; 3] = ["secret", "passw", "passphrase"];
const ENDINGS: [&str; 6] = ["key", "token", "pass", "pwd", "auth", "credential"];

/// What Python's `quote` encodes with `safe=""` and by default, and what `encodeURIComponent` does.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_PATH: &AsciiSet = &RESERVED.remove(b'/');
const IN_COMPONENT: &AsciiSet = &RESERVED.remove(b'!').remove(b'*').remove(b'\'').remove(b'(').remove(b')');

/// All forms of a value. Some are equal.
pub fn forms(value: &[u8]) -> Vec<Vec<u8>> {
    let credentials = str::from_utf8(value).map(credentials).unwrap_or_default();
    let mut all = Vec::new();
    for part in credentials.iter().map(String::as_bytes).chain([value]) {
        let is_one_line = !part.trim_ascii().iter().copied().any(is_line_end);
        for form in whole_and_lines(part) {
            all.push(form.to_vec());
            // Each form slows the search, and a long text is found by its lines.
            let is_covered = form.len() > PIECE_BYTES && form.iter().copied().any(is_line_end);
            if !is_covered && let Ok(text) = str::from_utf8(form) {
                all.extend(escaped(text).map(String::into_bytes));
                if is_one_line {
                    all.extend(percent_encoded(text).map(String::into_bytes));
                }
            }
        }
    }
    all
}

pub fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// Programs indent, prefix or escape the lines of a value.
fn whole_and_lines(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    let trimmed = value.trim_ascii();
    let whole = if trimmed.len() < MASKED_BYTES_MIN { value } else { trimmed };
    let lines = value.split(|byte| is_line_end(*byte)).map(<[u8]>::trim_ascii);
    lines.chain([whole]).filter(|form| form.len() >= MASKED_BYTES_MIN)
}

/// The credentials in JSON, in lines of `NAME=value`, or in a URL. The other values of such a file are plain words
/// and public addresses, which logs need.
fn credentials(text: &str) -> Vec<String> {
    let json: Value = serde_json::from_str(text).unwrap_or_default();
    let mut named = vec![("", text.trim())];
    named.extend(text.lines().filter_map(assignment));
    add_strings("", &json, &mut named);
    let mut all = Vec::new();
    for (name, value) in named {
        if is_credential(name) {
            all.push(value.to_owned());
        }
        if let Ok(url) = Url::parse(value)
            && let Some(password) = url.password()
        {
            all.push(password.to_owned());
            all.push(percent_decode_str(password).decode_utf8_lossy().into_owned());
        }
    }
    all
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let value = value.trim();
    let bare = value.split_once(" #").map_or(value, |(bare, _comment)| bare);
    let unquoted = |quote: char| Some(value.strip_prefix(quote)?.split_once(quote)?.0);
    Some((name.trim(), unquoted('"').or_else(|| unquoted('\'')).unwrap_or(bare)))
}

fn add_strings<'j>(name: &'j str, json: &'j Value, named: &mut Vec<(&'j str, &'j str)>) {
    match json {
        Value::String(text) => named.push((name, text.as_str())),
        Value::Array(items) => {
            for item in items {
                add_strings(name, item, named);
            }
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                add_strings(key, field, named);
            }
        }
        _ => {}
    }
}

fn is_credential(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let stem = name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '_');
    let stem = [stem, stem.strip_suffix('s').unwrap_or(stem)];
    WORDS.iter().any(|word| name.contains(*word))
        || ENDINGS.iter().any(|ending| stem.iter().any(|stem| stem.ends_with(*ending)))
}

fn percent_encoded(text: &str) -> [String; 4] {
    let [strict, path, component] =
        [RESERVED, IN_PATH, IN_COMPONENT].map(|set| utf8_percent_encode(text, set).to_string());
    [strict.replace("%20", "+"), strict, path, component]
}

/// As in JSON, also in ASCII, and as in Python's `repr` of a string and of bytes. That escapes a `'` only if the
/// text around it has a `"`.
fn escaped(text: &str) -> [String; 6] {
    let quoted = Value::from(text).to_string();
    let json = &quoted[1..quoted.len() - 1];
    let ascii = json.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(byte) if byte < 0x7f => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    let string = text.chars().map(|c| match u8::try_from(c) {
        Ok(byte) if c.is_control() || c == '\\' => byte.escape_ascii().to_string(),
        _ => c.to_string(),
    });
    let string: String = string.collect();
    let bytes = text.as_bytes().escape_ascii().to_string().replace("\\\"", "\"");
    [json.to_owned(), ascii.collect(), string.replace('\'', "\\'"), string, bytes.replace("\\'", "'"), bytes]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(value: &str, hidden: &[&str], shown: &[&str]) {
        let forms = forms(value.as_bytes());
        let is_form = |text: &str| forms.iter().any(|form| form == text.as_bytes());
        for text in hidden {
            assert!(is_form(text), "{text}");
        }
        for text in shown {
            assert!(!is_form(text), "{text}");
        }
    }

    #[test]
    fn forms_have_the_credentials_of_a_file_of_variables() {
        let file = "HF_TOKEN=made-up-1 # old\nexport API_KEY_2=\"made up 2\"\nDB_PASS = 'made-up=3'\n\
                    STAGE=production\nTOKENIZER=bert-base\nDB=postgres://ann:made%40up-4@db/x\n";
        let hidden = ["made-up-1", "made up 2", "made-up=3", "made%40up-4", "made@up-4"];
        check(file, &hidden, &["production", "bert-base"]);
    }

    #[test]
    fn forms_have_the_credentials_of_a_json_file() {
        let file = r#"{"type": "service_account", "private_key": "first line\nsecond line\n",
            "token_uri": "https://example.org/token", "web": [{"client_secret": "made-up-1"}]}"#;
        let hidden = ["first line", "second line", r"first line\nsecond line", "made-up-1"];
        check(file, &hidden, &["service_account", "https://example.org/token"]);
    }

    #[test]
    fn forms_have_the_usual_encodings() {
        let encoded = ["p%40ss%2Fw0%20d%21", "p%40ss/w0%20d%21", "p%40ss%2Fw0+d%21", "p%40ss%2Fw0%20d!"];
        check("p@ss/w0 d!", &encoded, &[]);
        let json = [r#"a\"b'c\\dä😀"#, r#"a\"b'c\\d\u00e4\ud83d\ude00"#];
        let python = [r#"a"b\'c\\dä😀"#, r#"a"b\'c\\d\xc3\xa4\xf0\x9f\x98\x80"#];
        check(r#"a"b'c\dä😀"#, &[json, python].concat(), &[]);
        check("p@ss/w0", &[], &["p%40ss%2Fw0"]);
    }
}
