//! The environment of a process in one buffer, so that no variable needs an allocation on its way from
//! the agent to `execve`.

use std::ffi::{CStr, c_char};
use std::fmt::{self, Write};

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Space for the variables of a typical task.
const USUAL_BYTES: usize = 2048;
const USUAL_COUNT: usize = 40;

/// A list of variables. Its encoding is that of `Vec<(String, String)>`.
#[derive(Clone, Default)]
pub struct Environ {
    /// `NAME=VALUE` and a zero byte for each variable, also for those that were replaced.
    text: String,
    spans: Vec<Span>,
}

/// The positions of a variable's first byte, of its `=` and of its zero byte.
#[derive(Clone, Copy)]
struct Span {
    start: usize,
    equals: usize,
    end: usize,
}

impl Environ {
    /// An empty list with space for the variables of a typical task.
    #[must_use]
    pub fn for_task() -> Self {
        Self { text: String::with_capacity(USUAL_BYTES), spans: Vec::with_capacity(USUAL_COUNT) }
    }

    /// Appends a variable, even if there is one with this name.
    pub fn push(&mut self, name: &str, value: &str) {
        let start = self.begin(name);
        self.text.push_str(value);
        self.end(start, name);
    }

    /// As [`Environ::push`], for a value that is not text yet.
    pub fn push_formatted(&mut self, name: &str, value: &dyn fmt::Display) {
        let start = self.begin(name);
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{value}");
        self.end(start, name);
    }

    fn begin(&mut self, name: &str) -> usize {
        let start = self.text.len();
        self.text.push_str(name);
        self.text.push('=');
        start
    }

    fn end(&mut self, start: usize, name: &str) {
        self.spans.push(Span { start, equals: start + name.len(), end: self.text.len() });
        self.text.push('\0');
    }

    /// The value of the last variable with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let is_it = |span: &&Span| &self.text.as_bytes()[span.start..span.equals] == name.as_bytes();
        self.spans.iter().rfind(is_it).map(|span| self.pair(span).1)
    }

    /// The names and values.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &str)> {
        self.spans.iter().map(|span| self.pair(span))
    }

    fn pair(&self, span: &Span) -> (&str, &str) {
        (&self.text[span.start..span.equals], &self.text[span.equals + 1..span.end])
    }

    /// A copy of the names and values.
    #[must_use]
    pub fn to_vec(&self) -> Vec<(String, String)> {
        self.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    /// Sorts by name, and keeps only the last variable of each name.
    pub fn sort_and_dedup(&mut self) {
        let text = self.text.as_bytes();
        let name = |span: &Span| &text[span.start..span.equals];
        self.spans.sort_unstable_by(|a, b| name(a).cmp(name(b)).then(b.start.cmp(&a.start)));
        self.spans.dedup_by(|a, b| name(a) == name(b));
    }

    /// The list for `execve`, which ends with a null pointer. It is valid until the next change.
    ///
    /// # Errors
    /// The name of a variable that contains a zero byte.
    pub fn pointers(&self) -> Result<Vec<*const c_char>, &str> {
        let mut pointers = Vec::with_capacity(self.spans.len() + 1);
        for span in &self.spans {
            let pointer = self.text.as_bytes()[span.start..=span.end].as_ptr().cast::<c_char>();
            // SAFETY: the last byte of this slice is zero.
            let length = unsafe { CStr::from_ptr(pointer) }.count_bytes();
            if length != span.end - span.start {
                return Err(self.pair(span).0);
            }
            pointers.push(pointer);
        }
        pointers.push(std::ptr::null());
        Ok(pointers)
    }
}

impl<N: AsRef<str>, V: AsRef<str>> Extend<(N, V)> for Environ {
    fn extend<I: IntoIterator<Item = (N, V)>>(&mut self, variables: I) {
        for (name, value) in variables {
            self.push(name.as_ref(), value.as_ref());
        }
    }
}

impl<N: AsRef<str>, V: AsRef<str>> FromIterator<(N, V)> for Environ {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(variables: I) -> Self {
        let mut env = Self::default();
        env.extend(variables);
        env
    }
}

impl PartialEq for Environ {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl Eq for Environ {}

impl fmt::Debug for Environ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Serialize for Environ {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(self.iter())
    }
}

impl<'de> Deserialize<'de> for Environ {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(Pairs)
    }
}

/// Reads names and values that it can borrow from the input.
struct Pairs;

impl<'de> Visitor<'de> for Pairs {
    type Value = Environ;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of names and values")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut pairs: A) -> Result<Environ, A::Error> {
        let mut env = Environ::for_task();
        while let Some((name, value)) = pairs.next_element::<(&'de str, &'de str)>()? {
            env.push(name, value);
        }
        Ok(env)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environ_has_the_encoding_of_a_list_of_pairs() {
        let pairs = vec![("B", "x=y"), ("", ""), ("A=", "é\0"), ("B", "again")];
        let (env, bytes) = (Environ::from_iter(pairs.clone()), postcard::to_vec(&pairs).unwrap());
        assert_eq!(postcard::to_vec(&env).unwrap(), bytes);
        assert_eq!(postcard::from_bytes::<Environ>(&bytes).unwrap(), env);
        assert!(postcard::from_bytes::<Environ>(&bytes[..bytes.len() - 1]).is_err());
    }

    #[test]
    fn last_variable_of_a_name_wins() {
        let mut env = Environ::from_iter([("A1", "x"), ("B", "1"), ("A", ""), ("B", "2")]);
        env.push_formatted("B", &3);
        assert_eq!([env.get("B"), env.get("A"), env.get("C")], [Some("3"), Some(""), None]);
        env.sort_and_dedup();
        assert_eq!(env, Environ::from_iter([("A", ""), ("A1", "x"), ("B", "3")]));
    }

    #[test]
    fn pointers_lead_to_variables_without_other_zero_bytes() {
        let mut env = Environ::from_iter([("A", ""), ("B", "x=y")]);
        let pointers = env.pointers().unwrap();
        // SAFETY: `env` has not changed.
        let texts = unsafe { [CStr::from_ptr(pointers[0]), CStr::from_ptr(pointers[1])] };
        assert_eq!(texts, [c"A=", c"B=x=y"]);
        assert!(pointers[2].is_null());
        env.push("C", "x\0y");
        assert_eq!(env.pointers(), Err("C"));
    }
}
