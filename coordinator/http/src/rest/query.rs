//! Reads a query into the struct that describes it in the OpenAPI document. Out of scope: rules
//! that concern several parameters, which belong to the handlers.

use super::invalid::{self, NO_NUMBER, NO_TRUTH, Place};
use super::page::PAGE_MAX;
use super::problem::Problem;
use muster_calls::operation::NEVER_EMPTY;
use serde::de::DeserializeOwned;
use std::borrow::Cow;

/// Maximum of a 64-bit number. The document describes these numbers as `int64`, and many languages
/// have no greater ones.
const NUMBER_MAX: u64 = u64::MAX >> 1;
/// The error of `serde` for a number that is too great for its type.
const TOO_GREAT: &str = "number too large to fit in target type";

/// Reads a query. Unknown parameters are rejected if `T` rejects unknown fields.
///
/// # Errors
/// 400 with the name of the wrong parameter, its value and what is allowed.
pub fn read<T: DeserializeOwned>(query: &str) -> Result<T, Problem> {
    let mut pairs = url_pairs(query);
    if let Some((name, _)) =
        pairs.find(|(name, value)| value.is_empty() && NEVER_EMPTY.contains(&name.as_ref()))
    {
        let problem = Problem::bad_request(format!("{name}: the value is empty"));
        return Err(problem.hint(format!("write a value, or leave out `{name}`")));
    }
    let (path, message) = match (parse::<T>(query), above_maximum::<T>(query)) {
        (Ok(read), None) => return Ok(read),
        (Ok(_), Some(path)) => (path, TOO_GREAT.to_owned()),
        (Err(error), _) => error,
    };
    // The path of a value in a list has its position, as in `state[1]`.
    let times = url_pairs(query).filter(|(name, _)| *name == path).count();
    if times > 1 {
        let problem = Problem::bad_request(format!("`{path}` is given {}", multiple(times)));
        return Err(problem.hint("keep one value"));
    }
    let value = value_at(query, &path);
    if message == TOO_GREAT {
        let (value, maximum) = (value.unwrap_or_default(), maximum::<T>(query, &path));
        return Err(Problem::bad_request(format!("{path}: {value} is above the maximum of {maximum}")));
    }
    Err(invalid::problem(Place::Query, &path, &message, value.as_deref()))
}

fn multiple(times: usize) -> String {
    if times == 2 { "twice".to_owned() } else { format!("{times} times") }
}

/// Parses a query. The error is the path of the wrong value, and the message.
fn parse<T: DeserializeOwned>(query: &str) -> Result<T, (String, String)> {
    let deserializer = serde_html_form::Deserializer::new(url_pairs(query));
    let parsed = serde_path_to_error::deserialize(deserializer)
        .map_err(|error| (error.path().to_string(), error.into_inner().to_string()));
    let Err((path, message)) = &parsed else { return parsed };
    if value_at(query, path).and_then(|value| usual(&value, message)).is_none() {
        return parsed;
    }
    // Each time, one parameter gets the notation that `serde` reads.
    parse(&changed(query, |name, value| if name == path { usual(value, message) } else { None }))
}

/// The usual notation of a value that `serde` rejected with `message`: `true` for `True`, which
/// Python writes, and `42` for `42.0`, which programs with tables write. `None` if it is wrong.
fn usual(value: &str, message: &str) -> Option<String> {
    if message == NO_NUMBER {
        let (whole, zeros) = value.split_once('.')?;
        let is_whole = !zeros.is_empty() && zeros.bytes().all(|digit| digit == b'0');
        return (is_whole && whole.parse::<u64>().is_ok()).then(|| whole.to_owned());
    }
    let word = value.to_ascii_lowercase();
    let is_truth = message.ends_with(NO_TRUTH) && ["true", "false"].contains(&word.as_str());
    (is_truth && word != value).then_some(word)
}

/// The path of a number above [`NUMBER_MAX`] that fits its type. A text can have the same digits,
/// so the query is parsed again with one digit more, which no number accepts.
fn above_maximum<T: DeserializeOwned>(query: &str) -> Option<String> {
    let is_above = |value: &str| value.parse::<u64>().is_ok_and(|number| number > NUMBER_MAX);
    if !url_pairs(query).any(|(_, value)| is_above(&value)) {
        return None;
    }
    let longer = changed(query, |_, value| is_above(value).then(|| format!("{value}0")));
    let (path, message) = parse::<T>(&longer).err()?;
    (message == TOO_GREAT).then_some(path)
}

/// The maximum of the number at `path`.
fn maximum<T: DeserializeOwned>(query: &str, path: &str) -> u64 {
    if path == "limit" {
        return PAGE_MAX.into();
    }
    let greatest = changed(query, |name, _| (name == path).then(|| NUMBER_MAX.to_string()));
    let is_short = parse::<T>(&greatest).is_err_and(|(at, message)| at == path && message == TOO_GREAT);
    if is_short { u32::MAX.into() } else { NUMBER_MAX }
}

/// The query with other values. `to` returns the new value of a name and a value, or `None` to keep
/// it.
fn changed(query: &str, to: impl Fn(&str, &str) -> Option<String>) -> String {
    let pairs = url_pairs(query).map(|(name, value)| {
        let value = to(&name, &value).map_or(value, Cow::Owned);
        (name, value)
    });
    form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
}

/// The value at a path such as `limit` or `state[1]`, the second one of this name.
fn value_at(query: &str, path: &str) -> Option<String> {
    let (name, position) = match path.strip_suffix(']').and_then(|path| path.split_once('[')) {
        Some((name, position)) => (name, position.parse().ok()?),
        None => (path, 0),
    };
    let mut values = url_pairs(query).filter(|(key, _)| key == name);
    values.nth(position).map(|(_, value)| value.into_owned())
}

fn url_pairs(query: &str) -> form_urlencoded::Parse<'_> {
    form_urlencoded::parse(query.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde::Deserialize;

    #[derive(Debug, Default, PartialEq, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Asked {
        limit: Option<u32>,
        index: Option<u32>,
        after: Option<u64>,
        #[serde(default)]
        follow: bool,
        denied: Option<bool>,
        #[serde(default)]
        label: Vec<String>,
    }

    fn refused(query: &str) -> String {
        let problem = read::<Asked>(query).expect_err(query);
        assert_eq!(problem.doc().status, 400, "{query}");
        problem.doc().detail.clone()
    }

    #[test]
    fn query_keys_may_repeat_and_errors_name_the_key() {
        let asked = read::<Asked>("label=a%3D1&limit=5&label=b").expect("a good query");
        let label = vec!["a=1".to_owned(), "b".to_owned()];
        assert_eq!(asked, Asked { limit: Some(5), label, ..Asked::default() });
        assert_eq!(read::<Asked>("").expect("nothing asked"), Asked::default());
        for (bad, named) in [
            ("limit=x", "limit"),
            ("limt=5", "limt"),
            ("limit=1&limit=2", "`limit` is given twice"),
            ("limit=1&label=a&limit=2&limit=3", "`limit` is given 3 times"),
            ("limit=&label=a", "empty"),
        ] {
            let detail = refused(bad);
            assert!(detail.contains(named), "{bad}: {detail}");
        }
        assert_eq!(value_at("label=a&limit=x&label=b%3D1", "label[1]").as_deref(), Some("b=1"));
    }

    #[test]
    fn query_values_may_have_the_notation_of_other_programs() {
        let asked =
            read::<Asked>("follow=True&after=42.0&label=True&denied=FALSE&label=1.0").expect("a query");
        let label = vec!["True".to_owned(), "1.0".to_owned()];
        let expected =
            Asked { after: Some(42), follow: true, denied: Some(false), label, ..Asked::default() };
        assert_eq!(asked, expected);
        for (bad, detail) in [
            ("after=42.5", "after: \"42.5\" is not a whole number"),
            ("after=x.0", "after: \"x.0\" is not a whole number"),
            ("follow=yes", "follow: \"yes\" is not true or false"),
        ] {
            assert_eq!(refused(bad), detail, "{bad}");
        }
    }

    #[test]
    fn query_numbers_have_the_maximum_of_their_type() {
        let long = "after: 9223372036854775808 is above the maximum of 9223372036854775807";
        for (bad, detail) in [
            ("after=9223372036854775808", long),
            ("label=a&after=9223372036854775808&limit=5", long),
            (
                "after=99999999999999999999",
                "after: 99999999999999999999 is above the maximum of 9223372036854775807",
            ),
            ("index=4294967296", "index: 4294967296 is above the maximum of 4294967295"),
            ("index=9223372036854775808", "index: 9223372036854775808 is above the maximum of 4294967295"),
            ("limit=4294967296", "limit: 4294967296 is above the maximum of 1000"),
        ] {
            assert_eq!(refused(bad), detail, "{bad}");
        }
        // A text with the same digits is no number.
        let asked = read::<Asked>("after=9223372036854775807&label=9223372036854775808").expect("a query");
        let label = vec!["9223372036854775808".to_owned()];
        assert_eq!(asked, Asked { after: Some(NUMBER_MAX), label, ..Asked::default() });
    }

    #[test]
    fn fuzz_query() {
        let inputs = ["label=a%3D1&limit=5&label=b", "after=9223372036854775808&index=7"];
        let words = ["&", "=", "%", "%00", "+", "[1]", "limit=", "label[]=", "after=", "%ff", "#"];
        let target = inputs.into_iter().fold(muster_fuzz::Fuzz::new("query"), muster_fuzz::Fuzz::input);
        target.words(&words).run(|bytes| match read::<Asked>(&String::from_utf8_lossy(bytes)) {
            Ok(asked) => format!("{} labels", "+".repeat(asked.label.len().min(9))),
            Err(problem) => problem.doc().detail.clone(),
        });
    }
}
